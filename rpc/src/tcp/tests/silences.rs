//! Tests of *silences*: long periods in which the listener reads and handles nothing on a connection. Calls that were
//! delayed by a silence must be rejected, and the connection must stay usable.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener};
use std::thread::sleep;

use super::*;
use crate::Lane;
use crate::tcp::frame;
use crate::tcp::handshake;
use crate::tcp::silence::{PING_ID, SILENCE_MAX, SilenceWatch, ping, receipt};
use crate::tcp::stream::Stream;

const SHORT_SILENCE: Duration = Duration::from_millis(600);

/// A service that echoes every call except `Test.Drop`. In `Test.Stall` it blocks for long enough to cause a silence,
/// as a paused process would.
#[derive(Default)]
struct Recorder(Mutex<Vec<String>>);

impl Service for Recorder {
    fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        self.0.lock().push(method.to_owned());
        if method == "Test.Stall" {
            sleep(SHORT_SILENCE);
        }
        if method != "Test.Drop" {
            reply.reply(args.to_vec());
        }
        Ok(())
    }
}

/// A server with a short limit, whose connections the test accepts.
struct Watchful {
    service: Arc<Recorder>,
    server: TcpServer,
    listener: TcpListener,
    initiator: EndOptions,
}

impl Watchful {
    fn new() -> Self {
        let service = Arc::new(Recorder::default());
        let me = node(fresh_id());
        let options = ServerOptions::new(me).serve_peers(service.clone());
        let server = TcpServer::new(options, None, SHORT_SILENCE);

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut initiator = EndOptions::peer(address, node(fresh_id()), me.node_id);
        initiator.call_timeout = WAIT_TIMEOUT;
        initiator.handshake_timeout = WAIT_TIMEOUT;
        Self { service, server, listener, initiator }
    }

    fn connection(&self) -> TcpStream {
        let near = TcpStream::connect(&self.initiator.address).unwrap();
        self.server.serve_stream(self.listener.accept().unwrap().0);
        near
    }

    /// A peer's connection after its handshake, on which the test writes the frames.
    fn raw_peer(&self) -> TcpStream {
        let mut stream = Stream::from(self.connection());
        let hello = self.initiator.hello(Lane::Urgent);
        handshake::initiate(&mut stream, &hello, None, Instant::now() + WAIT_TIMEOUT).unwrap();
        stream.split(None).socket
    }

    fn end(&self) -> TcpEnd {
        TcpEnd::with_silence_max(self.initiator.clone(), SHORT_SILENCE).unwrap()
    }

    fn has_handled(&self, method: &str) -> bool {
        self.service.0.lock().iter().any(|handled| handled == method)
    }
}

fn request(call_id: u64, method: &str) -> Vec<u8> {
    frame::request(call_id, method, &[]).unwrap()
}

fn reply(call_id: u64) -> Vec<u8> {
    frame::reply(call_id, &[]).unwrap()
}

fn challenge(silence: u64) -> Vec<u8> {
    frame::reply(PING_ID, &silence.to_le_bytes()).unwrap()
}

#[track_caller]
fn expect(stream: &mut TcpStream, frames: &[Vec<u8>]) {
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    for expected in frames {
        let mut received = vec![0; expected.len()];
        stream.read_exact(&mut received).unwrap();
        assert_eq!(&received, expected);
    }
}

/// Copies bytes until either side closes. It holds them back while `valve` is locked.
fn relay(mut from: &TcpStream, mut to: &TcpStream, valve: &Mutex<()>) {
    let mut bytes = [0; 1024];
    while let Ok(len @ 1..) = from.read(&mut bytes) {
        drop(valve.lock());
        if to.write_all(&bytes[..len]).is_err() {
            break;
        }
    }
    _ = to.shutdown(Shutdown::Both);
}

#[virtual_time::test]
fn a_call_that_a_proxy_held_is_lost_and_later_calls_use_the_same_connection() {
    let watchful = Watchful::new();
    let valve = Mutex::new(());
    let end = watchful.end();
    let near = watchful.listener.accept().unwrap().0;
    let far = watchful.connection();

    std::thread::scope(|scope| {
        // A failed assertion drops the end, which ends both relays.
        let end = end;
        scope.spawn(|| relay(&near, &far, &valve));
        scope.spawn(|| relay(&far, &near, &valve));
        eventually("a call succeeds", || end.call(ECHO, vec![]).wait().is_some());

        let holding = valve.lock();
        let held = end.call(Method::urgent("Test.Held"), vec![]);
        let inquiry = end.inquire(ECHO, vec![7]);
        let unanswerable = end.inquire(Method::urgent("Test.Drop"), vec![]);
        sleep(SHORT_SILENCE);
        drop(holding);

        assert_eq!(held.wait(), None);
        assert_eq!(inquiry.wait(), Some(vec![7]), "its failure would mean that the node is down");
        assert_eq!(unanswerable.wait(), None);
        eventually("a call succeeds again", || end.call(ECHO, vec![]).wait().is_some());
        assert!(!watchful.has_handled("Test.Held"));
    });
}

#[virtual_time::test]
fn calls_that_were_buffered_when_the_reader_stalled_are_lost() {
    let watchful = Watchful::new();
    let mut peer = watchful.raw_peer();
    let frames = [ping(&[]), request(1, "Test.Stall"), request(2, "Test.Held")];
    peer.write_all(&frames.concat()).unwrap();

    expect(&mut peer, &[reply(1), challenge(1), frame::no_reply(2)]);
    assert!(!watchful.has_handled("Test.Held"));
}

#[virtual_time::test]
fn a_silence_before_the_first_ping_counts() {
    let watchful = Watchful::new();
    let mut peer = watchful.raw_peer();
    sleep(SHORT_SILENCE);
    peer.write_all(&[ping(&[]), request(1, "Test.Held")].concat()).unwrap();

    expect(&mut peer, &[challenge(1), frame::no_reply(1)]);
}

#[virtual_time::test]
fn a_peer_that_never_pings_may_be_silent() {
    let watchful = Watchful::new();
    let mut peer = watchful.raw_peer();
    sleep(SHORT_SILENCE);
    peer.write_all(&request(1, ECHO.name)).unwrap();

    expect(&mut peer, &[reply(1)]);
}

#[virtual_time::test]
fn a_frame_that_arrives_slowly_gets_receipts_and_is_handled() {
    let watchful = Watchful::new();
    let mut peer = watchful.raw_peer();
    peer.set_nodelay(true).unwrap();
    peer.write_all(&ping(&[])).unwrap();
    for byte in request(1, ECHO.name) {
        sleep(SHORT_SILENCE / 20);
        peer.write_all(&[byte]).unwrap();
    }

    expect(&mut peer, &[receipt()]);
    let mut next = receipt();
    while next == receipt() {
        peer.read_exact(&mut next).unwrap();
    }
    assert_eq!(next, reply(1));
}

#[virtual_time::test]
fn a_call_that_waited_for_its_connection_for_a_whole_silence_is_not_sent() {
    let watchful = Watchful::new();
    let end = watchful.end();
    let held = end.call(Method::urgent("Test.Held"), vec![]);
    sleep(SHORT_SILENCE);
    watchful.server.serve_stream(watchful.listener.accept().unwrap().0);

    assert_eq!(held.wait(), None);
    eventually("a call succeeds", || end.call(ECHO, vec![]).wait().is_some());
    assert!(!watchful.has_handled("Test.Held"));
}

#[virtual_time::test]
fn only_the_echo_of_the_last_challenge_ends_the_suspicion() {
    let start = Instant::now();
    let watch = SilenceWatch::new(SILENCE_MAX, start);
    watch.on_ping(&[]);
    for silence in 1..=2 {
        watch.on_progress(start + silence * SILENCE_MAX);
        assert_eq!(watch.take_challenge(), Some(challenge(silence.into())));
        assert_eq!(watch.take_challenge(), None);
    }

    watch.on_ping(&[]);
    watch.on_ping(&1u64.to_le_bytes());
    assert!(watch.suspects_calls());

    watch.on_ping(&2u64.to_le_bytes());
    assert!(!watch.suspects_calls());
}
