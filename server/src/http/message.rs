//! One HTTP request and its response. A connection carries only one, and a request has no body.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::io::{self, ErrorKind, Read, Write};

use crate::health::calls::STOP_TURN_PATH;

/// The most bytes of a request's line and headers.
const HEAD_BYTES_MAX: usize = 16 << 10;
const HEADERS_MAX: usize = 100;

const PROBE_PATHS: [&str; 2] = ["/livez", "/readyz"];

/// The page may load only its own script, styles and data. Trusted Types prevent the script from inserting a string as
/// HTML.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'; require-trusted-types-for 'script'";

#[derive(Debug, Default)]
pub(super) struct Request {
    pub(super) path: String,
    /// The part of the target after the question mark.
    pub(super) query: String,
    pub(super) authorization: Option<Vec<u8>>,
    pub(super) host: String,
    pub(super) asks_stop_turn: bool,
    /// Whether the client wants only the headers of the response.
    is_head: bool,
}

#[derive(Debug)]
pub(super) struct Response {
    /// The status code and its reason phrase.
    status: &'static str,
    content_type: &'static str,
    /// An additional header line.
    header: Option<&'static str>,
    body: Cow<'static, [u8]>,
}

impl Response {
    pub(super) fn ok(content_type: &'static str, body: impl Into<Cow<'static, [u8]>>) -> Self {
        Self { status: "200 OK", content_type, header: None, body: body.into() }
    }

    /// A response of one sentence.
    pub(super) fn text(status: &'static str, sentence: &str) -> Self {
        let body = format!("{sentence}\n").into_bytes();
        Self { status, ..Self::ok("text/plain; charset=utf-8", body) }
    }

    pub(super) fn with_header(self, line: &'static str) -> Self {
        Self { header: Some(line), ..self }
    }

    fn write_to(&self, out: &mut impl Write, is_head: bool) -> io::Result<()> {
        let Self { status, content_type, header, body } = self;
        let mut head = format!(
            "HTTP/1.1 {status}\r\nContent-Type: {content_type}\r\nContent-Length: {}\r\n\
             Connection: close\r\nCache-Control: no-store\r\nX-Content-Type-Options: nosniff\r\n\
             Referrer-Policy: no-referrer\r\nContent-Security-Policy: {CONTENT_SECURITY_POLICY}\r\n",
            body.len()
        );
        if let Some(header) = header {
            // Writing to a string cannot fail.
            _ = write!(head, "{header}\r\n");
        }

        let body = if is_head { &[] } else { &**body };
        out.write_all(&[head.as_bytes(), b"\r\n", body].concat())?;
        out.flush()
    }
}

/// Reads one request from `stream`, and writes the response that `respond` makes.
pub(super) fn exchange(
    stream: &mut (impl Read + Write),
    respond: impl FnOnce(&Request) -> Response,
) -> io::Result<()> {
    match read_request(stream)? {
        Ok(request) => respond(&request).write_to(stream, request.is_head),
        Err(refusal) => refusal.write_to(stream, false),
    }
}

/// Reads the request. The inner `Err` is the error response for a request that is invalid or not allowed.
fn read_request(stream: &mut impl Read) -> io::Result<Result<Request, Response>> {
    let mut head = vec![0; HEAD_BYTES_MAX];
    let mut len = 0;
    loop {
        match stream.read(&mut head[len..])? {
            0 => return Err(ErrorKind::UnexpectedEof.into()),
            count => len += count,
        }

        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut parsed = httparse::Request::new(&mut headers);
        match parsed.parse(&head[..len]) {
            Ok(httparse::Status::Complete(_)) => return Ok(request_of(&parsed)),
            Ok(httparse::Status::Partial) if len < HEAD_BYTES_MAX => {}
            Ok(httparse::Status::Partial) | Err(httparse::Error::TooManyHeaders) => {
                let limit = format!(
                    "A request may have {HEAD_BYTES_MAX} bytes and {HEADERS_MAX} headers at most."
                );
                return Ok(Err(Response::text("431 Request Header Fields Too Large", &limit)));
            }
            Err(error) => {
                let why = format!(
                    "This is not an HTTP/1 request: {error}. Redis clients and oarlock's commands use the node's \
                     client address."
                );
                return Ok(Err(Response::text("400 Bad Request", &why)));
            }
        }
    }
}

fn request_of(parsed: &httparse::Request<'_, '_>) -> Result<Request, Response> {
    let target = parsed.path.unwrap_or_default();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let asks_stop_turn = parsed.method == Some("PUT") && parsed.path == Some(STOP_TURN_PATH);
    // HAProxy's health checks use `OPTIONS` by default.
    let is_probe = parsed.method == Some("OPTIONS") && PROBE_PATHS.contains(&path);
    if !asks_stop_turn && !is_probe && !matches!(parsed.method, Some("GET" | "HEAD")) {
        let refusal =
            Response::text("405 Method Not Allowed", "This address is read-only: use GET.");
        return Err(refusal.with_header("Allow: GET, HEAD"));
    }

    let header = |name| {
        parsed.headers.iter().find(|it| it.name.eq_ignore_ascii_case(name)).map(|it| it.value)
    };
    Ok(Request {
        path: path.to_owned(),
        query: query.to_owned(),
        authorization: header("authorization").map(<[u8]>::to_vec),
        host: String::from_utf8_lossy(header("host").unwrap_or_default()).into_owned(),
        asks_stop_turn,
        is_head: parsed.method == Some("HEAD"),
    })
}
