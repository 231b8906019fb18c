//! A reference model of the key-value service: invariants 5, 17 to 20, and 46.
//!
//! The model executes every committed request once and in order, and keeps every version of every
//! key. It shares no code with the store or its session table.

use std::collections::BTreeMap;

use oarlock_kvserver::{Answer, Answers, ApplyResult, ClientId, Level, Op, Request};
use oarlock_raft::{Index, PeerId};
use oarlock_rpc::codec;

use super::levels::{PROBE_CLIENT, expected_answers};
use super::locks::LOCK_CLIENT;
use super::queues::QUEUE_CLIENT;
use crate::cluster::state::store::AppliedCommand;
use crate::engine::fingerprint::add_bytes;
use crate::engine::invariant::{Checks, Invariant};

/// A command as the first peer applied it.
#[derive(Debug)]
struct FirstApplication {
    /// The fingerprint of the entry's term and request.
    command_fingerprint: u64,
    outcome: ApplyResult,
    state_fingerprint: Option<u64>,
}

/// The value of a key from the write at `index` on.
#[derive(Debug)]
struct Version {
    index: Index,
    value: Vec<u8>,
}

#[derive(Debug, Default)]
pub(crate) struct Oracle {
    applied: BTreeMap<Index, FirstApplication>,
    /// The versions of each key, oldest first.
    versions: BTreeMap<Vec<u8>, Vec<Version>>,
    /// The requests that have been executed, keyed by client and sequence number. The value is the log index at which
    /// the request was executed, and its results.
    executed: BTreeMap<(ClientId, u64), (Index, Answers)>,
    /// How many entries repeated a request that was already executed.
    pub(crate) duplicate_count: u64,
    /// The level that the committed entries have set.
    pub(crate) level: Level,
    /// The number of probes (requests whose result depends on the feature level) that were executed at level 1, and the
    /// number at higher levels.
    pub(crate) probe_counts: [u64; 2],
}

impl Oracle {
    /// Checks the result of a command that `peer` has applied. If `peer` is the first to apply it, the result is
    /// compared with the model's. Otherwise it is compared with the result of the first peer.
    pub(crate) fn check_applied(
        &mut self,
        peer: PeerId,
        command: &AppliedCommand,
        checks: &mut Checks,
    ) {
        let AppliedCommand { id, request, outcome, state_fingerprint, .. } = command;
        let index = id.index;
        let encoded = codec::encode(request).expect("the request came from the log");
        let command_fingerprint = add_bytes(id.term, &encoded);

        if self.applied.last_key_value().is_none_or(|(&last_index, _)| index > last_index) {
            self.execute(peer, command, checks);
            let first = FirstApplication {
                command_fingerprint,
                outcome: outcome.clone(),
                state_fingerprint: *state_fingerprint,
            };
            self.applied.insert(index, first);
            return;
        }

        let first = self.applied.get(&index);
        let is_same = first.is_some_and(|first| first.command_fingerprint == command_fingerprint);
        checks.require(Invariant::StateMachineSafety, is_same, || {
            format!("S{peer} applies a different command at {index} than another peer")
        });
        let Some(first) = first else { return };
        checks.require(Invariant::ExactlyOnce, first.outcome == *outcome, || {
            format!("at {index} S{peer} answers {outcome:?}, another peer {:?}", first.outcome)
        });
        checks.require(
            Invariant::StatesEqual,
            first.state_fingerprint == *state_fingerprint,
            || format!("the state of S{peer} at {index} differs from another peer's"),
        );
    }

    /// Checks a command that `peer` applies after a restart or a snapshot, against its first
    /// execution.
    pub(crate) fn check_replay(&self, peer: PeerId, command: &AppliedCommand, checks: &mut Checks) {
        let AppliedCommand { id, outcome, state_fingerprint, .. } = command;
        let Some(first) = self.applied.get(&id.index).filter(|_| command.is_replay) else { return };
        checks.require(Invariant::ReplayGivesAnswers, first.outcome == *outcome, || {
            format!("S{peer} replays {id} to {outcome:?}, but {:?} was answered", first.outcome)
        });
        let is_same_state = first.state_fingerprint == *state_fingerprint;
        checks.require(Invariant::ReplayGivesAnswers, is_same_state, || {
            format!("S{peer} replays {id} to another state")
        });
    }

    fn execute(&mut self, peer: PeerId, command: &AppliedCommand, checks: &mut Checks) {
        let Request { client, seq, ops, .. } = &command.request;
        let index = command.id.index;
        let Ok(answers) = &command.outcome else { return };
        if let [Op::RaiseLevel { level, .. }] = ops[..] {
            self.level = self.level.max(level);
        }
        if *client == PROBE_CLIENT {
            self.probe_counts[usize::from(self.level > Level::ONE)] += 1;
            let expected = expected_answers(&command.request, self.level);
            return checks.require(
                Invariant::ReplayGivesAnswers,
                expected[..] == answers[..],
                || {
                    format!(
                        "at {index} S{peer} answers {answers:?}; level {} gives {expected:?}",
                        self.level
                    )
                },
            );
        }
        // The model executes only the clerks' requests. Entries that advance the clock (sequence number 0) and lock
        // requests are checked in `locks.rs`, and queue requests in `queues.rs`.
        if *seq == 0 || *client == LOCK_CLIENT || *client == QUEUE_CLIENT {
            return;
        }

        if let Some((first_index, first_answers)) = self.executed.get(&(*client, *seq)) {
            self.duplicate_count += 1;
            return checks.require(Invariant::ExactlyOnce, first_answers == answers, || {
                format!(
                    "request {seq} of {client} got {first_answers:?} at {first_index}, but S{peer} \
                     answers its duplicate at {index} with {answers:?}"
                )
            });
        }

        let writes = ops.iter().filter(|op| !matches!(op, Op::Timestamp(_) | Op::Batch(_)));
        let expected: Vec<Answer> = writes.map(|op| self.write(index, op)).collect();
        checks.require(Invariant::ExactlyOnce, expected[..] == answers[..], || {
            format!("at {index} S{peer} answers {answers:?} instead of {expected:?}")
        });
        self.executed.insert((*client, *seq), (index, answers.clone()));
    }

    fn write(&mut self, index: Index, op: &Op) -> Answer {
        let (key, value, answer) = match op {
            Op::Put { key, value } => (key, value.to_vec(), Answer::Ok),
            Op::Append { key, value: suffix } => {
                let value = [self.value(key), suffix].concat();
                let length = i64::try_from(value.len()).expect("the value is short");
                (key, value, Answer::Integer(length))
            }
            other => unreachable!("no clerk writes {other:?}"),
        };
        self.versions.entry(key.to_vec()).or_default().push(Version { index, value });
        answer
    }

    /// Checks the `answers` that a clerk got for a write. `observed` is the highest log index whose effect any clerk
    /// had seen when the write was issued, so the write must take effect after it. Returns the index at which the write
    /// took effect.
    pub(crate) fn check_write(
        &self,
        (client, seq): (ClientId, u64),
        answers: &Answers,
        observed: Index,
        checks: &mut Checks,
    ) -> Index {
        let executed = self.executed.get(&(client, seq));
        let is_right =
            executed.is_some_and(|(index, expected)| *index > observed && expected == answers);
        checks.require(Invariant::WritesLinearizable, is_right, || {
            format!(
                "request {seq} of {client}, issued after index {observed}, gets {answers:?}; the \
                 model has {executed:?}"
            )
        });
        executed.map_or(observed, |(index, _)| *index)
    }

    /// Checks the value `found` that a read of `key` has returned. `observed` is the highest log index whose effect any
    /// clerk had seen when the read was issued, so the value must not be older than that. Returns the highest index
    /// that the clerks have seen, including this read.
    pub(crate) fn check_read(
        &self,
        key: &[u8],
        found: &[u8],
        observed: Index,
        checks: &mut Checks,
    ) -> Index {
        // The read may return the version that was current at `observed`, or any later one.
        let versions = self.versions.get(key).map_or(&[][..], Vec::as_slice);
        let (earlier, later) =
            versions.split_at(versions.partition_point(|version| version.index <= observed));
        let value_at_observed = earlier.last().map_or(&[][..], |version| &version.value);
        let index = if found == value_at_observed {
            Some(observed)
        } else {
            later.iter().find(|version| version.value == found).map(|version| version.index)
        };

        checks.require(Invariant::ReadsLinearizable, index.is_some(), || {
            format!(
                "a read of {} finds \"{}\", but clerks had observed index {observed}, where the \
                 value was \"{}\"",
                key.escape_ascii(),
                found.escape_ascii(),
                value_at_observed.escape_ascii(),
            )
        });
        index.unwrap_or(observed)
    }

    /// The current value of `key`; empty if the key was never written.
    pub(crate) fn value(&self, key: &[u8]) -> &[u8] {
        let latest = self.versions.get(key).and_then(|versions| versions.last());
        latest.map_or(&[], |version| &version.value)
    }
}
