//! AWS Signature Version 4, sent in the `Authorization` header.
//!
//! Amazon's own `aws-sigv4` crate depends on `tokio` through `aws-smithy-runtime-api`, and `deny.toml` bans async
//! runtimes. `rusty-s3` can only presign URLs, which a bucket policy may forbid.

use std::collections::BTreeMap;

use hmac::{Hmac, KeyInit as _, Mac as _};
use jiff::Timestamp;
use sha2::{Digest as _, Sha256};
use url::Url;

use crate::credentials::Keys;
use crate::urls::authority;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// Header values by their names in lower case, in the order in which they are signed.
pub(crate) type Headers = BTreeMap<&'static str, String>;

/// The keys, the region and the time with which one attempt is signed.
pub(crate) struct Signer<'a> {
    pub(crate) keys: &'a Keys,
    pub(crate) region: &'a str,
    pub(crate) time: Timestamp,
}

impl Signer<'_> {
    /// Adds the signature, and the other headers that it requires, to `headers`. The path and the query of `url` must
    /// come from [`encode_path`] and [`encode_query`].
    pub(crate) fn sign(&self, method: &str, url: &Url, headers: &mut Headers, body: &[u8]) {
        let time = self.time.strftime("%Y%m%dT%H%M%SZ").to_string();
        let body_hash = hex::encode(Sha256::digest(body));
        headers.insert("host", authority(url).to_owned());
        headers.insert("x-amz-content-sha256", body_hash.clone());
        headers.insert("x-amz-date", time.clone());
        if let Some(token) = &self.keys.token {
            headers.insert("x-amz-security-token", token.clone());
        }

        let names = headers.keys().copied().collect::<Vec<_>>().join(";");
        let lines: Vec<_> =
            headers.iter().map(|(name, value)| format!("{name}:{}\n", value.trim())).collect();
        let query = url.query().unwrap_or_default();
        let request = [method, url.path(), query, &lines.concat(), &names, &body_hash].join("\n");

        let date = self.time.strftime("%Y%m%d").to_string();
        let scope = [date.as_str(), self.region, "s3", "aws4_request"];
        let secret = format!("AWS4{}", self.keys.secret).into_bytes();
        let key = scope.iter().fold(secret, |key, part| hmac_sha256(&key, part));

        let scope = scope.join("/");
        let request_hash = hex::encode(Sha256::digest(request));
        let signature = hmac_sha256(&key, &format!("{ALGORITHM}\n{time}\n{scope}\n{request_hash}"));
        let authorization = format!(
            "{ALGORITHM} Credential={}/{scope}, SignedHeaders={names}, Signature={}",
            self.keys.id,
            hex::encode(signature)
        );
        headers.insert("authorization", authorization);
    }
}

fn hmac_sha256(key: &[u8], text: &str) -> Vec<u8> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC accepts a key of any length");
    mac.update(text.as_bytes());
    mac.finalize().into_bytes().to_vec()
}
