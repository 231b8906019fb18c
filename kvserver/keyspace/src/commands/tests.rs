//! Checks invariants of every row of the command table, so a new command is covered even before it has its own tests.

use super::*;
use crate::bytes::Bytes;
use crate::collection::tests::TestStore;
use crate::database::Database;
use crate::execute::{execute, merge_rule_of};
use crate::keyspace::Keyspace;
use crate::operation::{Answer, Op, OpError, Protocol, VALUE_BYTES_MAX};

/// Valid and almost valid arguments of commands.
const ARGUMENTS: &str = "k j 0 1 -1 7 99 9223372036854775807 -9223372036854775808 1e4932 1e-4950 \
    .e nan EX PXAT NX GT GET SET INCRBY i64 u63 #3 BIT NOT AND DB IDX COUNT LEFT RIGHT BEFORE RANK \
    LIMIT MATCH WITHVALUES WITHSCORES BYSCORE BYLEX REV WEIGHTS MIN MAXLEN STREAMS SAMPLES TYPE \
    - + * > $ ~ (1 [k inf -inf 1-1 18446744073709551615-18446744073709551615 ";

/// The arguments that most often get a command past its checks.
const LIKELY_ARGUMENTS: &str = "k j 0 1 2 -1 7 9223372036854775807 -9223372036854775808";

fn arguments(line: &str) -> Arguments {
    line.split(' ').map(Bytes::from).collect()
}

fn plan(line: &str, db: u8) -> CommandResult<Planned> {
    let arguments = arguments(line);
    DATA_COMMANDS.resolve(&arguments)?.plan(arguments, db, Protocol::Resp2)
}

fn supported_commands() -> Vec<&'static DataCommand> {
    DATA_COMMANDS.rows().iter().filter(|command| command.is_supported()).collect()
}

#[test]
fn every_row_describes_its_command() {
    for command in DATA_COMMANDS.rows() {
        let name = command.name;
        assert!(!command.summary.is_empty() && !command.since.is_empty(), "{name}");
        assert_eq!(command.keys == Keys::None, command.key_flags.is_empty(), "{name}: key flags");
        assert!(!(command.writes() && command.has(Flag::ReadOnly)), "{name} writes and only reads");
    }
}

/// The command groups whose commands need a key of a particular type. Each has a template for a command that creates
/// such a key, in which `?` stands for the key and `_` for an element.
const TYPES: &[(Group, &str)] = &[
    (Group::Hash, "HSET ? _ 1"),
    (Group::HyperLogLog, "PFADD ? _"),
    (Group::List, "RPUSH ? _"),
    (Group::Set, "SADD ? _"),
    (Group::SortedSet, "ZADD ? 1 _"),
    (Group::Stream, "XADD ? * _ 1"),
];

/// Creates two keys by repeating the command template `adding`. `k` gets a small value, and `j` gets a value that is
/// large enough to be split into chunks (separate records).
fn fill(store: &mut TestStore, adding: &str) {
    let long = "x".repeat(5000);
    store.send("DEL k j");
    for (key, element) in [("k", "1"), ("k", "7"), ("j", "1"), ("j", &long), ("j", "k")] {
        let words = adding.split(' ').map(|word| match word {
            "?" => key,
            "_" => element,
            other => other,
        });
        assert!(!store.call(words).starts_with('-'), "{adding}");
    }

    if adding.starts_with("XADD") {
        for key in ["k", "j"] {
            store.call(["XGROUP", "CREATE", key, "k", "0"]);
            store.call(["XREADGROUP", "GROUP", "k", "j", "COUNT", "1", "STREAMS", key, ">"]);
        }
    }
}

/// Runs commands with random arguments. None may panic, because a panic in the state machine would stop every replica,
/// and would do so again at every restart.
///
/// A command that the command table does not flag as a write is executed as a read, where any write panics. So the test
/// also finds missing write flags.
#[test]
fn no_arguments_make_a_command_panic_or_write_in_a_read() {
    const ROUNDS: usize = 700;
    const COMMANDS_PER_ROUND: usize = 70;

    let all = supported_commands();
    let choices = arguments(ARGUMENTS);
    let likely = arguments(LIKELY_ARGUMENTS);
    let mut store = TestStore::new();
    let mut random = fastrand::Rng::with_seed(1);
    let mut successes = [0; TYPES.len()];
    for round in 0..ROUNDS {
        let (group, adding) = TYPES[round % TYPES.len()];
        let own: Vec<_> = all.iter().copied().filter(|command| command.group == group).collect();
        fill(&mut store, adding);

        // Each round begins with commands for the keys' own data type, because commands for other types would soon
        // overwrite the keys.
        for nth in 0..COMMANDS_PER_ROUND {
            let is_own = nth < COMMANDS_PER_ROUND / 2;
            let command = random.choice(if is_own { &own } else { &all }).unwrap();
            let mut words: Vec<Bytes> = command.name.split('|').map(Bytes::from).collect();
            if command.keys != Keys::None && random.u32(..4) > 0 {
                words.push(if random.bool() { "k" } else { "j" }.into());
            }
            let source = if random.bool() { &choices } else { &likely };
            let (Arity::Exactly(least) | Arity::AtLeast(least)) = command.arity;
            let len = least + if random.bool() { 0 } else { random.usize(..5) };
            words.resize_with(len, || random.choice(source).unwrap().clone());

            let writes = command.writes() && random.u32(..10) > 0;
            let ops = [Op::Command { db: 0, protocol: Protocol::Resp2, writes, words }];
            let answers = if writes {
                execute(store.data(), &ops)
            } else {
                execute(Database::reading(&store.keyspace, store.keyspace.clock), &ops)
            };
            let is_success = matches!(&answers[0], Answer::Reply(it) if !it.starts_with(b"-"));
            successes[round % TYPES.len()] += usize::from(is_own && is_success);
        }
    }

    assert!(successes.iter().all(|count| *count > ROUNDS / 2), "too few succeeded: {successes:?}");
    store.check_chunks();
}

/// The front end relies on `reply_size` when it puts the writes of several clients into one
/// request.
#[test]
fn no_reply_is_larger_than_its_row_says() {
    const LARGE_BYTES: usize = 100_000;

    let tails = ["k", "k k", "k k k", "k 0 -1", "k v GET", "k PERSIST", "k 0 v"];
    for command in supported_commands() {
        for tail in tails {
            let arguments = arguments(&format!("{} {tail}", command.name.replace('|', " ")));
            if !command.accepts(arguments.len()) {
                continue;
            }
            let Ok(planned) = command.plan(arguments, 1, Protocol::Resp2) else { continue };

            let mut keyspace = Keyspace::default();
            keyspace.raise_level(crate::Level::HIGHEST);
            let mut data = Database::writing(&mut keyspace, 1, None);
            data.in_database(1, |data| data.put(b"k", &vec![b'x'; LARGE_BYTES], None)).unwrap();
            let answers = execute(data, &[planned.op]);
            let Answer::Reply(reply) = &answers[0] else { panic!("{answers:?}") };
            assert!(reply.len() <= planned.answer_bytes_max, "{} {tail}", command.name);
        }
    }
}

#[test]
fn reply_space_for_a_value_is_reserved_only_if_the_command_can_return_one() {
    let values = |line| plan(line, 0).unwrap().answer_bytes_max / VALUE_BYTES_MAX;
    assert_eq!(values("SET k v NX PX 5"), 0);
    assert_eq!(values("SET GET GET NX"), 0);
    assert_eq!(values("SET k v NX get"), 1);
    assert_eq!(values("MGET a b c"), 3);
}

#[test]
fn only_five_commands_are_sent_as_typed_operations() {
    let typed = DATA_COMMANDS.rows().iter().filter(|command| command.to_operation.is_some());
    let names: Vec<_> = typed
        .map(|command| command.name)
        .filter(|name| !["acl|setuser", "config|set"].contains(name))
        .collect();
    assert_eq!(names, ["dbsize", "get", "keys", "scan", "set"]);

    let op = |line, db| plan(line, db).map(|planned| planned.op);
    assert_eq!(op("GET k", 0), Ok(Op::Get { key: "k".into() }));
    assert_eq!(op("SET k v", 0), Ok(Op::Put { key: "k".into(), value: "v".into() }));
    assert_eq!(
        op("SCAN 7 COUNT 99999999", 0),
        Ok(Op::Scan { cursor: 7, count: 100_000, pattern: None })
    );
    assert_eq!(op("SCAN 0 COUNT 0", 0), Err(CommandError::Syntax));

    for (line, db) in [("SET k v NX", 0), ("SET k v", 1)] {
        let words = arguments(line).into_vec();
        assert_eq!(
            op(line, db),
            Ok(Op::Command { db, protocol: Protocol::Resp2, writes: true, words })
        );
    }
}

#[test]
fn the_keys_of_a_command_are_found_from_its_table_row() {
    let keys = |line| {
        let arguments = arguments(line);
        let keys = DATA_COMMANDS.resolve(&arguments).unwrap().keys_in(&arguments);
        keys.map(|key| String::from_utf8_lossy(key)).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(keys("GET a"), "a");
    assert_eq!(keys("MGET a b c"), "a b c");
    assert_eq!(keys("MSET a 1 b 2"), "a b");
    assert_eq!(keys("COPY a b REPLACE"), "a b");
    assert_eq!(keys("OBJECT ENCODING a"), "a");
    assert_eq!(keys("EVAL script 2 a b c"), "a b");
    assert_eq!(keys("BLPOP a b 0"), "a b");
    assert_eq!(keys("BLMPOP 0 2 a b LEFT"), "a b");
    assert_eq!(keys("XREADGROUP COUNT 1 GROUP streams streams STREAMS a b > >"), "a b");
    assert_eq!(keys("MSETEX 2 a 1 b 2 EX 5"), "a b");
    assert_eq!(keys("GEORADIUSBYMEMBER a store 1 m STORE b STOREDIST store ASC"), "a store");
    assert_eq!(keys("TIME"), "");
}

#[test]
fn replies_of_groups_merge_as_the_row_says() {
    let merge = |line, replies: [&str; 3]| {
        let rule = merge_rule_of(&plan(line, 0).unwrap().op);
        let answers = replies.map(|reply| Answer::Reply(reply.into()));
        answers.into_iter().reduce(|merged, next| rule.combine(merged, next)).unwrap()
    };
    let found = merge("RANDOMKEY", ["$-1\r\n", "$1\r\na\r\n", "$1\r\nb\r\n"]);
    assert_eq!(found, Answer::Reply("$1\r\na\r\n".into()));

    let [both, first] = ["*2\r\n:1\r\n:1\r\n", "*2\r\n:1\r\n:0\r\n"];
    assert_eq!(merge("SCRIPT EXISTS a b", [both, first, both]), Answer::Reply(first.into()));
}

#[test]
fn a_command_needs_a_name_and_a_database_that_exists() {
    let answer = |db, words| {
        let op: Op = Op::Command { db, protocol: Protocol::Resp2, writes: true, words };
        execute(Database::writing(&mut Keyspace::default(), 1, None), &[op])[0].clone()
    };
    assert_eq!(answer(16, vec!["FLUSHDB".into()]), Answer::Error(OpError::NoSuchDatabase));
    assert_eq!(answer(0, Vec::new()), Answer::Reply("-ERR a command needs a name\r\n".into()));
}

#[test]
fn only_canonical_numbers_are_integers() {
    for good in ["0", "7", "-7", "9223372036854775807", "-9223372036854775808"] {
        assert_eq!(parse_integer(good.as_bytes()), good.parse().ok(), "{good}");
    }
    for bad in ["", "-", "+1", "01", "-0", "1 ", " 1", "1.0", "9223372036854775808", "٣"] {
        assert_eq!(parse_integer(bad.as_bytes()), None, "{bad}");
    }
}

#[test]
fn periodic_dumps_can_be_switched_off_but_not_on() {
    let mut store = TestStore::new();
    assert_eq!(store.call(["CONFIG", "SET", "save", ""]), "+OK");
    store.check("CONFIG SET save 60 => -ERR CONFIG SET failed (possibly related to argument 'save') - can't set immutable config");
}

#[test]
fn a_count_beyond_32_bits_gets_the_error_of_redis() {
    crate::collection::tests::TestStore::new().check(
        "MSETEX 2147483647 k v => -ERR wrong number of key-value pairs
         MSETEX 2147483648 k v => -ERR invalid numkeys value
         HSETEX h FIELDS 2147483648 f v => -ERR invalid number of fields",
    );
}
