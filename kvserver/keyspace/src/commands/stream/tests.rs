//! Tests of the commands on streams. They list commands together with their expected replies.

use std::time::Duration;

use super::value::Stream;
use crate::bytes::Bytes;
use crate::collection::tests::TestStore;
use crate::commands::DATA_COMMANDS;
use crate::commands::waiting::call::{Attempt, Finding, WaitingCall};
use crate::database::Database;
use crate::execute::execute;
use crate::level::Level;
use crate::operation::{Answer, Protocol};

/// Three entries, and a group whose consumer `a` has read the first two at the time 1000.
const GROUP: &str = "1000; XADD k 1 f 1; XADD k 2 f 2; XADD k 3 f 3; XGROUP CREATE k g 0
     XREADGROUP GROUP g a COUNT 2 STREAMS k >";

#[track_caller]
fn check(dialogue: &str) {
    TestStore::new().check(dialogue);
}

fn with_group() -> TestStore {
    let mut store = TestStore::new();
    store.check(GROUP);
    store
}

#[test]
fn ids_must_increase_and_an_empty_stream_keeps_its_last_id() {
    check(
        "XADD k 0-* f v; 7; XADD k * f v; XADD k * f v; XADD k 7-* f v => $3 0-1 $3 7-0 $3 7-1 $3 7-2
         XADD k 9-18446744073709551615 f v; XADD k * f v => $22 9-18446744073709551615 $4 10-0
         XTRIM k MAXLEN 0; EXISTS k; XADD k 10 f v => :6 :1 -ERR The ID specified in XADD is equal or smaller than the target stream top item
         XADD k 9-* f v => -ERR The ID specified in XADD is equal or smaller than the target stream top item
         XSETID k 5; XADD k 6 f v; XSETID k 5 => +OK $3 6-0 -ERR The ID specified in XSETID is smaller than the target stream top item
         XADD k 18446744073709551615-18446744073709551615 f v; XADD k * f v => $41 18446744073709551615-18446744073709551615 -ERR The stream has exhausted the last possible ID, unable to add more items
         XADD j NOMKSTREAM * f v; XADD j 0 f v; EXISTS j => $-1 -ERR The ID specified in XADD must be greater than 0-0 :0
         XADD j 1-2-* f v => -ERR Invalid stream ID specified as stream command argument",
    );
}

#[test]
fn ranges_may_exclude_their_bounds() {
    check(
        "XADD k 1-1 a b; XADD k 2-1 c d; XADD k 2-2 e f g h; XLEN k => $3 1-1 $3 2-1 $3 2-2 :3
         XRANGE k (1-1 (2-2 => *1 *2 $3 2-1 *2 $1 c $1 d
         XREVRANGE k 2 - COUNT 1 => *1 *2 $3 2-2 *4 $1 e $1 f $1 g $1 h
         XRANGE k 2 1; XRANGE k - + COUNT 0; XRANGE k - (0-0 => *0 *-1 -ERR invalid end ID for the interval
         XDEL k 1-1 x; XDEL k 2-2 2-2 9; XLEN k => -ERR Invalid stream ID specified as stream command argument :1 :2",
    );
}

#[test]
fn approximate_trimming_is_exact_up_to_its_limit() {
    let mut store = TestStore::new();
    for id in 1..=500 {
        store.send(&format!("XADD k MAXLEN ~ 300 {id} field a-value-that-fills-the-leaves"));
    }
    store.check(
        "XLEN k; XTRIM k MINID ~ 400 LIMIT 50; XTRIM k MINID 400; XLEN k => :300 :50 :149 :101
         XTRIM k MAXLEN 1 LIMIT 5 => -ERR syntax error, LIMIT cannot be used without the special ~ option
         XRANGE k - 400 => *1 *2 $5 400-0 *2 $5 field $29 a-value-that-fills-the-leaves",
    );
}

#[test]
fn a_read_lists_only_the_streams_that_have_entries() {
    let mut store = with_group();
    store.check(
        "XREAD COUNT 1 BLOCK 0 STREAMS j k 0 1 => *1 *2 $1 k *1 *2 $3 2-0 *2 $1 f $1 2
         XREAD STREAMS k $; XREAD BLOCK -1 STREAMS k 0 => *-1 -ERR timeout is negative",
    );
    store.protocol = Protocol::Resp3;
    store.check("XREAD STREAMS k 3; XREAD STREAMS k 2 => _ %1 $1 k *1 *2 $3 3-0 *2 $1 f $1 3");
}

#[test]
fn delivered_entries_are_pending_until_they_are_acknowledged() {
    with_group().check(
        "5; XREADGROUP GROUP g b STREAMS k k > > => *1 *2 $1 k *1 *2 $3 3-0 *2 $1 f $1 3
         XPENDING k g => *4 :3 $3 1-0 $3 3-0 *2 *2 $1 a $1 2 *2 $1 b $1 1
         XDEL k 1; XREADGROUP GROUP g a STREAMS k 0 => :1 *1 *2 $1 k *2 *2 $3 1-0 *-1 *2 $3 2-0 *2 $1 f $1 2
         XPENDING k g - + 9 a => *2 *4 $3 1-0 $1 a :5 :1 *4 $3 2-0 $1 a :0 :2
         XPENDING k g IDLE 5 - + 9 => *1 *4 $3 1-0 $1 a :5 :1
         XACK k g 1 1 9; XGROUP DELCONSUMER k g b; XPENDING k g => :1 :1 *4 :1 $3 2-0 $3 2-0 *1 *2 $1 a $1 1
         XGROUP SETID k g 0; XREADGROUP GROUP g b STREAMS k >; XPENDING k g - + 9 a => +OK *1 *2 $1 k *2 *2 $3 2-0 *2 $1 f $1 2 *2 $3 3-0 *2 $1 f $1 3 *0",
    );
}

#[test]
fn a_read_that_fails_at_one_stream_delivers_from_none() {
    with_group().check(
        "XREADGROUP GROUP g b STREAMS k j > > => -NOGROUP No such key 'j' or consumer group 'g' in XREADGROUP with GROUP option
         XPENDING k g => *4 :2 $3 1-0 $3 2-0 *1 *2 $1 a $1 2",
    );
}

#[test]
fn only_idle_entries_are_claimed_and_deleted_ones_leave_the_pending_list() {
    with_group().check(
        "9; XCLAIM k g b 10 1 3; 1; XCLAIM k g b 10 1 3 JUSTID => *0 *1 $3 1-0
         XCLAIM k g b 99 3 FORCE IDLE 4; XPENDING k g 3 + 1 => *1 *2 $3 3-0 *2 $1 f $1 3 *1 *4 $3 3-0 $1 b :4 :2
         XDEL k 1; XAUTOCLAIM k g c 5 - COUNT 2 => :1 *3 $3 3-0 *1 *2 $3 2-0 *2 $1 f $1 2 *1 $3 1-0
         XAUTOCLAIM k g c 5 3; XPENDING k g - 2 9 => *3 $3 0-0 *0 *0 *1 *4 $3 2-0 $1 c :0 :2
         XINFO CONSUMERS k g => *3 *8 $4 name $1 a $7 pending :0 $4 idle :10 $8 inactive :10 *8 $4 name $1 b $7 pending :1 $4 idle :0 $8 inactive :0 *8 $4 name $1 c $7 pending :1 $4 idle :0 $8 inactive :0",
    );
}

#[test]
fn the_lag_is_unknown_while_a_deleted_entry_lies_ahead() {
    with_group().check(
        "XINFO GROUPS k => *1 *12 $4 name $1 g $9 consumers :1 $7 pending :2 $17 last-delivered-id $3 2-0 $12 entries-read :2 $3 lag :1
         XADD k 4 f 4; XDEL k 3; XINFO GROUPS k => $3 4-0 :1 *1 *12 $4 name $1 g $9 consumers :1 $7 pending :2 $17 last-delivered-id $3 2-0 $12 entries-read :2 $3 lag $-1
         XREADGROUP GROUP g a NOACK STREAMS k >; XINFO GROUPS k => *1 *2 $1 k *1 *2 $3 4-0 *2 $1 f $1 4 *1 *12 $4 name $1 g $9 consumers :1 $7 pending :2 $17 last-delivered-id $3 4-0 $12 entries-read :4 $3 lag :0
         XADD k MAXLEN 0 5 f 5; XINFO GROUPS k => $3 5-0 *1 *12 $4 name $1 g $9 consumers :1 $7 pending :2 $17 last-delivered-id $3 4-0 $12 entries-read :4 $3 lag :0
         XADD k 6 f 6; XINFO GROUPS k => $3 6-0 *1 *12 $4 name $1 g $9 consumers :1 $7 pending :2 $17 last-delivered-id $3 4-0 $12 entries-read :4 $3 lag :1
         XREADGROUP GROUP g a STREAMS k >; XINFO GROUPS k => *1 *2 $1 k *1 *2 $3 6-0 *2 $1 f $1 6 *1 *12 $4 name $1 g $9 consumers :1 $7 pending :3 $17 last-delivered-id $3 6-0 $12 entries-read :6 $3 lag :0",
    );
}

#[test]
fn many_groups_keep_their_pending_entries_apart_and_leave_no_chunks() {
    let mut store = TestStore::new();
    for id in 1..=5 {
        store.send(&format!("XADD k {id} f v"));
    }
    // The numbers of the later groups take two bytes.
    for group in 0..140 {
        store.send(&format!("XGROUP CREATE k g{group} 0"));
        store.send(&format!("XREADGROUP GROUP g{group} c COUNT {} STREAMS k >", 1 + group % 5));
    }
    store.restart();
    assert!(store.chunk_count() > 0);

    for group in 0..140 {
        let pending = 1 + group % 5;
        let summary = format!("*4 :{pending} $3 1-0 $3 {pending}-0 *1 *2 $1 c $1 {pending}");
        store.check(&format!("XPENDING k g{group}; XGROUP DESTROY k g{group} => {summary} :1"));
    }
    assert_eq!(store.chunk_count(), 0);
}

#[test]
fn keyspace_notifications_match_redis() {
    let mut store = TestStore::new();
    store.check(
        "CONFIG SET notify-keyspace-events Kt; XGROUP CREATE k g 0 MKSTREAM; XADD k MAXLEN 0 1 f v
         XREADGROUP GROUP g a STREAMS k >; XCLAIM k g a 0 1; XDEL k 1; XGROUP DESTROY k g",
    );
    let events = ["xgroup-create", "xadd", "xtrim", "xgroup-createconsumer", "xgroup-destroy"];
    assert_eq!(store.messages(), events.map(|event| format!("__keyspace@0__:k {event}")));
}

#[cfg(feature = "scripts")]
#[test]
fn a_script_reads_in_its_own_protocol_whatever_its_client_speaks() {
    let mut store = with_group();
    let read = "local reply = redis.call('xread', 'streams', 'k', 0)";
    store.protocol = Protocol::Resp3;
    assert_eq!(store.call(["EVAL", &format!("{read} return reply[1][1]"), "0"]), "$1 k");
    store.protocol = Protocol::Resp2;
    assert_eq!(
        store.call([
            "EVAL",
            &format!("redis.setresp(3) {read} return {{map = {{n = #reply.map.k}}}}"),
            "0"
        ]),
        "*2 $1 n :3"
    );
}

fn waiting_call(line: &str) -> Option<WaitingCall> {
    let arguments: Vec<_> = line.split(' ').map(Bytes::from).collect();
    WaitingCall::of(DATA_COMMANDS.resolve(&arguments).unwrap(), &arguments, 0, Protocol::Resp2)
}

fn probe(store: &TestStore, call: &mut WaitingCall) -> Finding {
    let data = Database::reading(&store.keyspace, store.keyspace.clock);
    call.on_answer(&execute(data, &[call.plan(Attempt::Probe).op])[0])
}

#[test]
fn a_blocked_xread_keeps_the_ids_that_its_first_probe_resolved() {
    let mut store = with_group();
    let mut call = waiting_call("XREAD BLOCK 5 STREAMS j k $ $").unwrap();
    assert_eq!(probe(&store, &mut call), Finding::Nothing);
    assert_eq!(probe(&store, &mut call), Finding::Nothing);
    store.send("XADD k 4 f v");
    assert_eq!(probe(&store, &mut call), Finding::Reply);

    assert!(waiting_call("XREAD STREAMS k $").is_none());
    assert!(waiting_call("XREADGROUP GROUP g a BLOCK 0 STREAMS k j > 0").is_none());
}

#[test]
fn a_blocked_consumer_writes_to_the_log_only_to_read_new_entries_or_to_be_created() {
    let line = "XREADGROUP BLOCK 0 GROUP g a STREAMS k >";
    let mut store = with_group();
    let mut call = waiting_call(line).unwrap();
    assert_eq!(call.keys().next().unwrap().group, Some("g".into()));

    let changes = [("XADD k 4 f v", Finding::Ready), ("XGROUP DELCONSUMER k g a", Finding::Due)];
    for (change, finding) in changes {
        store.send(change);
        assert_eq!(probe(&store, &mut call), finding, "{change}");
        store.send(line);
        assert_eq!(probe(&store, &mut call), Finding::Nothing, "{change}");
    }
    for change in ["XGROUP DESTROY k g", "DEL k", "SET k v"] {
        store.send(change);
        assert_eq!(probe(&store, &mut call), Finding::Reply, "{change}");
    }
}

#[test]
fn a_long_idle_consumer_resets_its_idle_time_once_when_it_starts_to_block() {
    let line = "XREADGROUP BLOCK 0 GROUP g a STREAMS k >";
    let mut store = with_group();
    store.check(&format!("{line}; 4999"));
    let [mut waiting, mut new] = [(); 2].map(|()| waiting_call(line).unwrap().with_refresh());
    assert_eq!(probe(&store, &mut waiting), Finding::Nothing);

    store.check("1");
    assert_eq!(probe(&store, &mut waiting), Finding::Nothing);
    assert_eq!(probe(&store, &mut new), Finding::Due);

    store.send("XADD k 4 f v");
    let answers = execute(store.data(), &[new.plan(Attempt::Take).op]);
    assert_eq!(new.on_answer(&answers[0]), Finding::Nothing);
    store.check(
        "XINFO CONSUMERS k g => *1 *8 $4 name $1 a $7 pending :3 $4 idle :0 $8 inactive :5000",
    );
    assert_eq!(probe(&store, &mut new), Finding::Ready);
}

#[test]
fn a_backlog_above_the_reply_limit_is_read_in_portions_from_each_stream() {
    let mut store = TestStore::new();
    let value = "x".repeat(1 << 20);
    (1..=50).for_each(|id| _ = store.call(["XADD", "k", &id.to_string(), "f", &value]));
    store.check("XADD j 1 f v; XGROUP CREATE k g 0; XGROUP CREATE j g 0");

    for (line, entries) in [
        ("XREAD STREAMS k 0", 6),
        ("XREADGROUP GROUP g a STREAMS j k > >", 1 + 3),
        ("XREADGROUP GROUP g a STREAMS k >", 47),
        ("XREADGROUP GROUP g a STREAMS k j 0 0", 3 + 1),
    ] {
        assert_eq!(store.send(line).matches("$1 f ").count(), entries, "{line}");
    }
    store.check("XPENDING k g 3 4 9 => *2 *4 $3 3-0 $1 a :0 :2 *4 $3 4-0 $1 a :0 :1");
}

#[test]
fn xdelex_treats_pending_and_unread_entries_as_its_option_says() {
    with_group().check(
        "XDELEX k ACKED IDS 3 1 3 9; XLEN k => *3 :2 :2 :2 :3
         XDELEX k IDS 2 1 1; XPENDING k g - + 9 => *2 :1 :-1 *2 *4 $3 1-0 $1 a :0 :1 *4 $3 2-0 $1 a :0 :1
         XDELEX k DELREF IDS 1 1; XPENDING k g - + 9 => *1 :-1 *1 *4 $3 2-0 $1 a :0 :1
         XDELEX k IDS 2 2 x; XLEN k => -ERR Invalid stream ID specified as stream command argument :2
         XACK k g 2; XDELEX k IDS 1 2 ACKED; XDELEX j IDS 1 x => :1 *1 :1 *1 :-1",
    );
}

#[test]
fn xackdel_with_acked_deletes_an_entry_when_the_last_group_acknowledges_it() {
    with_group().check(
        "XGROUP CREATE k h 0; XACKDEL k g ACKED IDS 3 1 1 3; XLEN k => +OK *3 :2 :-1 :-1 :3
         XREADGROUP GROUP h a STREAMS k >
         XACKDEL k h ACKED IDS 2 1 2; XLEN k => *2 :1 :2 :2
         XDEL k 2; XACKDEL k g IDS 1 2; XACKDEL k none IDS 1 3 => :1 *1 :1 *1 :-1",
    );
}

#[test]
fn only_a_deleted_entry_causes_a_notification_of_xdelex_or_xackdel() {
    let mut store = with_group();
    store.check(
        "CONFIG SET notify-keyspace-events Kt; XDELEX k ACKED IDS 1 1; XDELEX k IDS 2 1 3
         XACKDEL k g IDS 1 1; XACKDEL k g IDS 1 2",
    );
    assert_eq!(store.messages(), ["__keyspace@0__:k xdel"; 2]);
}

#[test]
fn trimming_with_acked_skips_pending_entries_and_stops_at_unread_ones() {
    let mut store = TestStore::new();
    for id in 1..=900 {
        store.send(&format!("XADD k {id} field a-value-that-fills-the-leaves"));
    }
    store.check("XGROUP CREATE k g 0; XGROUP CREATE k h 800; XREADGROUP GROUP g a STREAMS k >");
    for id in (1..=900).filter(|id| id % 300 != 1) {
        store.send(&format!("XACK k g {id}"));
    }
    store.check(
        "XTRIM k MINID 11 ACKED; XTRIM k ACKED MAXLEN ~ 0 LIMIT 400; XTRIM k MAXLEN 490 ACKED => :9 :400 :1
         XADD k ACKED MAXLEN 0 901 f v; XLEN k => $5 901-0 :104
         XDEL k 1 301 601 800 801 => :4",
    );
}

#[test]
fn trimming_with_delref_removes_the_trimmed_entries_from_every_group() {
    with_group().check(
        "XGROUP CREATE k h 0; XREADGROUP GROUP h a STREAMS k >; XDEL k 2
         XADD k MAXLEN 1 DELREF 4 f v; XPENDING k g - + 9 => $3 4-0 *1 *4 $3 2-0 $1 a :0 :1
         XPENDING k h - + 9; XLEN k => *1 *4 $3 2-0 $1 a :0 :1 :1",
    );
}

#[test]
fn claim_delivers_the_longest_idle_entries_before_new_ones_and_skips_deleted_ones() {
    with_group().check(
        "50; XCLAIM k g a 0 2 IDLE 70 JUSTID; XREADGROUP GROUP g b COUNT 1 CLAIM 50 STREAMS k > => *1 $3 2-0 *1 *2 $1 k *1 *4 $3 2-0 *2 $1 f $1 2 :70 :1
         XREADGROUP GROUP g b CLAIM 50 STREAMS k > => *1 *2 $1 k *2 *4 $3 1-0 *2 $1 f $1 1 :50 :1 *4 $3 3-0 *2 $1 f $1 3 :0 :0
         49; XREADGROUP GROUP g a CLAIM 50 STREAMS k >; XPENDING k g - 1 9 => *-1 *1 *4 $3 1-0 $1 b :49 :2
         1; XDEL k 1 2; XREADGROUP GROUP g a COUNT 1 CLAIM 50 STREAMS k > => :2 *1 *2 $1 k *1 *4 $3 3-0 *2 $1 f $1 3 :50 :1",
    );
}

#[test]
fn a_blocked_claim_probes_again_when_the_oldest_pending_entry_becomes_idle() {
    let mut store = with_group();
    let mut call = waiting_call("XREADGROUP GROUP g a BLOCK 0 CLAIM 9000 STREAMS k >").unwrap();
    for (change, delay_millis) in [
        ("XREADGROUP GROUP g a STREAMS k >; 1000", 8000),
        ("5000", 3000),
        ("XCLAIM k g a 0 1 2; XDEL k 3", 9000),
        ("8999", 100),
    ] {
        store.check(change);
        assert_eq!(probe(&store, &mut call), Finding::Nothing, "{change}");
        assert_eq!(call.take_probe_delay(), Some(Duration::from_millis(delay_millis)), "{change}");
    }
    store.check("1");
    assert_eq!(probe(&store, &mut call), Finding::Due);

    // Another consumer is faster, so the call must find out the next delay.
    store.check("XCLAIM k g b 0 1 2");
    let answers = execute(store.data(), &[call.plan(Attempt::Take).op]);
    assert_eq!(call.on_answer(&answers[0]), Finding::Nothing);
    assert_eq!(call.take_probe_delay(), Some(Duration::ZERO));
}

#[test]
fn level_four_refuses_the_commands_and_options_of_redis_8() {
    let mut store = TestStore::at(Level::FOUR);
    store.check(GROUP);
    store.check(
        "XADD k KEEPREF * f v => -ERR Invalid stream ID specified as stream command argument
         XTRIM k MAXLEN 0 ACKED; XREAD CLAIM 0 STREAMS k 0 => -ERR syntax error -ERR syntax error
         XREADGROUP GROUP g a CLAIM 0 STREAMS k > => -ERR syntax error",
    );
    assert!(store.send("XDELEX k IDS 1 1").starts_with("-ERR unknown command"));
    assert!(store.send("XACKDEL k g IDS 1 1").starts_with("-ERR unknown command"));

    let mut call = waiting_call("XREADGROUP GROUP g a BLOCK 0 CLAIM 5 STREAMS k >").unwrap();
    let answers = execute(store.data(), &[call.plan(Attempt::Probe).op]);
    let refusal = "-ERR 'xreadgroup' may write, but was sent as a read\r\n";
    assert_eq!(answers[0], Answer::Reply(refusal.into()));

    // A gateway or a clerk does not check the level first. Its client still gets the ordinary error.
    assert_eq!(call.on_answer(&answers[0]), Finding::Due);
    let answers = execute(store.data(), &[call.plan(Attempt::Take).op]);
    assert_eq!(call.on_answer(&answers[0]), Finding::Reply);
    assert_eq!(answers[0], Answer::Reply("-ERR syntax error\r\n".into()));
}

#[test]
fn the_cost_of_claim_does_not_grow_with_pending_entries_that_were_trimmed() {
    const TRIMMED: usize = 3000;

    let mut store = TestStore::new();
    for id in 1..=TRIMMED + 1 {
        store.send(&format!("XADD k {id} f v"));
    }
    store.check("XGROUP CREATE k g 0; XREADGROUP GROUP g a STREAMS k >; XTRIM k MAXLEN 1");

    let data = store.data();
    let (stream, group) = Stream::open_group(&data, b"k", b"g").unwrap().unwrap();
    assert_eq!(stream.longest_idle(&group, 9, |_| true).unwrap().pending.len(), 1);
    let steps = data.budget.spent().steps;
    assert!(steps < TRIMMED, "{steps} steps");
}

#[test]
fn claimed_and_new_entries_share_the_portion_of_a_shortened_reply() {
    let mut store = TestStore::new();
    let value = "x".repeat(1 << 20);
    (1..=50).for_each(|id| _ = store.call(["XADD", "k", &id.to_string(), "f", &value]));
    store.check("XGROUP CREATE k g 0; XREADGROUP GROUP g a COUNT 2 STREAMS k >");

    // The first read claims two entries and adds four new ones. The second one claims all six.
    for _ in 0..2 {
        let reply = store.send("XREADGROUP GROUP g b CLAIM 0 STREAMS k >");
        assert_eq!(reply.matches("$1 f ").count(), 6);
    }
}
