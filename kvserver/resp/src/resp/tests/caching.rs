//! `CLIENT TRACKING`: which invalidations a client gets, and where they stand among its replies.

use std::time::Instant;

use super::line_client::Client;
use super::port::Port;
use super::*;
use crate::resp::event_queue::poller::Poller;
use crate::resp::event_queue::{ClientHandle, EventQueue};
use crate::resp::processor::{CommandProcessor, Next};

const OF_KEY: &str = ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n";
const OF_ALL: &str = ">2\r\n$10\r\ninvalidate\r\n_\r\n";

/// A tracking client whose requests and time the test controls.
struct Stepped {
    other: TestClient,
    processor: CommandProcessor,
    out: Vec<u8>,
    now: Instant,
}

impl Stepped {
    fn new(options: &str) -> Self {
        let other = TestClient::new();
        let handle =
            ClientHandle { events: EventQueue::new(Poller::new().unwrap()).into(), token: 0 };
        let client = other.front.add_client(None, Some(handle)).unwrap();
        let processor = CommandProcessor::new(Arc::clone(&other.front), client);
        let mut this = Self { other, processor, out: Vec::new(), now: Instant::now() };
        assert!(this.send(&format!("HELLO 3;CLIENT TRACKING ON {options};")).is_none());
        assert!(this.output().ends_with("+OK\r\n"));
        this
    }

    /// Sends `commands`, each of which ends with `;`. Returns the store's answers to the next request.
    fn send(&mut self, commands: &str) -> Option<Answers> {
        self.processor.feed(commands.replace(';', "\r\n").as_bytes());
        match self.processor.advance(self.now, &mut self.out) {
            Next::Ask(request) => {
                Some(self.other.store.execute_now(request.ops.into_vec()).unwrap())
            }
            Next::More => self.send(""),
            _ => None,
        }
    }

    fn answer(&mut self, answers: &Answers) {
        assert!(self.processor.answer(Ok(answers), Duration::ZERO, &mut self.out).is_none());
    }

    fn run(&mut self, mut commands: &str) -> String {
        while let Some(answers) = self.send(std::mem::take(&mut commands)) {
            self.answer(&answers);
        }
        self.output()
    }

    /// What the connection may send by now.
    fn output(&mut self) -> String {
        if self.processor.withholds_output() {
            return String::new();
        }
        String::from_utf8(std::mem::take(&mut self.out)).unwrap()
    }
}

#[virtual_time::test]
fn an_invalidation_does_not_overtake_the_reply_to_its_read() {
    let mut tracking = Stepped::new("");
    let answers = tracking.send("GET k;").unwrap();
    tracking.other.send_lines("SET k new");
    assert_eq!(tracking.run(""), "");

    tracking.answer(&answers);
    assert_eq!(tracking.run(""), format!("_\r\n{OF_KEY}"));
    tracking.other.send_lines("SET k newer");
    assert_eq!(tracking.run(""), "", "a key is invalidated once");
}

#[virtual_time::test]
fn a_read_behind_a_request_in_flight_is_tracked_from_its_own_request_on() {
    let mut tracking = Stepped::new("OPTIN");
    let answers = tracking.send("CLIENT CACHING YES;GET a;CLIENT CACHING YES;GET k;").unwrap();
    tracking.other.send_lines("SET k 1");
    tracking.answer(&answers);
    assert_eq!(tracking.run(""), "+OK\r\n_\r\n+OK\r\n$1\r\n1\r\n");

    tracking.other.send_lines("SET k 2");
    assert_eq!(tracking.run(""), OF_KEY);
}

#[virtual_time::test]
fn the_cached_reads_of_rueidis_share_one_request() {
    let mut tracking = Stepped::new("OPTIN");
    tracking.other.requests();
    let reads =
        ["a", "k"].map(|key| format!("CLIENT CACHING YES;MULTI;PTTL {key};GET {key};EXEC;"));
    let replies = "+OK\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:-2\r\n_\r\n";
    assert_eq!(tracking.run(&(reads.concat() + "GET b;")), replies.repeat(2) + "_\r\n");
    assert_eq!(tracking.other.requests(), [5]);

    tracking.other.send_lines("MSET b 1 k 1");
    assert_eq!(tracking.run(""), OF_KEY);
}

#[virtual_time::test]
fn a_writer_at_a_node_that_lags_gets_its_reply_together_with_an_invalidation() {
    let mut tracking = Stepped::new("");
    tracking.run("GET k;");
    tracking.other.store.state.lock().catching_up = Some(Vec::new());
    assert_eq!(tracking.run("SET uncached 1;"), "+OK\r\n");
    assert_eq!(tracking.run("SET k 1;"), "");

    tracking.now = Instant::now() + Duration::from_secs(1);
    assert_eq!(tracking.run(""), format!("+OK\r\n{OF_KEY}"));
}

#[virtual_time::test]
fn a_write_of_a_key_that_another_connection_caches_is_answered_after_its_invalidation() {
    let port = Port::with_event_loops(1);
    let [mut tracking, mut writer] = [&port; 2].map(Client::of);
    tracking.ask("HELLO 3; CLIENT TRACKING ON; GET k");
    port.store.state.lock().catching_up = Some(Vec::new());

    assert_eq!(writer.ask("SET uncached 1"), "+OK");
    assert!(port.store.state.lock().catching_up.as_ref().unwrap().is_empty());

    writer.send("SET k 1");
    port.wait_for(|state| state.catching_up.as_ref().unwrap().len() == 1);
    let caught_up = port.store.state.lock().catching_up.take().unwrap().remove(0);
    caught_up(Ok(()));
    assert_eq!([writer.reply(), tracking.reply()], ["+OK", "invalidate k"]);
}

#[virtual_time::test]
fn a_write_before_a_postponed_command_is_answered_after_its_invalidation() {
    for catches_up in [true, false] {
        let port = Port::with_event_loops(1);
        let [mut tracking, mut writer] = [&port; 2].map(Client::of);
        tracking.ask("HELLO 3; CLIENT TRACKING ON; GET k");
        port.store.state.lock().catching_up = Some(Vec::new());
        port.store.state.lock().postpones_last = true;

        writer.send("SET k 1\r\nINCR n");
        port.wait_for(|state| !state.catching_up.as_ref().unwrap().is_empty());
        std::thread::sleep(Duration::from_millis(10));
        if virtual_time::is_enabled() {
            let unread_bytes = rustix::io::ioctl_fionread(writer.0.get_ref()).unwrap();
            assert_eq!(unread_bytes, 0, "the reply has passed its fence");
        }

        // The reply waits only for the fence or its time-out, and not for the postponed command.
        let release = Arc::new(std::sync::Barrier::new(2));
        port.store.state.lock().release = Some(Arc::clone(&release));
        let caught_up = port.store.state.lock().catching_up.take().unwrap().remove(0);
        let began = Instant::now();
        if catches_up {
            caught_up(Ok(()));
        }
        assert_eq!([writer.reply(), tracking.reply()], ["+OK", "invalidate k"]);
        if virtual_time::is_enabled() {
            assert_eq!(began.elapsed() < Duration::from_millis(500), catches_up);
        }

        release.wait();
        assert_eq!(writer.reply(), ":1");
    }
}

#[virtual_time::test]
fn a_part_of_a_pipeline_that_has_executed_no_write_needs_no_fence() {
    let port = Port::with_event_loops(1);
    let [mut tracking, mut writer] = [&port; 2].map(Client::of);
    tracking.ask("HELLO 3; CLIENT TRACKING ON; GET k");
    port.store.state.lock().catching_up = Some(Vec::new());
    port.store.state.lock().postpones_last = true;

    writer.send("EXISTS other\r\nSET k 1");
    assert_eq!([writer.reply(), writer.reply()], [":0", "+OK"]);
    let fences = port.store.state.lock().catching_up.take().unwrap();
    assert_eq!(fences.len(), 1);
}

#[virtual_time::test]
fn a_client_that_may_have_missed_changes_gets_its_keys_unless_it_tracks_prefixes() {
    for (options, expected) in [("", OF_KEY), ("BCAST", OF_ALL)] {
        let mut tracking = Stepped::new(options);
        tracking.run("GET k;");
        tracking.other.store.listeners().unwrap().on_missed_events("the test says so");
        assert_eq!(tracking.run(""), expected, "{options}");
    }
}

#[virtual_time::test]
fn expiry_typed_writes_flushes_and_snapshots_invalidate() {
    let check = |expected: &str, change: fn(&mut TestClient)| {
        let mut tracking = Stepped::new("");
        tracking.run("SET k 1 EX 5;");
        tracking.run("GET k;");
        change(&mut tracking.other);
        assert_eq!(tracking.run(""), expected);
    };
    check(OF_KEY, |it| {
        it.store.state.lock().passed = Duration::from_secs(6);
        it.send_lines("INCR n");
    });
    check(OF_KEY, |it| drop(it.store.execute_now(vec![Op::GetDel { key: "k".into() }])));
    check("", |it| drop(it.send_lines("SCRIPT FLUSH\nSET k 2 NX")));
    check(OF_ALL, |it| drop(it.send_lines("FLUSHDB")));
    check(OF_ALL, |it| drop(it.send_lines("SWAPDB 0 1")));
    check(OF_KEY, |it| {
        it.store.state.lock().machine.audience.skip_to(0);
    });
}

#[virtual_time::test]
fn a_full_table_invalidates_the_keys_that_it_forgets() {
    let mut tracking = Stepped::new("");
    tracking.other.send_lines("CONFIG SET tracking-table-max-keys 2");
    assert_eq!(tracking.run("EXISTS a b k;"), format!(":0\r\n{OF_KEY}"));
    assert_eq!(tracking.other.front.cache_counts().keys, 2);

    tracking.run("RESET;");
    assert_eq!(tracking.other.front.cache_counts().bytes, 0);
    assert!(!tracking.other.store.listeners().unwrap().is_in_use());
}

#[virtual_time::test]
fn tracking_that_begins_inside_a_transaction_drops_its_reads() {
    let mut tracking = Stepped::new("");
    assert!(
        tracking.run("CLIENT TRACKING OFF;MULTI;CLIENT TRACKING ON;GET k;EXEC;").ends_with(OF_ALL)
    );
}

#[virtual_time::test]
fn a_subscriber_gets_the_keys_of_each_prefix_until_it_leaves() {
    let port = Port::with_event_loops(2);
    let [mut target, mut narrow, mut wide, mut writer] = [&port; 4].map(Client::of);
    let id = target.ask("CLIENT ID").replace(':', "");
    target.ask("SUBSCRIBE __redis__:invalidate");
    narrow.ask(&format!("HELLO 3; CLIENT TRACKING ON BCAST PREFIX ab PREFIX b REDIRECT {id}"));
    wide.ask("HELLO 3; CLIENT TRACKING ON BCAST PREFIX a");

    writer.ask("MSET ab1 1 ab2 1 ac 1 c 1");
    assert_eq!(target.reply(), "message __redis__:invalidate ab1 ab2");
    assert_eq!(wide.reply(), "invalidate ab1 ab2 ac");

    target.ask("QUIT");
    assert_eq!(target.reply(), "");
    writer.ask("SET b 1");
    assert_eq!(narrow.reply(), format!("tracking-redir-broken :{id}"));
    assert!(narrow.ask("CLIENT INFO").contains(" flags=tRB "));
    assert_eq!(
        narrow.ask("CLIENT TRACKINGINFO"),
        format!("flags on bcast broken_redirect redirect :{id} prefixes ab b")
    );
}

#[cfg(feature = "scripts")]
#[virtual_time::test]
fn a_tracked_read_only_function_cannot_write_and_passes_a_pause_of_writes() {
    const LOAD: &str = r##"FUNCTION LOAD "#!lua name=lib\nredis.register_function('set', function() return redis.call('set', 'k', 1) end)""##;

    let mut tracking = Stepped::new("");
    assert!(tracking.other.send_lines(LOAD).starts_with("$3"));
    tracking.other.send_lines("CLIENT PAUSE 60000 WRITE");
    for commands in ["FCALL_RO set 0;", "MULTI;FCALL_RO set 0;EXEC;"] {
        let replies = tracking.run(commands);
        assert!(replies.contains("with write flag"), "{commands} gives {replies}");
    }
    assert_eq!(tracking.other.send_lines("EXISTS k"), ":0\r\n");
}

#[virtual_time::test]
fn the_prefixes_of_a_client_have_a_limit_on_their_bytes() {
    let mut tracking = Stepped::new(&format!("BCAST PREFIX {}", "a".repeat(40_000)));
    let reply = tracking.run(&format!("CLIENT TRACKING ON BCAST PREFIX {};", "b".repeat(40_000)));
    assert!(reply.starts_with("-ERR a client may have"), "{reply}");
}

#[virtual_time::test]
fn a_table_far_above_its_limit_is_dropped_at_once_and_named_afterwards() {
    let mut tracking = Stepped::new("");
    let keys: Vec<_> = (0..5000).map(|nth| nth.to_string()).collect();
    tracking.run(&format!("EXISTS {};", keys.join(" ")));
    tracking.other.send_lines("CONFIG SET tracking-table-max-keys 1");

    assert_eq!(tracking.other.front.cache_counts().keys, 0);
    let mut pushes = tracking.run("");
    assert!(pushes.contains(">2\r\n$10\r\ninvalidate\r\n_\r\n"));

    // A thread lists the names, for the libraries that drop nothing else.
    let deadline = Instant::now() + line_client::WAIT_TIMEOUT;
    while !pushes.contains(">2\r\n$10\r\ninvalidate\r\n*5000\r\n") {
        assert!(Instant::now() < deadline, "the keys are not named");
        std::thread::sleep(Duration::from_millis(1));
        pushes += &tracking.run("");
    }
}

#[virtual_time::test]
fn a_waiting_tracking_client_that_does_not_read_gets_a_full_invalidation() {
    let port = Port::with_event_loops(1);
    let [mut tracking, mut writer] = [&port; 2].map(Client::of);
    tracking.ask("HELLO 3; CLIENT TRACKING ON BCAST");
    tracking.send("BLPOP q 0");
    port.wait_for_info("blocked_clients", |count| count == 1);

    let key = "k".repeat(60_000);
    for _ in 0..900 {
        writer.send(&format!("*2\r\n$4\r\nINCR\r\n${}\r\n{key}", key.len()));
        assert!(writer.reply().starts_with(':'));
    }
    writer.ask("SET last 1");

    let first_short = std::iter::repeat_with(|| tracking.reply()).find(|it| it.len() < key.len());
    assert_eq!(first_short.unwrap(), "invalidate _");
}

#[virtual_time::test]
fn a_request_is_small_enough_to_be_passed_by_value() {
    let bytes = size_of::<Next>();
    assert!(bytes <= 200, "it has {bytes} bytes");
}

#[virtual_time::test]
fn while_eviction_is_behind_only_large_or_many_writes_wait() {
    let [mut large, mut many] = [(); 2].map(|()| {
        let mut client = Stepped::new("OPTIN");
        client.other.send_lines("CONFIG SET maxmemory 1gb maxmemory-policy allkeys-lru");
        client.other.store.state.lock().is_eviction_behind = true;
        assert_eq!(client.run("SET lock me;GET lock;DEL lock;"), "+OK\r\n$2\r\nme\r\n:1\r\n");
        client
    });
    assert!(many.run(&"SET k v;".repeat(1000)).lines().count() < 1000);

    assert_eq!(large.run(&format!("SET k {};", "v".repeat(20_000))), "");
    large.other.store.state.lock().is_eviction_behind = false;
    assert_eq!(large.run(""), "+OK\r\n");
}

#[virtual_time::test]
fn a_write_that_is_checked_twice_counts_once_while_eviction_is_behind() {
    let mut client = Stepped::new("OPTIN");
    client.other.send_lines("CONFIG SET maxmemory 1gb maxmemory-policy allkeys-lru");
    client.other.store.state.lock().is_eviction_behind = true;
    assert_eq!(client.run("WATCH k;"), "+OK\r\n");

    // Because of the watch, `EXEC` waits for the answer to `GET`, and is then checked again.
    let replies = client.run(&format!("GET k;MULTI;SET k {};EXEC;", "v".repeat(10_000)));
    assert_eq!(replies, "_\r\n+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n");
}
