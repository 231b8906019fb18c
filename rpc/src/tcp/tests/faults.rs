//! Remotes that die, hang, stop reading or come back. Every call must still end.

use std::io::{Read, Write};
use std::net::TcpListener;

use super::*;
use crate::Call;
use crate::tcp::{frame, silence};

/// Accepts one connection and completes its handshake. Returns the stream for the test to use.
pub(super) fn shake_hands(listener: &TcpListener) -> TcpStream {
    let (mut stream, _) = listener.accept().unwrap();
    stream.read_exact(&mut [0; 36]).unwrap();
    stream.write_all(&[0xA7, 0x4F, 0x41, 0x52, 0, 1, 0, 0]).unwrap();
    stream
}

#[virtual_time::test]
fn calls_fail_at_once_where_nothing_listens() {
    // Bound and dropped: nothing listens there.
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let end = patient(EndOptions::client(address.to_string()));
    let started = Instant::now();
    for _ in 0..50 {
        assert_eq!(end.call(ECHO, vec![1]).wait(), None);
    }
    assert!(started.elapsed() < WAIT_TIMEOUT);
}

/// Accepts the next connection attempt, and answers its first request, which must be the call with this id.
fn answer_next_connection(listener: &TcpListener, call_id: u64) -> TcpStream {
    let mut stream = shake_hands(listener);
    expect_request(&mut stream, call_id);
    stream.write_all(&frame::reply(call_id, b"up").unwrap()).unwrap();
    stream
}

fn expect_request(stream: &mut TcpStream, call_id: u64) {
    let expected = frame::request(call_id, ECHO.name, &[]).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let mut frames = std::iter::repeat_with(|| read_frame(stream));
    assert_eq!(frames.find(|frame| *frame != silence::ping(&[])), Some(expected));
}

fn read_frame(stream: &mut TcpStream) -> Vec<u8> {
    let mut bytes = vec![0; frame::PREFIX_LEN];
    stream.read_exact(&mut bytes).unwrap();
    bytes.resize(frame::frame_len(&bytes).unwrap().unwrap(), 0);
    stream.read_exact(&mut bytes[frame::PREFIX_LEN..]).unwrap();
    bytes
}

/// A listener, and an end that pauses for at least a quarter of a second between its connection attempts.
fn slowly_reconnecting() -> (TcpListener, TcpEnd) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut options = EndOptions::peer(address, node(fresh_id()), fresh_id());
    options.backoff_min = Duration::from_millis(500);
    options.backoff_max = options.backoff_min;
    (listener, patient(options))
}

#[virtual_time::test]
fn an_inquiry_between_two_connection_attempts_waits_for_the_next_one() {
    let (listener, end) = slowly_reconnecting();
    let plain = end.call(ECHO, Vec::new());
    drop(listener.accept().unwrap());
    assert_eq!(plain.wait(), None);

    let inquiry = end.inquire(ECHO, Vec::new());
    assert!(!inquiry.is_done());
    let _stream = answer_next_connection(&listener, 2);
    assert_eq!(inquiry.wait(), Some(b"up".to_vec()));
}

#[virtual_time::test]
fn an_inquiry_outlasts_a_connection_attempt_that_began_before_it() {
    let (listener, end) = slowly_reconnecting();
    let early_attempt = listener.accept().unwrap();
    let inquiry = end.inquire(ECHO, Vec::new());
    let plain = end.call(ECHO, Vec::new());
    drop(early_attempt);
    assert_eq!(plain.wait(), None);

    let _stream = answer_next_connection(&listener, 1);
    assert_eq!(inquiry.wait(), Some(b"up".to_vec()));
}

#[virtual_time::test]
fn an_inquiry_on_a_connection_that_breaks_is_sent_again_on_the_next_one() {
    let (listener, end) = slowly_reconnecting();
    let mut old = shake_hands(&listener);
    let inquiry = end.inquire(ECHO, Vec::new());
    expect_request(&mut old, 1);
    drop(old);

    let _stream = answer_next_connection(&listener, 1);
    assert_eq!(inquiry.wait(), Some(b"up".to_vec()));
}

#[virtual_time::test]
fn an_inquiry_fails_with_the_first_connection_attempt_that_began_after_it() {
    let (listener, end) = slowly_reconnecting();
    let early_attempt = listener.accept().unwrap();
    let inquiry = end.inquire(ECHO, Vec::new());
    drop(early_attempt);
    drop(listener.accept().unwrap());

    // A third connection attempt would hang, and the inquiry with it.
    assert_eq!(inquiry.wait_until(Instant::now() + WAIT_TIMEOUT / 2).ok(), Some(None));
}

/// A peer that restarts after a long downtime must be connected to at once, because it does not
/// learn who the leader is until then.
#[virtual_time::test]
fn the_reconnect_backoff_stays_short_while_a_peer_is_down() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let fixture = Fixture::new();
    let mut options = fixture.peer_options();
    options.address = listener.local_addr().unwrap().to_string();
    let _end = TcpEnd::connect(options).unwrap();
    let started = Instant::now();
    for _ in 0..25 {
        listener.accept().unwrap();
    }
    // With the short back-off, the 25 connection attempts take at most 2.3 s. With a back-off of up
    // to a second, they would take at least 12 s.
    assert!(started.elapsed() < Duration::from_secs(8), "{:?}", started.elapsed());
}

#[virtual_time::test]
fn a_call_whose_time_is_up_gets_nothing_and_its_late_reply_is_ignored() {
    let fixture = Fixture::new();
    let mut options = fixture.peer_options();
    options.call_timeout = Duration::from_millis(300);
    let end = TcpEnd::connect(options).unwrap();
    let started = Instant::now();
    let outcomes = Outcomes::default();
    end.start(KEEP, vec![1], outcomes.completion());
    let call = end.call(KEEP, vec![2]);
    assert_eq!(call.wait(), None);
    assert!(started.elapsed() >= Duration::from_millis(300));
    for (_, slot) in fixture.service.take_kept(2) {
        slot.reply(vec![3]);
    }

    // Once a third call succeeds, the late replies before it have been read.
    eventually("a quick call succeeds", || end.call(ECHO, vec![4]).wait() == Some(vec![4]));
    assert_eq!(*outcomes.0.lock(), [None]);
}

#[virtual_time::test]
fn a_patient_call_outlasts_the_time_out_of_later_calls() {
    let fixture = Fixture::new();
    let mut options = fixture.peer_options();
    options.call_timeout = Duration::from_millis(300);
    let end = TcpEnd::connect(options).unwrap();
    eventually("the end has connected", || end.call(ECHO, vec![1]).wait().is_some());

    let outcomes = Outcomes::default();
    end.start(KEEP, vec![2], outcomes.completion().patient());
    assert_eq!(end.call(KEEP, vec![3]).wait(), None);
    for (args, slot) in fixture.service.take_kept(2) {
        slot.reply(args);
    }

    eventually("the patient call has ended", || outcomes.count() == 1);
    assert_eq!(*outcomes.0.lock(), [Some(vec![2])]);
}

/// A call also times out during a connection attempt. Here the remote accepts the connection and sends nothing.
#[virtual_time::test]
fn a_call_that_waits_for_a_connection_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut options = EndOptions::client(listener.local_addr().unwrap().to_string());
    options.call_timeout = Duration::from_millis(100);
    options.handshake_timeout = 10 * WAIT_TIMEOUT;
    let end = TcpEnd::connect(options).unwrap();
    let started = Instant::now();
    assert_eq!(end.call(ECHO, vec![1]).wait(), None);
    assert!(started.elapsed() >= Duration::from_millis(100));
    // And the drop interrupts the handshake.
    drop(end);
    assert!(started.elapsed() < WAIT_TIMEOUT);
}

#[virtual_time::test]
fn a_break_ends_all_calls_in_flight_and_the_end_connects_again() {
    let mut fixture = Fixture::new();
    let end = fixture.end();
    assert_eq!(end.call(ECHO, vec![1]).wait(), Some(vec![1]));
    let outcomes = Outcomes::default();
    for _ in 0..100 {
        end.start(KEEP, vec![], outcomes.completion());
    }

    let kept = fixture.service.take_kept(100);
    let started = Instant::now();
    fixture.server.shutdown();
    eventually("every call has ended", || outcomes.count() == 100);
    assert!(outcomes.all_none());
    assert!(started.elapsed() < WAIT_TIMEOUT, "at once, not by time-out");
    assert_eq!(end.call(ECHO, vec![1]).wait(), None);

    // Replies on a closed connection are dropped silently.
    for (_, slot) in kept {
        slot.reply(vec![1]);
    }

    let address = fixture.addr();
    let service: Arc<dyn Service> = fixture.service.clone();
    let options = ServerOptions::new(fixture.me).serve_peers(service);

    // Meanwhile some other socket of this machine may have been given the port for a moment.
    eventually("the server is up again", || match TcpServer::bind(address, options.clone()) {
        Ok(server) => {
            fixture.server = server;
            true
        }
        Err(_) => false,
    });
    eventually("a call succeeds", || end.call(ECHO, vec![2]).wait() == Some(vec![2]));
    assert_eq!(outcomes.count(), 100, "each completion ran once");
}

/// The remote completes the handshake and never reads again. `start` does not block, memory stays
/// bounded, and calls that do not fit in the queue fail at once.
#[virtual_time::test]
fn a_remote_that_does_not_read_does_not_block_its_callers() {
    const LEN: usize = 1 << 20;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut options = EndOptions::client(listener.local_addr().unwrap().to_string());
    options.unsent_bytes_max = 8 * LEN;
    let end = patient(options);
    let stuck = shake_hands(&listener);
    let outcomes = Outcomes::default();
    let started = Instant::now();
    for _ in 0..200 {
        end.start(ECHO, vec![1; LEN], outcomes.completion());
    }

    assert!(started.elapsed() < WAIT_TIMEOUT);
    eventually("most calls have failed", || outcomes.count() > 100);
    assert!(outcomes.all_none());
    let waiting = 200 - outcomes.count();
    assert!(waiting >= 8, "the queue takes its eight and the socket some more: {waiting}");
    drop(end);
    assert_eq!(outcomes.count(), 200, "the drop ended the others");
    drop(stuck);
}

/// A client keeps sending requests and reads no replies. The server stops reading from that client
/// and serves the others. The client gets every reply once it reads.
#[virtual_time::test]
fn a_client_that_does_not_read_its_replies_is_made_to_wait() {
    const LEN: usize = 256 << 10;
    const CALLS: u64 = 400;
    let fixture = Fixture::new();
    let mut greedy = fixture.stream();
    let mut hello = vec![0xA7, 0x4F, 0x41, 0x52, 1, 0, 1, 0, 26, 0];
    hello.extend([0; 25]);
    hello.push(1);
    greedy.write_all(&hello).unwrap();
    greedy.read_exact(&mut [0; 8]).unwrap();
    let mut writer = greedy.try_clone().unwrap();
    let asking = std::thread::spawn(move || {
        for call_id in 0..CALLS {
            let args = vec![call_id as u8; LEN];
            let frame = crate::tcp::frame::request(call_id, "Test.Echo", &args).unwrap();
            writer.write_all(&frame).unwrap();
        }
    });
    let end = fixture.end();
    for i in 0..100 {
        assert_eq!(end.call(ECHO, vec![i]).wait(), Some(vec![i]));
    }

    std::thread::sleep(Duration::from_millis(200));
    assert!(!asking.is_finished(), "100 MiB of requests were taken without a reply being read");
    for call_id in 0..CALLS {
        let mut frame = vec![0; 17 + LEN];
        greedy.read_exact(&mut frame).unwrap();
        assert_eq!(frame[9..17], call_id.to_le_bytes());
        assert!(frame[17..].iter().all(|&byte| byte == call_id as u8));
    }
    asking.join().unwrap();
}

/// The server drops late replies that exceed its limit of unsent bytes. When the caller reads
/// again, it learns that these calls got no reply.
#[virtual_time::test]
fn replies_past_the_limit_are_dropped_and_the_caller_is_told() {
    const LEN: usize = 8 << 20;
    let fixture = Fixture::with(|mut options| {
        options.unsent_bytes_max = LEN;
        options
    });
    let mut slow = fixture.stream();
    slow.write_all(&[0xA7, 0x4F, 0x41, 0x52, 1, 0, 1, 0, 26, 0]).unwrap();
    slow.write_all(&[&[0; 25][..], &[1]].concat()).unwrap();
    slow.read_exact(&mut [0; 8]).unwrap();
    for call_id in 0..10 {
        let frame = crate::tcp::frame::request(call_id, "Test.Keep", &[]).unwrap();
        slow.write_all(&frame).unwrap();
    }

    for (_, slot) in fixture.service.take_kept(10) {
        slot.reply(vec![9; LEN]);
    }

    let mut replies = 0;
    let mut told = 0;
    for _ in 0..10 {
        let mut head = [0; 17];
        slow.read_exact(&mut head).unwrap();
        match head[8] {
            2 => {
                slow.read_exact(&mut vec![0; LEN]).unwrap();
                replies += 1;
            }
            3 => told += 1,
            kind => panic!("a frame of kind {kind}"),
        }
    }
    assert!(replies >= 1 && told >= 1, "{replies} replies, {told} no-replies");
}

/// Invalid bytes from the server break the connection, and end the calls on it.
#[virtual_time::test]
fn garbage_from_the_server_ends_the_calls() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let end = patient(EndOptions::client(listener.local_addr().unwrap().to_string()));
    let mut stream = shake_hands(&listener);
    let calls: Vec<Call> = (0..10).map(|_| end.call(ECHO, vec![1])).collect();
    stream.write_all(&[0xFF; 64]).unwrap();
    for call in calls {
        assert_eq!(call.wait(), None);
    }
}

/// A handler that panics closes its own connection, and no other.
#[virtual_time::test]
fn a_handler_that_panics_closes_its_connection_alone() {
    struct Panics(TestService);
    impl Service for Panics {
        fn handle(
            &self,
            method: &str,
            args: &[u8],
            reply: Completion,
        ) -> Result<(), UnknownMethod> {
            assert!(args != b"panic", "as the test asked");
            self.0.handle(method, args, reply)
        }
    }

    let fixture =
        Fixture::with(|options| options.serve_peers(Arc::new(Panics(TestService::default()))));
    let end = fixture.end();
    let other = fixture.end();
    assert_eq!(other.call(ECHO, vec![1]).wait(), Some(vec![1]));
    assert_eq!(end.call(ECHO, b"panic".to_vec()).wait(), None);
    assert_eq!(other.call(ECHO, vec![2]).wait(), Some(vec![2]));
    eventually("it connects again", || end.call(ECHO, vec![3]).wait() == Some(vec![3]));
}

#[virtual_time::test]
fn a_service_hears_of_nodes_that_hang_up_and_not_of_clients() {
    let fixture = Fixture::new();
    let initiator = node(fresh_id());
    let peer = || EndOptions::peer(fixture.addr().to_string(), initiator, fixture.me.node_id);
    let first = patient(peer());
    let second = patient(peer());
    let client = patient(EndOptions::client(fixture.addr().to_string()));
    for end in [&first, &second, &client] {
        assert_eq!(end.call(ECHO, vec![1]).wait(), Some(vec![1]));
    }

    drop(client);
    drop(first);
    eventually("it is told", || !fixture.service.hung_up.lock().is_empty());
    assert_eq!(*fixture.service.hung_up.lock(), [initiator.node_id], "a client is not reported");
    let Fixture { service, server, .. } = fixture;
    drop(server);
    assert_eq!(*service.hung_up.lock(), [initiator.node_id], "this side ended it");
    drop(second);
}
