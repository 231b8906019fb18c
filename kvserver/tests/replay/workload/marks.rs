//! Tracks which cases (*marks*) a generated log has exercised, so that a test can require all of them. The digest alone
//! would not show that a random log has missed a case.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use oarlock_keyspace::{Database, execute};
use oarlock_kvserver::resp::Protocol;
use oarlock_kvserver::sharding::LEASES;
use oarlock_kvserver::{
    Answer, ApplyResult, Batch, Bytes, ClientId, KvMachine, LeaseUpdate, Level, Op, OpError,
    Refused, Request,
};

use super::commands::{KEYS_OF_TYPES, PRODUCER, RESTORER, Vocabulary};

/// A collection of more bytes has several chunks.
const LARGE_BYTES: u64 = 16 << 10;

const COLLECTION_TYPES: [&str; 5] = ["hash", "list", "set", "stream", "zset"];

/// The commands whose second word belongs to their name.
const CONTAINERS: [&str; 9] =
    ["ACL", "CLUSTER", "CONFIG", "FUNCTION", "MEMORY", "OBJECT", "SCRIPT", "XGROUP", "XINFO"];

/// The replies that say that a command has found nothing.
const EMPTY_REPLIES: [&str; 6] = ["$-1\r\n", "*-1\r\n", "_\r\n", "*0\r\n", "%0\r\n", "~0\r\n"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mark {
    UnknownBeforeRaise,
    Raise,
    UnknownAfterRaise,
    WrongType,
    CrossSlot,
    OutOfMemory,
    Expired,
    WatchHeld,
    WatchBroken,
    Restored,
    ManyPendingEntries,
    ScriptOfUser,
    CommandDeniedToUser,
    UserDeleted,
    Probe,
    Leased,
    Confirmed,
    HandedBack,
    SettledTooLate,
    ReturnedWhenOverdue,
    NeedsSlowSlot,
    Deferred,
    FastAttemptPostponed,
    ExecutedInSlowSlot,
    TransactionOverLimit,
    Duplicate,
    Forgotten,
    TimestampOfOldLeader,
    SnapshotWithLease,
    SnapshotWithGarbage,
    SnapshotWithUsers,
}

const ALL_MARKS: [Mark; 31] = [
    Mark::UnknownBeforeRaise,
    Mark::Raise,
    Mark::UnknownAfterRaise,
    Mark::WrongType,
    Mark::CrossSlot,
    Mark::OutOfMemory,
    Mark::Expired,
    Mark::WatchHeld,
    Mark::WatchBroken,
    Mark::Restored,
    Mark::ManyPendingEntries,
    Mark::ScriptOfUser,
    Mark::CommandDeniedToUser,
    Mark::UserDeleted,
    Mark::Probe,
    Mark::Leased,
    Mark::Confirmed,
    Mark::HandedBack,
    Mark::SettledTooLate,
    Mark::ReturnedWhenOverdue,
    Mark::NeedsSlowSlot,
    Mark::Deferred,
    Mark::FastAttemptPostponed,
    Mark::ExecutedInSlowSlot,
    Mark::TransactionOverLimit,
    Mark::Duplicate,
    Mark::Forgotten,
    Mark::TimestampOfOldLeader,
    Mark::SnapshotWithLease,
    Mark::SnapshotWithGarbage,
    Mark::SnapshotWithUsers,
];

/// Counters from the state. Comparing them before and after an entry shows what the entry has done.
#[derive(Clone, Copy)]
pub(crate) struct Counts {
    level: Level,
    keys: u64,
    leases: u64,
}

impl Counts {
    pub(crate) fn from_machine(machine: &KvMachine) -> Self {
        Self {
            level: machine.level(),
            keys: machine.gauges().keys.load(Ordering::Relaxed),
            leases: machine.keyspace().tree.totals()[LEASES].records,
        }
    }
}

/// The cases that the log has reached so far.
#[derive(Default)]
pub(crate) struct Marks {
    reached: BTreeSet<Mark>,
    /// The commands that have had a reply which is neither an error nor empty.
    succeeded: BTreeSet<String>,
    /// The data types for which some snapshot has contained a collection of several chunks.
    large_types: BTreeSet<String>,
    /// The ids of the requests that have been executed.
    executed: BTreeSet<(ClientId, u64)>,
    was_last_a_tick: bool,
}

impl Marks {
    pub(crate) fn note_entry(
        &mut self,
        request: &Request,
        result: &ApplyResult,
        before: Counts,
        after: Counts,
    ) {
        let is_tick = matches!(request.ops[..], [Op::Timestamp(_)]);
        let follows_tick = std::mem::replace(&mut self.was_last_a_tick, is_tick);
        let has_returned = is_tick && follows_tick && after.leases < before.leases;
        self.mark_if(Mark::ReturnedWhenOverdue, has_returned);
        self.mark_if(Mark::Expired, is_tick && after.keys < before.keys);
        self.mark_if(Mark::Raise, before.level < after.level);
        self.mark_if(Mark::Forgotten, *result == Err(Refused::Forgotten));
        self.mark_if(Mark::TimestampOfOldLeader, *result == Err(Refused::TooEarly));

        let (Ok(answers), [ops @ .., Op::Timestamp(_)]) = (result, &request.ops[..]) else {
            return;
        };
        let (ops, batch) = Batch::split(ops);
        if batch.is_some_and(|batch| batch.is_postponed_fast_attempt(answers)) {
            self.reached.insert(Mark::FastAttemptPostponed);
            return;
        }

        let is_new = self.executed.insert((request.client, request.seq));
        self.mark_if(Mark::Duplicate, !is_new && !is_tick);
        let takes_slow_slot = batch.is_some_and(|batch| batch.takes_slow_slot);
        for (op, answer) in ops.iter().zip(answers.iter()) {
            self.reached.extend(mark_of_answer(op, answer));
            if let (Some(words), Answer::Reply(reply)) = (op.words(), answer) {
                let reply = String::from_utf8_lossy(reply);
                self.mark_if(Mark::ExecutedInSlowSlot, takes_slow_slot && !reply.starts_with('-'));
                self.note_reply(words, &reply, before.level);
                self.note_permissions(op, &reply);
            }
        }
    }

    fn note_reply(&mut self, words: &[Bytes], reply: &str, level: Level) {
        let words: Vec<_> =
            words.iter().take(2).map(|word| String::from_utf8_lossy(word)).collect();
        let first = &*words[0];
        let second = words.get(1).map_or("", |word| word);

        let is_unknown = reply.starts_with("-ERR unknown command");
        self.mark_if(
            Mark::UnknownBeforeRaise,
            is_unknown && level == Level::ONE && first == "HSET",
        );
        self.mark_if(Mark::UnknownAfterRaise, is_unknown && level >= Level::TWO);
        self.mark_if(Mark::WrongType, reply.starts_with("-WRONGTYPE"));
        self.mark_if(Mark::CrossSlot, reply.contains("may touch only the slot"));
        self.mark_if(Mark::Restored, second == RESTORER && reply == "+OK\r\n");
        self.mark_if(Mark::ManyPendingEntries, second == PRODUCER && reply == ":1\r\n");

        if !reply.starts_with('-') && !EMPTY_REPLIES.contains(&reply) {
            self.succeeded.insert(name_of(first, second));
        }
    }

    fn note_permissions(&mut self, op: &Op, reply: &str) {
        if let Op::Restricted { .. } = op {
            self.mark_if(Mark::ScriptOfUser, reply.starts_with('*') && !reply.contains("\r\n-"));
            self.mark_if(
                Mark::CommandDeniedToUser,
                reply.to_lowercase().contains("no permissions"),
            );
            self.mark_if(Mark::UserDeleted, reply.contains("user has been deleted"));
        }
    }

    /// Notes what the state that `machine` has just restored holds.
    pub(crate) fn note_snapshot(&mut self, machine: &KvMachine) {
        self.mark_if(Mark::SnapshotWithLease, Counts::from_machine(machine).leases > 0);
        self.mark_if(Mark::SnapshotWithGarbage, machine.keyspace().has_garbage());
        self.mark_if(Mark::SnapshotWithUsers, machine.settings().users().get(b"ann").is_some());

        for key in KEYS_OF_TYPES.iter().flat_map(|keys| keys.split('|')) {
            let bytes = read(machine, &["MEMORY", "USAGE", key]).parse::<u64>();
            if bytes.is_ok_and(|bytes| bytes > LARGE_BYTES) {
                self.large_types.insert(read(machine, &["TYPE", key]));
            }
        }
    }

    fn mark_if(&mut self, mark: Mark, is_reached: bool) {
        if is_reached {
            self.reached.insert(mark);
        }
    }

    #[track_caller]
    pub(crate) fn assert_all_reached_except(&self, exceptions: &[Mark]) {
        let is_missed = |mark: &Mark| !self.reached.contains(mark) && !exceptions.contains(mark);
        let missed: Vec<_> = ALL_MARKS.into_iter().filter(is_missed).collect();
        assert!(missed.is_empty(), "the log has not reached {missed:?}");

        let small: Vec<_> =
            COLLECTION_TYPES.into_iter().filter(|name| !self.large_types.contains(*name)).collect();
        assert!(small.is_empty(), "no snapshot has had a large collection of the types {small:?}");
    }

    #[track_caller]
    pub(crate) fn assert_all_commands_succeeded(&self, vocabulary: Vocabulary) {
        let names = names_in(vocabulary.known);
        let failed: Vec<_> = names.difference(&self.succeeded).collect();
        assert!(failed.is_empty(), "these commands have never succeeded: {failed:?}");
    }
}

fn mark_of_answer(op: &Op, answer: &Answer) -> Option<Mark> {
    let mark = match (op, answer) {
        (_, Answer::Error(OpError::NeedsSlowSlot)) => Mark::NeedsSlowSlot,
        (_, Answer::Error(OpError::Deferred)) => Mark::Deferred,
        (_, Answer::Error(OpError::OutOfMemory)) => Mark::OutOfMemory,
        (_, Answer::Error(error)) if error.is_limit_of_transaction() => Mark::TransactionOverLimit,
        (_, Answer::Leased(_)) => Mark::Leased,
        (Op::Command { writes: false, .. }, Answer::Integer(_)) => Mark::Probe,
        (Op::IfUnchanged { .. }, Answer::Ok) => Mark::WatchHeld,
        (Op::IfUnchanged { .. }, Answer::Nil) => Mark::WatchBroken,
        (Op::UpdateLease { .. }, Answer::Integer(0)) => Mark::SettledTooLate,
        (Op::UpdateLease { update: LeaseUpdate::Ack, .. }, Answer::Integer(1)) => Mark::Confirmed,
        (Op::UpdateLease { .. }, Answer::Integer(1)) => Mark::HandedBack,
        _ => return None,
    };
    Some(mark)
}

/// The names of the commands in these `lists` of templates. A subcommand is named by both words, with a space between
/// them, as in `CONFIG SET`.
pub(crate) fn names_in(lists: &[&str]) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for template in lists.iter().flat_map(|templates| templates.split("; ")) {
        let mut words = template.split(' ');
        let firsts = words.next().unwrap_or_default();
        let seconds = words.next().unwrap_or_default();
        for first in firsts.split('|') {
            names.extend(seconds.split('|').map(|second| name_of(first, second)));
        }
    }
    names
}

fn name_of(first: &str, second: &str) -> String {
    if CONTAINERS.contains(&first) { format!("{first} {second}") } else { first.to_owned() }
}

/// The number or the status that a command replies, without the protocol's bytes around it.
fn read(machine: &KvMachine, words: &[&str]) -> String {
    let words = words.iter().map(|word| (*word).into()).collect();
    let op = Op::Command { db: 0, protocol: Protocol::Resp2, writes: false, words };
    let keyspace = machine.keyspace();
    match &execute::<Bytes>(Database::reading(keyspace, keyspace.clock), &[op])[0] {
        Answer::Reply(reply) => String::from_utf8_lossy(&reply[1..]).trim_end().to_owned(),
        answer => panic!("a command was answered with {answer:?}"),
    }
}
