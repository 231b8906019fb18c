//! Batches of several clients, executed on a keyspace of the highest level.

use oarlock_sync::large_work;

use crate::ClientFlags;
use crate::operation::OpError::{Deferred, NeedsSlowSlot};
use crate::{Answer, Batch, Database, Keyspace, Level, Op, OpError, Protocol, Watched, execute};

/// A keyspace, and the index of its last entry.
struct Store(Keyspace, u64);

/// One client's commands, and whether they are a transaction.
type Part = (Vec<Op>, bool);

fn command(words: &[&str]) -> Op {
    let words = words.iter().map(|word| (*word).into()).collect();
    Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words }
}

fn pipeline(commands: &[&[&str]]) -> Part {
    (commands.iter().map(|words| command(words)).collect(), false)
}

fn transaction(commands: &[&[&str]]) -> Part {
    (pipeline(commands).0, true)
}

fn reply(encoded: &str) -> Answer {
    Answer::Reply(encoded.into())
}

fn errors<const N: usize>(errors: [OpError; N]) -> [Answer; N] {
    errors.map(Answer::Error)
}

/// Commands that each make a new value of 4 MB.
fn large_writes(count: usize) -> Vec<Op> {
    (0..count).map(|nth| command(&["setrange", &format!("k{nth}"), "4000000", "x"])).collect()
}

impl Store {
    fn new() -> Self {
        let mut keyspace = Keyspace::default();
        keyspace.raise_level(Level::HIGHEST);
        Self(keyspace, 0)
    }

    fn batch(&mut self, takes_slow_slot: bool, parts: &[Part]) -> Vec<Answer> {
        let mut batch = Batch::default();
        batch.takes_slow_slot = takes_slow_slot;
        let mut ops = Vec::new();
        for (part, is_transaction) in parts {
            batch.push(part.len(), *is_transaction);
            ops.extend(part.iter().cloned());
        }
        ops.push(Op::Batch(batch));

        self.1 += 1;
        execute(Database::writing(&mut self.0, self.1, None), &ops).to_vec()
    }

    fn call(&mut self, words: &[&str]) -> Answer {
        self.batch(true, &[pipeline(&[words])]).remove(0)
    }
}

#[test]
fn a_full_batch_defers_large_commands_and_serves_small_ones_of_other_clients() {
    let mut store = Store::new();
    let mut greedy = large_writes(10);
    greedy.push(command(&["incr", "behind"]));
    let parts = [(greedy, false), pipeline(&[&["incr", "other"]])];

    let answers = store.batch(false, &parts);
    let done = answers.iter().take_while(|answer| **answer == reply(":4000001\r\n")).count();
    assert!((1..=5).contains(&done), "{done} values of 4 MB in one entry");
    assert!(answers[done..11].iter().all(|answer| *answer == Answer::Error(Deferred)));
    assert_eq!(answers[11], reply(":1\r\n"));
    assert_eq!(store.call(&["dbsize"]), reply(&format!(":{}\r\n", done + 1)));
}

#[test]
fn a_large_transaction_needs_the_slow_command_slot_and_a_too_large_one_is_rolled_back() {
    let mut store = Store::new();
    let answers = store.batch(false, &[(large_writes(10), true)]);
    assert_eq!(answers[..2], errors([NeedsSlowSlot, Deferred]));
    assert_eq!(store.call(&["dbsize"]), reply(":0\r\n"));

    let answers = store.batch(true, &[(large_writes(40), true)]);
    assert_eq!(answers, errors([OpError::TransactionTooManyBytes; 40]));
    assert_eq!(store.call(&["dbsize"]), reply(":0\r\n"));

    let answers = store.batch(true, &[(large_writes(10), true)]);
    assert!(answers.iter().all(|answer| *answer == reply(":4000001\r\n")));
}

#[test]
fn the_error_of_a_transaction_says_whether_it_exceeded_the_reply_or_the_step_limit() {
    let mut store = Store::new();
    store.call(&["setrange", "k", "4000000", "x"]);
    let answers = store.batch(true, &[(vec![command(&["get", "k"]); 13], true)]);
    assert_eq!(answers, errors([OpError::TransactionAnswersTooLarge; 13]));

    // This search is charged for the whole value, and ends at its first bit.
    let answers = store.batch(true, &[(vec![command(&["bitpos", "k", "0"]); 900], true)]);
    assert_eq!(answers, errors([OpError::TransactionTooManySteps; 900]));
}

#[test]
fn copying_a_collection_above_the_work_limit_fails_with_collection_too_large() {
    let mut store = Store::new();
    let element = "x".repeat(4_000_000);
    for _ in 0..34 {
        store.call(&["rpush", "list", &element]);
    }
    assert_eq!(store.call(&["copy", "list", "other"]), Answer::Error(OpError::CollectionTooLarge));
}

#[test]
fn a_postponed_transaction_leaves_its_watch_intact() {
    let mut store = Store::new();
    let watch = vec![Op::Watch { db: 0, key: "w".into() }];
    let [Answer::Integer(token)] = store.batch(false, &[(watch, true)])[..] else { panic!() };

    let watched = vec![Watched { db: 0, key: "w".into(), token }];
    let mut ops = vec![Op::IfUnchanged { watched, ops: 11 }, command(&["incr", "w"])];
    ops.extend(large_writes(10));
    let parts = [(ops, true)];
    assert_eq!(store.batch(false, &parts)[0], Answer::Error(NeedsSlowSlot));
    assert_eq!(store.batch(true, &parts)[..2], [Answer::Ok, reply(":1\r\n")]);
    assert_eq!(store.batch(true, &parts)[..2], [Answer::Nil, Answer::Nil]);
}

#[test]
fn a_rollback_restores_a_value_that_was_changed_in_place_several_times() {
    let mut store = Store::new();
    store.call(&["set", "text", "longer than a value that is kept inline"]);
    let mut ops = transaction(&[&["append", "text", "1"], &["append", "text", "2"]]).0;
    ops.extend(large_writes(10));

    store.batch(false, &[pipeline(&[&["append", "text", "!"]]), (ops, true)]);
    assert_eq!(
        store.call(&["get", "text"]),
        reply("$40\r\nlonger than a value that is kept inline!\r\n")
    );
}

#[test]
fn random_commands_in_one_batch_get_different_results() {
    let mut store = Store::new();
    for nth in 0..100 {
        store.call(&["set", &nth.to_string(), ""]);
    }
    let mut answers = store.batch(false, &[pipeline(&[&["randomkey"][..]; 10])]);
    answers.dedup();
    assert!(answers.len() > 1);
}

#[test]
fn selecting_operations_keeps_them_with_their_clients() {
    let mut batch = Batch::default();
    batch.push(2, false);
    batch.push(1, false);
    batch.push(3, true);
    let parts: Vec<_> = batch.select(&[1, 3, 4, 5]).parts().collect();
    assert_eq!(parts, [(0..1, false), (1..4, true)]);
}

#[cfg(feature = "scripts")]
mod scripts {
    use super::*;

    /// Takes longer than a fast attempt allows, and increments `n`.
    const LONG: &[&str] =
        &["eval", "redis.call('incr', 'n') for i = 1, 400000 do end return 7", "0"];
    const SHORT: &[&str] = &["eval", "return 1", "0"];

    /// Exceeds the step limit with few instructions that are each charged many steps, so that the test stays quick.
    const ENDLESS: &[&str] =
        &["eval", "local s = ('x'):rep(1e6) while true do tonumber(s) end", "0"];

    #[test]
    fn a_long_script_needs_the_slow_command_slot_and_delays_only_its_own_pipeline() {
        let mut store = Store::new();
        let parts = [pipeline(&[SHORT, LONG, &["incr", "behind"]]), pipeline(&[SHORT])];
        let [needs_slow_slot, deferred] = errors([NeedsSlowSlot, Deferred]);
        let one = reply(":1\r\n");
        assert_eq!(store.batch(false, &parts), [one.clone(), needs_slow_slot, deferred, one]);
        assert_eq!(store.call(&["dbsize"]), reply(":0\r\n"));

        assert_eq!(store.call(LONG), reply(":7\r\n"));
        assert_eq!(store.call(&["get", "n"]), reply("$1\r\n1\r\n"));
    }

    #[test]
    fn a_batch_tries_only_a_few_long_scripts() {
        let answers = Store::new().batch(false, &vec![pipeline(&[LONG]); 100]);
        let tried =
            answers.iter().filter(|answer| **answer == Answer::Error(NeedsSlowSlot)).count();
        assert!((1..=12).contains(&tried), "{tried} scripts were tried");
        assert!(answers[tried..].iter().all(|answer| *answer == Answer::Error(Deferred)));
    }

    #[test]
    fn a_slow_batch_runs_one_endless_script_and_scripts_in_a_transaction_share_one_limit() {
        let mut store = Store::new();
        let answers = store.batch(true, &[pipeline(&[ENDLESS, ENDLESS])]);
        let Answer::Reply(error) = &answers[0] else { panic!("{answers:?}") };
        assert!(error.starts_with(b"-ERR the script exceeded"), "{error:?}");
        assert_eq!(answers[1], Answer::Error(Deferred));

        let answers = store.batch(true, &[transaction(&[LONG, ENDLESS])]);
        assert_eq!(answers, errors([OpError::TransactionTooManyScriptSteps; 2]));
        assert_eq!(store.call(&["dbsize"]), reply(":0\r\n"));
    }

    #[test]
    fn a_script_that_copies_too_often_gets_too_many_bytes_not_collection_too_large() {
        let mut store = Store::new();
        store.call(&["rpush", "list", &"x".repeat(4_000_000)]);
        let copies: &[&str] = &["eval", "for n = 1, 40 do redis.call('copy', 'list', n) end", "0"];
        assert_eq!(store.call(copies), Answer::Error(OpError::TooManyBytes));

        let answers = store.batch(true, &[transaction(&[&["incr", "n"], copies])]);
        assert_eq!(answers, errors([OpError::TransactionTooManyBytes; 2]));
    }

    #[test]
    fn a_script_takes_the_permit_only_if_its_heap_exceeds_half_of_the_free_memory() {
        let _scope = large_work::Scope::enter();
        for (free_mib, expected) in [(64, false), (16, true)] {
            large_work::set_free_bytes(free_mib << 20);
            let script = "local t = {} for i = 1, 10 do t[i] = string.rep(i % 10, 1e6) end";
            Store::new().batch(true, &[pipeline(&[&["eval", script, "0"]])]);
            assert_eq!(returns_permit(), expected, "{free_mib} MiB");
        }
    }

    #[test]
    fn scripts_of_one_batch_draw_different_random_numbers() {
        let random = pipeline(&[&["eval", "return math.random(1000000000)", "0"]]);
        let answers = Store::new().batch(false, &[random.clone(), random]);
        assert_ne!(answers[0], answers[1]);
    }
}

/// Ends this thread's work, and tells whether it had the permit for large work.
fn returns_permit() -> bool {
    let mut has_permit = false;
    large_work::finish(|_| {
        has_permit = true;
        false
    });
    has_permit
}

#[test]
fn a_request_takes_the_permit_once_its_writes_or_replies_exceed_the_free_memory() {
    let mut store = Store::new();
    let _scope = large_work::Scope::enter();
    large_work::set_free_bytes(5 << 20);
    let mut takes_permit = |ops| {
        store.batch(false, &[(ops, false)]);
        returns_permit()
    };

    assert!(!takes_permit(large_writes(1)));
    assert!(takes_permit(large_writes(2)), "the units of a batch count together");
    assert!(!takes_permit(vec![command(&["strlen", "k0"])]));
    assert!(takes_permit(vec![command(&["get", "k0"])]), "a reply is in memory twice");
}

#[test]
fn the_parts_of_one_client_stay_linked_in_any_selection() {
    let mut batch = Batch::default();
    batch.push_client(4, &[1..2, 2..3], ClientFlags::default());
    batch.push_client(3, &[0..1, 1..3], ClientFlags::default());
    for chosen in 0..1 << 7 {
        let positions: Vec<usize> = (0..7).filter(|nth| chosen & (1 << nth) != 0).collect();
        let border = positions.partition_point(|position| *position < 4);
        let expected = [0..border, border..positions.len()].into_iter().filter(|it| !it.is_empty());
        assert!(batch.select(&positions).clients().eq(expected), "{positions:?}");
    }
}
