//! Publish and subscribe, on real sockets.

use std::fmt::Write as _;
use std::io::Write;
use std::net::TcpStream;

use redis::Commands;

use super::port::{Port, exchange, expect_replies, read_all};
use super::*;

/// An array in RESP2, of the words in `line`. A word that begins with a colon is an integer.
pub(super) fn array(line: &str) -> String {
    let mut encoded = format!("*{}\r\n", line.split(' ').count());
    for word in line.split(' ') {
        if !word.starts_with(':') {
            write!(encoded, "${}\r\n", word.len()).unwrap();
        }
        write!(encoded, "{word}\r\n").unwrap();
    }
    encoded
}

fn push(line: &str) -> String {
    array(line).replacen('*', ">", 1)
}

impl Port {
    /// A new client that has given `command` for one `name`.
    pub(super) fn subscriber(&self, command: &str, name: &str) -> TcpStream {
        let mut client = self.connect();
        let confirmation = array(&format!("{command} {name} :1"));
        exchange(&mut client, &format!("{command} {name}\r\n"), &confirmation);
        client
    }
}

#[virtual_time::test]
fn a_message_reaches_the_matching_subscribers_of_every_event_loop() {
    let port = Port::with_event_loops(3);
    let mut by_name = port.subscriber("subscribe", "news");
    let mut by_pattern = port.subscriber("psubscribe", "n*");
    let mut by_shard = port.subscriber("ssubscribe", "news");

    let mut publisher = port.connect();
    exchange(&mut publisher, "PUBLISH news a\r\nSPUBLISH news b\r\n", ":2\r\n:1\r\n");
    exchange(&mut publisher, "MULTI\r\nPUBLISH no c\r\nEXEC\r\n", "+OK\r\n+QUEUED\r\n*1\r\n:1\r\n");
    exchange(&mut publisher, "PUBSUB NUMSUB news no\r\n", &array("news :1 no :0"));

    let pong = array("pong x");
    exchange(&mut by_name, "PING x\r\n", &(array("message news a") + &pong));
    exchange(&mut by_shard, "PING x\r\n", &(array("smessage news b") + &pong));
    expect_replies(&mut by_pattern, &(array("pmessage n* news a") + &array("pmessage n* no c")));

    exchange(&mut publisher, "CLIENT KILL TYPE pubsub\r\n", ":3\r\n");
    assert_eq!(read_all(by_name), "");
    exchange(&mut publisher, "PUBSUB CHANNELS\r\n", "*0\r\n");
}

#[virtual_time::test]
fn the_subscribed_mode_lasts_until_the_last_subscription_ends() {
    let port = Port::with_event_loops(1);
    for (command, reply) in
        [("UNSUBSCRIBE", array("unsubscribe c :0")), ("RESET", "+RESET\r\n".to_owned())]
    {
        let mut client = port.subscriber("subscribe", "c");
        let refusal = "-ERR Can't execute 'get': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / \
                       QUIT / RESET are allowed in this context\r\n";
        exchange(&mut client, "GET k\r\n", refusal);
        exchange(&mut client, &format!("{command}\r\nPUBLISH c m\r\n"), &(reply + ":0\r\n"));
    }
}

#[virtual_time::test]
fn in_resp3_a_subscriber_gives_any_command_and_gets_its_reply_first() {
    let port = Port::with_event_loops(1);
    let mut client = port.connect();
    exchange(
        &mut client,
        "CLIENT REPLY SKIP\r\nHELLO 3\r\nSUBSCRIBE c\r\n",
        &push("subscribe c :1"),
    );
    exchange(&mut client, "PUBLISH c m\r\n", &(":1\r\n".to_owned() + &push("message c m")));

    client.write_all(b"BLPOP q 0\r\n").unwrap();
    port.wait_for_info("blocked_clients", |count| count == 1);
    exchange(&mut port.connect(), "PUBLISH c n\r\n", ":1\r\n");
    expect_replies(&mut client, &push("message c n"));
}

#[virtual_time::test]
fn a_new_subscriber_gets_nothing_that_its_node_had_to_catch_up_with() {
    let port = Port::with_event_loops(1);
    let _keeps_the_feed_open = port.subscriber("subscribe", "other");
    port.store.state.lock().catching_up = Some(Vec::new());
    let mut client = port.connect();
    client.write_all(b"SUBSCRIBE c\r\nSUBSCRIBE d\r\n").unwrap();
    port.wait_for(|store| store.catching_up.as_ref().is_some_and(|waiting| waiting.len() == 1));

    let mut publisher = port.connect();
    exchange(&mut publisher, "PUBLISH c old\r\n", ":0\r\n");
    let done = port.store.state.lock().catching_up.as_mut().unwrap().remove(0);
    done(Ok(()));
    expect_replies(&mut client, &(array("subscribe c :1") + &array("subscribe d :2")));
    exchange(&mut publisher, "PUBLISH c new\r\n", ":1\r\n");
    expect_replies(&mut client, &array("message c new"));
}

#[virtual_time::test]
fn a_snapshot_closes_the_subscribers_after_the_messages_before_it() {
    let port = Port::with_event_loops(1);
    let subscriber = port.subscriber("subscribe", "c");
    let mut publisher = port.connect();
    exchange(&mut publisher, "PUBLISH c before\r\n", ":1\r\n");

    port.store.state.lock().machine.audience.skip_to(0);
    publisher.write_all(b"PUBLISH c after\r\n").unwrap();
    assert_eq!(read_all(subscriber), array("message c before"));
}

#[virtual_time::test]
fn a_subscriber_that_reads_nothing_is_disconnected() {
    let limits = [(1 << 30, "dropped_clients_gap"), (16 << 20, "dropped_clients_memory")];
    for (clients_bytes_max, counter) in limits {
        let port = Port::open(RespOptions { clients_bytes_max, ..RespOptions::default() }, None);
        let _slow = port.subscriber("subscribe", "c");

        let mut publisher = port.redis("");
        let payload = "x".repeat(1 << 20);
        let has_no_receiver = |_| publisher.publish("c", &payload) == Ok(0);
        assert!((0..64).any(has_no_receiver), "{counter}");
        port.wait_for_info(counter, |count| count == 1);
    }
}

/// Gives `PSUBSCRIBE` for `patterns`, and checks the confirmations of a client that had none.
fn psubscribe(port: &Port, patterns: &[String]) -> TcpStream {
    let mut client = port.connect();
    let confirm = |(pattern, count)| array(&format!("psubscribe {pattern} :{count}"));
    let confirmations: String = patterns.iter().zip(1..).map(confirm).collect();
    exchange(&mut client, &array(&format!("psubscribe {}", patterns.join(" "))), &confirmations);
    client
}

#[virtual_time::test]
fn the_patterns_of_a_client_and_of_a_node_are_limited() {
    for (count, len) in [(4096, 8), (256, 1024)] {
        let port = Port::with_event_loops(1);
        let patterns = |client: usize| -> Vec<String> {
            (0..count).map(|it| format!("{:0len$}", client * count + it)).collect()
        };
        let mut clients: Vec<_> = (0..4).map(|it| psubscribe(&port, &patterns(it))).collect();
        let refusal = "-ERR too many patterns: one client may have 4096 ";
        exchange(&mut clients[0], "PSUBSCRIBE new\r\n", refusal);
        let refusal = "-ERR too many patterns: the clients of one node may have 16384 ";
        exchange(&mut port.connect(), "PSUBSCRIBE new\r\n", refusal);
        port.subscriber("psubscribe", &patterns(0)[0]);

        exchange(&mut clients[1], "RESET\r\n", "+RESET\r\n");
        port.subscriber("psubscribe", "new");
    }
}

#[virtual_time::test]
fn a_pattern_matches_whatever_it_ends_with() {
    let port = Port::with_event_loops(1);
    let patterns = ["news", "*ws", "ne?s", "new\\s", "new[rs]", "new[rs", "*w", "x*ws"];
    let _subscriber = psubscribe(&port, &patterns.map(str::to_owned));
    exchange(&mut port.connect(), "PUBLISH news m\r\n", ":6\r\n");
}

fn publish(channel: &str) -> Op {
    let words = vec!["PUBLISH".into(), channel.into(), "m".into()];
    Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words }
}

#[test]
#[ignore = "needs an idle machine, because a command races the matching in real time"]
fn other_clients_are_served_while_messages_are_matched() {
    let port = Port::with_event_loops(1);
    let mut patterns: Vec<String> = (0..1000).map(|it| format!("*:{it}:*")).collect();
    patterns.push("c*".to_owned());
    let mut subscriber = psubscribe(&port, &patterns);

    // The first message needs several steps, and the next ones need seconds.
    let channel = "c".repeat(1000) + ":0:";
    let mut ops = vec![publish(&channel)];
    ops.extend(vec![publish(&"x".repeat(60_000)); 30]);
    ops.push(publish("c"));
    port.store.execute(ops).unwrap();
    for pattern in ["*:0:*", "c*"] {
        expect_replies(&mut subscriber, &array(&format!("pmessage {pattern} {channel} m")));
    }

    exchange(&mut port.connect(), "INCR n\r\n", ":1\r\n");
    subscriber.set_nonblocking(true).unwrap();
    assert!(subscriber.peek(&mut [0]).is_err(), "the last message has come before the reply");
}

#[virtual_time::test]
fn subscribers_share_the_memory_of_long_messages() {
    let options = RespOptions { clients_bytes_max: 48 << 20, threads: 1, ..RespOptions::default() };
    let port = Port::open(options, None);
    let subscribers: Vec<_> = (0..20).map(|_| port.subscriber("subscribe", "c")).collect();

    let payload = "x".repeat(2 << 20);
    let mut publisher = port.redis("");
    for _ in 0..5 {
        assert_eq!(publisher.publish("c", &payload), Ok(20));
    }
    let expected = array(&format!("message c {payload}")).repeat(5) + &array("pong x");
    for mut subscriber in subscribers {
        exchange(&mut subscriber, "PING x\r\n", &expected);
    }
}

#[virtual_time::test]
fn a_publisher_waits_for_an_event_loop_that_is_behind() {
    let options = RespOptions { clients_bytes_max: 16 << 20, threads: 1, ..RespOptions::default() };
    let port = Port::open(options, None);
    let patterns: Vec<String> = (0..100).map(|it| format!("*:{it}:*")).collect();
    let mut subscriber = psubscribe(&port, &patterns);

    port.store.execute(vec![publish(&"c".repeat(60_000)); 3]).unwrap();
    let mut publisher = port.redis("");
    let payload = "x".repeat(256 << 10);
    for _ in 0..16 {
        assert_eq!(publisher.publish("c", &payload), Ok(0));
    }
    exchange(&mut subscriber, "PING x\r\n", &array("pong x"));
}

#[virtual_time::test]
fn shardnumsub_counts_only_the_subscribers_of_shard_channels() {
    let port = Port::with_event_loops(1);
    let _subscribers = [port.subscriber("ssubscribe", "a"), port.subscriber("subscribe", "b")];
    exchange(&mut port.connect(), "PUBSUB SHARDNUMSUB a b\r\n", &array("a :1 b :0"));
}

#[virtual_time::test]
fn client_list_tells_subscribers_from_normal_clients() {
    let port = Port::with_event_loops(1);
    let _subscriber = port.subscriber("subscribe", "news");
    let mut client = port.redis("");

    for (client_type, field) in [("pubsub", " sub=1 "), ("normal", " sub=0 ")] {
        let list: String =
            redis::cmd("CLIENT").arg(&["LIST", "TYPE", client_type]).query(&mut client).unwrap();
        assert!(list.lines().count() == 1 && list.contains(field), "{client_type}: {list}");
    }
}
