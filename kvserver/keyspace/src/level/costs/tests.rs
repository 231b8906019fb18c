//! Checks that commands are charged for the memory and the replies that they really use. `benches/costs.rs` measures
//! time.

use super::Cost;
use crate::commands::{CommandResult, Context, DATA_COMMANDS, Group};
use crate::database::SPARE_ROOM_DIVISOR;
use crate::snapshot::tests::{decode, encode, snapshot_of};
use crate::{Bytes, Database, Keyspace, Level, Protocol};

/// The length of the value of `k`.
const LARGE_BYTES: usize = 50_000;

/// Arguments that make some command process the whole value of `k`, or create a value of the same length.
const TAILS: &[&str] = &[
    "",
    "k",
    "k 1",
    "k new",
    "k 7 1",
    "k 0 -1",
    "k ex 7",
    "k ex 0",
    "k persist",
    "k 9000000000000",
    "k v get",
    "k set u8 0 1",
    "new 400000 1",
    "new set u8 400000 1",
    "not new k",
    "0 1",
];

/// A keyspace whose key `k` has a long value and a deadline, in the memtable.
fn in_memtable() -> Keyspace {
    let mut keyspace = Keyspace::default();
    keyspace.raise_level(Level::HIGHEST);
    let mut data = Database::writing(&mut keyspace, 1, None);
    data.put(b"k", &vec![b'0'; LARGE_BYTES], Some(1 << 40)).unwrap();
    keyspace
}

fn in_snapshot() -> Keyspace {
    decode(&snapshot_of(encode(&in_memtable())))
}

/// Runs the commands in `lines` on one budget, under a savepoint. Returns the last result, and the cost.
fn run(keyspace: &mut Keyspace, lines: &[&str]) -> (CommandResult, Cost) {
    let data = Database::writing(keyspace, 2, None);
    let protocol = Protocol::Resp2;
    let mut context = Context {
        client: crate::ClientFlags::default(),
        effects: None,
        data,
        commands: &DATA_COMMANDS,
        protocol,
        full: None,
        is_from_front_end: false,
        takes_leases: false,
        user: None,
    };

    let savepoint = context.data.begin();
    let results = lines.iter().map(|line| {
        let words: Vec<Bytes> = line.split_whitespace().map(Bytes::from).collect();
        context.run(DATA_COMMANDS.resolve(&words)?, &words)
    });
    let last = results.collect::<Vec<_>>().pop().unwrap();
    context.data.commit(savepoint);
    (last, context.data.budget.spent())
}

#[test]
fn every_command_is_charged_for_its_memory_and_reply_whichever_table_holds_the_value() {
    let saved = snapshot_of(encode(&in_memtable()));
    let mut large_writes = 0;
    for command in DATA_COMMANDS.rows().iter().filter(|row| row.group != Group::Scripting) {
        for tail in TAILS {
            let line = format!("{} {tail}", command.name.replace('|', " "));
            let mut keyspace = decode(&saved);
            let (result, cost) = run(&mut keyspace, &[&line]);
            assert_eq!(run(&mut in_memtable(), &[&line]), (result.clone(), cost), "{line}");

            // A value that has grown also has spare capacity, which is not charged.
            let taken = keyspace.tree.unsaved_bytes() as usize;
            let spare = cost.bytes / SPARE_ROOM_DIVISOR;
            let is_small = taken < LARGE_BYTES / 10;
            assert!(
                is_small || taken <= cost.bytes + spare + LARGE_BYTES / 10,
                "{line}: {taken}, {cost:?}"
            );
            large_writes += usize::from(!is_small);

            let replied = result.map_or(0, |reply| reply.encode(Protocol::Resp2).len());
            assert!(cost.steps >= (taken + replied) / 1000 * 10, "{line}: {cost:?}");
        }
    }
    assert!(large_writes >= 20, "only {large_writes} commands wrote a long value");
}

#[test]
fn a_value_that_is_changed_repeatedly_is_charged_once() {
    let changes = ["append k x", "setrange k 5 y", "setbit k 9 1", "setbit k 9 0", "expire k 70"];
    let (_, cost) = run(&mut in_snapshot(), &changes.repeat(10));
    assert!((LARGE_BYTES..2 * LARGE_BYTES).contains(&cost.bytes), "{cost:?}");
}

#[test]
fn repeated_writes_pay_for_each_copy_of_a_long_key() {
    const KEY_BYTES: usize = 10_000;
    const REPEATS: usize = 20;

    // The undo log and the list of written keys each hold a copy, and so do two notifications.
    for (setting, copies) in
        [("config set maxmemory 0", 2), ("config set notify-keyspace-events KEA", 4)]
    {
        for command in ["hincrby KEY field 1", "rpush KEY x", "xadd KEY * a b", "incr KEY"] {
            let mut keyspace = in_memtable();
            run(&mut keyspace, &[setting]).0.unwrap();
            let line = command.replace("KEY", &"k".repeat(KEY_BYTES));
            let (result, cost) = run(&mut keyspace, &[line.as_str(); REPEATS]);
            assert!(
                result.is_ok() && cost.bytes >= copies * REPEATS * KEY_BYTES,
                "{command}: {cost:?}"
            );
        }
    }
}

#[test]
fn a_command_on_part_of_a_value_is_charged_only_for_that_part() {
    for line in ["bitcount k 5 9", "bitpos k 1 5 9", "getrange k 5 9", "incr k", "expire k -1"] {
        let (_, cost) = run(&mut in_snapshot(), &[line]);
        assert!(cost.steps < 200 && cost.bytes < 1000, "{line}: {cost:?}");
    }
}

#[test]
fn a_command_that_fails_pays_for_the_work_before_its_error() {
    for line in ["getex k ex 0", "lcs k k"] {
        let (result, cost) = run(&mut in_snapshot(), &[line]);
        assert!(result.is_err() && cost.steps > LARGE_BYTES / 100, "{line}: {cost:?}");
    }
}

#[test]
fn a_pattern_pays_for_the_comparisons_that_it_takes() {
    let mut keyspace = in_memtable();
    run(&mut keyspace, &[&format!("set {} v", "a".repeat(2000))]).0.unwrap();
    let mut steps = |pattern: String| run(&mut keyspace, &[&format!("keys {pattern}")]).1.steps;

    let letters = "a".repeat(100);
    assert!(steps(format!("b{letters}*")) < 1000);
    assert!(steps(format!("*{letters}b")) > 20_000);
}
