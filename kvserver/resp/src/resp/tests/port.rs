//! A front end on a real port, and helpers for raw clients of that port.

use std::io::{BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::Instant;

use super::line_client::Client;
use super::*;

/// A listener on a free port of 127.0.0.1, and the store behind it.
pub(super) struct Port {
    pub(super) store: Arc<TestStore>,
    pub(super) front: Arc<FrontEnd>,
    pub(super) listener: RespListener,
}

impl Port {
    pub(super) fn open(options: RespOptions, other: Option<OtherProtocol>) -> Self {
        let store = Arc::new(TestStore::default());
        let front = FrontEnd::new(Arc::clone(&store) as Arc<dyn Store>, options);
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let listener = RespListener::start(socket, Arc::clone(&front), other).unwrap();
        Self { store, front, listener }
    }

    /// A port whose clients all share one event loop, and so its batches.
    pub(super) fn with_one_event_loop() -> Self {
        Self::open(RespOptions { threads: 1, ..RespOptions::default() }, None)
    }

    /// A port with so many event loops.
    pub(super) fn with_event_loops(threads: usize) -> Self {
        Self::open(RespOptions { threads, ..RespOptions::default() }, None)
    }

    pub(super) fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.listener.local_addr()).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        stream
    }

    /// Waits until the store's state meets `condition`.
    pub(super) fn wait_for(&self, condition: impl Fn(&TestState) -> bool) {
        let started = Instant::now();
        while !condition(&self.store.state.lock()) {
            assert!(started.elapsed() < Duration::from_secs(5), "the store got no such request");
            thread::sleep(Duration::from_millis(1));
        }
    }

    /// Waits until the port has received `bytes` in total.
    pub(super) fn wait_for_bytes(&self, bytes: u64) {
        let started = Instant::now();
        while self.listener.bytes_in() < bytes {
            assert!(started.elapsed() < Duration::from_secs(5), "the command never came");
            thread::sleep(Duration::from_millis(1));
        }
    }

    /// Waits until the field `name` of `INFO` meets `condition`.
    pub(super) fn wait_for_info(&self, name: &str, condition: impl Fn(usize) -> bool) {
        let mut client = self.redis("");
        let started = Instant::now();
        loop {
            let info: redis::InfoDict =
                redis::cmd("info").arg("clients").arg("stats").query(&mut client).unwrap();
            let value = info.get(name).unwrap();
            if condition(value) {
                return;
            }
            assert!(started.elapsed() < Duration::from_secs(10), "{name} stays at {value}");
            thread::sleep(Duration::from_millis(1));
        }
    }

    /// A client of the crate `redis`. `parameters` is the query part of its URL.
    pub(super) fn redis(&self, parameters: &str) -> redis::Connection {
        let url = format!("redis://{}/{parameters}", self.listener.local_addr());
        redis::Client::open(url).unwrap().get_connection().unwrap()
    }
}

impl Client {
    pub(super) fn of(port: &Port) -> Self {
        Self(BufReader::new(port.connect()))
    }
}

/// Sends `commands`, and checks that `replies` come back.
#[track_caller]
pub(super) fn exchange(stream: &mut TcpStream, commands: &str, replies: &str) {
    stream.write_all(commands.as_bytes()).unwrap();
    let mut found = vec![0; replies.len()];
    stream.read_exact(&mut found).unwrap();
    assert_eq!(String::from_utf8(found).unwrap(), replies, "{commands}");
}

/// Checks that the next bytes from the server are `replies`.
#[track_caller]
pub(super) fn expect_replies(stream: &mut TcpStream, replies: &str) {
    exchange(stream, "", replies);
}

/// Reads until the server closes the connection.
pub(super) fn read_all(mut stream: TcpStream) -> String {
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text
}
