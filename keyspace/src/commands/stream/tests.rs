//! Tests of the commands on streams. They list commands together with their expected replies.

use crate::bytes::Bytes;
use crate::collection::tests::TestStore;
use crate::commands::DATA_COMMANDS;
use crate::commands::waiting::call::{Attempt, Finding, WaitingCall};
use crate::database::Database;
use crate::execute::execute;
use crate::operation::Protocol;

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
