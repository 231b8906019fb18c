//! The commands that tools give, such as `MONITOR`, `CLIENT PAUSE`, `LATENCY` and `SAVE`.

use std::net::TcpListener;
use std::sync::Barrier;
use std::time::Instant;
use std::{fs, io, iter};

use super::line_client::Client;
use super::other_nodes::Pair;
use super::*;
use crate::listeners::monitor_buffers::MonitorBuffers;
use crate::resp::commands::table::COMMANDS;

#[virtual_time::test]
fn a_monitor_sees_the_commands_of_all_nodes_and_no_password() {
    let pair = Pair::start();
    let mut monitor = Client::of(&pair.ports[0]);
    assert_eq!(monitor.ask("MONITOR"), "+OK");

    for mut client in pair.ports.iter().map(Client::of) {
        client.ask(
            r#"ACL SETUSER ann >tiger; AUTH ann tiger; HELLO 2 AUTH ann tiger; GET "a\"\r\xff""#,
        );
        for expected in [
            r#""AUTH" "(redacted)" "(redacted)""#,
            r#""HELLO" "2" "AUTH" "(redacted)" "(redacted)""#,
            r#""GET" "a\"\r\xff""#,
        ] {
            assert_eq!(monitor.reply().split_once("] ").unwrap().1, expected);
        }
    }
}

#[virtual_time::test]
fn a_monitor_sees_the_commands_of_a_transaction_only_if_that_is_executed() {
    let port = port::Port::with_event_loops(1);
    let [mut client, mut monitor] = [&port; 2].map(Client::of);
    assert_eq!(monitor.ask("MONITOR"), "+OK");

    for (commands, expected) in [
        ("MULTI; INCR n; EXEC", "MULTI INCR EXEC"),
        ("MULTI; INCR n; DISCARD", "MULTI DISCARD"),
        ("MULTI; INCR n; INCR; EXEC", "MULTI EXEC"),
        ("WATCH k; MULTI; INCR n; EXEC", "WATCH MULTI INCR EXEC"),
        ("WATCH k; SET k v; MULTI; INCR n; EXEC", "WATCH SET MULTI EXEC"),
    ] {
        client.ask(&format!("{commands}; PING"));
        let names = iter::repeat_with(|| monitor.reply().split('"').nth(1).unwrap().to_owned());
        assert_eq!(names.take_while(|name| name != "PING").collect::<Vec<_>>().join(" "), expected);
    }
}

#[virtual_time::test]
fn a_monitor_sees_a_transaction_that_is_longer_than_its_queue() {
    const WRITES: usize = 160;
    let port = port::Port::with_event_loops(1);
    let [mut client, mut monitor] = [&port; 2].map(Client::of);
    assert_eq!(monitor.ask("MONITOR"), "+OK");

    let write = format!("SET k {}", "v".repeat(40_000));
    let commands = iter::once("MULTI").chain(iter::repeat_n(&*write, WRITES)).chain(["EXEC"]);
    let mut seen = 0;
    for (sent, command) in commands.enumerate() {
        client.ask(command);
        // The lines of 1 MiB may be held back.
        while seen + 30 < sent || (command == "EXEC" && seen < WRITES + 2) {
            assert_ne!(monitor.reply(), "");
            seen += 1;
        }
    }
}

#[virtual_time::test]
fn a_pop_that_waits_times_out_during_a_pause_of_writes() {
    let port = port::Port::with_event_loops(1);
    let [mut worker, mut admin] = [&port; 2].map(Client::of);
    worker.send("BLPOP jobs 2");
    port.wait_for_info("blocked_clients", |count| count == 1);
    admin.ask("CLIENT PAUSE 600000 WRITE");
    assert_eq!(worker.reply(), "*-1");
}

#[virtual_time::test]
fn a_monitor_that_loses_its_permission_is_disconnected() {
    let port = port::Port::with_event_loops(1);
    let [mut admin, mut monitor] = [&port; 2].map(Client::of);
    admin.ask("ACL SETUSER ann on >a +monitor");
    assert_eq!(monitor.ask("AUTH ann a; MONITOR"), "+OK");
    admin.ask("ACL SETUSER ann -monitor; GET secret");
    assert_eq!(monitor.reply(), "");
}

#[virtual_time::test]
fn a_monitor_buffer_reports_overflow_and_is_discarded_when_it_is_not_read() {
    let monitor_buffers = MonitorBuffers::default();
    let now = Instant::now();
    monitor_buffers.read(1, None, now);
    (0..2).for_each(|_| monitor_buffers.show(&"line".into(), 1, now));
    assert_eq!(monitor_buffers.read(1, None, now), None);

    monitor_buffers.show(&"line".into(), 1, now + Duration::from_secs(5));
    assert!(!monitor_buffers.are_open());
}

#[virtual_time::test]
fn a_pause_holds_the_writes_of_another_node_until_it_is_ended() {
    let pair = Pair::start();
    let mut admin = Client::of(&pair.ports[0]);
    let [mut writer, mut reader] = [&pair.ports[1]; 2].map(Client::of);
    assert_eq!(admin.ask("CLIENT PAUSE 9223372036854775807 WRITE"), "+OK");
    writer.send("INCR n");
    pair.ports[1].wait_for_info("blocked_clients", |count| count == 1);
    assert_eq!(reader.ask("EXISTS n"), ":0");

    assert_eq!(admin.ask("CLIENT PAUSE 1 ALL; CLIENT UNPAUSE"), "+OK");
    assert_eq!(writer.reply(), ":1");
    assert_eq!(admin.ask("CLIENT PAUSE 1; PING"), "+PONG");
}

#[virtual_time::test]
fn latencies_are_counted_by_powers_of_two_and_spikes_by_the_threshold() {
    let mut client = TestClient::new();
    for micros in [4, 5, 8, 9000] {
        let took = Duration::from_micros(micros);
        client.front.stats.count_call(COMMANDS.find(b"get").unwrap().id, took, None);
        client.front.stats.note_spike(took, Some(Duration::from_millis(1)));
    }
    assert!(
        client
            .send_lines("LATENCY HISTOGRAM get")
            .ends_with("*6\r\n:4\r\n:1\r\n:8\r\n:3\r\n:16384\r\n:4\r\n")
    );
    assert!(client.send_lines("INFO latencystats").contains("usec_get:p50=8.000,p99=16384.000,"));
    assert!(client.send_lines("LATENCY LATEST").ends_with(":9\r\n:9\r\n"));
    client.check_dialogue("LATENCY RESET other; LATENCY RESET; LATENCY LATEST => :0 :1 *0");
}

#[virtual_time::test]
fn a_save_that_fails_says_so_and_keeps_the_order_of_replies() {
    struct FullDisk;

    impl Saver for FullDisk {
        fn snapshot(&self) -> io::Result<()> {
            Err(io::Error::other("full"))
        }

        fn export(&self, _: &dyn Fn()) -> io::Result<fs::File> {
            unreachable!("a replica gets no file")
        }
    }

    let mut client = TestClient::new();
    client.front.save_with(FullDisk);
    assert_eq!(client.send_lines("SAVE\nPING"), "-ERR full\r\n+PONG\r\n");
    assert!(client.send_lines("INFO persistence").contains("rdb_last_bgsave_status:err"));
    assert!(client.send_lines("SYNC").starts_with("-ERR the nodes replicate by Raft"));
}

#[virtual_time::test]
fn a_client_that_loses_its_permission_during_an_export_gets_no_file() {
    struct Slow(Arc<Barrier>);

    impl Saver for Slow {
        fn snapshot(&self) -> io::Result<()> {
            unreachable!("no client saves")
        }

        fn export(&self, _: &dyn Fn()) -> io::Result<fs::File> {
            self.0.wait();
            self.0.wait();
            fs::File::open("Cargo.toml")
        }
    }

    let mut admin = TestClient::new();
    let barrier = Arc::new(Barrier::new(2));
    admin.front.save_with(Slow(Arc::clone(&barrier)));
    admin.send_lines("ACL SETUSER ann on >a +@all");
    let socket = TcpListener::bind("127.0.0.1:0").unwrap();
    let listener = RespListener::start(socket, Arc::clone(&admin.front), None).unwrap();
    let port =
        port::Port { store: Arc::clone(&admin.store), front: Arc::clone(&admin.front), listener };

    let mut client = Client::of(&port);
    assert_eq!(client.ask("AUTH ann a; REPLCONF RDB-ONLY 1"), "+OK");
    client.send("SYNC");
    barrier.wait();
    admin.send_lines("ACL SETUSER ann -sync");
    barrier.wait();
    assert_eq!(port::read_all(client.0.into_inner()).len(), 0);
}

#[virtual_time::test]
fn a_monitor_that_does_not_read_is_disconnected() {
    let port = port::Port::with_event_loops(1);
    let [mut monitor, mut client] = [&port; 2].map(Client::of);
    assert_eq!(monitor.ask("MONITOR"), "+OK");

    // A line shows each of these bytes as four.
    let command = format!("EXISTS {}", "\x01".repeat(16_000));
    for _ in 0..750 {
        assert_eq!(client.ask(&command), ":0");
    }
    client.ask("PING");
    let first_short = iter::repeat_with(|| monitor.reply()).find(|it| it.len() < command.len());
    assert_eq!(first_short.unwrap(), "");
}

#[cfg(feature = "scripts")]
#[virtual_time::test]
fn a_pause_of_writes_holds_a_script_unless_its_first_line_forbids_writes() {
    let port = port::Port::with_event_loops(1);
    let mut client = Client::of(&port);
    client.ask("CLIENT PAUSE 60000 WRITE");
    assert_eq!(client.ask(r##"EVAL "#!lua flags=allow-oom,no-writes\nreturn 1" 0"##), ":1");
    assert_eq!(client.ask(r##"EVAL "#!lua flags=no-writes\x00 ignored\nreturn 2" 0"##), ":2");

    client.send(r##"EVAL "#!lua\nreturn 1 -- flags=no-writes" 0"##);
    port.wait_for_info("blocked_clients", |count| count == 1);

    // The interpreter ignores the rest of the line after a zero byte.
    let mut other = Client::of(&port);
    other.send(r##"EVAL "#!lua\x00 flags=no-writes\nreturn redis.call('set', 'k', 1)" 0"##);
    port.wait_for_info("blocked_clients", |count| count == 2);
}

#[virtual_time::test]
fn the_slow_log_keeps_the_spelling_of_the_client() {
    let mut client = TestClient::new();
    client.send_lines("CONFIG SET slowlog-log-slower-than 0");
    let replies = client.send_lines("SlowLog RESET\nSLOWLOG GET");
    assert!(replies.contains("SlowLog\r\n$5\r\nRESET"), "{replies}");
}

#[virtual_time::test]
fn a_denied_request_for_maintenance_notifications_is_not_logged() {
    let mut client = TestClient::new();
    client.send_lines("ACL SETUSER ann on >a +acl\nAUTH ann a");
    assert!(client.send_lines("CLIENT MAINT_NOTIFICATIONS ON").starts_with("-NOPERM"));
    assert_eq!(client.send_lines("ACL LOG"), "*0\r\n");
}

#[virtual_time::test]
fn a_node_tells_its_versions_has_nothing_to_purge_and_follows_no_server() {
    let mut client = TestClient::new();
    assert!(client.send_lines("LOLWUT VERSION 5 6").contains("Redis ver. 7.4.0\n"));
    assert!(client.send_lines("MEMORY MALLOC-STATS").starts_with('$'));
    client.check_dialogue("MEMORY PURGE; REPLICAOF no one; SLAVEOF NO ONE => +OK +OK +OK");
    assert!(client.send_lines("REPLICAOF 127.0.0.1 1").starts_with("-ERR the nodes replicate"));
}
