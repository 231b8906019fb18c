//! Applies the encoded entries of the log of level 2, and writes the transcript.

use oarlock_kvserver::{ApplyResult, KvMachine, KvReply, Level, Op, Request};
use oarlock_rpc::codec;

use super::marks::{Counts, Marks};
use crate::groups::routing_of;
use crate::transcript::Transcript;

/// The store takes a snapshot, and restarts from it, after every so many entries.
const SNAPSHOT_INTERVAL: u64 = 100;

pub(super) struct Store {
    machine: KvMachine,
    /// The index of the last entry.
    index: u64,
    transcript: Transcript,
    pub(super) marks: Marks,
}

impl Store {
    pub(super) fn new(machine: KvMachine) -> Self {
        Self { machine, index: 0, transcript: Transcript::default(), marks: Marks::default() }
    }

    pub(super) fn level(&self) -> Level {
        self.machine.level()
    }

    /// Applies `request` as the next entry.
    pub(super) fn apply(&mut self, request: &Request) -> ApplyResult {
        self.index += 1;
        self.transcript.note_bytes("request", &codec::encode(request).unwrap());
        for op in request.ops.iter().filter(|op| op.words().is_some()) {
            self.transcript.note(&routing_of(op, self.machine.level()));
        }

        let before = Counts::of(&self.machine);
        let result = if self.is_routed(request) {
            self.apply_routed(request)
        } else {
            self.apply_encoded(request)
        };
        let reply = result.clone().map_or_else(KvReply::Refused, KvReply::Answers);
        self.transcript.note_bytes("reply", &codec::encode(&reply).unwrap());
        self.marks.note_entry(request, &result, before, Counts::of(&self.machine));

        if self.index.is_multiple_of(SNAPSHOT_INTERVAL) {
            self.restart();
        }
        result
    }

    /// The digest of the transcript, which ends with the last state.
    pub(super) fn digest(mut self) -> u32 {
        self.restart();
        self.transcript.digest()
    }

    fn apply_encoded(&mut self, request: &Request) -> ApplyResult {
        let entry = codec::encode(request).unwrap().into();
        self.machine.apply_entry_at(self.index, &entry).unwrap()
    }

    /// Whether the store is one of several groups, and `request` is a client's.
    fn is_routed(&self, request: &Request) -> bool {
        self.machine.keyspace().sharding().is_on && request.seq != 0
    }

    /// Does what the shard state does with operations on the slots of its group.
    fn apply_routed(&mut self, request: &Request) -> ApplyResult {
        let [ops @ .., Op::Stamp(stamp)] = &request.ops[..] else {
            panic!("{request:?} has no stamp");
        };
        self.apply_encoded(&Request::tick(**stamp))?;
        Ok(self.machine.execute_at(self.index, ops))
    }

    fn restart(&mut self) {
        let snapshot = self.machine.to_bytes();
        self.transcript.note_state(&snapshot);
        self.machine.replace_by(&snapshot).unwrap();
        self.marks.note_snapshot(&self.machine);
    }
}
