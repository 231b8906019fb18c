//! Commands that wait for data, on real sockets.

use std::io::Write;
use std::net::{Shutdown, TcpStream};
use std::thread;

use super::port::{Port, exchange, expect_replies, read_all};
use super::*;

impl Port {
    /// A new client that sleeps in `command`, as the `nth` one that does.
    fn blocked(&self, nth: usize, command: &str) -> TcpStream {
        let mut client = self.connect();
        client.write_all(format!("{command}\r\n").as_bytes()).unwrap();
        self.wait_for_info("blocked_clients", |count| count == nth);
        client
    }

    fn entries(&self) -> u64 {
        self.store.state.lock().index
    }
}

fn popped(key: &str, element: &str) -> String {
    format!("*2\r\n${}\r\n{key}\r\n${}\r\n{element}\r\n", key.len(), element.len())
}

#[virtual_time::test]
fn blocked_clients_are_served_in_order_with_one_write_each() {
    let port = Port::with_event_loops(1);
    let mut blocked_clients: Vec<_> = (1..=20).map(|nth| port.blocked(nth, "BLPOP q 0")).collect();
    assert_eq!(port.entries(), 0, "waiting writes nothing");
    port.wait_for_info("total_blocking_keys", |count| count == 1);

    let mut producer = port.connect();
    exchange(&mut producer, "RPUSH q a\r\n", ":1\r\n");
    expect_replies(&mut blocked_clients[0], &popped("q", "a"));
    assert_eq!(port.entries(), 2);

    exchange(&mut producer, "RPUSH q b c\r\n", ":2\r\n");
    expect_replies(&mut blocked_clients[1], &popped("q", "b"));
    expect_replies(&mut blocked_clients[2], &popped("q", "c"));
    port.wait_for_info("blocked_clients", |count| count == 17);
    assert_eq!(port.entries(), 4, "the two pops share an entry");
}

#[virtual_time::test]
fn earlier_replies_are_sent_before_the_wait_and_later_commands_follow_it() {
    let port = Port::with_event_loops(1);
    let mut client = port.blocked(1, "INCR n\r\nBZPOPMIN z 0\r\nINCR n");
    expect_replies(&mut client, ":1\r\n");

    exchange(
        &mut port.connect(),
        "MULTI\r\nZADD z 5 m\r\nEXEC\r\n",
        "+OK\r\n+QUEUED\r\n*1\r\n:1\r\n",
    );
    expect_replies(&mut client, "*3\r\n$1\r\nz\r\n$1\r\nm\r\n$1\r\n5\r\n:2\r\n");
}

#[virtual_time::test]
fn a_wait_ends_with_its_time_out_or_an_error_and_never_begins_in_a_transaction() {
    let port = Port::with_event_loops(1);
    let mut client = port.connect();
    exchange(&mut client, "BLMOVE a b LEFT LEFT 0.01\r\n", "*-1\r\n");
    assert_eq!(port.entries(), 0);

    exchange(&mut client, "BLMOVE a b UP LEFT 0\r\n", "-ERR syntax error\r\n");
    exchange(&mut client, "BLPOP a -1\r\n", "-ERR timeout is negative\r\n");
    exchange(&mut client, "MULTI\r\nBLPOP a 0\r\nEXEC\r\n", "+OK\r\n+QUEUED\r\n*1\r\n*-1\r\n");
    exchange(&mut client, "SET s v\r\nBLPOP a s 0\r\n", "+OK\r\n-WRONGTYPE");
}

#[virtual_time::test]
fn a_pop_does_not_time_out_while_there_is_an_element_that_no_older_client_was_woken_for() {
    let port = Port::with_event_loops(1);
    let _older = port.blocked(1, "BLPOP q 0");

    // The push goes to a state whose entries this node does not hear of.
    let unseen = TestMachine::default();
    port.store.state.lock().machine = unseen;
    let mut client = port.connect();
    exchange(&mut client, "RPUSH q a\r\n", ":1\r\n");

    exchange(&mut client, "BLPOP q 0.05\r\n", &popped("q", "a"));
}

#[virtual_time::test]
fn a_pop_that_was_not_woken_makes_a_last_attempt_when_it_times_out() {
    for (write, expected) in [("RPUSH q a", popped("q", "a")), ("APPEND q a", "*-1\r\n".to_owned())]
    {
        let unseen = Port::with_event_loops(1);
        exchange(&mut unseen.connect(), &format!("{write}\r\n"), ":1\r\n");

        // The first probe is answered from the empty state, and then the state is exchanged.
        let port = Port::with_event_loops(1);
        let release = Arc::new(std::sync::Barrier::new(2));
        port.store.state.lock().release = Some(Arc::clone(&release));
        let mut client = port.connect();
        let asked = std::time::Instant::now();
        client.write_all(b"BLPOP q 0.5\r\n").unwrap();
        port.wait_for(|state| state.requests.len() == 1);
        let mut state = port.store.state.lock();
        state.machine = std::mem::take(&mut unseen.store.state.lock().machine);
        state.index = 1;
        drop(state);
        release.wait();

        // If the test machine stalls for the whole timeout, the command's first check for data is
        // also its last.
        let mut observer = port.redis("");
        while asked.elapsed() < Duration::from_millis(500) {
            let info: String = redis::cmd("INFO").arg("clients").query(&mut observer).unwrap();
            if info.contains("blocked_clients:1") {
                expect_replies(&mut client, &expected);
                break;
            }
        }
    }
}

#[virtual_time::test]
fn a_woken_client_that_takes_nothing_wakes_the_next_one() {
    let port = Port::with_event_loops(2);
    let mut first = port.blocked(1, "BRPOPLPUSH q text 0");
    let mut second = port.blocked(2, "BLPOP q 0");

    exchange(&mut port.connect(), "SET text v\r\nRPUSH q a\r\n", "+OK\r\n:1\r\n");
    expect_replies(&mut first, "-WRONGTYPE");
    expect_replies(&mut second, &popped("q", "a"));
}

#[virtual_time::test]
fn the_end_of_the_input_ends_a_wait_even_behind_unread_commands() {
    let port = Port::with_event_loops(1);
    for later_commands in [0, 24_000] {
        let mut client = port.blocked(1, "BLPOP q 0");
        client.write_all(&b"PING\r\n".repeat(later_commands)).unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        assert_eq!(read_all(client), "");
    }
    exchange(&mut port.connect(), "RPUSH q a\r\nLLEN q\r\n", ":1\r\n:1\r\n");
}

#[virtual_time::test]
fn an_operator_sees_and_unblocks_a_client() {
    let port = Port::with_event_loops(2);
    let mut operator = port.redis("");
    for (reason, reply) in [("TIMEOUT", "*-1\r\n"), ("ERROR", "-UNBLOCKED")] {
        let mut client = port.blocked(1, "BRPOP q 0");
        let list: String = redis::cmd("client").arg("list").query(&mut operator).unwrap();
        let line = list.lines().find(|line| line.contains(" flags=b ")).unwrap();
        assert!(line.contains(" cmd=brpop "), "{line}");

        let id = line["id=".len()..].split(' ').next().unwrap();
        let mut unblock = redis::cmd("client");
        unblock.arg("unblock").arg(id).arg(reason);
        assert_eq!(unblock.query(&mut operator), Ok(1));
        expect_replies(&mut client, reply);
        assert_eq!(unblock.query(&mut operator), Ok(0));
    }
}

#[virtual_time::test]
fn a_blocked_client_gets_an_element_that_arrived_in_a_snapshot() {
    let other = Port::with_event_loops(1);
    exchange(&mut other.connect(), "RPUSH q a\r\n", ":1\r\n");
    let snapshot = std::mem::take(&mut other.store.state.lock().machine.keyspace);

    let port = Port::with_event_loops(1);
    let mut client = port.blocked(1, "BLPOP q 0");
    let mut state = port.store.state.lock();
    state.index = 1;
    state.machine.keyspace = snapshot;
    state.machine.audience.skip_to(1);
    drop(state);
    expect_replies(&mut client, &popped("q", "a"));
}

#[virtual_time::test]
fn a_blocking_command_also_waits_on_a_connection_without_a_socket() {
    let mut producer = TestClient::new();
    assert_eq!(producer.send_lines("BLPOP q 0.001"), "*-1\r\n");

    let front = Arc::clone(&producer.front);
    let connection = front.connect().unwrap();
    let mut worker = TestClient { store: Arc::clone(&producer.store), connection, front };
    let worker = thread::spawn(move || worker.send_lines("BLPOP q 0"));
    while !producer.send_lines("INFO clients").contains("blocked_clients:1") {
        thread::yield_now();
    }
    producer.send_lines("RPUSH q a");
    assert_eq!(worker.join().unwrap(), popped("q", "a"));
}

#[virtual_time::test]
fn each_consumer_that_takes_an_entry_wakes_the_next_and_a_reader_of_later_ids_sleeps() {
    let port = Port::with_event_loops(1);
    let mut producer = port.connect();
    exchange(&mut producer, "XGROUP CREATE s g 0 MKSTREAM\r\n", "+OK\r\n");
    let entry = |id| format!("*1 *2 $1 s *1 *2 $3 {id}-0 *2 $1 f $1 v ").replace(' ', "\r\n");

    let consume = "XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS s >";
    let consumers = [1, 2].map(|nth| (nth, port.blocked(nth, consume)));
    exchange(&mut producer, "XADD s 1 f v\r\nXADD s 2 f v\r\n", "$3\r\n1-0\r\n$3\r\n2-0\r\n");
    for (nth, mut consumer) in consumers {
        expect_replies(&mut consumer, &entry(nth));
    }

    let mut reader = port.blocked(1, "XREAD BLOCK 0 STREAMS s 8");
    port.store.state.lock().requests.clear();
    for id in 3..=9 {
        exchange(&mut producer, &format!("XADD s {id} f v\r\n"), &format!("$3\r\n{id}-0\r\n"));
    }
    expect_replies(&mut reader, &entry(9));
    assert_eq!(port.store.state.lock().requests.iter().sum::<usize>(), 7 + 1, "it reads once");
}

#[virtual_time::test]
fn a_blocked_claim_gets_an_entry_that_becomes_idle_even_behind_a_reader_without_claim() {
    let port = Port::with_event_loops(1);
    let mut producer = port.connect();
    exchange(&mut producer, "XGROUP CREATE s g 0 MKSTREAM\r\n", "+OK\r\n");
    let mut stalled = port.blocked(1, "XREADGROUP GROUP g stalled BLOCK 0 STREAMS s >");
    let _plain = port.blocked(2, "XREADGROUP GROUP g plain BLOCK 0 STREAMS s >");
    let mut claimer = port.blocked(3, "XREADGROUP GROUP g claimer BLOCK 0 CLAIM 700 STREAMS s >");

    let entries_before = port.entries();
    exchange(&mut producer, "XADD s 1 f v\r\n", "$3\r\n1-0\r\n");
    let entry = |len| format!("*1 *2 $1 s *1 *{len} $3 1-0 *2 $1 f $1 v ").replace(' ', "\r\n");
    expect_replies(&mut stalled, &entry(2));
    port.store.state.lock().passed += Duration::from_millis(700);
    expect_replies(&mut claimer, &entry(4));
    assert_eq!(port.entries() - entries_before, 3, "waiting for the idle time writes nothing");
}
