//! Tests of leases, from the pop until they are acknowledged or their elements are requeued. A number in
//! a dialogue advances the clock by that many milliseconds.

use std::time::Duration;

use crate::bytes::Bytes;
use crate::collection::tests::TestStore;
use crate::commands::Scope;
use crate::commands::waiting::row::Probe;
use crate::execute::{execute, scope_of};
use crate::key::key_slot;
use crate::operation::LeaseUpdate::{Ack, Extend, Nack, Reset};
use crate::operation::{
    Answer, Batch, Confirmation, ELEMENT_BYTES_MAX, KEY_BYTES_MAX, LeaseUpdate, Op, OpError,
    Receipt,
};

impl TestStore {
    fn command<W: AsRef<[u8]>>(&self, words: impl IntoIterator<Item = W>) -> Op {
        let words = words.into_iter().map(|word| Bytes::from(word.as_ref())).collect();
        Op::Command { db: self.db, protocol: self.protocol, writes: true, words }
    }

    /// Executes a batch as the front end sends it, with each operation from a different client.
    fn batch(&mut self, mut ops: Vec<Op>, is_transaction: bool) -> Vec<Answer> {
        let mut batch = Batch::default();
        batch.takes_leases = true;
        batch.takes_slow_slot = true;
        for _ in &ops {
            batch.push(1, is_transaction);
        }
        ops.push(Op::Batch(batch));
        execute(self.data(), &ops).to_vec()
    }

    fn try_pop(&mut self, line: &str) -> Answer {
        self.batch(vec![self.command(line.split(' '))], false).remove(0)
    }

    #[track_caller]
    fn pop(&mut self, line: &str) -> Receipt {
        match self.try_pop(line) {
            Answer::Leased(leased) => leased.receipt,
            other => panic!("{line} has recorded no lease: {other:?}"),
        }
    }

    fn update_lease(&mut self, receipt: Receipt, update: LeaseUpdate) -> bool {
        self.batch(vec![Op::UpdateLease { receipt, update }], false) == [Answer::Integer(1)]
    }

    fn pending(&self) -> u64 {
        self.keyspace.pending_leases().records
    }
}

fn store_with(dialogue: &str) -> TestStore {
    let mut store = TestStore::new();
    store.check(dialogue);
    store
}

#[test]
fn a_acked_lease_is_never_requeued_and_leaves_no_deadline() {
    let mut store = store_with("RPUSH q a b; 1");
    let Answer::Leased(leased) = store.try_pop("BLPOP none q 0") else { panic!() };
    assert_eq!(&*leased.reply, b"*2\r\n$1\r\nq\r\n$1\r\na\r\n");
    assert_eq!(store.keyspace.timing().next_deadline, Some(10_001));

    let confirmation = Op::UpdateLease { receipt: leased.receipt, update: Ack };
    assert_eq!(scope_of(&confirmation), Ok(Scope::Slot(key_slot(b"q"))));
    assert!(store.update_lease(leased.receipt, Ack));
    assert!(!store.update_lease(leased.receipt, Ack));
    assert!(!store.update_lease(leased.receipt, Nack));
    assert_eq!(store.keyspace.timing().next_deadline, None);
    store.check("20000; LRANGE q 0 -1 => *1 $1 b");
}

#[test]
fn unconfirmed_elements_are_requeued_in_their_original_order_after_ten_seconds() {
    let mut store = store_with("RPUSH q a b c d e f g");
    let first = store.pop("BLPOP q 0");
    for line in ["BRPOP q 0", "BLMPOP 0 1 q LEFT COUNT 2", "BLMPOP 0 1 q RIGHT COUNT 2"] {
        store.check("20");
        store.pop(line);
    }
    store.restart();

    store.check("9940; LRANGE q 0 -1 => *1 $1 d");
    store.check("1; LRANGE q 0 -1 => *7 $1 a $1 b $1 c $1 d $1 e $1 f $1 g");
    assert!(!store.update_lease(first, Ack));
    assert_eq!(store.pending(), 0);
}

#[test]
fn a_nack_requeues_only_its_own_lease_at_the_next_tick() {
    let mut store = store_with("RPUSH q a b; CONFIG SET notify-keyspace-events Kl; 1");
    let first = store.pop("BLPOP q 0");
    store.pop("BLPOP q 0");
    store.messages();

    assert!(store.update_lease(first, Nack));
    assert_eq!(store.keyspace.timing().next_deadline, Some(0));
    store.check("1; LRANGE q 0 -1 => *1 $1 a");
    assert_eq!(store.messages(), ["__keyspace@0__:q lpush"]);
}

#[test]
fn extending_a_lease_gives_it_ten_more_seconds_unless_it_was_nacked() {
    let mut store = store_with("RPUSH q a b");
    let [kept, handed_back] = ["BLPOP q 0"; 2].map(|line| store.pop(line));
    for _ in 0..3 {
        store.check("8000; LLEN q => :0");
        assert!(store.update_lease(kept, Extend) && store.update_lease(handed_back, Extend));
    }
    store.restart();

    assert!(store.update_lease(handed_back, Nack));
    store.update_lease(handed_back, Extend);
    store.check("1; LRANGE q 0 -1 => *1 $1 b");
    store.check("9999; LLEN q => :1");
    store.check("1; LRANGE q 0 -1 => *2 $1 a $1 b");
    assert!(!store.update_lease(kept, Extend));
}

#[test]
fn a_receipt_carries_the_confirm_pops_setting_and_updates_only_its_own_lease() {
    let mut store = store_with("RPUSH q a b c d");
    let within =
        |seconds| Confirmation::NextCommand { timeout: Some(Duration::from_secs(seconds)) };
    let receipts = [
        ("confirm-pops-timeout 0", Confirmation::Arrival),
        ("confirm-pops next-command", Confirmation::NextCommand { timeout: None }),
        ("confirm-pops-timeout 1", within(1)),
        ("confirm-pops-timeout 86400", within(86_400)),
    ]
    .map(|(setting, expected)| {
        store.check(&format!("CONFIG SET {setting} => +OK"));
        let receipt = store.pop("BLPOP q 0");
        assert_eq!(receipt.terms().unwrap().confirmation, expected);
        receipt
    });

    for (receipt, left) in receipts.into_iter().zip([3, 2, 1, 0]) {
        assert!(store.update_lease(receipt, Ack));
        assert_eq!(store.pending(), left);
    }
}

fn follows_reset(receipt: Receipt) -> bool {
    receipt.terms().unwrap().follows_reset
}

#[test]
fn only_a_job_requeued_after_a_connection_reset_is_flagged_in_its_next_receipt() {
    for (pop, between, expected) in [
        ("BLPOP q 0", "RPUSH q later; LPUSH q x; LPOP q; LTRIM q 0 99", true),
        ("BLMPOP 0 1 q LEFT COUNT 2", "RPUSH q later", true),
        ("BZPOPMIN z 0", "ZADD z 9 later; ZPOPMAX z", true),
        ("BLPOP q 0", "RPUSH q a b c; LREM q 0 a; LSET q -1 d; LTRIM q 0 -2; RPOPLPUSH q r", true),
        (
            "BZPOPMIN z 0",
            "ZADD z 3 a 4 b; ZINCRBY z 1 other; ZREM z a; ZREMRANGEBYRANK z -1 -1",
            true,
        ),
        ("BZPOPMIN z 0", "ZADD z 7 job; ZPOPMAX z; ZADD z 1 job", false),
        ("BLPOP q 0", "LPOP q", false),
        ("BLPOP q 0", "LREM q 1 job", false),
        ("BLPOP q 0", "LMOVE q other LEFT LEFT", false),
        ("BLPOP q 0", "LSET q 0 job", false),
        ("BLPOP q 0", "DEL q; RPUSH q job job", false),
        ("BLMPOP 0 1 q LEFT COUNT 2", "LPOP q; LPOP q", false),
        ("BZPOPMIN z 0", "ZREM z job; ZADD z 1 job", false),
        ("BZPOPMIN z 0", "ZPOPMIN z; ZADD z 1 job", false),
        ("BZPOPMIN z 0", "ZREMRANGEBYRANK z 0 0; ZADD z 1 job", false),
    ] {
        let mut store = store_with("RPUSH q job job job job job; ZADD z 1 job 2 other");
        let first = store.pop(pop);
        assert!(!follows_reset(first));
        assert!(store.update_lease(first, Reset) && store.update_lease(first, Reset));
        store.check(&format!("1; {between}"));
        store.restart();

        assert_eq!(follows_reset(store.pop(pop)), expected, "{pop} after {between}");
        assert!(!follows_reset(store.pop(pop)), "{pop} after {between}");
    }
}

#[test]
fn a_pop_of_many_elements_is_flagged_after_a_connection_reset_but_not_after_a_nack() {
    let mut store = TestStore::new();
    store.call(["RPUSH".into(), "q".into()].into_iter().chain((0..3000).map(|it| it.to_string())));
    let mut receipt = store.pop("BLMPOP 0 1 q LEFT COUNT 2900");
    for (update, expected) in [(Nack, false), (Reset, true)] {
        assert!(store.update_lease(receipt, update));
        store.check("1; 1; 1; 1; 1; LLEN q => :3000");
        receipt = store.pop("BLMPOP 0 1 q LEFT COUNT 2900");
        assert_eq!(follows_reset(receipt), expected);
    }
}

#[test]
fn a_member_returns_with_its_score_unless_it_was_added_again() {
    let mut store = store_with("ZADD z 1.5 a 2 b 3 c");
    store.pop("BZPOPMIN z 0");
    store.pop("BZMPOP 0 1 z MAX COUNT 2");
    store.check(
        "ZADD z 9 b; 10001; ZRANGE z 0 -1 WITHSCORES => :1 *6 $1 a $3 1.5 $1 c $1 3 $1 b $1 9",
    );
}

#[test]
fn redeliver_pops_selects_which_pops_record_a_lease() {
    let mut store = store_with("RPUSH q 1 2 3 4 5 6 7 8 9 10 11 12");
    for (setting, expected) in
        [("blocking", [true, false]), ("all", [true; 2]), ("none", [false; 2])]
    {
        store.check(&format!("CONFIG SET redeliver-pops {setting} => +OK"));
        let answers = ["BRPOP q 0", "RPOP q"].map(|line| store.try_pop(line));
        assert_eq!(answers.map(|it| matches!(it, Answer::Leased(_))), expected, "{setting}");
    }

    store.check("CONFIG SET redeliver-pops all");
    let pending = store.pending();
    store.send("BLPOP q 0");
    store.batch(vec![store.command(["BLPOP", "q", "0"])], true);
    for line in ["BLPOP none 0", "LPOP q 0", "BLMOVE q r LEFT LEFT 0"] {
        store.try_pop(line);
    }
    #[cfg(feature = "scripts")]
    store.try_pop("EVAL return(redis.call('blpop','q',0)) 0");
    assert_eq!(store.pending(), pending);
}

#[test]
fn elements_are_requeued_under_their_original_key_name_unless_its_type_changed() {
    let mut store = store_with("RPUSH deleted a b; RPUSH renamed a b; RPUSH replaced a");
    for key in ["deleted", "renamed", "replaced"] {
        store.pop(&format!("BLPOP {key} 0"));
    }
    store.check(
        "DEL deleted; RENAME renamed other; SET replaced text; CONFIG SET maxmemory 1; 10001
         LRANGE deleted 0 -1; LRANGE renamed 0 -1; GET replaced => *1 $1 a *1 $1 a $4 text",
    );
    assert_eq!(store.pending(), 0);
}

#[test]
fn a_key_recreated_by_a_requeue_keeps_its_absolute_expiry() {
    let mut store =
        store_with("RPUSH late a; PEXPIREAT late 60000; RPUSH gone a; PEXPIREAT gone 5000");
    store.pop("BLPOP late 0");
    store.pop("BLPOP gone 0");
    store.check("10001; PEXPIRETIME late; EXISTS gone => :60000 :0");
}

#[test]
fn a_key_recreated_by_a_requeue_gets_the_ttl_that_it_had_at_the_pop() {
    let mut store =
        store_with("RPUSH q a; PEXPIRE q 3000; RPUSH kept a b; PEXPIRE kept 3000; 1000");
    store.pop("BLPOP q 0");
    store.pop("BLPOP kept 0");
    store.check("PERSIST kept; 10001; PTTL q; PTTL kept => :1 :2000 :-1");
}

#[test]
fn a_flush_drops_the_leases_of_its_databases() {
    let mut store = TestStore::new();
    for db in [2, 1] {
        store.db = db;
        store.check("RPUSH q a b");
        store.pop("BLPOP q 0");
    }
    store.check("FLUSHDB; 10001; LLEN q => +OK :0");
    store.db = 2;
    store.check("LLEN q => :2");

    store.pop("BLPOP q 0");
    store.check("FLUSHALL; 10001; LLEN q => +OK :0");
}

#[test]
fn a_pop_of_many_elements_is_requeued_in_order_over_several_log_entries() {
    let mut store = TestStore::new();
    store.call(["RPUSH".into(), "q".into()].into_iter().chain((0..3000).map(|it| it.to_string())));
    let before = store.send("LRANGE q 0 -1");

    store.pop("BLMPOP 0 1 q RIGHT COUNT 2900");
    store.check("10001");
    assert!(store.pending() > 0, "one entry has returned all elements");
    store.check("1; 1; 1; 1");
    assert_eq!(store.send("LRANGE q 0 -1"), before);

    let receipt = store.pop("BLMPOP 0 1 q LEFT COUNT 3000");
    assert!(store.update_lease(receipt, Ack));
    assert_eq!(store.pending(), 0);
}

#[test]
fn the_longest_element_of_the_longest_key_survives_a_restart() {
    let key = "k".repeat(KEY_BYTES_MAX);
    let mut store = TestStore::new();
    assert_eq!(store.call(["RPUSH", &key, &"e".repeat(ELEMENT_BYTES_MAX)]), ":1");
    store.pop(&format!("BLPOP {key} 0"));
    store.restart();
    store.check(&format!("10001; LLEN {key} => :1"));
}

#[test]
fn too_many_pending_leases_make_the_store_refuse_pops_but_not_confirmations() {
    let element = "e".repeat(4 << 20);
    let mut store = TestStore::new();
    let mut receipts = Vec::new();
    for _ in 0..16 {
        store.call(["RPUSH", "q", &element]);
        receipts.push(store.pop("BLPOP q 0"));
    }
    store.call(["RPUSH", "q", &element]);
    store.call(["ZADD", "z", "1", "small", "2", &element[..1 << 20]]);
    store.check("RPUSH q small; CONFIG SET redeliver-pops all; CONFIG SET maxmemory 1");
    store.pop("BRPOP q 0");
    store.pop("BZPOPMIN z 0");
    for waits in ["BLPOP q 0", "BZPOPMIN z 0"] {
        assert_eq!(store.try_pop(waits), Probe::NoRoom.into());
    }
    let Answer::Reply(refusal) = store.try_pop("LPOP q") else { panic!() };
    assert!(refusal.starts_with(b"-TRYAGAIN too many"));

    // The replies to the first two reads end the batch.
    let mut ops = vec![store.command(["LINDEX", "q", "0"]); 3];
    ops.push(Op::UpdateLease { receipt: receipts[0], update: Ack });
    let answers = store.batch(ops, false);
    assert!(answers[2..] == [Answer::Error(OpError::Deferred), Answer::Integer(1)]);
    store.pop("BLPOP q 0");
}

#[test]
fn a_stall_restarts_the_timeout_of_pending_leases_but_does_not_delay_a_nack() {
    let mut store = TestStore::new();
    store.check("RPUSH q pending handed");
    store.pop("BLPOP q 0");
    let handed = store.pop("BLPOP q 0");

    store.keyspace.clock.micros += 60_000_000;
    store.keyspace.extend_leases();
    store.restart();
    store.update_lease(handed, Nack);
    store.check("1; LRANGE q 0 -1 => *1 $6 handed\n9000; LLEN q => :1\n2000; LLEN q => :2");
}
