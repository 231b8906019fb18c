//! Connections on real sockets. The test takes the place of the event loop, and so fixes the order of
//! their events.

use std::assert_matches;
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::time::Instant;

use super::*;
use crate::resp::connection::permit::{Permit, Purpose};
use crate::resp::connection::{ClientSocket, Phase, unread_bytes};
use crate::resp::event_queue::CatchUpResult;
use crate::resp::event_queue::poller::{Poller, Ready};
use crate::resp::event_queue::{AddressKind, ClientHandle, EventQueue};
use crate::resp::processor::{CommandProcessor, Next};
use crate::resp::serving::memory::LoopHandle;
use crate::resp::serving::{Driver, PortState};

/// The client's end and the node's end of a new connection.
pub(super) fn socket_pair() -> (TcpStream, ClientSocket) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (stream, _) = listener.accept().unwrap();
    let addr = stream.peer_addr().unwrap().to_string();
    let socket = ClientSocket::new(stream.into(), addr, false, AddressKind::Open, Instant::now());
    (client, socket.unwrap())
}

/// Waits for the kernel to pass a packet from one end to the other.
#[track_caller]
pub(super) fn wait_until(has_arrived: impl Fn() -> bool) {
    let started = Instant::now();
    while !has_arrived() {
        assert!(started.elapsed() < Duration::from_secs(30), "the packet never came");
        std::thread::yield_now();
    }
}

/// Like [`socket_pair`], for a Redis client of `front`.
fn connect(front: &Arc<FrontEnd>) -> (TcpStream, ClientSocket) {
    connect_with(front, None)
}

fn connect_with(front: &Arc<FrontEnd>, handle: Option<ClientHandle>) -> (TcpStream, ClientSocket) {
    let (client, mut socket) = socket_pair();
    let processor =
        CommandProcessor::new(Arc::clone(front), front.add_client(None, handle).unwrap());
    socket.phase = Phase::Active(Box::new(processor));
    (client, socket)
}

fn driver_of(front: &Arc<FrontEnd>) -> Driver {
    let port = PortState {
        front: Arc::clone(front),
        other: None,
        tls: None,
        connections: 0.into(),
        has_workers: false.into(),
        loops: [LoopHandle::new(EventQueue::new(Poller::new().unwrap()))].into(),
    };
    Driver::new(Arc::new(port), 0)
}

/// Executes commands until the connection has to wait.
fn advance(socket: &mut ClientSocket, now: Instant) -> Next {
    std::iter::from_fn(|| socket.advance(now)).find(|next| !matches!(next, Next::More)).unwrap()
}

/// A pipeline of `count` writes, each a little longer than 1 KiB.
fn writes(count: usize) -> Vec<u8> {
    format!("APPEND k {}\r\n", "x".repeat(1 << 10)).repeat(count).into_bytes()
}

#[virtual_time::test]
fn a_long_pipeline_stays_in_its_socket_while_memory_is_scarce() {
    let options = RespOptions { clients_bytes_max: 1 << 20, ..RespOptions::default() };
    let front = TestClient::with(options).front;
    let mut driver = driver_of(&front);
    let pipeline = writes(16);
    let len = pipeline.len() as u64;
    let mut send_pipeline = |token| {
        let (mut client, mut socket) = connect(&front);
        client.write_all(&pipeline).unwrap();
        wait_until(|| unread_bytes(&socket.stream) == len);

        let ready = Ready { token, is_readable: true, has_ended: false, is_gone: false };
        driver.on_ready(&mut socket, ready).unwrap();
        (socket.permit, unread_bytes(&socket.stream))
    };
    assert_eq!(send_pipeline(0), (Permit::None, 0));

    // Other clients leave room for the permit of one such pipeline.
    front.memory.connections.replace(0, 800 << 10);
    assert_eq!(send_pipeline(1), (Permit::Granted(Purpose::Pipeline), 0));
    assert_eq!(send_pipeline(2), (Permit::Awaited(Purpose::Pipeline), len));
}

#[virtual_time::test]
fn an_error_that_clients_retry_rejects_the_commands_in_the_backlog_too() {
    let front = TestClient::new().front;
    let (_client, mut socket) = connect(&front);
    let now = Instant::now();
    socket.feed(b"PING\r\nINCR n\r\n", &front, now);
    assert_matches!(advance(&mut socket, now), Next::Ask(_));

    // The client is far ahead of its first reply, which is unsent.
    socket.feed(&writes(64), &front, now);
    let unparsed = socket.processor().unwrap().parser.unread_bytes();
    socket.feed(&writes(2), &front, now);
    assert_eq!(socket.processor().unwrap().parser.unread_bytes(), unparsed, "there is a backlog");

    assert!(socket.answer(Err(&ExecuteError::Busy), Duration::ZERO, now).is_none());
    let next = advance(&mut socket, now);
    assert_matches!(next, Next::NeedsInput, "no further command goes to the store");
}

#[virtual_time::test]
fn a_pop_is_not_retried_if_its_user_loses_the_permission_during_an_attempt() {
    for change in ["ACL DELUSER eve", "ACL SETUSER eve resetkeys"] {
        let mut admin = TestClient::new();
        admin.check_dialogue("ACL SETUSER eve on >e ~* +@all; RPUSH q job => +OK :1");
        let (_client, mut socket) = connect(&admin.front);
        let now = Instant::now();
        socket.feed(b"AUTH eve e\r\nBLPOP q 0\r\n", &admin.front, now);
        let Next::Ask(probe) = advance(&mut socket, now) else { panic!("there is no probe") };
        let answers = admin.store.execute_now(probe.ops.into_vec()).unwrap();

        admin.send_lines(change);
        assert_matches!(advance(&mut socket, now), Next::NeedsAnswers);
        assert!(socket.answer(Ok(&answers), Duration::ZERO, now).is_none());
        let next = advance(&mut socket, now);
        assert_matches!(next, Next::Close, "{change}: {next:?}");
    }
}

#[virtual_time::test]
fn a_subscription_gets_no_error_but_waits_or_leaves_a_node_without_a_leader() {
    for has_no_leader in [false, true] {
        let TestClient { front, store, .. } = TestClient::new();
        store.state.lock().catching_up = Some(Vec::new());
        store.state.lock().has_no_leader = has_no_leader;
        let handle =
            ClientHandle { events: EventQueue::new(Poller::new().unwrap()).into(), token: 0 };
        let (_client, mut socket) = connect_with(&front, Some(handle));
        let now = Instant::now();
        socket.feed(b"SUBSCRIBE quiet\r\n", &front, now);
        assert_matches!(advance(&mut socket, now), Next::Sleeps);

        // An election is no reason to leave.
        let failure = CatchUpResult { token: 0, offset: 0, result: Err(ExecuteError::Busy) };
        socket.on_caught_up(&failure, now);
        assert_matches!(advance(&mut socket, now + Duration::from_secs(1)), Next::Sleeps);
        assert_eq!(store.state.lock().catching_up.as_ref().unwrap().len(), 2);

        let next = advance(&mut socket, now + Duration::from_secs(10));
        assert_eq!(matches!(next, Next::Close), has_no_leader, "{next:?}");
        assert!(!socket.has_replies());
    }
}

#[virtual_time::test]
fn a_consumer_waits_on_if_the_write_of_its_idle_time_is_refused() {
    let mut admin = TestClient::new();
    admin.check_dialogue("XGROUP CREATE s g 0 MKSTREAM; XGROUP CREATECONSUMER s g c => +OK :1");
    admin.store.state.lock().passed = Duration::from_secs(60);
    let (_client, mut socket) = connect(&admin.front);
    let now = Instant::now();
    socket.feed(b"XREADGROUP GROUP g c BLOCK 100 STREAMS s >\r\nINCR n\r\n", &admin.front, now);
    let Next::Ask(probe) = advance(&mut socket, now) else { panic!("there is no probe") };
    let answers = admin.store.execute_now(probe.ops.into_vec()).unwrap();
    assert!(socket.answer(Ok(&answers), Duration::ZERO, now).is_none());

    assert_matches!(advance(&mut socket, now), Next::Ask(write) if !write.ops[0].is_read());
    assert!(socket.answer(Err(&ExecuteError::Busy), Duration::ZERO, now).is_none());

    let late = now + Duration::from_secs(1);
    assert_matches!(advance(&mut socket, late), Next::Ask(probe) if probe.ops[0].is_read());
    assert!(socket.answer(Ok(&answers), Duration::ZERO, late).is_none());
    assert_matches!(advance(&mut socket, late), Next::Ask(_), "the next command is executed");
}

#[virtual_time::test]
fn the_fence_after_the_last_write_of_an_evicted_client_ends() {
    let TestClient { front, store, .. } = TestClient::new();
    let handle = ClientHandle { events: EventQueue::new(Poller::new().unwrap()).into(), token: 0 };
    let (_tracking_end, mut tracking) = connect_with(&front, Some(handle));
    let now = Instant::now();
    tracking.feed(b"HELLO 3\r\nCLIENT TRACKING ON BCAST\r\n", &front, now);
    assert_matches!(advance(&mut tracking, now), Next::NeedsInput);

    let (_client, mut socket) = connect(&front);
    socket.feed(b"SET k v\r\n", &front, now);
    let Next::Ask(write) = advance(&mut socket, now) else { panic!("there is no write") };
    let mut driver = driver_of(&front);
    driver.on_eviction(1, &mut socket);
    let answers = store.execute_now(write.ops.into_vec()).unwrap();
    driver.on_answers(1, &mut socket, Ok(&answers), Duration::ZERO).unwrap();
    assert!(socket.processor().unwrap().withholds_output());

    // A deadline that stays in the past would keep the event loop busy forever.
    driver.now += Duration::from_secs(2);
    driver.on_deadline(1, &mut socket).unwrap();
    assert!(socket.next_deadline().is_none_or(|at| at > driver.now));
    assert!(socket.written_bytes > 0, "the reply is sent");
}
