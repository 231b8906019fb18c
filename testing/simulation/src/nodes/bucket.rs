//! A mock S3 service, with the four requests that Oarlock makes: put, get, list and delete.
//!
//! It keeps its objects in memory and checks no signature. During an [`Outage`] it is slow, fails
//! or lags.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, BufRead, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use std::{fs, thread};

use oarlock_backup::restore::Moment;
use oarlock_kernel::{elapsed, true_wall_time};
use oarlock_server::BucketOptions;
use parking_lot::Mutex;

use super::features::Feature;
use super::plan::BUCKET;
use super::world::{Outage, World};
use crate::engine::counters::Counter;
use crate::engine::random::{millis, secs};

const PORT: u16 = 9000;
const NAME: &str = "backups";

/// Far fewer than at S3, so that listings have several pages.
const PAGE_LEN: usize = 7;

const KEYS_FILE: &str = "bucket-keys";

/// With [`Feature::LaggingListings`], listings show a new object only after this time.
pub(super) const LISTING_LAG: Duration = secs(2);

/// The objects by their keys. Each run has its own process, and therefore its own bucket.
static OBJECTS: Mutex<BTreeMap<String, Object>> = Mutex::new(BTreeMap::new());

/// The key and the `ETag` of each object, including those that listings do not show yet.
pub(super) fn tags() -> BTreeSet<(String, u64)> {
    OBJECTS.lock().iter().map(|(key, object)| (key.clone(), object.tag)).collect()
}

/// Where the nodes keep their backups.
pub(super) fn address() -> PathBuf {
    format!("s3://{NAME}/cluster").into()
}

/// The options with which a node or a tool reaches the mock service. They are all explicit, so
/// that the configuration of the real machine has no effect.
pub(super) fn options(world: &World) -> BucketOptions {
    let mut options = BucketOptions::default();
    options.endpoint = Some(format!("http://{}:{PORT}", BUCKET.address()));
    options.keys_file = Some(world.dir.join(KEYS_FILE));
    options.region = Some("us-east-1".to_owned());
    options.virtual_hosted = Some(false);
    options
}

/// Starts the server on its host.
pub(super) fn start(world: &'static World) {
    let keys = "aws_access_key_id = simulated-id\naws_secret_access_key = simulated-secret\n";
    fs::write(world.dir.join(KEYS_FILE), keys).expect("the run's folder can be written");

    let server: &'static Server = Box::leak(Box::new(Server { world }));
    BUCKET.spawn("bucket", move || {
        let listener = TcpListener::bind((BUCKET.address(), PORT)).expect("the port is free");
        for stream in listener.incoming().flatten() {
            // An error only means that the client has gone.
            thread::spawn(move || server.serve(stream));
        }
    });
}

struct Server {
    world: &'static World,
}

struct Object {
    bytes: Vec<u8>,
    tag: u64,
    written_at: Moment,
    /// When listings begin to show it.
    listed_from: Duration,
}

struct Request {
    method: String,
    /// Empty in a request for the bucket itself.
    key: String,
    query: BTreeMap<String, String>,
    body: Vec<u8>,
}

struct Response {
    status: u16,
    tag: Option<u64>,
    body: Vec<u8>,
}

impl Server {
    fn serve(&self, stream: TcpStream) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        while let Some(request) = Request::read(&mut stream)? {
            self.world.count(Counter::BucketRequests);
            let outage = self.world.bucket_outage();
            let response = match outage {
                Some(Outage::Slow) => {
                    // Delay the request. The longer delays exceed the client's timeout, so the client's retry is
                    // executed before the original request.
                    self.world.pause(millis(100)..secs(20));
                    self.execute(request, outage)
                }
                Some(Outage::Failing) if self.world.permille(700) => {
                    Response::error(503, "SlowDown")
                }
                Some(Outage::Failing) => {
                    // The request takes effect, but its response is lost.
                    self.execute(request, outage);
                    return Ok(());
                }
                Some(Outage::Denying) => Response::error(403, "InvalidAccessKeyId"),
                Some(Outage::Lagging) | None => self.execute(request, outage),
            };
            stream.get_mut().write_all(&response.encode())?;
        }
        Ok(())
    }

    /// How long listings omit an object that is created now.
    fn listing_lag(&self, outage: Option<Outage>) -> Duration {
        if outage == Some(Outage::Lagging) {
            self.world.duration(secs(1)..secs(5))
        } else if self.world.plan.has(Feature::LaggingListings) {
            LISTING_LAG
        } else {
            Duration::ZERO
        }
    }

    fn execute(&self, request: Request, outage: Option<Outage>) -> Response {
        let Request { method, key, query, body } = request;
        let mut objects = OBJECTS.lock();
        match (method.as_str(), key.is_empty()) {
            ("PUT", false) => {
                let lag = if objects.contains_key(&key) {
                    Duration::ZERO
                } else {
                    self.listing_lag(outage)
                };
                let object = Object::new(body, elapsed() + lag);
                let tag = Some(object.tag);
                objects.insert(key, object);
                Response { tag, ..Response::ok(Vec::new()) }
            }
            ("GET", false) => match objects.get(&key) {
                Some(object) => Response::ok(object.bytes.clone()),
                None => Response::error(404, "NoSuchKey"),
            },
            ("GET", true) => Response::ok(list(&objects, &query).into()),
            ("POST", true) if query.contains_key("delete") => {
                let xml = String::from_utf8_lossy(&body);
                for (key, _) in xml.split("<Key>").filter_map(|rest| rest.split_once("</Key>")) {
                    objects.remove(key);
                }
                Response::ok(b"<DeleteResult/>".into())
            }
            _ => panic!("the stand-in for S3 does not know {method} {key:?} with {query:?}"),
        }
    }
}

impl Object {
    fn new(bytes: Vec<u8>, listed_from: Duration) -> Self {
        let mut hasher = DefaultHasher::new();
        bytes.hash(&mut hasher);
        Self { bytes, tag: hasher.finish(), written_at: moment_of(true_wall_time()), listed_from }
    }
}

pub(super) fn moment_of(time: SystemTime) -> Moment {
    let since_epoch = time.duration_since(SystemTime::UNIX_EPOCH).expect("the year is after 1970");
    Moment(since_epoch.as_micros().try_into().expect("the year is before 292,000"))
}

/// One page of `ListObjectsV2`. The continuation token is the last name of the page before.
fn list(objects: &BTreeMap<String, Object>, query: &BTreeMap<String, String>) -> String {
    let parameter = |name| query.get(name).map_or("", String::as_str);
    let prefix = parameter("prefix");
    let after = parameter("start-after").max(parameter("continuation-token"));

    // With a delimiter, all objects in a folder are listed as one common prefix.
    let name_in_listing = |key: &'_ str| {
        let rest = key.strip_prefix(prefix)?;
        let folder = rest.split_once('/').filter(|_| query.contains_key("delimiter"));
        Some(folder.map_or_else(|| key.to_owned(), |(folder, _)| format!("{prefix}{folder}/")))
    };
    let now = elapsed();
    let listed = objects.iter().filter(|(_, object)| object.listed_from <= now);
    let names: BTreeSet<String> = listed.filter_map(|(key, _)| name_in_listing(key)).collect();
    let names: Vec<String> = names.into_iter().filter(|name| name.as_str() > after).collect();

    let mut xml =
        String::from(r#"<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">"#);
    for name in names.iter().take(PAGE_LEN) {
        // Writing to a string does not fail.
        _ = match objects.get(name) {
            Some(Object { bytes, tag, written_at, .. }) => write!(
                xml,
                "<Contents><Key>{name}</Key><LastModified>{written_at}</LastModified>\
                 <ETag>\"{tag:016x}\"</ETag><Size>{}</Size></Contents>",
                bytes.len()
            ),
            None => write!(xml, "<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>"),
        };
    }
    if names.len() > PAGE_LEN {
        _ = write!(xml, "<NextContinuationToken>{}</NextContinuationToken>", names[PAGE_LEN - 1]);
    }
    xml + "</ListBucketResult>"
}

impl Request {
    /// Returns `None` at the end of the connection.
    fn read(stream: &mut impl BufRead) -> io::Result<Option<Self>> {
        let mut head = Vec::new();
        loop {
            let mut line = String::new();
            stream.read_line(&mut line)?;
            match line.strip_suffix("\r\n") {
                None => return Ok(None),
                Some("") => break,
                Some(line) => head.push(line.to_owned()),
            }
        }

        let headers = head.iter().filter_map(|line| line.split_once(": "));
        let mut lengths = headers.filter(|(name, _)| name.eq_ignore_ascii_case("content-length"));
        let len = lengths.next().map_or(0, |(_, len)| len.parse().expect("a length is a number"));
        let mut body = vec![0; len];
        stream.read_exact(&mut body)?;

        let words: Vec<&str> = head[0].split(' ').collect();
        let (path, query) = words[1].split_once('?').unwrap_or((words[1], ""));
        let key = path.strip_prefix(&format!("/{NAME}")).expect("there is one bucket");
        let parameters = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        Ok(Some(Self {
            method: words[0].to_owned(),
            key: percent_decoded(key.trim_start_matches('/')),
            query: parameters
                .map(|(name, value)| (name.to_owned(), percent_decoded(value)))
                .collect(),
            body,
        }))
    }
}

/// The names of Oarlock's objects are ASCII.
fn percent_decoded(text: &str) -> String {
    let mut parts = text.split('%');
    let mut decoded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (digits, rest) = part.split_at(2);
        decoded.push(u8::from_str_radix(digits, 16).expect("two hexadecimal digits follow").into());
        decoded.push_str(rest);
    }
    decoded
}

impl Response {
    fn ok(body: Vec<u8>) -> Self {
        Self { status: 200, tag: None, body }
    }

    fn error(status: u16, code: &str) -> Self {
        Self { status, tag: None, body: format!("<Error><Code>{code}</Code></Error>").into() }
    }

    fn encode(&self) -> Vec<u8> {
        let tag = self.tag.map_or_else(String::new, |tag| format!("ETag: \"{tag:016x}\"\r\n"));
        let head = format!(
            "HTTP/1.1 {} \r\n{tag}Content-Length: {}\r\n\r\n",
            self.status,
            self.body.len()
        );
        [head.as_bytes(), &self.body].concat()
    }
}
