//! Tests of leases on popped elements, on real sockets. The store's clock advances only by
//! milliseconds here, so no lease can expire. If an element is back in its list, the front end must
//! have returned it.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Barrier;
use std::time::Instant;

use oarlock_keyspace::{Answer, Bytes, LeaseUpdate, Receipt};
use socket2::{Domain, SockRef, Socket, Type};

use super::port::{Port, exchange, expect_replies, read_all};
use super::stepped::{socket_pair, wait_until};
use super::*;
use crate::resp::connection::unconfirmed::{HOLD_MAX, Unconfirmed};
use crate::resp::serving::leases::Leases;

/// A reply of this length does not fit into a client's receive buffer of [`RECEIVE_BYTES`].
const LONG_BYTES: usize = 24 << 10;
const RECEIVE_BYTES: usize = 4 << 10;

/// Like [`port_with`], but a lease is confirmed only if the worker sends another command within
/// `timeout` seconds.
fn port_awaiting_commands(jobs: &[&str], timeout: u32) -> Port {
    let port = port_with(jobs);
    let mut set = redis::cmd("CONFIG");
    set.arg(&["SET", "confirm-pops", "next-command", "confirm-pops-timeout"]).arg(timeout);
    set.exec(&mut port.redis("")).unwrap();
    port
}

/// A port whose list `q` has `jobs`, and on which all pops take leases.
fn port_with(jobs: &[&str]) -> Port {
    let port = Port::with_one_event_loop();
    let mut setup = redis::pipe();
    setup.cmd("CONFIG").arg(&["SET", "redeliver-pops", "all"]).rpush("q", jobs);
    setup.exec(&mut port.redis("")).unwrap();
    port
}

fn pending(state: &TestState) -> u64 {
    state.machine.key_counts().pending_leases
}

/// Waits until no lease is pending, and writes a log entry every millisecond meanwhile. Returns the
/// length of the list `q`.
fn len_without_leases(port: &Port) -> usize {
    let mut client = port.redis("");
    let started = Instant::now();
    while pending(&port.store.state.lock()) > 0 {
        assert!(started.elapsed() < Duration::from_secs(4), "a lease stays pending");
        let mut state = port.store.state.lock();
        state.passed = (state.passed + Duration::from_millis(1)).min(Duration::from_secs(1));
        drop(state);
        redis::cmd("DEL").arg("tick").exec(&mut client).unwrap();
        std::thread::sleep(Duration::from_millis(1));
    }
    redis::cmd("LLEN").arg("q").query(&mut client).unwrap()
}

/// A client whose pop is executed, and is answered once the test waits at the barrier.
fn pop_with_held_answer(port: &Port) -> (TcpStream, Arc<Barrier>) {
    let release = Arc::new(Barrier::new(2));
    port.store.state.lock().release = Some(Arc::clone(&release));
    let mut worker = port.connect();
    worker.write_all(b"LPOP q\r\n").unwrap();
    port.wait_for(|state| pending(state) == 1);
    (worker, release)
}

/// A client that has the beginning of a long reply, and whose machine has no room for the rest.
fn pop_without_reading(port: &Port) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_recv_buffer_size(RECEIVE_BYTES).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    socket.connect(&port.listener.local_addr().into()).unwrap();

    let mut worker = TcpStream::from(socket);
    exchange(&mut worker, "LPOP q\r\n", &format!("${LONG_BYTES}\r\n"));
    worker
}

#[virtual_time::test]
fn a_worker_in_a_loop_needs_about_one_entry_for_each_job() {
    let port = port_with(&["job"; 100]);
    let before = port.store.state.lock().index;
    let mut worker = port.connect();
    for _ in 0..100 {
        exchange(&mut worker, "BRPOP q 0\r\n", "*2\r\n$1\r\nq\r\n$3\r\njob\r\n");
    }

    // The last confirmation has no write to join.
    port.wait_for(|state| pending(state) == 0);
    let entries = port.store.state.lock().index - before;
    assert!((101..150).contains(&entries), "{entries} entries");
    assert_eq!(len_without_leases(&port), 0);
}

#[virtual_time::test]
fn a_job_is_requeued_if_its_worker_disconnects_before_the_reply() {
    for linger in [None, Some(Duration::ZERO)] {
        let port = port_with(&["job"]);
        let (worker, release) = pop_with_held_answer(&port);
        SockRef::from(&worker).set_linger(linger).unwrap();
        drop(worker);
        if linger.is_some() {
            port.wait_for_info("connected_clients", |clients| clients == 1);
        }
        release.wait();
        assert_eq!(len_without_leases(&port), 1, "{linger:?}");
    }
}

#[virtual_time::test]
fn a_reply_that_is_written_but_has_not_arrived_is_not_confirmed() {
    let port = port_with(&[&"j".repeat(LONG_BYTES)]);
    drop(pop_without_reading(&port));
    assert_eq!(len_without_leases(&port), 1);
}

#[virtual_time::test]
fn a_reply_that_arrives_after_the_node_has_closed_its_side_is_confirmed() {
    let port = port_with(&[&"j".repeat(LONG_BYTES)]);
    let mut worker = pop_without_reading(&port);
    worker.shutdown(Shutdown::Write).unwrap();
    port.wait_for_info("connected_clients", |clients| clients == 1);
    assert_eq!(pending(&port.store.state.lock()), 1);

    assert_eq!(worker.read_to_end(&mut Vec::new()).unwrap(), LONG_BYTES + 2);
    assert_eq!(len_without_leases(&port), 0);
}

/// Fills the store's capacity for leases until only small elements fit, and leaves a large element
/// in the list `large`. Returns the receipt of one of the large leases.
fn fill_leases(port: &Port) -> Receipt {
    let large = Bytes::from(vec![b'j'; 4 << 20]);
    let command = |words: Vec<Bytes>| {
        let mut batch = Batch::default();
        batch.takes_leases = true;
        batch.push(1, false);
        let op = Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words };
        port.store.execute(vec![op, Op::Batch(batch)]).unwrap()[0].clone()
    };
    let push = || command(vec!["RPUSH".into(), "large".into(), large.clone()]);
    let mut unconfirmed = None;
    for _ in 0..16 {
        push();
        unconfirmed = Some(command(vec!["LPOP".into(), "large".into()]));
    }
    push();

    let Some(Answer::Leased(leased)) = unconfirmed else { panic!() };
    leased.receipt
}

#[virtual_time::test]
fn a_pop_without_room_for_its_lease_sleeps_until_there_is_room_and_small_pops_pass() {
    let port = port_with(&["small"]);
    let receipt = fill_leases(&port);

    let mut worker = port.connect();
    worker.write_all(b"BLPOP large 0\r\n").unwrap();
    port.wait_for_info("blocked_clients", |count| count == 1);
    let before = port.store.state.lock().index;
    let mut other = port.connect();
    exchange(&mut other, "BLPOP none 0.05\r\n", "*-1\r\n");
    assert_eq!(port.store.state.lock().index, before, "the worker writes no log");
    exchange(&mut other, "BLPOP q 0\r\n", "*2\r\n$1\r\nq\r\n$5\r\nsmall\r\n");

    port.store.execute(vec![Op::UpdateLease { receipt, update: LeaseUpdate::Ack }]).unwrap();
    expect_replies(&mut worker, "*2\r\n$5\r\nlarge\r\n$4194304\r\nj");
}

#[virtual_time::test]
fn a_pop_without_room_for_its_lease_never_times_out_with_nil() {
    const REFUSAL: &str = "-TRYAGAIN too many popped elements";

    let port = port_with(&["small"]);
    let receipt = fill_leases(&port);
    exchange(&mut port.connect(), "BLPOP large 0.05\r\n", REFUSAL);

    // Only the older worker is woken for the job.
    let [mut older, mut younger, mut other] = [(); 3].map(|()| port.connect());
    older.write_all(b"BLPOP jobs 0\r\n").unwrap();
    port.wait_for_info("blocked_clients", |count| count == 1);
    let asked = Instant::now();
    let bytes_in = port.listener.bytes_in();
    younger.write_all(b"BLPOP jobs 1\r\n").unwrap();
    port.wait_for_bytes(bytes_in + 1);
    exchange(&mut other, "RENAME large jobs\r\n", "+OK\r\n");
    // If the test machine stalled for the whole timeout, nil would be a correct reply for the
    // younger worker. So check only if it did not.
    if asked.elapsed() < Duration::from_secs(1) {
        expect_replies(&mut younger, REFUSAL);
    }

    redis::cmd("SENTINEL").arg("MASTERS").exec(&mut port.redis("")).unwrap();
    exchange(&mut other, "CLIENT SETINFO LIB-NAME redis-py\r\n", "+OK\r\n");
    other.write_all(b"BLPOP jobs 0.05\r\n").unwrap();
    assert_eq!(read_all(other), "", "the workers of Sentinels exit at an error");

    port.store.execute(vec![Op::UpdateLease { receipt, update: LeaseUpdate::Ack }]).unwrap();
    expect_replies(&mut older, "*2\r\n$4\r\njobs\r\n$4194304\r\nj");
}

#[virtual_time::test]
fn a_port_that_shuts_down_confirms_first_even_if_it_must_try_again() {
    let port = port_with(&["job"]);
    let (mut worker, release) = pop_with_held_answer(&port);
    let no_leader = ExecuteError::NoLeader { reason: "an election".to_owned() };
    let unknown = ExecuteError::UnknownResult { id: None, term: 1 };
    port.store.state.lock().failures.extend([unknown, no_leader]);
    release.wait();
    expect_replies(&mut worker, "$3\r\njob\r\n");

    port.listener.shutdown();
    assert_eq!(pending(&port.store.state.lock()), 0);
}

#[virtual_time::test]
fn a_port_that_shuts_down_lets_a_worker_note_its_job_on_another_connection() {
    let port = port_with(&["job"]);
    let mut second = port.connect();
    exchange(&mut second, "PING\r\n", "+PONG\r\n");
    let mut worker = port.connect();
    exchange(&mut worker, "LPOP q\r\n", "$3\r\njob\r\n");

    std::thread::scope(|scope| {
        scope.spawn(|| port.listener.shutdown());
        assert_eq!(worker.read(&mut [0]).unwrap(), 0, "the worker gets no further job");
        exchange(&mut second, "HSET unacked job 1\r\n", ":1\r\n");
        assert_eq!(second.read(&mut [0]).unwrap(), 0);
    });
}

#[virtual_time::test]
fn a_port_that_shuts_down_keeps_the_other_connections_of_a_worker_for_a_whole_hold() {
    let port = port_with(&["job"]);
    let mut second = port.connect();
    exchange(&mut second, "PING\r\n", "+PONG\r\n");
    let asked = Instant::now();
    exchange(&mut port.connect(), "LPOP q\r\n", "$3\r\njob\r\n");

    std::thread::scope(|scope| {
        scope.spawn(|| port.listener.shutdown());
        assert_eq!(read_all(second), "");
        assert!(asked.elapsed() >= HOLD_MAX);
    });
}

#[virtual_time::test]
fn a_lease_that_has_arrived_is_confirmed_only_after_its_hold() {
    let port = port_with(&["job"]);
    let mut worker = port.connect();
    let asked = Instant::now();
    exchange(&mut worker, "LPOP q\r\n", "$3\r\njob\r\n");
    port.wait_for(|state| pending(state) == 0);
    assert!(asked.elapsed() >= HOLD_MAX);
}

/// The answers to a pop that has noted a lease.
fn answers_with_lease(port: &Port) -> Vec<Answer> {
    let words = vec!["LPOP".into(), "q".into()];
    let mut batch = Batch::default();
    batch.takes_leases = true;
    batch.push(1, false);
    let pop = Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words };
    port.store.execute(vec![pop, Op::Batch(batch)]).unwrap().to_vec()
}

#[virtual_time::test]
fn a_connection_stalls_after_five_seconds_in_which_nothing_was_acknowledged() {
    let answers = answers_with_lease(&port_with(&["job"]));
    let start = Instant::now();
    let look = |unconfirmed: &mut Unconfirmed, second, acknowledged| {
        let now = start + Duration::from_secs(second);
        (unconfirmed.take_arrived(acknowledged, now).count(), unconfirmed.is_stalled(now))
    };
    let mut unconfirmed = Unconfirmed::default();
    unconfirmed.add(&answers, start);
    assert_eq!(look(&mut unconfirmed, 0, 0), (0, false));
    assert_eq!(look(&mut unconfirmed, 6, 0), (0, false), "the reply waits for the store");

    unconfirmed.place(100, || 0);
    unconfirmed.add(&answers, start);
    unconfirmed.place(200, || 0);
    assert_eq!(look(&mut unconfirmed, 6, 0), (0, false));
    assert_eq!(look(&mut unconfirmed, 10, 99), (0, false));
    assert_eq!(look(&mut unconfirmed, 14, 100), (1, false));
    assert_eq!(look(&mut unconfirmed, 18, 100), (0, false));
    assert_eq!(look(&mut unconfirmed, 19, 100), (0, true));
}

#[virtual_time::test]
fn a_tcp_reset_with_the_reply_unread_requeues_the_job() {
    for awaits_command in [false, true] {
        let port =
            if awaits_command { port_awaiting_commands(&["job"], 0) } else { port_with(&["job"]) };
        let mut worker = port.connect();
        let asked = Instant::now();
        worker.write_all(b"LPOP q\r\n").unwrap();
        worker.peek(&mut [0]).unwrap();
        SockRef::from(&worker).set_tcp_quickack(true).unwrap();
        drop(worker);

        // If the test machine stalled for longer than `HOLD_MAX`, the node may correctly have
        // confirmed the lease. So check only if it did not.
        port.wait_for_info("connected_clients", |clients| clients == 1);
        if awaits_command || asked.elapsed() < HOLD_MAX {
            assert_eq!(len_without_leases(&port), 1, "{awaits_command}");
        }
    }
}

#[virtual_time::test]
fn a_job_is_not_redelivered_forever_if_its_workers_always_close_with_a_tcp_reset() {
    let port = port_with(&["job"]);
    let mut runs = 0;
    while len_without_leases(&port) > 0 {
        runs += 1;
        assert!(runs <= 2, "the job runs for the third time");
        drop(worker_that_resets(&port));
    }
    assert!(runs > 0);
}

#[virtual_time::test]
fn a_job_is_not_redelivered_forever_if_its_workers_reset_before_a_delayed_tcp_ack() {
    for len in [3, 1000, 60_000] {
        let job = "j".repeat(len);
        let port = port_with(&[&job]);
        let mut runs = 0;
        while len_without_leases(&port) > 0 {
            runs += 1;
            assert!(runs <= 2, "a job of {len} bytes runs for the third time");
            let mut worker = port.connect();
            SockRef::from(&worker).set_tcp_quickack(false).unwrap();
            SockRef::from(&worker).set_linger(Some(Duration::ZERO)).unwrap();
            exchange(&mut worker, "LPOP q\r\n", &format!("${len}\r\n{job}\r\n"));
        }
        assert!(runs > 0);
    }
}

/// A client that has popped a job, and will close by a reset.
fn worker_that_resets(port: &Port) -> TcpStream {
    let mut worker = port.connect();
    exchange(&mut worker, "LPOP q\r\n", "$3\r\njob\r\n");
    SockRef::from(&worker).set_tcp_quickack(true).unwrap();
    SockRef::from(&worker).set_linger(Some(Duration::ZERO)).unwrap();
    worker
}

#[virtual_time::test]
fn a_tcp_reset_does_not_confirm_a_job_because_an_identical_one_was_requeued() {
    let port = port_with(&["job", "job"]);
    // If the test machine stalled for longer than `HOLD_MAX`, the node may correctly have confirmed
    // the lease. So check only if it did not.
    let returns_to = |workers: usize, expected| {
        let asked = Instant::now();
        drop((0..workers).map(|_| worker_that_resets(&port)).collect::<Vec<_>>());
        port.wait_for_info("connected_clients", |clients| clients == 1);
        let is_in_time = asked.elapsed() < HOLD_MAX;
        assert!(len_without_leases(&port) == expected || !is_in_time, "{workers} workers");
        is_in_time
    };

    // Two workers die at once. Their jobs are then done at another node, and an equal one follows.
    if returns_to(2, 2) {
        exchange(&mut port.connect(), "RPUSH q job\r\nLTRIM q 2 2\r\n", ":3\r\n+OK\r\n");
        returns_to(1, 1);
    }
}

#[virtual_time::test]
fn a_tcp_reset_requeues_a_job_although_an_identical_one_was_requeued_and_completed() {
    let port = port_with(&["job", "job"]);
    for (is_reset, left) in [(true, 2), (false, 1), (true, 1)] {
        let mut worker = port.connect();
        exchange(&mut worker, "LPOP q\r\n", "$3\r\njob\r\n");
        SockRef::from(&worker).set_tcp_quickack(true).unwrap();
        SockRef::from(&worker).set_linger(is_reset.then_some(Duration::ZERO)).unwrap();
        drop(worker);
        assert_eq!(len_without_leases(&port), left);
    }
}

#[virtual_time::test]
fn a_tcp_reset_after_the_workers_next_command_requeues_nothing() {
    for port in [port_with(&["job"]), port_awaiting_commands(&["job"], 0)] {
        let mut worker = port.connect();
        exchange(&mut worker, "LPOP q\r\n", "$3\r\njob\r\n");
        worker.write_all(b"PING\r\n").unwrap();
        worker.peek(&mut [0]).unwrap();
        drop(worker);
        assert_eq!(len_without_leases(&port), 0);
    }
}

#[virtual_time::test]
fn an_orderly_close_confirms_unless_a_command_is_awaited() {
    for (port, returned) in [(port_with(&["job"]), 0), (port_awaiting_commands(&["job"], 0), 1)] {
        // A command that was sent before the reply proves nothing.
        let mut proxy = port.connect();
        exchange(&mut proxy, "LPOP q\r\nPING\r\n", "$3\r\njob\r\n+PONG\r\n");
        drop(proxy);
        assert_eq!(len_without_leases(&port), returned);
    }
}

#[virtual_time::test]
fn a_lease_is_extended_until_its_worker_sends_a_command() {
    let port = port_awaiting_commands(&["job"], 0);
    let mut worker = port.connect();
    exchange(&mut worker, "LPOP q\r\n", "$3\r\njob\r\n");

    // Set the store's clock to 8 s after the pop while the lease is extended. Then move it beyond
    // the lease's original ten seconds.
    let popped_at = {
        let mut state = port.store.state.lock();
        state.passed += Duration::from_secs(8);
        state.index
    };
    port.wait_for(|state| state.index > popped_at);
    port.store.state.lock().passed += Duration::from_secs(8);
    let mut other = port.connect();
    exchange(&mut other, "DEL tick\r\n", ":0\r\n");
    exchange(&mut other, "LLEN q\r\n", ":0\r\n");
    assert_eq!(pending(&port.store.state.lock()), 1);

    exchange(&mut worker, "QUIT\r\n", "+OK\r\n");
    port.wait_for(|state| pending(state) == 0);
    exchange(&mut other, "LLEN q\r\n", ":0\r\n");
}

#[virtual_time::test]
fn a_job_is_requeued_if_no_command_follows_within_the_timeout() {
    let port = port_awaiting_commands(&["job"], 1);
    let mut proxy = port.connect();
    let asked = Instant::now();
    exchange(&mut proxy, "LPOP q\r\n", "$3\r\njob\r\n");
    assert_eq!(len_without_leases(&port), 1);
    assert!(asked.elapsed() >= Duration::from_secs(1));
}

#[virtual_time::test]
fn a_node_with_stale_settings_uses_the_stores_confirmation_mode() {
    for timeout in [0, 1] {
        let port = port_awaiting_commands(&["job"], timeout);
        port.store.state.lock().is_lagging = true;
        let mut proxy = port.connect();
        exchange(&mut proxy, "LPOP q\r\n", "$3\r\njob\r\n");
        let _open = (timeout > 0).then_some(proxy);
        assert_eq!(len_without_leases(&port), 1, "{timeout}");
    }
}

#[virtual_time::test]
fn only_input_that_follows_the_reply_is_the_awaited_command() {
    let now = Instant::now();
    let mut unconfirmed = Unconfirmed::default();
    unconfirmed.add(&answers_with_lease(&port_awaiting_commands(&["job"], 0)), now);
    unconfirmed.place(100, || 50);

    let mut confirms = |received, acknowledged| {
        unconfirmed.on_input(received, acknowledged);
        unconfirmed.take_arrived(100, now).count()
    };
    assert_eq!(confirms(50, 100), 0, "it was in the socket when the reply was made");
    assert_eq!(confirms(60, 99), 0, "it has crossed the reply");
    assert_eq!(confirms(70, 100), 1);
}

#[virtual_time::test]
fn an_encrypted_reply_has_arrived_once_its_whole_record_is_acknowledged() {
    let answers = answers_with_lease(&port_with(&["job"]));
    let now = Instant::now();
    let mut unconfirmed = Unconfirmed::default();
    unconfirmed.is_encrypted = true;
    for end in [100, 200] {
        unconfirmed.add(&answers, now);
        unconfirmed.place(end, || 0);
    }

    unconfirmed.locate(150, 180);
    unconfirmed.locate(200, 260);
    let arrived = [179, 180, 259, 260].into_iter().zip(1..);
    let arrived: Vec<usize> = arrived
        .map(|(bytes, nth)| unconfirmed.take_arrived(bytes, now + nth * HOLD_MAX).count())
        .collect();
    assert_eq!(arrived, [0, 1, 0, 1]);
}

#[virtual_time::test]
fn the_end_of_a_hold_confirms_nothing_after_a_reset_that_the_event_loop_has_not_seen() {
    let answers = answers_with_lease(&port_with(&["job"]));
    let now = Instant::now();
    let (worker, mut socket) = socket_pair();
    socket.unconfirmed.add(&answers, now);
    // A reply that ends at offset 0 counts as acknowledged.
    socket.unconfirmed.place(0, || 0);

    SockRef::from(&worker).set_linger(Some(Duration::ZERO)).unwrap();
    drop(worker);
    wait_until(|| socket.stream.peer_addr().is_err());

    let mut leases = Leases::default();
    let stays_open = leases.update_leases_of(0, &mut socket, now + HOLD_MAX);
    assert!(leases.are_ended(), "the job is not confirmed");
    assert!(!stays_open && socket.unconfirmed.is_reset() && socket.unconfirmed.is_held());
}

#[virtual_time::test]
fn each_lease_has_its_own_hold_which_no_earlier_input_ends() {
    let answers = answers_with_lease(&port_with(&["job"]));
    let start = Instant::now();
    let mut unconfirmed = Unconfirmed::default();
    for (end, popped_at) in [(100, start), (200, start + HOLD_MAX / 2)] {
        unconfirmed.add(&answers, popped_at);
        unconfirmed.place(end, || 50);
    }

    unconfirmed.on_input(50, 200);
    assert_eq!(unconfirmed.take_arrived(200, start + HOLD_MAX).count(), 1);
    assert!(unconfirmed.is_held());
    unconfirmed.on_input(51, 200);
    assert_eq!(unconfirmed.take_arrived(200, start + HOLD_MAX).count(), 1);
}

#[virtual_time::test]
fn quit_confirms_a_job_although_a_reset_follows() {
    for port in [port_with(&["job"]), port_awaiting_commands(&["job"], 0)] {
        let mut worker = port.connect();
        exchange(&mut worker, "LPOP q\r\n", "$3\r\njob\r\n");

        // The reply to `QUIT` and the node's FIN stay unacknowledged.
        SockRef::from(&worker).set_tcp_quickack(false).unwrap();
        SockRef::from(&worker).set_linger(Some(Duration::ZERO)).unwrap();
        exchange(&mut worker, "QUIT\r\n", "+OK\r\n");
        assert_eq!(read_all(worker), "");
        assert_eq!(len_without_leases(&port), 0);
    }
}

#[virtual_time::test]
fn a_long_pipeline_of_pops_is_confirmed_as_it_is_read() {
    let answers = answers_with_lease(&port_with(&["job"]));
    let now = Instant::now();
    let mut unconfirmed = Unconfirmed::default();
    (0..1000).for_each(|_| unconfirmed.add(&answers, now));
    unconfirmed.place(100, || 50);

    unconfirmed.on_input(20, 100);
    assert_eq!(unconfirmed.take_arrived(100, now).count(), 1000);
}
