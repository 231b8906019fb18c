//! The event loops on real sockets, with raw clients and with the crate `redis`.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Barrier;
use std::thread;
use std::time::Instant;

use oarlock_keyspace::ANSWER_BYTES_MAX;
use redis::Commands;

use super::port::{Port, exchange, expect_replies, read_all};
use super::*;

#[virtual_time::test]
fn only_the_event_loop_sends_requests_to_the_store() {
    let port = Port::with_one_event_loop();
    port.store.state.lock().delay = Some(Duration::from_millis(20));
    let mut client = port.connect();

    // The `PING` ends a request, and the next one is sent when that is answered.
    let replies = ":1\r\n+PONG\r\n:2\r\n+PONG\r\n:3\r\n+PONG\r\n";
    exchange(&mut client, &"INCR k\r\nPING\r\n".repeat(3), replies);
    assert_eq!(port.store.state.lock().callers, ["resp-0"; 3]);
}

#[virtual_time::test]
fn commands_that_arrive_while_a_request_is_in_flight_go_with_the_next_one() {
    let port = Port::with_one_event_loop();
    let release = Arc::new(Barrier::new(2));
    port.store.state.lock().release = Some(Arc::clone(&release));
    let mut client = port.connect();
    client.write_all(b"INCR n\r\n").unwrap();
    port.wait_for(|store| store.requests.len() == 1);

    for _ in 0..5 {
        let before = port.listener.bytes_in();
        client.write_all(b"INCR n\r\n").unwrap();
        port.wait_for_bytes(before + "INCR n\r\n".len() as u64);
    }

    release.wait();
    expect_replies(&mut client, ":1\r\n:2\r\n:3\r\n:4\r\n:5\r\n:6\r\n");
    assert_eq!(port.store.state.lock().requests, [1, 5]);
}

#[virtual_time::test]
fn redis_crate_works_with_both_protocol_versions() {
    let port = Port::open(RespOptions::default(), None);
    for parameters in ["", "?protocol=resp3"] {
        let mut client = port.redis(parameters);
        let _: () = client.set("k", "v").unwrap();
        let value: String = client.get("k").unwrap();
        assert_eq!(value, "v");
        let none: Option<String> = client.get("none").unwrap();
        assert_eq!(none, None);
        let n: i64 = client.incr("n", 2).unwrap();
        assert_eq!(n % 2, 0);

        let _: () = client.mset(&[("a", "1"), ("b", "2")]).unwrap();
        let values: Vec<Option<String>> = client.mget(&["a", "x", "b"]).unwrap();
        assert_eq!(values, [Some("1".to_owned()), None, Some("2".to_owned())]);
        let (x, y): (i64, String) =
            redis::pipe().atomic().incr("m", 1).get("k").query(&mut client).unwrap();
        assert!(x > 0 && y == "v");

        let mut keys: Vec<String> =
            client.scan::<String>().unwrap().map(|key| key.unwrap()).collect();
        keys.sort();
        assert_eq!(keys, ["a", "b", "k", "m", "n"]);
        let error = client.incr::<_, _, i64>("k", 1).unwrap_err();
        assert!(error.to_string().contains("not an integer"), "{error}");
        let deleted: i64 = client.del(&["a", "b", "none"]).unwrap();
        assert_eq!(deleted, 2);
    }
}

#[virtual_time::test]
fn concurrent_increments_are_all_counted() {
    let port = Port::open(RespOptions { threads: 3, ..RespOptions::default() }, None);
    thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                let mut client = port.redis("");
                for _ in 0..50 {
                    let _: i64 = client.incr("n", 1).unwrap();
                }
            });
        }
    });
    let n: i64 = port.redis("").get("n").unwrap();
    assert_eq!(n, 400);
}

#[virtual_time::test]
fn client_beyond_the_limit_gets_an_error() {
    let port = Port::open(RespOptions { clients_max: 1, ..RespOptions::default() }, None);
    let mut first = port.connect();
    exchange(&mut first, "PING\r\n", "+PONG\r\n");
    let mut second = port.connect();
    second.write_all(b"PING\r\n").unwrap();
    assert_eq!(read_all(second), "-ERR max number of clients reached\r\n");
    let silent = port.connect();
    assert_eq!(read_all(silent), "-ERR max number of clients reached\r\n");

    drop(first);
    let deadline = Instant::now() + Duration::from_secs(5);
    loop {
        let mut third = port.connect();
        third.write_all(b"QUIT\r\n").unwrap();
        if read_all(third) == "+OK\r\n" {
            break;
        }
        assert!(Instant::now() < deadline, "the first client's place never becomes free");
    }
}

#[virtual_time::test]
fn another_protocol_shares_the_port() {
    let handed = Arc::new(Mutex::new(Vec::new()));
    let serve = Arc::clone(&handed);
    let other = OtherProtocol {
        first_byte: 0xa7,
        serve: Arc::new(move |mut stream: TcpStream| {
            let mut bytes = [0; 3];
            stream.read_exact(&mut bytes).unwrap();
            serve.lock().push(bytes);
            stream.write_all(b"other").unwrap();
        }),
    };
    let port = Port::open(RespOptions { clients_max: 1, ..RespOptions::default() }, Some(other));
    let mut client = port.connect();
    exchange(&mut client, "PING\r\n", "+PONG\r\n");

    let mut other = port.connect();
    other.write_all(&[0xa7, 1, 2]).unwrap();
    assert_eq!(read_all(other), "other", "the limit on clients does not apply to it");
    assert_eq!(*handed.lock(), [[0xa7, 1, 2]]);
    exchange(&mut client, "PING\r\n", "+PONG\r\n");
}

#[virtual_time::test]
fn client_that_reads_nothing_is_disconnected_and_delays_no_other() {
    let options = RespOptions {
        write_timeout: Duration::from_millis(200),
        shutdown_grace: Duration::from_millis(200),
        ..RespOptions::default()
    };
    let port = Port::open(options, None);
    let mut slow = port.connect();
    exchange(&mut slow, &format!("SET k {}\r\n", "x".repeat(60_000)), "+OK\r\n");

    // The replies are far larger than the sockets' buffers.
    slow.write_all("GET k\r\n".repeat(1000).as_bytes()).unwrap();
    let mut quick = port.connect();
    exchange(&mut quick, "PING\r\n", "+PONG\r\n");

    let deadline = Instant::now() + Duration::from_secs(10);
    loop {
        exchange(&mut quick, "CLIENT ID\r\n", ":2\r\n");
        quick.write_all(b"INFO clients\r\n").unwrap();
        let mut buffer = [0; 1024];
        let len = quick.read(&mut buffer).unwrap();
        if String::from_utf8_lossy(&buffer[..len]).contains("connected_clients:1\r\n") {
            break;
        }
        assert!(Instant::now() < deadline, "the slow one is never disconnected");
        thread::sleep(Duration::from_millis(1));
    }
    drop(slow);
}

#[virtual_time::test]
fn client_with_replies_turned_off_still_yields_to_others() {
    const COMMANDS: usize = 300;
    let port = Port::with_one_event_loop();
    let mut first = port.connect();
    let mut busy = port.connect();
    let mut other = port.connect();
    for client in [&mut busy, &mut other] {
        exchange(client, "PING\r\n", "+PONG\r\n");
    }

    port.store.state.lock().status_time = Some(Duration::from_micros(200));

    // The event loop is held in the store until both clients have sent their commands.
    let gate = Arc::new(Barrier::new(2));
    port.store.state.lock().gate = Some(Arc::clone(&gate));
    first.write_all(b"GET k\r\n").unwrap();
    gate.wait();
    let commands = "INFO server\r\n".repeat(COMMANDS);
    busy.write_all(format!("CLIENT REPLY OFF\r\n{commands}CLIENT REPLY ON\r\n").as_bytes())
        .unwrap();
    other.write_all(b"INFO commandstats\r\n").unwrap();
    gate.wait();

    let mut stats = [0; 4096];
    let len = other.read(&mut stats).unwrap();
    let stats = String::from_utf8_lossy(&stats[..len]);
    let calls = stats.split_once("cmdstat_info:calls=").expect("some are executed").1;
    let calls: usize = calls.split_once(',').unwrap().0.parse().unwrap();
    assert!(calls < COMMANDS, "the other client had to wait for all of them");

    // The busy client's commands continue, although it sends nothing and gets no replies.
    exchange(&mut busy, "PING\r\n", "+OK\r\n+PONG\r\n");
}

#[virtual_time::test]
fn commands_of_many_clients_share_few_requests() {
    let port = Port::with_one_event_loop();
    let mut streams: Vec<TcpStream> = (0..60).map(|_| port.connect()).collect();
    for stream in &mut streams {
        exchange(stream, "PING\r\n", "+PONG\r\n");
    }

    port.store.state.lock().delay = Some(Duration::from_millis(200));
    for (n, stream) in streams.iter_mut().enumerate() {
        stream
            .write_all(format!("MULTI\r\nINCR n\r\nSET k{n} {n}\r\nEXEC\r\n").as_bytes())
            .unwrap();
    }

    let mut counts = Vec::new();
    for stream in &mut streams {
        let expected = "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:";
        expect_replies(stream, expected);
        let mut line = Vec::new();
        while !line.ends_with(b"\r\n") {
            let mut byte = [0];
            stream.read_exact(&mut byte).unwrap();
            line.extend(byte);
        }
        expect_replies(stream, "+OK\r\n");
        counts.push(String::from_utf8(line).unwrap().trim().parse::<usize>().unwrap());
    }

    counts.sort_unstable();
    assert_eq!(counts, (1..=60).collect::<Vec<_>>(), "each was executed once");
    let requests = port.store.state.lock().requests.clone();
    assert_eq!(requests.iter().sum::<usize>(), 120);
    assert!(requests.len() < 30, "{requests:?}");
}

#[virtual_time::test]
fn reads_whose_answers_do_not_fit_one_batch_are_sent_again() {
    const CLIENTS: usize = 20;
    let port = Port::with_one_event_loop();
    let mut streams: Vec<TcpStream> = (0..CLIENTS).map(|_| port.connect()).collect();
    let len = oarlock_keyspace::VALUE_BYTES_MAX;
    let value = "x".repeat(len);
    let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${len}\r\n{value}\r\n");
    exchange(&mut streams[0], &set, "+OK\r\n");

    // The event loop is blocked in the store until all clients have sent their reads. So all reads
    // but the first client's share a batch.
    let gate = Arc::new(Barrier::new(2));
    port.store.state.lock().gate = Some(Arc::clone(&gate));
    for (nth, stream) in streams.iter_mut().enumerate() {
        stream.write_all(b"GET k\r\nGET none\r\n").unwrap();
        if nth == 0 {
            gate.wait();
        }
    }
    gate.wait();

    let replies = format!("${len}\r\n{value}\r\n$-1\r\n");
    for stream in &mut streams {
        expect_replies(stream, &replies);
    }
    let state = port.store.state.lock();
    let largest = state.requests.iter().max().copied();
    assert!(largest > Some(2 * ANSWER_BYTES_MAX / len), "none was too large: {:?}", state.requests);
}

#[virtual_time::test]
fn remaining_reads_wait_until_the_client_takes_its_replies() {
    let port = Port::with_one_event_loop();
    let mut slow = port.connect();
    let len = oarlock_keyspace::VALUE_BYTES_MAX;
    let value = "x".repeat(len);
    let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${len}\r\n{value}\r\n");
    exchange(&mut slow, &set, "+OK\r\n");

    let count = 2 * ANSWER_BYTES_MAX / len;
    slow.write_all("GET k\r\n".repeat(count).as_bytes()).unwrap();
    let large = |state: &TestState| state.requests.iter().filter(|ops| **ops > 1).count();
    port.wait_for(|state| large(state) == 1);

    // Another client's commands make the event loop go through several rounds.
    let mut quick = port.connect();
    for _ in 0..10 {
        exchange(&mut quick, "GET none\r\n", "$-1\r\n");
    }
    assert_eq!(large(&port.store.state.lock()), 1, "the remaining reads have not been sent");

    let reply = format!("${len}\r\n{value}\r\n");
    for _ in 0..count {
        expect_replies(&mut slow, &reply);
    }
    assert!(large(&port.store.state.lock()) > 1);
}

#[virtual_time::test]
fn transaction_that_reads_is_a_request_of_its_own() {
    let port = Port::with_one_event_loop();
    let mut streams: Vec<TcpStream> = (0..10).map(|_| port.connect()).collect();
    port.store.state.lock().delay = Some(Duration::from_millis(100));
    for stream in &mut streams {
        stream.write_all(b"MULTI\r\nGET a\r\nSTRLEN a\r\nGET b\r\nEXEC\r\n").unwrap();
    }
    let queued = "+QUEUED\r\n".repeat(3);
    for stream in &mut streams {
        expect_replies(stream, &format!("+OK\r\n{queued}*3\r\n$-1\r\n:0\r\n$-1\r\n"));
    }
    assert_eq!(port.store.state.lock().requests, [3; 10]);
}

#[virtual_time::test]
fn slow_requests_hold_up_no_others() {
    let port = Port::with_one_event_loop();
    port.store.state.lock().delay = Some(Duration::from_secs(5));
    let mut stuck: Vec<TcpStream> = (0..4).map(|_| port.connect()).collect();
    for stream in &mut stuck {
        let before = port.store.state.lock().requests.len();
        stream.write_all(b"SET k v\r\n").unwrap();
        let deadline = Instant::now() + Duration::from_secs(5);
        while port.store.state.lock().requests.len() == before {
            assert!(Instant::now() < deadline, "the command is held back for too long");
            thread::sleep(Duration::from_millis(1));
        }
    }

    port.store.state.lock().delay = None;
    let mut other = port.connect();
    let began = Instant::now();
    exchange(&mut other, "SET k w\r\nGET k\r\n", "+OK\r\n$1\r\nw\r\n");
    assert!(began.elapsed() < Duration::from_secs(3), "{:?}", began.elapsed());
}

#[virtual_time::test]
fn a_client_that_sends_faster_than_it_is_served_is_held_back() {
    let port = Port::open(RespOptions::default(), None);
    port.store.state.lock().delay = Some(Duration::from_secs(2));
    let mut eager = port.connect();
    eager.write_all(b"GET k\r\n").unwrap();
    port.wait_for_bytes(7);

    eager.set_write_timeout(Some(Duration::from_millis(300))).unwrap();
    let commands = "SET k 0123456789\r\n".repeat(1 << 20);
    eager.write_all(commands.as_bytes()).unwrap_err();
    let read = port.listener.bytes_in();
    assert!(read < 256 << 10, "{read} bytes were read ahead");
    expect_replies(&mut eager, "$-1\r\n+OK\r\n");
}

#[virtual_time::test]
fn client_may_send_all_commands_before_it_reads_a_reply() {
    let port = Port::open(RespOptions::default(), None);
    let mut stream = port.connect();
    let value = "x".repeat(200);
    exchange(&mut stream, &format!("SET k {value}\r\n"), "+OK\r\n");
    stream.set_write_timeout(Some(Duration::from_secs(10))).unwrap();

    // Both the commands and the replies are larger than the sockets' buffers.
    let count = 1 << 20;
    stream.write_all("*2\r\n$3\r\nGET\r\n$1\r\nk\r\n".repeat(count).as_bytes()).unwrap();
    let reply = format!("$200\r\n{value}\r\n").repeat(count / 64);
    for _ in 0..64 {
        expect_replies(&mut stream, &reply);
    }
}

#[virtual_time::test]
fn a_half_closed_connection_gets_its_answers() {
    let port = Port::open(RespOptions::default(), None);
    let mut stream = port.connect();
    stream.write_all(b"SET k v\r\nGET k\r\n").unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    assert_eq!(read_all(stream), "+OK\r\n$1\r\nv\r\n");
}

#[virtual_time::test]
fn a_command_that_is_too_large_fails_alone_and_the_pipeline_goes_on() {
    let port = Port::open(RespOptions::default(), None);
    let mut stream = port.connect();
    let value = |len: usize| format!("$1\r\nk\r\n${len}\r\n{}\r\n", "x".repeat(len));
    let too_long = oarlock_keyspace::VALUE_BYTES_MAX + 1;

    let set = format!("*3\r\n$3\r\nSET\r\n{}", value(too_long));
    let limit =
        "-ERR string exceeds maximum allowed size (proto-max-bulk-len) of 4194304 bytes\r\n";
    exchange(&mut stream, &format!("INCR n\r\n{set}INCR n\r\n"), &format!(":1\r\n{limit}:2\r\n"));

    let mset = format!("*7\r\n$4\r\nMSET\r\n{}", value(too_long - 1).repeat(3));
    let error = "-ERR the command exceeds 8388608 bytes; split it up\r\n";
    exchange(&mut stream, &format!("{mset}INCR n\r\n"), &format!("{error}:3\r\n"));

    let aborted = "-EXECABORT Transaction discarded because of previous errors.\r\n";
    stream.write_all(format!("MULTI\r\nINCR n\r\n{set}EXEC\r\nGET n\r\n").as_bytes()).unwrap();
    exchange(&mut stream, "", &format!("+OK\r\n+QUEUED\r\n{limit}"));
    expect_replies(&mut stream, &format!("{aborted}$1\r\n3\r\n"));
}

#[virtual_time::test]
fn protocol_error_closes_the_connection_even_if_the_client_keeps_sending() {
    let port = Port::open(RespOptions::default(), None);
    let mut stream = port.connect();
    exchange(&mut stream, "*1\r\n+x\r\n", "-ERR Protocol error: expected '$', got '+'\r\n");
    let began = Instant::now();
    while stream.write_all(&[b'x'; 1024]).is_ok() {
        assert!(began.elapsed() < Duration::from_secs(10), "it stays open");
    }
}
