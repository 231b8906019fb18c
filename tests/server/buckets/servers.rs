//! Two S3 servers on loopback, and a link to them that can be slow or broken.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use oarlock_backup::bucket::Bucket;
use oarlock_processes::{Process, Proxy, Route, loopback};
use oarlock_server::BucketOptions;
use parking_lot::Mutex;

use crate::support::processes::{free_ports, wait_for};

pub(super) const KEY_ID: &str = "GK0123456789abcdef01234567";
pub(super) const SECRET: &str = "5ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2";

/// The prefix has letters that a signature must encode.
pub(super) const ADDRESS: &str = "s3://shop/site é+1";

#[derive(Clone, Copy)]
pub(super) enum Kind {
    Minio,
    Garage,
}

#[derive(Clone, Copy, Default)]
pub(super) enum Fault {
    #[default]
    None,
    /// Each request takes this much longer.
    Slow(Duration),
    Down,
    /// Each request with this method, and this text in its path, is cut off.
    Cut(&'static str, &'static str),
    /// The first such request is forwarded, and then the fault becomes [`Down`](Self::Down).
    CutAfter(&'static str, &'static str),
    /// Each `PUT` gets this status, and an error with this code.
    Refusal(&'static str, &'static str),
}

#[derive(Default)]
pub(super) struct Link {
    pub(super) fault: Mutex<Fault>,
    pub(super) requests: AtomicU64,
    pub(super) sent_bytes: AtomicU64,
}

/// A server with the bucket `shop`. Dropping this value kills it.
pub(super) struct Server {
    _process: Process,
    dir: tempfile::TempDir,
    port: u16,
    proxy: Proxy,
    pub(super) link: Arc<Link>,
}

impl Server {
    pub(super) fn start(kind: Kind) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let [port, other_port] = free_ports(2)[..] else { unreachable!() };
        let process = match kind {
            Kind::Minio => start_minio(dir.path(), port, other_port),
            Kind::Garage => start_garage(dir.path(), port, other_port),
        };
        let link = Arc::<Link>::default();
        let proxy = start_proxy(port, link.clone());
        let server = Self { _process: process, dir, port, proxy, link };
        server.set_key_id(KEY_ID);
        wait_for("the bucket", || server.bucket().folders().ok());
        server
    }

    fn keys_file(&self) -> PathBuf {
        self.dir.path().join("keys")
    }

    pub(super) fn set_key_id(&self, id: &str) {
        let new = self.dir.path().join("keys.new");
        fs::write(
            &new,
            format!(
                "[default]\r\naws_access_key_id = {id}\r\naws_secret_access_key = {SECRET}\r\n"
            ),
        )
        .unwrap();
        fs::rename(new, self.keys_file()).unwrap();
    }

    /// The flags with which the program reaches the server over the link.
    pub(super) fn flags(&self) -> Vec<String> {
        vec![
            format!("--s3-endpoint=http://{}", self.proxy.addr()),
            format!("--s3-keys-file={}", self.keys_file().display()),
        ]
    }

    /// The contents at [`ADDRESS`], accessed directly and not through the faulty link.
    pub(super) fn bucket(&self) -> Bucket {
        let mut options = BucketOptions::default();
        options.endpoint = Some(format!("http://127.0.0.1:{}", self.port));
        options.keys_file = Some(self.keys_file());
        Bucket::open(ADDRESS.as_ref(), &options).unwrap().with_patience(Duration::ZERO)
    }

    /// The names of the objects that have `part` in them.
    pub(super) fn names(&self, part: &str) -> Vec<String> {
        let objects = self.bucket().objects().unwrap().into_iter();
        objects.map(|object| object.name).filter(|name| name.contains(part)).collect()
    }

    pub(super) fn set(&self, fault: Fault) {
        *self.link.fault.lock() = fault;
    }
}

fn start_minio(dir: &Path, port: u16, console_port: u16) -> Process {
    fs::create_dir_all(dir.join("data/shop")).unwrap();
    let mut command = Command::new("minio");
    command.args(["server", "data", "--certs-dir=certs"]).current_dir(dir);
    command.args([
        format!("--address=127.0.0.1:{port}"),
        format!("--console-address=127.0.0.1:{console_port}"),
    ]);
    command.envs([
        ("MINIO_ROOT_USER", KEY_ID),
        ("MINIO_ROOT_PASSWORD", SECRET),
        ("MINIO_UPDATE", "off"),
        ("MINIO_BROWSER", "off"),
    ]);
    Process::start(&mut command, dir.join("log")).unwrap()
}

fn start_garage(dir: &Path, port: u16, peer_port: u16) -> Process {
    let settings = format!(
        "metadata_dir = 'meta'\ndata_dir = 'data'\ndb_engine = 'sqlite'\nreplication_factor = 1\nrpc_secret = '{SECRET}'\n\
         rpc_bind_addr = '127.0.0.1:{peer_port}'\nrpc_public_addr = '127.0.0.1:{peer_port}'\n\
         [s3_api]\ns3_region = 'us-east-1'\napi_bind_addr = '127.0.0.1:{port}'\n"
    );
    fs::write(dir.join("garage.toml"), settings).unwrap();
    let garage = |line: &str| {
        let mut command = Command::new("garage");
        command.args(["--config", "garage.toml"]).args(line.split(' ')).current_dir(dir);
        command
    };
    let process = Process::start(&mut garage("server"), dir.join("log")).unwrap();

    let ask =
        |line: &str| wait_for(line, || garage(line).output().ok().filter(|it| it.status.success()));
    let id = String::from_utf8(ask("node id --quiet").stdout).unwrap();
    ask(&format!("layout assign --zone here --capacity 10G {}", &id[..16]));
    ask("layout apply --version 1");
    ask("bucket create shop");
    ask(&format!("key import --yes {KEY_ID} {SECRET}"));
    ask(&format!("bucket allow --read --write --key {KEY_ID} shop"));
    process
}

fn start_proxy(port: u16, link: Arc<Link>) -> Proxy {
    let proxy = Proxy::start(loopback(0), loopback(port), move |_| {
        let link = link.clone();
        let mut is_exempt = false;
        Ok(Route::with_request_filter(move |bytes, client| {
            apply_fault(&link, bytes, client, &mut is_exempt)
        }))
    });
    proxy.unwrap()
}

/// Counts the bytes from `client`, and applies the current fault. Returns whether to forward them.
/// `is_exempt` is set on the connection that triggers [`Fault::CutAfter`], so that the body of its request gets through.
fn apply_fault(link: &Link, bytes: &[u8], mut client: &TcpStream, is_exempt: &mut bool) -> bool {
    let begins_request =
        [&b"GET /shop"[..], b"PUT /shop", b"POST /shop"].iter().any(|it| bytes.starts_with(it));
    link.requests.fetch_add(begins_request.into(), Ordering::Relaxed);
    link.sent_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);

    let fault = *link.fault.lock();
    match fault {
        Fault::Down if begins_request || !*is_exempt => return false,
        Fault::CutAfter(method, path) if is_request(bytes, method, path) => {
            *link.fault.lock() = Fault::Down;
            *is_exempt = true;
        }
        Fault::Cut(method, path) if is_request(bytes, method, path) => return false,
        Fault::Slow(time) if begins_request => std::thread::sleep(time),
        Fault::Refusal(status, code) if bytes.starts_with(b"PUT /shop") => {
            let body =
                format!("<Error><Code>{code}</Code><Message>not for {KEY_ID}</Message></Error>");
            _ = write!(
                client,
                "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            _ = std::io::copy(&mut client, &mut std::io::sink());
            return false;
        }
        _ => {}
    }
    !bytes.is_empty()
}

fn is_request(bytes: &[u8], method: &str, in_path: &str) -> bool {
    let mut words = bytes.split(|byte| b" ?".contains(byte)).map(String::from_utf8_lossy);
    words.next().is_some_and(|it| it == method)
        && words.next().is_some_and(|it| it.contains(in_path))
}
