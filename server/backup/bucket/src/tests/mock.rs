//! An HTTP server on loopback that records its requests, and replies as a test tells it to.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::environment::Environment;
use crate::{Bucket, Options};

pub(super) const STATIC_KEYS: [(&str, &str); 2] =
    [("AWS_ACCESS_KEY_ID", "static-id"), ("AWS_SECRET_ACCESS_KEY", "static-secret")];

#[derive(Clone, Debug)]
pub(super) struct Received {
    /// The method and the target, such as `GET /b/p/name`.
    pub(super) line: String,
    pub(super) headers: BTreeMap<String, String>,
    pub(super) body: String,
}

impl Received {
    /// Empty if the header is absent.
    pub(super) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }
}

pub(super) struct Mock {
    pub(super) url: String,
    received: Arc<Mutex<Vec<Received>>>,
}

impl Mock {
    /// `reply` returns the whole response to a request. The server runs until the test process exits.
    pub(super) fn start(reply: impl FnMut(&Received) -> String + Send + 'static) -> Self {
        Self::with_tls(None, reply)
    }

    /// Sends `replies` in order, and then repeats the last one.
    pub(super) fn replying(mut replies: Vec<String>) -> Self {
        Self::start(move |_| if replies.len() > 1 { replies.remove(0) } else { replies[0].clone() })
    }

    pub(super) fn with_tls(
        tls: Option<Arc<ServerConfig>>,
        mut reply: impl FnMut(&Received) -> String + Send + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let received = Arc::new(Mutex::new(Vec::new()));

        let log = Arc::clone(&received);
        thread::spawn(move || {
            let mut record = |request: Received| {
                let response = reply(&request);
                log.lock().push(request);
                response
            };
            for stream in listener.incoming().flatten() {
                // An error only means that the client has gone.
                _ = match &tls {
                    Some(config) => {
                        let session = ServerConnection::new(Arc::clone(config)).unwrap();
                        serve(StreamOwned::new(session, stream), &mut record)
                    }
                    None => serve(stream, &mut record),
                };
            }
        });
        Self { url, received }
    }

    pub(super) fn received(&self) -> Vec<Received> {
        self.received.lock().clone()
    }

    pub(super) fn options(&self) -> Options {
        Options { endpoint: Some(self.url.clone()), ..Options::default() }
    }

    /// The folder `s3://b/p` on this server, with static keys.
    pub(super) fn bucket(&self) -> Bucket {
        open(&self.options(), &STATIC_KEYS)
    }
}

/// Opens `s3://b/p`. A request that fails transiently is attempted twice.
pub(super) fn open(options: &Options, variables: &[(&str, &str)]) -> Bucket {
    let bucket = Bucket::open_in("s3://b/p".as_ref(), options, Environment::new(variables));
    bucket.unwrap().with_patience(Duration::ZERO)
}

fn serve(stream: impl Read + Write, reply: &mut impl FnMut(Received) -> String) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let lines = stream.by_ref().lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let Some(first) = head.first() else { return Ok(()) };

    let pairs = head.iter().filter_map(|line| line.split_once(": "));
    let headers: BTreeMap<_, _> =
        pairs.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
    let mut body = vec![0; headers.get("content-length").map_or(0, |it| it.parse().unwrap())];
    stream.read_exact(&mut body)?;

    let line = first.trim_end_matches(" HTTP/1.1").to_owned();
    let response = reply(Received { line, headers, body: String::from_utf8(body).unwrap() });
    stream.get_mut().write_all(response.as_bytes())?;
    stream.get_mut().flush()
}

/// Each line of `headers` must end with CRLF.
pub(super) fn response(status: u16, headers: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "HTTP/1.1 {status} Status\r\n{headers}Connection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    )
}

pub(super) fn ok(body: &str) -> String {
    response(200, "", body)
}

pub(super) fn error(status: u16, code: &str) -> String {
    response(status, "", &format!("<Error><Code>{code}</Code></Error>"))
}
