//! Builds, parses and encodes URLs, for the requests to a bucket and to the issuers of credentials.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use url::Url;

/// The signature requires that everything except the unreserved characters of RFC 3986 is escaped.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const ESCAPED_IN_PATH: &AsciiSet = &ESCAPED.remove(b'/');

pub(crate) fn encode_path(key: &str) -> String {
    utf8_percent_encode(key, ESCAPED_IN_PATH).to_string()
}

/// Encodes `parameters` in canonical form, so that the same text can be signed and sent.
pub(crate) fn encode_query(parameters: &[(&str, &str)]) -> String {
    let mut sorted = parameters.to_vec();
    sorted.sort_unstable();
    let encode = |(name, value)| format!("{name}={}", utf8_percent_encode(value, ESCAPED));
    sorted.into_iter().map(encode).collect::<Vec<_>>().join("&")
}

/// The endpoint of one of Amazon's services. Returns `None` if `region` cannot be part of a host name.
pub(crate) fn amazon_endpoint(service: &str, region: &str) -> Option<String> {
    let domain = match region.split('-').next() {
        Some("cn") => "amazonaws.com.cn",
        Some("eusc") => "amazonaws.eu",
        _ => "amazonaws.com",
    };
    is_dns_label(&region.to_ascii_lowercase())
        .then(|| format!("https://{service}.{region}.{domain}"))
}

pub(crate) fn is_dns_label(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

pub(crate) fn parse_http_url(text: &str) -> Option<Url> {
    Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"))
}

/// The host, and the port unless it is the scheme's default. This is the value of the `Host` header.
pub(crate) fn authority(url: &Url) -> &str {
    &url[url::Position::BeforeHost..url::Position::AfterPort]
}
