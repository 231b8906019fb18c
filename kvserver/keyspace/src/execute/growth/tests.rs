//! Tests of which writes a full store accepts and which it refuses.

use std::assert_matches;

use crate::collection::tests::TestStore;
use crate::{Answer, Batch, ClientFlags, Level, Op, OpError, Protocol, execute_in_batch};

const LIMIT: u64 = 2_000_000;

const PRODUCER: ClientFlags = ClientFlags {
    wants_taken_answers: true,
    is_consumer: false,
    touches_no_keys: false,
    may_requeue: false,
    is_reserve_user: false,
};
const CONSUMER: ClientFlags = ClientFlags { is_consumer: true, ..PRODUCER };
const REQUEUER: ClientFlags = ClientFlags { may_requeue: true, ..PRODUCER };
const RESERVE_USER: ClientFlags = ClientFlags { is_reserve_user: true, ..PRODUCER };

fn limit(store: &mut TestStore, is_disk_limit: bool) {
    if is_disk_limit {
        store.keyspace.set_disk_limit(Some(LIMIT));
    } else {
        store.check(&format!("CONFIG SET maxmemory {LIMIT}"));
    }
}

/// A store that a queue has filled, under `maxmemory` and under the disk limit.
fn full_stores() -> [TestStore; 2] {
    full_stores_at(Level::HIGHEST)
}

fn full_stores_at(level: Level) -> [TestStore; 2] {
    [false, true].map(|is_disk_limit| {
        let mut store = TestStore::at(level);
        store.check("SET note abc; ZADD window 1 a 2 b");
        limit(&mut store, is_disk_limit);
        repeat_until_refused(&mut store, PRODUCER, "RPUSH queue BIG");
        store
    })
}

/// The answers to commands that `;` separates, as one transaction. A `~` stands for a space within a word, `^` for a
/// line break, and `BIG` for a hundredth of the limit.
fn send(store: &mut TestStore, flags: ClientFlags, transaction: &str) -> Vec<Answer> {
    let word_of = |word: &str| {
        word.replace('~', " ")
            .replace('^', "\n")
            .replace("BIG", &"x".repeat(LIMIT as usize / 100))
            .as_str()
            .into()
    };
    let op_of = |line: &str| {
        let words = line.split_whitespace().map(word_of).collect();
        Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words }
    };
    let ops: Vec<Op> = transaction.split(';').map(op_of).collect();
    let mut batch = Batch::default();
    batch.takes_slow_slot = true;
    batch.push_client(ops.len(), std::slice::from_ref(&(0..ops.len())), flags);
    execute_in_batch(store.data(), &ops, Some(&batch)).to_vec()
}

fn is_refused(store: &mut TestStore, flags: ClientFlags, transaction: &str) -> bool {
    let answers = send(store, flags, transaction);
    let is_refusal = |answer: &Answer| match answer {
        Answer::Reply(reply) if reply.starts_with(b"-") => {
            assert!(reply.starts_with(b"-OOM"), "{answer:?}");
            true
        }
        other => matches!(other, Answer::Error(OpError::OutOfMemory | OpError::DisksAreFull)),
    };
    answers.iter().all(is_refusal)
}

/// Returns the size of the data afterwards, in percent of the limit. `#n` is replaced by the number of the repetition.
fn repeat_until_refused(store: &mut TestStore, flags: ClientFlags, transaction: &str) -> u64 {
    let mut texts = (0..1000).map(|nth| transaction.replace("#n", &nth.to_string()));
    assert!(texts.any(|text| is_refused(store, flags, &text)), "{transaction} is never refused");
    100 * store.keyspace.content_bytes() / LIMIT
}

#[test]
fn a_full_store_refuses_writes_that_add_data_and_rolls_them_back_completely() {
    for mut store in full_stores() {
        store.check("CONFIG SET notify-keyspace-events KEA");
        let bytes = store.keyspace.content_bytes();
        for growing in [
            "SET new 1",
            "APPEND note d",
            r#"LPUSH queue:q {"created_at":1800000000.5,"enqueued_at":1800000005.1}"#,
            "DEL note; SET other BIG",
            "HSET rq:job:1 a 1; RPUSH rq:queue:q 1",
            "EVAL redis.call('del','note')~redis.pcall('set','a',ARGV[1]) 0 BIG",
            "FUNCTION LOAD #!lua~name=a^redis.register_function('f',function()~end)",
        ] {
            assert!(is_refused(&mut store, PRODUCER, growing), "{growing}");
            assert_eq!(store.keyspace.content_bytes(), bytes, "{growing}");
        }
        assert_eq!(store.messages(), [""; 0]);
        store.check("GET note => $3 abc");

        for steady in ["SET note xyz", "SET note BIG NX", "ZADD window 3 a", "DEL note; SET n 1"] {
            assert!(!is_refused(&mut store, PRODUCER, steady), "{steady}");
        }
    }
}

#[test]
fn no_kind_of_write_can_exceed_the_reserve_and_pops_still_work() {
    for (flags, transaction, ends) in [
        (REQUEUER, "RPUSH queue BIG", [108, 108]),
        (CONSUMER, "RPUSH queue BIG", [115, 115]),
        (RESERVE_USER, "RPUSH queue BIG", [117, 115]),
        (PRODUCER, "SET celery-task-meta-#n BIG", [117, 115]),
        (
            PRODUCER,
            "EVAL #!lua~flags=allow-oom^redis.call('rpush','queue',ARGV[1]) 0 BIG",
            [115, 115],
        ),
        (
            PRODUCER,
            "EVAL redis.call('lpop','queue')~redis.call('rpush','done',ARGV[1],ARGV[1]) 0 BIG",
            [120, 116],
        ),
    ] {
        for (mut store, end) in full_stores().into_iter().zip(ends) {
            let percent = repeat_until_refused(&mut store, flags, transaction);
            assert!((end - 2..=end + 1).contains(&percent), "{transaction}: {percent} %");

            store.restart();
            assert!(
                is_refused(&mut store, flags, &transaction.replace("#n", "again")),
                "{transaction}"
            );
            for shrinking in
                ["LMOVE queue active LEFT LEFT", "RPOP queue", "DEL note", "FLUSHALL", "SET a BIG"]
            {
                assert!(!is_refused(&mut store, PRODUCER, shrinking), "{shrinking}");
            }
        }
    }
}

#[test]
fn a_script_that_takes_a_job_succeeds_after_consumers_have_used_up_their_reserve() {
    for mut store in full_stores() {
        repeat_until_refused(&mut store, CONSUMER, "RPUSH queue BIG");
        let fetch = "EVAL redis.call('set','lock',ARGV[1]:sub(1,19000))~return~redis.call('rpoplpush','queue','active') 0 BIG";
        assert_matches!(send(&mut store, PRODUCER, fetch)[..], [Answer::Taken(_)]);
    }
}

#[test]
fn a_weaker_claim_cannot_use_up_the_reserve_of_a_stronger_one() {
    let job = format!("RPUSH queue {}", "j".repeat(1000));
    for mut store in full_stores() {
        for (weaker, stronger) in
            [(PRODUCER, REQUEUER), (REQUEUER, CONSUMER), (CONSUMER, RESERVE_USER)]
        {
            repeat_until_refused(&mut store, weaker, "RPUSH queue BIG");
            repeat_until_refused(&mut store, weaker, &job);
            assert!(!is_refused(&mut store, stronger, &job), "{stronger:?}");
        }
        assert!(!is_refused(
            &mut store,
            PRODUCER,
            &format!("HSET rq:worker:1 state {}", "s".repeat(1000))
        ));
    }
}

#[test]
fn a_requeuer_may_add_only_elements_to_a_full_store() {
    for mut store in full_stores() {
        for elements in ["LPUSH queue job", "ZADD delayed 1 job", "XADD stream 1 a b"] {
            assert!(!is_refused(&mut store, REQUEUER, elements), "{elements}");
        }
        for other in ["SET new 1", "HSET hash a 1", "LPUSH queue job; SET new 1"] {
            assert!(is_refused(&mut store, REQUEUER, other), "{other}");
        }
    }
}

#[test]
fn level_four_gives_a_consumer_as_much_reserve_as_the_listed_keys() {
    for mut store in full_stores_at(Level::FOUR) {
        assert!(is_refused(&mut store, REQUEUER, "RPUSH queue BIG"));
        assert!(is_refused(&mut store, RESERVE_USER, "RPUSH queue BIG"));
        let percent = repeat_until_refused(&mut store, CONSUMER, "RPUSH queue BIG");
        assert!((113..=116).contains(&percent), "{percent} %");
        assert!(is_refused(&mut store, PRODUCER, "HSET rq:worker:1 state BIG"));
    }
}

#[test]
fn reserve_users_survives_a_restart_and_is_not_sent_to_gateways() {
    let mut store = TestStore::new();
    store.call(["CONFIG", "SET", "reserve-users", " mail\n reports "]);
    store.call(["ACL", "SETUSER", "mail", "on"]);
    store.restart();

    store.check("CONFIG GET reserve-users => *2 $13 reserve-users $12 mail reports");
    let settings = store.keyspace.settings();
    assert!(settings.is_reserve_user("mail") && !settings.is_reserve_user("report"));
    let user = settings.users().get(b"mail".as_slice()).unwrap();
    assert!(!settings.clone().for_gateway_of(user).is_reserve_user("mail"));
}

#[test]
fn a_node_decides_whether_the_client_of_a_gateway_is_a_reserve_user() {
    let batch_with = |flags| {
        let mut batch = Batch::default();
        batch.push_client(3, &[0..1, 1..3], flags);
        batch
    };
    let both = ClientFlags { is_reserve_user: true, ..REQUEUER };
    for (sent, is_reserve_user, expected) in
        [(both, false, REQUEUER), (PRODUCER, true, RESERVE_USER)]
    {
        let mut batch = batch_with(sent);
        batch.set_reserve_user(is_reserve_user);
        assert_eq!(batch, batch_with(expected));
    }
}

#[test]
fn an_answer_is_marked_as_taken_only_if_elements_were_taken_and_the_client_asked() {
    let [mut store, _] = full_stores();
    for (transaction, has_taken) in [
        ("LPOP queue", true),
        ("ZREM window a", true),
        ("ZREM window a", false),
        ("LTRIM queue 1 -1", false),
        ("DEL note", false),
    ] {
        let answers = send(&mut store, PRODUCER, transaction);
        assert_eq!(matches!(answers[..], [Answer::Taken(_)]), has_taken, "{transaction}");
    }
    assert_matches!(send(&mut store, ClientFlags::default(), "LPOP queue")[..], [Answer::Reply(_)]);
}

#[test]
fn the_reserve_begins_at_the_current_data_size_if_the_limit_was_lowered_below_it() {
    let [mut store, _] = full_stores();
    store.check("CONFIG SET maxmemory 0; SET more x; CONFIG SET maxmemory 1");
    assert!((110..=117).contains(&repeat_until_refused(&mut store, CONSUMER, "RPUSH queue BIG")));
}

#[test]
fn a_script_that_starts_below_the_disk_limit_cannot_end_far_above_it() {
    let mut store = TestStore::new();
    store.keyspace.set_disk_limit(Some(LIMIT));
    assert!(is_refused(
        &mut store,
        PRODUCER,
        "EVAL for~i=1,130~do~redis.call('set',i,ARGV[1])~end 0 BIG"
    ));
    assert!(!is_refused(
        &mut store,
        PRODUCER,
        "EVAL for~i=1,90~do~redis.call('set',i,ARGV[1])~end 0 BIG"
    ));
}

#[test]
fn the_setting_reserve_keys_replaces_the_default_key_patterns() {
    let [mut store, _] = full_stores();
    assert!(is_refused(&mut store, PRODUCER, "SET arq:result:1 1"));
    store.call(["CONFIG", "SET", "reserve-keys", " arq:result:*\n arq:retry:* "]);
    store.restart();

    store.check("CONFIG GET reserve-keys => *2 $12 reserve-keys $24 arq:result:* arq:retry:*");
    assert!(!is_refused(&mut store, PRODUCER, "SET arq:result:1 1"));
    assert!(is_refused(&mut store, PRODUCER, "SET celery-task-meta-1 1"));
}

#[test]
fn a_refused_script_stays_cached() {
    let [mut store, _] = full_stores();
    assert!(is_refused(&mut store, PRODUCER, "EVAL redis.call('set','a',1) 0"));
    let hash = oarlock_lua::sha1_hex(b"redis.call('set','a',1)");
    store.check(&format!("SCRIPT EXISTS {hash} => *1 :1"));
}

#[test]
fn a_full_store_accepts_writes_as_soon_as_a_large_collection_is_deleted() {
    let mut store = TestStore::new();
    let job = "j".repeat(3000);
    store.call(["RPUSH", "queue"].into_iter().chain(std::iter::repeat_n(&*job, 2000)));
    store.check("CONFIG SET maxmemory 100kb");
    assert!(is_refused(&mut store, PRODUCER, "SET a 1"));

    store.send("DEL queue");
    assert!(!is_refused(&mut store, PRODUCER, "SET a 1"));
    assert!(store.keyspace.has_garbage());
}

#[test]
fn a_store_far_above_its_limit_still_deletes_stream_entries() {
    let mut store = TestStore::new();
    for id in 1..=9 {
        send(&mut store, PRODUCER, &format!("XADD stream {id} f BIG"));
    }
    store.check(
        "XGROUP CREATE stream g 0; XREADGROUP GROUP g a STREAMS stream >; XACK stream g 3
         CONFIG SET maxmemory 1",
    );
    assert!(is_refused(&mut store, PRODUCER, "XADD stream ACKED 10 f BIG"));
    for freeing in [
        "XACKDEL stream g IDS 1 1",
        "XDELEX stream DELREF IDS 1 2",
        "XTRIM stream MAXLEN 0 ACKED",
        "XTRIM stream MAXLEN 5 DELREF",
    ] {
        assert!(!is_refused(&mut store, PRODUCER, freeing), "{freeing}");
    }
    store.check("XLEN stream => :5");
}

#[test]
fn growth_from_renames_moves_expiries_and_claims_is_limited_too() {
    for transaction in [
        "SMOVE members #nBIG #n",
        "XAUTOCLAIM stream group #nBIG 0 0",
        "RENAME small#n #nBIG",
        "EVAL redis.call('rename',KEYS[1],KEYS[2]) 2 small#n #nBIG",
    ] {
        for is_disk_limit in [false, true] {
            let mut store = TestStore::new();
            store.send("XADD stream 1 a b");
            store.send("XGROUP CREATE stream group 0");
            store.send("XREADGROUP GROUP group first STREAMS stream >");
            for nth in 0..200 {
                store.send(&format!("SADD members {nth}"));
                store.send(&format!("SET small{nth} 1"));
            }
            limit(&mut store, is_disk_limit);
            let percent = repeat_until_refused(&mut store, PRODUCER, transaction);
            assert!((100..125).contains(&percent), "{transaction}: {percent} %");
        }
    }

    let mut store = TestStore::new();
    limit(&mut store, true);
    repeat_until_refused(&mut store, PRODUCER, &format!("SET #n{} 1", "k".repeat(4000)));
    repeat_until_refused(&mut store, PRODUCER, &format!("EXPIRE #n{} 1000", "k".repeat(4000)));
    assert!((115..=117).contains(&(100 * store.keyspace.state_bytes() / LIMIT)));
}

#[test]
fn a_write_that_starts_below_maxmemory_cannot_exceed_its_share_of_the_reserve() {
    let mut store = TestStore::new();
    store.check("CONFIG SET maxmemory 4m; SETRANGE big 3000000 x");
    for (flags, jump) in [
        (PRODUCER, "SETRANGE other 1300000 x"),
        (PRODUCER, "SETBIT other 11000000 1"),
        (PRODUCER, "COPY big copy"),
        (PRODUCER, "SETRANGE a 600000 x; SETRANGE b 700000 x"),
        (CONSUMER, "EVAL for~i=1,1700~do~redis.call('set',i,ARGV[1])~end 0 BIG"),
    ] {
        assert!(is_refused(&mut store, flags, jump), "{jump}");
        assert!(store.keyspace.content_bytes() < 3_001_000, "{jump}");
    }

    // The reserve still begins at the limit after a consumer has crossed it.
    assert!(!is_refused(&mut store, CONSUMER, "SETRANGE a 800000 x; SETRANGE b 790000 x"));
    assert!(is_refused(&mut store, CONSUMER, "SETRANGE c 20000 x"));
}

#[test]
fn removing_a_score_range_counts_as_consuming_only_if_the_unit_adds_no_data() {
    let [mut store, _] = full_stores();
    assert!(is_refused(&mut store, PRODUCER, "ZREMRANGEBYSCORE window 0 1; RPUSH queue BIG"));
    let answers = send(&mut store, PRODUCER, "ZREMRANGEBYSCORE window 0 1");
    assert_matches!(answers[..], [Answer::Taken(_)]);
}

#[test]
fn the_reserve_moves_down_as_the_data_shrinks_towards_a_lowered_limit() {
    let [mut store, _] = full_stores();
    store.check("CONFIG SET maxmemory 1; LTRIM queue 0 59");
    assert!((66..=70).contains(&repeat_until_refused(&mut store, CONSUMER, "RPUSH queue BIG")));
}

#[test]
fn far_above_the_disk_limit_a_producer_cannot_even_overwrite_a_value() {
    let [_, mut store] = full_stores();
    store.keyspace.set_disk_limit(Some(LIMIT / 2));
    assert!(is_refused(&mut store, PRODUCER, "SET note xyz"));
    assert!(!is_refused(&mut store, PRODUCER, "DEL note"));
}

#[test]
fn below_maxmemory_a_large_rename_is_accepted_and_reserve_keys_may_use_the_reserve() {
    let mut store = TestStore::new();
    let job = "j".repeat(3000);
    for _ in 0..2 {
        store.call(["RPUSH", "queue"].into_iter().chain(std::iter::repeat_n(&*job, 1000)));
    }
    store.check("CONFIG SET maxmemory 6300k");
    assert!(!is_refused(&mut store, PRODUCER, "RENAME queue other"));

    // A listed key has the reserve even if the store is not full yet.
    store.keyspace.collect_garbage(usize::MAX);
    let write = |key| format!("SETRANGE {key} 300000 x; SETRANGE {key} 600000 x");
    assert!(is_refused(&mut store, PRODUCER, &write("rq:queue:1")));
    assert!(!is_refused(&mut store, PRODUCER, &write("rq:results:1")));
}

#[test]
fn an_eviction_policy_admits_writes_above_maxmemory_only_if_it_has_keys_to_evict() {
    let mut store = TestStore::new();
    store.check("CONFIG SET maxmemory 1m maxmemory-policy volatile-lru");
    assert!(is_refused(&mut store, PRODUCER, "SETRANGE a 2000000 x; SET b 1"));
    assert!(!is_refused(&mut store, PRODUCER, "SETRANGE a 2000000 x; EXPIRE a 100"));
}

#[test]
fn jobs_can_still_be_taken_after_the_disk_limit_falls_and_rises() {
    let [_, mut store] = full_stores();
    store.keyspace.set_disk_limit(Some(LIMIT * 95 / 100));
    repeat_until_refused(&mut store, CONSUMER, "RPUSH queue BIG");
    store.keyspace.set_disk_limit(Some(LIMIT * 985 / 1000));
    assert!(!is_refused(&mut store, PRODUCER, "RPOPLPUSH queue active; SET lock 1"));
}
