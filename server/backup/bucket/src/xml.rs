//! The XML documents of S3. Elements are matched by their local names, because providers declare different namespaces.

use percent_encoding::percent_decode_str;
use roxmltree::{Document, Node};

/// An object, as a listing shows it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Object {
    /// Its name within the folder.
    pub name: String,
    /// Its length.
    pub bytes: u64,
    /// The `ETag`, which changes with its content.
    pub tag: String,
    /// The Unix time at which it was written, by the server's clock.
    pub written_at: Option<i64>,
}

/// One response to `ListObjectsV2`.
pub(crate) struct Page {
    pub(crate) objects: Vec<Object>,
    pub(crate) folders: Vec<String>,
    /// The token for the next page, unless this page is the last.
    pub(crate) next_token: Option<String>,
}

impl Page {
    /// Parses a listing, and removes `prefix` from its names.
    pub(crate) fn parse(body: &[u8], prefix: &str) -> Result<Self, &'static str> {
        let document =
            parse(body).filter(|it| it.root_element().tag_name().name() == "ListBucketResult");
        let document = document.ok_or("the response is not an S3 listing; check --s3-endpoint")?;
        let root = document.root_element();

        // Taking such a page for the last one would make all later objects appear to be missing.
        let next_token = text(root, "NextContinuationToken").map(str::to_owned);
        if next_token.is_none() && text(root, "IsTruncated") == Some("true") {
            return Err(
                "the listing is truncated but has no continuation token; the server must support ListObjectsV2",
            );
        }

        // Amazon and MinIO encode a space as `+`. All servers encode a literal `+` as `%2B`.
        let is_encoded = text(root, "EncodingType") == Some("url");
        let decode = |key: &str| {
            if is_encoded {
                percent_decode_str(&key.replace('+', " ")).decode_utf8_lossy().into_owned()
            } else {
                key.to_owned()
            }
        };
        let relative = |key: &str| key.strip_prefix(prefix).map(str::to_owned);

        let named =
            |name: &'static str| root.children().filter(move |node| node.tag_name().name() == name);
        let objects = named("Contents").filter_map(|node| {
            let time = text(node, "LastModified").and_then(|it| it.parse::<jiff::Timestamp>().ok());
            Some(Object {
                name: relative(&decode(text(node, "Key")?))?,
                bytes: text(node, "Size").and_then(|size| size.parse().ok()).unwrap_or(0),
                tag: unquoted_tag(text(node, "ETag")),
                written_at: time.map(jiff::Timestamp::as_second),
            })
        });
        // Some servers also encode slashes, so the trailing slash can only be removed after decoding.
        let folders = named("CommonPrefixes")
            .filter_map(|node| relative(decode(text(node, "Prefix")?).trim_end_matches('/')));
        Ok(Self { objects: objects.collect(), folders: folders.collect(), next_token })
    }
}

pub(crate) fn unquoted_tag(etag: Option<&str>) -> String {
    etag.unwrap_or_default().trim_matches('"').to_owned()
}

pub(crate) fn parse(body: &[u8]) -> Option<Document<'_>> {
    Document::parse(str::from_utf8(body).ok()?.trim_start()).ok()
}

/// The text of the first child of `parent` that is called `name`, unless it is empty.
pub(crate) fn text<'a>(parent: Node<'a, '_>, name: &str) -> Option<&'a str> {
    parent.children().find(|node| node.tag_name().name() == name)?.text()
}

/// The body of a `DeleteObjects` request.
pub(crate) fn deletion(keys: &[String]) -> String {
    let object = |key: &String| {
        let key = key.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
        format!("<Object><Key>{key}</Key></Object>")
    };
    let objects = keys.iter().map(object).collect::<Vec<_>>().concat();
    let namespace = "http://s3.amazonaws.com/doc/2006-03-01/";
    format!("<Delete xmlns=\"{namespace}\">{objects}<Quiet>true</Quiet></Delete>")
}

/// An error in a response.
#[derive(Default)]
pub(crate) struct ServiceError {
    pub(crate) code: String,
    message: String,
}

impl ServiceError {
    /// All errors in `body`. This searches the text instead of parsing it, because a server that fails in the middle of
    /// a response appends its error to an unfinished document.
    pub(crate) fn find_all(body: &[u8]) -> Vec<Self> {
        const CHARACTERS_MAX: usize = 2000;

        let body = String::from_utf8_lossy(body);
        let errors = body.split("<Error").skip(1).filter_map(|error| {
            let field = |name: &str| {
                let (_, rest) = error.split_once(&format!("<{name}>"))?;
                let text = rest.chars().take_while(|it| *it != '<');
                Some(text.filter(|it| !it.is_control()).take(CHARACTERS_MAX).collect::<String>())
            };
            Some(Self { code: field("Code")?, message: field("Message").unwrap_or_default() })
        });
        errors.collect()
    }

    /// Whether a request that failed with this error and `status` should be retried. A 409 is a conflict with a
    /// concurrent request, and Amazon replies with 307 until the DNS name of a new bucket has propagated.
    pub(crate) fn is_transient(&self, status: u16) -> bool {
        const CODES: &[&str] = &[
            "BadDigest",
            "BandwidthLimitExceeded",
            "ClientDisconnect",
            "IDPCommunicationError",
            "IncompleteBody",
            "InternalError",
            "OperationAborted",
            "PriorRequestNotComplete",
            "RequestLimitExceeded",
            "RequestTimeTooSkewed",
            "RequestTimeout",
            "RequestTimeoutException",
            "ServiceUnavailable",
            "SlowDown",
            "TooManyRequestsException",
            "XAmzContentSHA256Mismatch",
        ];
        // Cloudflare uses 520 to 524 when it cannot reach the service behind it.
        matches!(status, 307 | 408 | 409 | 429 | 500 | 502..=504 | 509 | 520..=524)
            || CODES.contains(&self.code.as_str())
            || self.code.contains("Throttl")
    }

    pub(crate) fn describe(&self, server: &str, status: u16) -> String {
        let reply = format!("{status} {} {}", self.code, self.message);
        format!("{server} answers {}", reply.trim().trim_end_matches('.'))
    }
}
