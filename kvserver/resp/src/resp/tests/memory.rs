//! Clients that make the node hold much memory: long pipelines, paused readers, and large values.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::thread;

use super::port::{Port, exchange, expect_replies};
use super::*;
use crate::resp::Forwarder;

pub(super) const MIB: usize = 1 << 20;

fn port_with(clients_bytes_max: usize) -> Port {
    Port::open(RespOptions { clients_bytes_max, threads: 2, ..RespOptions::default() }, None)
}

/// A client whose writes fail instead of hanging.
pub(super) fn connect(port: &Port) -> TcpStream {
    let stream = port.connect();
    stream.set_write_timeout(Some(Duration::from_secs(10))).unwrap();
    stream
}

pub(super) fn bulk(len: usize) -> String {
    format!("${len}\r\n{}\r\n", "x".repeat(len))
}

pub(super) fn set(key: char, len: usize) -> String {
    format!("*3\r\n$3\r\nSET\r\n$1\r\n{key}\r\n{}", bulk(len))
}

/// The first word of each reply, until the node closes the connection or `count` are read.
fn first_words(stream: &TcpStream, count: usize) -> Vec<String> {
    let mut reader = BufReader::new(stream);
    let next_word = || {
        let mut line = String::new();
        reader.read_line(&mut line).unwrap();
        let word = line.split_whitespace().next()?.to_owned();
        if let Some(len) = word.strip_prefix('$') {
            reader.read_exact(&mut vec![0; len.parse::<usize>().unwrap() + 2]).unwrap();
        }
        Some(word)
    };
    std::iter::from_fn(next_word).take(count).collect()
}

/// Sends 100 MB of `INCR`, `GET` and `SET` before it reads a reply.
fn send_long_pipeline(port: &Port) -> TcpStream {
    let mut stream = connect(port);
    exchange(&mut stream, &set('v', MIB), "+OK\r\n");
    let commands = format!("INCR n\r\nGET v\r\n{}", set('w', MIB));
    (0..100).for_each(|_| stream.write_all(commands.as_bytes()).unwrap());
    stream
}

#[virtual_time::test]
fn long_pipeline_is_served_within_the_clients_memory() {
    let port = port_with(128 * MIB);
    let replies = first_words(&send_long_pipeline(&port), 300);
    let expected = (1..=100).flat_map(|n| [format!(":{n}"), format!("${MIB}"), "+OK".to_owned()]);
    assert_eq!(replies, expected.collect::<Vec<_>>());
    port.wait_for_info("mem_clients_normal", |bytes| bytes < 64 << 10);
}

#[virtual_time::test]
fn pipeline_goes_on_when_its_last_reply_has_nearly_filled_the_socket() {
    const PIECE: usize = 64 << 10;
    let port = port_with(128 * MIB);
    let mut stream = connect(&port);
    exchange(&mut stream, &set('v', 3 * MIB), "+OK\r\n");
    stream.write_all(b"MGET v v\r\n").unwrap();
    expect_replies(&mut stream, "*2\r\n");

    // The reply blocks the start of the next command. Each further byte makes the node write again.
    let next = set('w', 3 * MIB + 1000);
    let mut rest = next.as_bytes();
    stream.write_all(rest.split_off(..3 * MIB).unwrap()).unwrap();
    let mut unread = 2 * bulk(3 * MIB).len();
    while unread > PIECE && port.listener.bytes_out() < 6 * MIB as u64 {
        stream.read_exact(&mut vec![0; PIECE]).unwrap();
        unread -= PIECE;
        stream.write_all(rest.split_off(..1).unwrap()).unwrap();
        thread::sleep(Duration::from_millis(2));
    }

    stream.write_all(rest).unwrap();
    (0..12).for_each(|_| stream.write_all(next.as_bytes()).unwrap());
    stream.read_exact(&mut vec![0; unread]).unwrap();
    assert_eq!(first_words(&stream, 13), ["+OK"; 13]);
}

#[virtual_time::test]
fn longer_pipeline_gets_one_error_for_each_command_that_did_not_run() {
    let port = port_with(32 * MIB);
    let replies = first_words(&send_long_pipeline(&port), usize::MAX);
    assert_eq!(replies.len(), 300);

    let (executed, refused) = replies.split_at(replies.partition_point(|word| word != "-OOM"));
    assert!(!refused.is_empty() && refused.iter().all(|word| word == "-OOM"), "{replies:?}");
    assert!(executed.iter().all(|word| !word.starts_with('-')), "{replies:?}");
    let increments = executed.len().div_ceil(3);
    exchange(&mut port.connect(), "INCR n\r\n", &format!(":{}\r\n", increments + 1));
    port.wait_for_info("dropped_clients_memory", |count| count == 1);
}

#[virtual_time::test]
fn bulk_load_with_short_replies_may_exceed_the_clients_memory() {
    let port = port_with(32 * MIB);
    let mut stream = connect(&port);
    // These replies are more than the sockets take.
    let echo = format!("*2\r\n$4\r\nECHO\r\n{}{}", bulk(100_000), set('w', 400_000));
    (0..140).for_each(|_| stream.write_all(echo.as_bytes()).unwrap());
    let replies = first_words(&stream, 280);
    assert!(replies.chunks(2).all(|pair| pair == ["$100000", "+OK"]), "{replies:?}");
}

#[virtual_time::test]
fn largest_client_is_evicted_and_the_others_go_on() {
    let port = port_with(32 * MIB);
    let mut quick = connect(&port);
    exchange(&mut quick, &set('k', 4 * MIB), "+OK\r\n");

    // One client leaves a value unfinished, one leaves a transaction open, and one reads nothing.
    let [mut half, mut queued, mut paused] = [(); 3].map(|()| connect(&port));
    exchange(&mut queued, &format!("MULTI\r\n{}", set('q', 4 * MIB)), "+OK\r\n+QUEUED\r\n");
    let unfinished = set('h', 4 * MIB);
    let (begun, rest) = unfinished.split_at(4 * MIB);
    half.write_all(begun.as_bytes()).unwrap();
    paused.write_all(b"MGET k k k k k k k\r\n").unwrap();
    port.wait_for_info("evicted_clients", |count| count == 1);

    assert_eq!(first_words(&paused, usize::MAX), ["-UNKNOWNRESULT"]);
    exchange(&mut half, rest, "+OK\r\n");
    exchange(&mut queued, "EXEC\r\n", "*1\r\n+OK\r\n");
    exchange(&mut quick, "PING\r\n", "+PONG\r\n");
}

#[virtual_time::test]
fn evicted_transaction_executes_nothing() {
    let port = port_with(2 * MIB);
    let mut stream = connect(&port);
    let commands = format!("MULTI\r\nINCR n\r\n{}INCR n\r\nEXEC\r\n", set('q', 3 * MIB));
    stream.write_all(commands.as_bytes()).unwrap();
    assert_eq!(first_words(&stream, usize::MAX), ["+OK", "+QUEUED", "-OOM", "-OOM", "-OOM"]);
    exchange(&mut port.connect(), "INCR n\r\n", ":1\r\n");
}

#[virtual_time::test]
fn many_clients_with_large_values_take_turns_and_none_is_evicted() {
    let port = port_with(24 * MIB);
    let (command, reply) = (set('k', MIB), bulk(MIB));
    let all_have_sent = std::sync::Barrier::new(40);
    thread::scope(|scope| {
        for _ in 0..40 {
            scope.spawn(|| {
                let mut stream = connect(&port);
                all_have_sent.wait();
                exchange(&mut stream, &command, "+OK\r\n");
                stream.write_all(b"MULTI\r\nGET k\r\nEXEC\r\n").unwrap();
                expect_replies(&mut stream, &format!("+OK\r\n+QUEUED\r\n*1\r\n{reply}"));
            });
        }
    });
    port.wait_for_info("dropped_clients", |count| count == 0);
}

#[virtual_time::test]
fn idle_connections_keep_no_large_buffers() {
    let port = port_with(64 * MIB);
    let mut clients = [(); 20].map(|()| connect(&port));
    for client in &mut clients {
        exchange(client, &format!("*2\r\n$4\r\nECHO\r\n{}", bulk(60_000)), &bulk(60_000));
    }
    port.wait_for_info("mem_clients_normal", |bytes| bytes == 21 * 4096);
}

#[virtual_time::test]
fn smaller_replies_to_gateways_do_not_starve_a_discarded_large_one() {
    let gateway = Forwarder::Gateway(2);
    let options = RespOptions { clients_bytes_max: 32 * MIB, ..RespOptions::default() };
    let budget = Arc::clone(TestClient::with(options).front.reply_budget());
    let meter = budget.meter();
    meter(0, 8 * MIB);
    assert!(budget.admit_reply(gateway, MIB, true));

    assert!(!budget.admit_reply(gateway, 12 * MIB, true));
    assert!(!budget.admit_reply(gateway, MIB, true) && budget.admit_reply(gateway, 100, true));
    assert!(budget.admit_reply(gateway, MIB, false), "the reply to a write is never discarded");

    meter(8 * MIB, 0);
    assert!(budget.admit_reply(gateway, 12 * MIB, true));
}

#[virtual_time::test]
fn a_backlog_throttles_only_the_forwarders_whose_requests_were_rejected() {
    let [slow, healthy] = [Forwarder::Node(1), Forwarder::Gateway(1)];
    let options = RespOptions { clients_bytes_max: 32 * MIB, ..RespOptions::default() };
    let budget = Arc::clone(TestClient::with(options).front.reply_budget());
    let meter = budget.meter();
    meter(0, 8 * MIB);
    assert!(!budget.admit_reply(slow, 12 * MIB, true));
    assert!(budget.is_throttled(slow) && !budget.admit_request(slow, true));

    assert!(budget.admit_request(healthy, true) && budget.admit_reply(healthy, 100, true));
    assert!(!budget.is_throttled(healthy));
    assert!(!budget.admit_request(healthy, false) && budget.is_throttled(healthy));

    meter(8 * MIB, 0);
    assert!(budget.admit_request(slow, false));
    meter(0, 8 * MIB);
    assert!(!budget.admit_reply(slow, 12 * MIB, true) && !budget.is_throttled(healthy));
}
