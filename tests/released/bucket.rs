//! A stand-in for an S3 server, which serves the objects that a release has written.
//!
//! It implements `GetObject`, `PutObject` and `ListObjectsV2` without pagination, and checks no signature. New objects
//! are kept only in memory. These tests are about the format of the objects; `tests/server/buckets` tests the protocol
//! against real servers.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use tempfile::TempDir;

/// The contents of the objects, by key.
type Objects = BTreeMap<String, Vec<u8>>;

/// A server on loopback. Its threads run until the test process exits.
pub(crate) struct BucketServer {
    /// The value for `--s3-endpoint`.
    pub(crate) endpoint: String,
    /// The value for `--s3-keys-file`. Without that flag, the program would look for the developer's own keys.
    pub(crate) keys_file: String,
    _keys_dir: TempDir,
}

impl BucketServer {
    /// Serves each file below `dir` as an object, whose key is the file's relative path. Any bucket name is accepted.
    pub(crate) fn start(dir: &Path) -> Self {
        let mut objects = Objects::new();
        read_objects(dir, "", &mut objects);
        let objects = Arc::new(Mutex::new(objects));

        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let endpoint = format!("http://{}", listener.local_addr().expect("a bound socket"));
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let objects = Arc::clone(&objects);
                std::thread::spawn(move || serve(&stream, &objects));
            }
        });

        let keys_dir = tempfile::tempdir().expect("a temporary directory");
        let keys_file = keys_dir.path().join("keys").display().to_string();
        fs::write(&keys_file, "aws_access_key_id = any\naws_secret_access_key = any\n")
            .expect("the file can be written");
        Self { endpoint, keys_file, _keys_dir: keys_dir }
    }
}

fn read_objects(dir: &Path, prefix: &str, objects: &mut Objects) {
    for entry in fs::read_dir(dir).expect("an unpacked directory") {
        let entry = entry.expect("a directory entry");
        let key = format!("{prefix}{}", entry.file_name().display());
        if entry.path().is_dir() {
            read_objects(&entry.path(), &format!("{key}/"), objects);
        } else {
            objects.insert(key, fs::read(entry.path()).expect("a readable file"));
        }
    }
}

/// Replies to one request, and tells the client to close the connection.
fn serve(mut stream: &TcpStream, objects: &Mutex<Objects>) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let target_of = |method| head.first()?.strip_prefix(method)?.split(' ').next();

    let (status, body) = if let Some(target) = target_of("GET /") {
        get(target, &objects.lock())
    } else if let Some(target) = target_of("PUT /") {
        let mut bytes = vec![0; content_length(&head)];
        reader.read_exact(&mut bytes)?;
        objects.lock().insert(key_and_query(target).0, bytes);
        ("200 OK", Vec::new())
    } else {
        ("403 Forbidden", error("AccessDenied"))
    };
    let headers = format!("Content-Length: {}\r\nConnection: close", body.len());
    stream
        .write_all(&[format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n").into_bytes(), body].concat())
}

fn content_length(head: &[String]) -> usize {
    let mut headers = head.iter().filter_map(|line| line.split_once(": "));
    let header = headers.find(|(name, _)| name.eq_ignore_ascii_case("content-length"));
    header.expect("a PUT states its length").1.parse().expect("a number")
}

/// Splits a `target` of the form `BUCKET/KEY?QUERY`.
fn key_and_query(target: &str) -> (String, &str) {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    (percent_decode(path.split_once('/').map_or("", |(_bucket, key)| key)), query)
}

/// The status and the body for a `target`. An empty key asks for a listing.
fn get(target: &str, objects: &Objects) -> (&'static str, Vec<u8>) {
    let (key, query) = key_and_query(target);
    if key.is_empty() {
        return ("200 OK", list(query, objects).into_bytes());
    }
    match objects.get(&key) {
        Some(bytes) => ("200 OK", bytes.clone()),
        None => ("404 Not Found", error("NoSuchKey")),
    }
}

fn error(code: &str) -> Vec<u8> {
    format!("<Error><Code>{code}</Code></Error>").into_bytes()
}

/// The XML of a listing. No stored key has a character that would need escaping.
fn list(query: &str, objects: &Objects) -> String {
    let parameter = |name: &str| {
        let value = query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        percent_decode(value.unwrap_or_default())
    };
    let [prefix, start_after, delimiter] = ["prefix", "start-after", "delimiter"].map(parameter);

    let mut contents = Vec::new();
    let mut common_prefixes = BTreeSet::new();
    for (key, bytes) in objects.iter().filter(|(key, _)| **key > start_after) {
        let Some(rest) = key.strip_prefix(&prefix) else { continue };
        if let Some((folder, _)) = rest.split_once(&delimiter).filter(|_| !delimiter.is_empty()) {
            common_prefixes.insert(format!(
                "<CommonPrefixes><Prefix>{prefix}{folder}{delimiter}</Prefix></CommonPrefixes>"
            ));
        } else {
            let size = bytes.len();
            let tag = crc32fast::hash(bytes);
            contents.push(format!(
                "<Contents><Key>{key}</Key><Size>{size}</Size><ETag>{tag:08x}</ETag></Contents>"
            ));
        }
    }

    let elements: String = contents.into_iter().chain(common_prefixes).collect();
    let namespace = "http://s3.amazonaws.com/doc/2006-03-01/";
    format!("<ListBucketResult xmlns=\"{namespace}\">{elements}</ListBucketResult>")
}

/// Decodes the `%NN` escapes of an ASCII text.
fn percent_decode(text: &str) -> String {
    let mut parts = text.split('%');
    let mut decoded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (digits, rest) = part.split_at(2);
        decoded.push(u8::from_str_radix(digits, 16).expect("two hexadecimal digits").into());
        decoded.push_str(rest);
    }
    decoded
}
