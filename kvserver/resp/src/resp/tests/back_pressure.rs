//! Large writes that wait for the eviction of keys, and the clients' memory meanwhile.

use std::io::Write;
use std::net::Shutdown;
use std::thread;

use super::memory::{MIB, bulk, connect, set};
use super::port::{Port, exchange, expect_replies, read_all};
use super::*;
use crate::pauses::LATE_AFTER;
use crate::resp::processor::{CommandProcessor, Next};
use crate::resp::server_state::role::Role;
use crate::resp::server_state::subscriptions::Subscriptions;

/// A port whose writers wait for the eviction of keys. Its key `v` has 1 MiB.
fn port_with_eviction_behind(threads: usize) -> Port {
    let port = Port::open(
        RespOptions { clients_bytes_max: 32 * MIB, threads, ..RespOptions::default() },
        None,
    );
    let commands = set('v', MIB) + "CONFIG SET maxmemory 1gb maxmemory-policy allkeys-lru\r\n";
    exchange(&mut connect(&port), &commands, "+OK\r\n+OK\r\n");
    port.store.state.lock().is_eviction_behind = true;
    port
}

fn mset(count: usize, len: usize) -> String {
    let pairs = format!("$1\r\nw\r\n{}", bulk(len)).repeat(count);
    format!("*{}\r\n$4\r\nMSET\r\n{pairs}", 1 + 2 * count)
}

/// Lets a crowd send `write`, which has about 1 MiB, while eviction is behind.
fn check_waiting_writers(write: &str, replies: &str) {
    let port = port_with_eviction_behind(2);
    let start_writer = |_| {
        let mut writer = port.connect();
        writer.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        writer.set_write_timeout(Some(Duration::from_secs(60))).unwrap();
        let [write, replies] = [write, replies].map(str::to_owned);
        thread::spawn(move || exchange(&mut writer, &write, &replies))
    };
    let writers: Vec<_> = (0..60).map(start_writer).collect();
    port.wait_for_info("blocked_clients", |count| count >= 2);

    // This write must accumulate its per-second write allowance for 3 s. That is longer than the
    // timeout after which waiting connections proceed without a memory permit.
    exchange(&mut connect(&port), &(set('m', 50_000) + "SET lock me\r\n"), "+OK\r\n+OK\r\n");
    exchange(&mut connect(&port), "GET v\r\nEXISTS w\r\n", &(bulk(MIB) + ":0\r\n"));
    exchange(&mut connect(&port), &format!("*2\r\n$4\r\nECHO\r\n{}", bulk(MIB)), &bulk(MIB));
    exchange(&mut connect(&port), &"DEL x\r\n".repeat(20_000), &":0\r\n".repeat(20_000));

    port.store.state.lock().is_eviction_behind = false;
    for writer in writers {
        writer.join().unwrap();
    }
    port.wait_for_info("blocked_clients", |count| count == 0);
}

#[virtual_time::test]
fn large_values_that_wait_for_the_eviction_of_keys_all_succeed_and_let_others_pass() {
    check_waiting_writers(&set('w', MIB), "+OK\r\n");
}

#[virtual_time::test]
fn commands_of_many_values_that_wait_for_the_eviction_of_keys_all_succeed() {
    for (count, len) in [(20, 50_000), (5, 200_000)] {
        check_waiting_writers(&mset(count, len), "+OK\r\n");
    }
}

#[virtual_time::test]
fn long_transactions_that_wait_for_the_eviction_of_keys_all_succeed() {
    let write = format!("MULTI\r\n{}EXEC\r\n", set('w', 50_000).repeat(20));
    let replies = format!("+OK\r\n{}*20\r\n{}", "+QUEUED\r\n".repeat(20), "+OK\r\n".repeat(20));
    check_waiting_writers(&write, &replies);
}

#[virtual_time::test]
fn a_write_that_its_client_has_abandoned_in_the_socket_does_not_land_later() {
    let port = port_with_eviction_behind(1);
    let mut parked = connect(&port);
    parked.write_all(mset(7, MIB).as_bytes()).unwrap();
    port.wait_for_info("blocked_clients", |count| count == 1);

    // The node sees at once that the client of the shorter write has disconnected. For the longer
    // write, it sees that only after reading more input.
    let abandoned = [70_000, 400_000].map(|len| {
        let mut client = connect(&port);
        let write = set('a', len);
        let (head, rest) = write.split_at(100);
        exchange(&mut client, &format!("PING\r\n{head}"), "+PONG\r\n");
        client.write_all(rest.as_bytes()).unwrap();
        client
    });
    // The only event loop has now put both writes in line.
    exchange(&mut connect(&port), "PING\r\n", "+PONG\r\n");
    thread::sleep(LATE_AFTER);
    for client in &abandoned {
        client.shutdown(Shutdown::Write).unwrap();
    }
    port.store.state.lock().is_eviction_behind = false;
    expect_replies(&mut parked, "+OK\r\n");

    for client in abandoned {
        let reply = read_all(client);
        assert!(reply.starts_with("-TRYAGAIN"), "{reply}");
    }
    exchange(&mut parked, "EXISTS a\r\n", ":0\r\n");
}

#[virtual_time::test]
fn the_waiting_write_of_a_killed_client_leaves_the_queue() {
    let port = port_with_eviction_behind(1);
    let mut parked = connect(&port);
    parked.write_all(mset(7, MIB).as_bytes()).unwrap();
    port.wait_for_info("blocked_clients", |count| count == 1);

    let mut client = connect(&port);
    exchange(&mut client, &format!("PING\r\n{}", set('a', 66_000)), "+PONG\r\n");
    let kill = format!("CLIENT KILL {}\r\n", client.local_addr().unwrap());
    exchange(&mut connect(&port), &kill, "+OK\r\n");
    assert_eq!(read_all(client), "");
}

#[virtual_time::test]
fn an_open_transaction_reserves_nothing_while_the_eviction_of_keys_keeps_up() {
    let port = port_with_eviction_behind(1);
    port.store.state.lock().is_eviction_behind = false;
    let mut client = connect(&port);
    exchange(&mut client, &format!("MULTI\r\n{}", set('w', 70_000)), "+OK\r\n+QUEUED\r\n");
    exchange(&mut client, "PING\r\n", "+QUEUED\r\n");
    assert_eq!(port.front.memory.reserved.get(), 0);
}

/// The role of a gateway with `--split-writes`.
struct SplitsWrites;

impl Role for SplitsWrites {
    fn may_split_transactions(&self) -> bool {
        true
    }
}

#[virtual_time::test]
fn a_write_that_may_be_split_waits_for_eviction_in_the_group_of_any_of_its_keys() {
    let value = "v".repeat(20_000);
    let mset = format!("MSET a {value} b {value}\r\n");
    let sets = format!("MULTI\r\nSET a {value}\r\nSET b {value}\r\nEXEC\r\n");

    for write in [format!("MULTI\r\n{mset}EXEC\r\n"), mset, sets] {
        for (key_behind, is_sent) in [("a", false), ("b", false), ("c", true)] {
            let mut admin = TestClient::new();
            admin.send_lines("CONFIG SET maxmemory 1gb maxmemory-policy allkeys-lru");
            let slot = oarlock_keyspace::key_slot(key_behind.as_bytes());
            admin.store.state.lock().only_slot_behind = Some(slot);

            let front = FrontEnd::with_role(
                Arc::clone(&admin.store) as Arc<dyn Store>,
                RespOptions::default(),
                Box::new(SplitsWrites),
                Subscriptions::default(),
            );
            let client = front.add_client(None, None).unwrap();
            let mut processor = CommandProcessor::new(front, client);
            processor.feed(write.as_bytes());

            let now = std::time::Instant::now();
            let next = std::iter::repeat_with(|| processor.advance(now, &mut Vec::new()))
                .find(|next| !matches!(next, Next::More));
            let has_request = matches!(next, Some(Next::Ask(_)));
            assert_eq!(has_request, is_sent, "{} while {key_behind} is behind", &write[..12]);
        }
    }
}
