//! Which replies a client still gets when it, another client or the node closes its connection.

use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Instant;

use oarlock_rpc::tcp::Listener;

use super::line_client::Client;
use super::other_nodes::Pair;
use super::port::{Port, exchange, read_all};
use super::*;
use crate::pauses::LATE_AFTER;

/// Sends `INCR` without a pause until the node closes the connection. Returns the number of
/// replies.
fn send_until_disconnected(stream: &TcpStream) -> usize {
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            // The node must still execute the megabytes that wait in the socket. A long key keeps
            // the number of those commands low.
            let commands = format!("INCR {:0200}\r\n", 0).repeat(100);
            let mut stream = stream;
            let mut is_connected = true;
            while is_connected && !is_over.load(Ordering::Relaxed) {
                is_connected = stream.write_all(commands.as_bytes()).is_ok();
            }
            // An error means that the connection has ended, as it should.
            let _ = stream.shutdown(Shutdown::Write);
        });

        let deadline = Instant::now() + Duration::from_secs(20);
        let replies = BufReader::new(stream).lines();
        let count = replies.take_while(|reply| reply.is_ok() && Instant::now() < deadline).count();
        is_over.store(true, Ordering::Relaxed);
        assert!(Instant::now() < deadline, "the connection is never ended");
        count
    })
}

impl Port {
    /// The number of operations that the store has executed.
    fn executed(&self) -> usize {
        self.store.state.lock().requests.iter().sum()
    }
}

#[virtual_time::test]
fn shutdown_answers_received_commands_and_joins_all_threads() {
    let shutdown_grace = Duration::from_secs(60);
    let port = Port::open(RespOptions { shutdown_grace, ..RespOptions::default() }, None);
    let mut idle = port.connect();
    exchange(&mut idle, "PING\r\n", "+PONG\r\n");
    let mut busy = port.connect();
    exchange(&mut busy, "PING\r\n", "+PONG\r\n");

    port.store.state.lock().delay = Some(Duration::from_millis(300));
    busy.write_all(b"SET k v\r\n").unwrap();
    port.wait_for_bytes("PING\r\nPING\r\nSET k v\r\n".len() as u64);

    let began = Instant::now();
    port.listener.shutdown();
    assert!(began.elapsed() < shutdown_grace / 2, "the shutdown waited for closed connections");
    assert_eq!(read_all(busy), "+OK\r\n");
    assert_eq!(read_all(idle), "");
    assert!(TcpStream::connect(port.listener.local_addr()).is_err(), "the port is closed");
    port.listener.shutdown();
}

#[virtual_time::test]
fn a_restart_waits_for_recent_connections_but_not_for_old_ones() {
    const AGE: Duration = Duration::from_secs(8);

    let port = Port::with_one_event_loop();
    let mut old = port.connect();
    exchange(&mut old, "PING\r\n", "+PONG\r\n");
    thread::sleep(AGE / 2);
    let mut recent = port.connect();
    exchange(&mut recent, "PING\r\n", "+PONG\r\n");
    thread::sleep(AGE / 2);

    thread::scope(|scope| {
        scope.spawn(|| port.listener.shutdown_after_recent_connections(AGE));
        thread::sleep(AGE / 8);
        assert!(TcpStream::connect(port.listener.local_addr()).is_err(), "the port is closed");
        exchange(&mut recent, "SET k v\r\n", "+OK\r\n");

        let ended = Instant::now();
        drop(recent);
        assert_eq!(read_all(old), "");
        assert!(ended.elapsed() < AGE / 8, "the shutdown waited for an old connection");
    });
}

#[virtual_time::test]
fn a_restart_closes_a_recent_connection_once_it_has_become_old() {
    const AGE: Duration = Duration::from_secs(8);

    let port = Port::with_one_event_loop();
    let mut client = port.connect();
    exchange(&mut client, "PING\r\n", "+PONG\r\n");

    let began = Instant::now();
    port.listener.shutdown_after_recent_connections(AGE);
    assert!((AGE / 2..AGE * 2).contains(&began.elapsed()), "{:?}", began.elapsed());
    assert_eq!(read_all(client), "");
}

#[virtual_time::test]
fn unauthenticated_clients_give_way_to_authenticated_ones() {
    let password = Some("secret".to_owned());
    let port = Port::open(RespOptions { clients_max: 2, password, ..RespOptions::default() }, None);
    let mut first = port.connect();
    let mut second = port.connect();
    for stranger in [&mut first, &mut second] {
        exchange(stranger, "GET k\r\n", "-NOAUTH Authentication required.\r\n");
    }

    let known: Vec<TcpStream> = (0..2)
        .map(|_| {
            let mut stream = port.connect();
            exchange(&mut stream, "AUTH secret\r\nPING\r\n", "+OK\r\n+PONG\r\n");
            stream
        })
        .collect();

    assert_eq!((read_all(first), read_all(second)), (String::new(), String::new()));
    assert_eq!(read_all(port.connect()), "-ERR max number of clients reached\r\n");
    for mut stream in known {
        exchange(&mut stream, "PING\r\n", "+PONG\r\n");
    }
}

#[virtual_time::test]
fn each_drop_is_counted_under_its_reason() {
    let port = Port::open(RespOptions { clients_max: 3, ..RespOptions::default() }, None);
    let mut clients = [(); 3].map(|()| port.connect());
    for (id, client) in (1..).zip(&mut clients) {
        exchange(client, "CLIENT ID\r\n", &format!(":{id}\r\n"));
    }
    let [mut garbled, killed, mut halved] = clients;
    let mut surplus = port.connect();
    exchange(&mut surplus, "PING\r\n", "-ERR max number of clients reached\r\n");

    exchange(&mut garbled, "CLIENT KILL ID 2\r\n*x\r\n", ":1\r\n");
    halved.write_all(b"*2\r\n$3\r\nGET\r\n$5\r\nke").unwrap();
    halved.shutdown(Shutdown::Write).unwrap();
    drop([garbled, killed, halved].map(read_all));

    let mut reader = port.connect();
    reader.write_all(b"INFO stats\r\nQUIT\r\n").unwrap();
    let info = read_all(reader);
    for count in ["_maxclients:1", "_killed:1", "_protocol:1", "_lost:1", ":4"] {
        assert!(info.contains(&format!("dropped_clients{count}\r\n")), "{count}: {info}");
    }
}

#[virtual_time::test]
fn a_client_can_disconnect_another() {
    let port = Port::open(RespOptions::default(), None);
    let mut first = port.connect();
    let mut second = port.connect();
    exchange(&mut first, "CLIENT ID\r\n", ":1\r\n");
    exchange(&mut second, "CLIENT KILL ID 1\r\n", ":1\r\n");
    assert_eq!(read_all(first), "");
    exchange(&mut second, "CLIENT KILL ID 1\r\n", ":0\r\n");
}

#[virtual_time::test]
fn killed_client_gets_its_pending_answers() {
    let port = Port::open(RespOptions::default(), None);
    let mut first = port.connect();
    let mut second = port.connect();
    exchange(&mut first, "CLIENT ID\r\n", ":1\r\n");
    exchange(&mut second, "CLIENT ID\r\n", ":2\r\n");

    port.store.state.lock().delay = Some(Duration::from_millis(200));
    let before = port.listener.bytes_in();
    first.write_all(b"SET k v\r\n").unwrap();
    port.wait_for_bytes(before + "SET k v\r\n".len() as u64);

    exchange(&mut second, "CLIENT KILL ID 1\r\n", ":1\r\n");
    assert_eq!(read_all(first), "+OK\r\n");
}

#[virtual_time::test]
fn a_kill_is_answered_after_the_request_in_flight_and_drops_the_later_commands() {
    let pair = Pair::start();
    for (nth, killers_port) in pair.ports.iter().enumerate() {
        let port = &pair.ports[0];
        let mut runaway = Client::of(port);
        let id = runaway.ask("CLIENT ID");
        let release = Arc::new(Barrier::new(2));
        port.store.state.lock().release = Some(Arc::clone(&release));
        runaway.send(&format!("INCR n{nth}\r\nPING\r\nINCR n{nth}"));
        port.wait_for(|state| state.release.is_none());

        let mut admin = Client::of(killers_port);
        admin.send(&format!("CLIENT KILL ID {}\r\nINCR repair{nth}", &id[1..]));
        port.wait_for_info("dropped_clients_killed", |count| count > nth);
        let mut observer = Client::of(killers_port);
        for _ in 0..20 {
            assert_eq!(observer.ask(&format!("EXISTS repair{nth}")), ":0");
        }

        release.wait();
        assert_eq!([admin.reply(), admin.reply()], [":1", ":1"]);
        assert_eq!([runaway.reply(), runaway.reply()], [":1", ""]);
        assert_eq!(Client::of(port).ask(&format!("GET n{nth}")), "1");
    }
}

#[virtual_time::test]
fn after_a_pause_of_the_node_only_clients_that_still_wait_may_write() {
    let padding = "x".repeat(50_000);
    let socketful = format!("INCR n\r\nSET pad {padding}");
    let one_value = format!("SET n {padding}");
    let reads = format!("EXISTS n\r\nEXISTS {padding}");
    for (has_paused, has_left, commands, reply) in [
        (true, true, "INCR n", "-TRYAGAIN"),
        (true, true, "CLIENT PAUSE 600000", "-TRYAGAIN"),
        (true, false, "INCR n", ":1"),
        (true, false, &socketful, ":1"),
        (true, false, &one_value, "+OK"),
        (true, false, &reads, ":0"),
        (false, true, &socketful, ":1"),
    ] {
        let port = Port::with_one_event_loop();
        let mut client = Client::of(&port);
        client.ask("PING");

        // The event loop stands still in another client's request, while this client writes.
        let gate = Arc::new(Barrier::new(2));
        port.store.state.lock().gate = Some(Arc::clone(&gate));
        let mut other = Client::of(&port);
        other.send("GET k");
        gate.wait();
        client.send(commands);
        if has_left {
            client.0.get_ref().shutdown(Shutdown::Write).unwrap();
        }
        port.store.state.lock().pause_end = has_paused.then(Instant::now);
        gate.wait();

        // A socket that is closed with unread bytes resets its connection.
        let mut line = String::new();
        _ = client.0.read_line(&mut line);
        let first_word = line.split_whitespace().next().unwrap_or_default();
        assert_eq!(first_word, reply, "paused: {has_paused}, left: {has_left}");
        assert_eq!(
            Client::of(&port).ask("EXISTS n"),
            if matches!(reply, "-TRYAGAIN" | ":0") { ":0" } else { ":1" }
        );
    }
}

#[virtual_time::test]
fn after_a_pause_the_end_of_a_pipeline_that_did_not_fit_tells_whether_its_client_has_left() {
    const COMMANDS: usize = 40_000;
    for has_left in [true, false] {
        let port = Port::with_one_event_loop();
        let mut client = port.connect();
        exchange(&mut client, "PING\r\n", "+PONG\r\n");

        let gate = Arc::new(Barrier::new(2));
        port.store.state.lock().gate = Some(Arc::clone(&gate));
        let mut other = Client::of(&port);
        other.send("GET k");
        gate.wait();

        // The kernel takes all bytes, and keeps most of them at the client.
        socket2::SockRef::from(&client).set_send_buffer_size(1 << 20).unwrap();
        client.write_all("INCR n\r\n".repeat(COMMANDS).as_bytes()).unwrap();
        if has_left {
            client.shutdown(Shutdown::Write).unwrap();
        }
        port.store.state.lock().pause_end = Some(Instant::now());
        gate.wait();

        let replies = BufReader::new(client).lines().map_while(Result::ok).take(COMMANDS);
        let executed = replies.filter(|reply| reply.starts_with(':')).count();
        assert_eq!(executed, if has_left { 0 } else { COMMANDS });
        assert_eq!(Client::of(&port).ask("EXISTS n"), if has_left { ":0" } else { ":1" });
    }
}

#[virtual_time::test]
fn after_a_pause_a_write_that_is_not_all_of_a_full_socket_waits_for_the_rest() {
    let value = "x".repeat(50_000);
    let behind_reads = "EXISTS n\r\n".repeat(5000) + "INCR n\r\nINCR n\r\n";
    let last_behind_reads = "EXISTS n\r\n".repeat(5000) + "INCR n\r\n";
    let before_a_part = format!("SET n {value}\r\n*3\r\n$3\r\nSET\r\n");
    for pipeline in [behind_reads, last_behind_reads, before_a_part] {
        let port = Port::with_one_event_loop();
        let mut client = port.connect();
        exchange(&mut client, "PING\r\n", "+PONG\r\n");

        let gate = Arc::new(Barrier::new(2));
        port.store.state.lock().gate = Some(Arc::clone(&gate));
        let mut other = Client::of(&port);
        other.send("GET k");
        gate.wait();
        let bytes = port.listener.bytes_in() + pipeline.len() as u64;
        client.write_all(pipeline.as_bytes()).unwrap();
        let woke_at = Instant::now();
        port.store.state.lock().pause_end = Some(woke_at);
        gate.wait();

        // Over a network the end of the input arrives only after the node has made room.
        port.wait_for_bytes(bytes);
        thread::sleep(Duration::from_millis(50));
        client.shutdown(Shutdown::Write).unwrap();
        let is_in_time = woke_at.elapsed() < Duration::from_millis(500);
        _ = BufReader::new(client).lines().map_while(Result::ok).count();
        assert!(Client::of(&port).ask("EXISTS n") == ":0" || !is_in_time);
    }
}

/// Returns a client whose reads filled its socket during a long wait, and which has just received all their replies.
fn client_after_a_full_socket_of_late_reads(port: &Port) -> Client {
    const READS: usize = 200;

    let release = Arc::new(Barrier::new(2));
    port.store.state.lock().release = Some(Arc::clone(&release));
    let mut client = Client::of(port);
    socket2::SockRef::from(client.0.get_ref()).set_send_buffer_size(1 << 20).unwrap();
    client.send("EXISTS n");
    port.wait_for(|state| state.release.is_none());
    client.send(&vec![format!("EXISTS {:01000}", 0); READS].join("\r\n"));
    thread::sleep(LATE_AFTER);
    release.wait();

    for _ in 0..=READS {
        assert_eq!(client.reply(), ":0");
    }
    client
}

#[virtual_time::test]
fn a_write_that_was_hidden_behind_a_full_socket_of_reads_needs_a_connected_client() {
    let round_trip = Duration::from_millis(50);
    for (arrives_after, commands, has_left, value) in [
        (round_trip, "INCR n", true, "$-1"),
        (round_trip, "EXISTS n;INCR n", true, "$-1"),
        (round_trip, "INCR n", false, "1"),
        (LATE_AFTER / 2, "INCR n", true, "1"),
    ] {
        let port = Port::open(RespOptions::default(), None);
        let mut client = client_after_a_full_socket_of_late_reads(&port);

        // Over a network, the rest of the pipeline arrives only after the node has made room for it.
        for command in commands.split(';') {
            thread::sleep(arrives_after);
            client.send(command);
        }
        if has_left {
            client.0.get_ref().shutdown(Shutdown::Write).unwrap();
        }
        commands.split(';').for_each(|_| drop(client.reply()));

        let found = Client::of(&port).ask("GET n");
        // In real time, a busy machine can move the write to the other side of the drain's end.
        if virtual_time::is_enabled() || !has_left {
            assert_eq!(found, value, "{commands} after {arrives_after:?}, left: {has_left}");
        }
    }
}

#[virtual_time::test]
fn a_client_that_only_reads_after_a_full_socket_is_neither_delayed_nor_counted_as_dropped() {
    let port = Port::open(RespOptions::default(), None);
    let mut client = client_after_a_full_socket_of_late_reads(&port);

    let began = Instant::now();
    assert_eq!(client.ask("EXISTS n"), ":0");
    if virtual_time::is_enabled() {
        assert!(began.elapsed() < Duration::from_millis(100), "{:?}", began.elapsed());
    }

    client.0.get_ref().shutdown(Shutdown::Write).unwrap();
    assert_eq!(client.reply(), "");
    let info = Client::of(&port).ask("INFO stats");
    assert!(info.contains("dropped_clients:0\r\n"), "{info}");
}

#[virtual_time::test]
fn a_client_that_is_killed_during_a_drain_is_counted_once() {
    let port = Port::open(RespOptions::default(), None);
    let mut client = client_after_a_full_socket_of_late_reads(&port);
    let id = client.ask("CLIENT ID");

    let mut admin = Client::of(&port);
    assert_eq!(admin.ask(&format!("CLIENT KILL ID {}", &id[1..])), ":1");
    assert_eq!(client.reply(), "");
    let info = admin.ask("INFO stats");
    assert!(info.contains("dropped_clients:1\r\n"), "{info}");
}

#[virtual_time::test]
fn a_drain_after_late_reads_does_not_prevent_the_drain_for_a_later_write() {
    let port = Port::open(RespOptions::default(), None);
    let mut client = client_after_a_full_socket_of_late_reads(&port);
    let release = Arc::new(Barrier::new(2));
    {
        let mut state = port.store.state.lock();
        state.needs_slow_slot = true;
        state.release = Some(Arc::clone(&release));
    }
    client.send("INCR n");
    thread::sleep(Duration::from_millis(10));

    // While the store keeps the write, the client sends until its socket is full, and then gives up.
    let padding = format!("EXISTS {:01000}\r\n", 0).repeat(20_000);
    let mut rest = padding.as_bytes();
    let stream = client.0.get_mut();
    stream.set_nonblocking(true).unwrap();
    let until = Instant::now() + LATE_AFTER / 2;
    while Instant::now() < until {
        match stream.write(rest) {
            Ok(len @ 1..) => rest = &rest[len..],
            _ => thread::sleep(Duration::from_millis(1)),
        }
    }
    stream.set_nonblocking(false).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    port.wait_for(|state| state.release.is_none());
    thread::sleep(LATE_AFTER);
    release.wait();

    let reply = client.reply();
    assert!(reply.starts_with("-TRYAGAIN") || !virtual_time::is_enabled(), "{reply}");
}

#[virtual_time::test]
fn a_process_pause_during_a_drain_starts_a_new_drain() {
    let port = Port::with_one_event_loop();
    let mut client = client_after_a_full_socket_of_late_reads(&port);
    let gate = Arc::new(Barrier::new(2));
    port.store.state.lock().gate = Some(Arc::clone(&gate));
    let mut other = Client::of(&port);
    other.send("GET k");
    gate.wait();

    client.send(&vec!["INCR n"; 40_000].join("\r\n"));
    client.0.get_ref().shutdown(Shutdown::Write).unwrap();
    thread::sleep(LATE_AFTER);
    port.store.state.lock().pause_end = Some(Instant::now());
    gate.wait();

    _ = client.0.lines().map_while(Result::ok).count();
    assert_eq!(Client::of(&port).ask("EXISTS n"), ":0");
}

#[virtual_time::test]
fn killed_client_that_keeps_sending_is_disconnected() {
    let port = Port::open(RespOptions::default(), None);
    let mut busy = port.connect();
    let mut other = port.connect();
    exchange(&mut busy, "CLIENT ID\r\n", ":1\r\n");
    thread::scope(|scope| {
        let replies = scope.spawn(|| send_until_disconnected(&busy));
        port.wait_for(|state| state.requests.len() > 10);
        exchange(&mut other, "CLIENT KILL ID 1\r\n", ":1\r\n");
        assert_eq!(replies.join().unwrap(), port.executed(), "each executed command was answered");
    });
}

#[virtual_time::test]
fn shutdown_answers_every_executed_command_while_clients_keep_sending() {
    let shutdown_grace = Duration::from_secs(60);
    let port = Port::open(RespOptions { shutdown_grace, ..RespOptions::default() }, None);
    let clients: Vec<TcpStream> = (0..4).map(|_| port.connect()).collect();
    thread::scope(|scope| {
        let replies: Vec<_> =
            clients.iter().map(|stream| scope.spawn(|| send_until_disconnected(stream))).collect();
        port.wait_for(|state| state.requests.len() > 10);
        port.listener.shutdown();
        let replies: usize = replies.into_iter().map(|thread| thread.join().unwrap()).sum();
        assert_eq!(replies, port.executed());
    });
}

#[virtual_time::test]
fn silent_connections_give_way_to_authenticated_clients() {
    let password = Some("secret".to_owned());
    let port = Port::open(RespOptions { clients_max: 2, password, ..RespOptions::default() }, None);
    let mut known = port.connect();
    exchange(&mut known, "AUTH secret\r\n", "+OK\r\n");
    let silent: Vec<TcpStream> = (0..200).map(|_| port.connect()).collect();
    let mut late = port.connect();
    exchange(&mut late, "AUTH secret\r\nPING\r\n", "+OK\r\n+PONG\r\n");
    exchange(&mut known, "PING\r\n", "+PONG\r\n");
    drop(silent);
}

#[virtual_time::test]
fn error_does_not_spread_to_a_command_that_is_sent_after_its_reply() {
    let port = Port::open(RespOptions::default(), None);
    let mut stream = port.connect();
    port.store.state.lock().delay = Some(Duration::from_millis(80));
    for _ in 0..5 {
        port.store.state.lock().failures.push_back(ExecuteError::Stopped);
        exchange(&mut stream, "SET k v\r\n", "-CLUSTERDOWN this node is shutting down\r\n");
        exchange(&mut stream, "SET k v\r\n", "+OK\r\n");
    }
}

#[virtual_time::test]
fn a_disconnected_client_does_not_take_the_slow_command_slot_of_a_busy_store() {
    let port = Port::open(RespOptions::default(), None);
    let postpone_slowly = || {
        let mut state = port.store.state.lock();
        state.needs_slow_slot = true;
        state.delay = Some(LATE_AFTER);
    };

    postpone_slowly();
    let mut leaving = port.connect();
    leaving.write_all(b"INCR n\r\n").unwrap();
    leaving.shutdown(Shutdown::Write).unwrap();
    let reply = read_all(leaving);
    assert!(reply.starts_with("-TRYAGAIN the command has waited too long"), "{reply}");

    postpone_slowly();
    exchange(&mut port.connect(), "INCR n\r\n", ":1\r\n");
}

#[virtual_time::test]
fn a_write_behind_a_slow_request_needs_a_connected_client_only_if_it_has_waited_too_long() {
    let a_little_less = LATE_AFTER.saturating_sub(Duration::from_millis(100));
    for (delay, has_left, value) in
        [(a_little_less, true, "2"), (LATE_AFTER, false, "2"), (LATE_AFTER, true, "1")]
    {
        let port = Port::open(RespOptions::default(), None);
        port.store.state.lock().delay = Some(delay);
        let mut client = Client::of(&port);
        client.send("INCR n\r\nPING\r\nINCR n");
        if has_left {
            client.0.get_ref().shutdown(Shutdown::Write).unwrap();
        }
        thread::sleep(delay / 2);
        port.store.state.lock().delay = None;

        assert_eq!([client.reply(), client.reply()], [":1", "+PONG"]);
        assert_eq!(client.reply().starts_with("-TRYAGAIN"), value == "1");
        assert_eq!(Client::of(&port).ask("GET n"), value, "{delay:?}, left: {has_left}");
    }
}

#[virtual_time::test]
fn a_write_in_the_accept_queue_needs_a_connected_client_only_if_it_has_waited_too_long() {
    for (wait, has_left, reply) in
        [(LATE_AFTER / 2, true, ":1"), (LATE_AFTER, false, ":1"), (LATE_AFTER, true, "-TRYAGAIN")]
    {
        let listener = Listener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let mut client = Client(BufReader::new(stream));
        client.send("INCR n");
        if has_left {
            client.0.get_ref().shutdown(Shutdown::Write).unwrap();
        }
        thread::sleep(wait);

        let store = Arc::new(TestStore::default()) as Arc<dyn Store>;
        let front = FrontEnd::new(store, RespOptions::default());
        let _port = RespListener::start(listener, front, None).unwrap();
        assert!(client.reply().starts_with(reply), "{wait:?}, left: {has_left}");
    }
}

#[virtual_time::test]
fn idle_time_of_the_port_or_of_a_new_connection_does_not_make_the_first_write_late() {
    let port = Port::open(RespOptions::default(), None);
    let send_and_close = |mut script: TcpStream| {
        script.write_all(b"SET k v\r\n").unwrap();
        script.shutdown(Shutdown::Write).unwrap();
        read_all(script)
    };
    let idle = port.connect();
    thread::sleep(LATE_AFTER * 2);

    assert_eq!(send_and_close(port.connect()), "+OK\r\n");
    assert_eq!(send_and_close(idle), "+OK\r\n");
}

#[virtual_time::test]
fn a_client_that_has_outlasted_a_long_wait_may_close_its_side_after_a_later_write() {
    for slow_command in ["INCR other", "GET other", "BLPOP other 5"] {
        let port = Port::with_event_loops(1);
        port.store.state.lock().delay = Some(LATE_AFTER);
        let mut client = Client::of(&port);
        client.ask(slow_command);
        port.store.state.lock().delay = None;

        client.send("INCR n");
        client.0.get_ref().shutdown(Shutdown::Write).unwrap();
        assert_eq!(client.reply(), ":1", "after {slow_command}");
    }
}

#[virtual_time::test]
fn a_write_that_is_sent_after_a_slow_reply_has_begun_to_arrive_is_not_late() {
    let port = Port::open(RespOptions::default(), None);
    let mut client = Client::of(&port);
    client.ask("SETRANGE long 3999999 x");
    port.store.state.lock().delay = Some(LATE_AFTER);

    // The reply does not fit into the socket buffers, so the write arrives before the node has finished sending it.
    client.send("MGET long long long");
    client.0.fill_buf().unwrap();
    port.store.state.lock().delay = None;
    client.send("INCR n");
    client.0.get_ref().shutdown(Shutdown::Write).unwrap();

    assert!(client.reply().len() > 12_000_000);
    assert_eq!(client.reply(), ":1");
}

#[virtual_time::test]
fn a_script_that_has_closed_its_side_is_executed_as_long_as_each_command_is_prompt() {
    let port = Port::open(RespOptions::default(), None);
    port.store.state.lock().delay = Some(LATE_AFTER / 2);
    let mut script = port.connect();
    script.write_all("INCR n\r\nPING\r\n".repeat(5).as_bytes()).unwrap();
    script.shutdown(Shutdown::Write).unwrap();

    let replies = read_all(script);
    assert!(replies.ends_with(":5\r\n+PONG\r\n"), "{replies}");
}

#[virtual_time::test]
fn a_script_that_has_closed_its_side_still_gets_its_reads_after_a_long_wait() {
    let port = Port::open(RespOptions::default(), None);
    port.store.state.lock().delay = Some(LATE_AFTER);
    let mut script = port.connect();
    script.write_all(b"INCR n\r\nSLOWLOG RESET\r\nEXISTS n\r\n").unwrap();
    script.shutdown(Shutdown::Write).unwrap();

    assert_eq!(read_all(script), ":1\r\n+OK\r\n:1\r\n");
}
