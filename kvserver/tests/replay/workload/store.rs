//! Applies the encoded entries of a seeded log, and writes the transcript.
//!
//! From feature level 3 on, the transcript also records the charged costs after each entry, and the digest of the state
//! at each restart.

use oarlock_keyspace::Charges;
use oarlock_kvserver::sharding::Maintenance;
use oarlock_kvserver::{ApplyResult, KvMachine, KvReply, Level, Op, Request};
use oarlock_rpc::codec;
use siphasher::sip::SipHasher13;

use super::marks::{Counts, Marks};
use crate::groups::routing_of;
use crate::transcript::Transcript;
use crate::twin::{Twin, digest_of};

/// The store takes a snapshot, and restarts from it, after every so many entries.
const SNAPSHOT_INTERVAL: u64 = 100;

pub(crate) struct Store {
    machine: KvMachine,
    /// Another replica, whose state must have the same digest before and after each restart.
    pub(crate) twin: Option<Twin>,
    /// The index of the last entry.
    index: u64,
    transcript: Transcript,
    pub(crate) marks: Marks,
}

impl Store {
    pub(crate) fn new(machine: KvMachine, twin: Option<Twin>) -> Self {
        Self { machine, twin, index: 0, transcript: Transcript::default(), marks: Marks::default() }
    }

    pub(crate) fn level(&self) -> Level {
        self.machine.level()
    }

    /// The index of the last entry.
    pub(crate) fn index(&self) -> u64 {
        self.index
    }

    pub(crate) fn machine(&self) -> &KvMachine {
        &self.machine
    }

    /// Applies `request` as the next entry.
    pub(crate) fn apply(&mut self, request: &Request) -> ApplyResult {
        self.transcript.note_bytes("request", &codec::encode(request).unwrap());
        for op in request.ops.iter().filter(|op| op.words().is_some()) {
            self.transcript.note(&routing_of(op, self.machine.level()));
        }

        let before = Counts::from_machine(&self.machine);
        let result = self.apply_to_replicas(|machine, index| apply(machine, index, request));
        self.marks.note_entry(request, &result, before, Counts::from_machine(&self.machine));
        self.restart_if_due();
        result
    }

    /// Applies `maintenance` as the next entry.
    pub(crate) fn apply_maintenance(&mut self, maintenance: &Maintenance) -> ApplyResult {
        let entry = codec::encode(maintenance).unwrap();
        self.transcript.note_bytes("upkeep", &entry);

        let entry = entry.into();
        let result =
            self.apply_to_replicas(|machine, index| machine.apply_entry_at(index, &entry).unwrap());
        self.restart_if_due();
        result
    }

    /// Lets each replica `apply` the next entry, and notes the result.
    fn apply_to_replicas(
        &mut self,
        apply: impl Fn(&mut KvMachine, u64) -> ApplyResult,
    ) -> ApplyResult {
        self.index += 1;
        let result = apply(&mut self.machine, self.index);
        if let Some(twin) = &mut self.twin {
            assert_eq!(apply(&mut twin.machine, self.index), result);
            twin.maintain_snapshots(self.index);
        }

        let reply = result.clone().map_or_else(KvReply::Refused, KvReply::Answers);
        self.transcript.note_bytes("reply", &codec::encode(&reply).unwrap());
        if self.level() >= Level::THREE {
            self.note_charges();
        }
        result
    }

    fn note_charges(&mut self) {
        let Charges { steps, bytes, script_steps, steps_max, bytes_max, answer_bytes_left } =
            self.machine.keyspace().charges;
        self.transcript.note(&format!(
            "charged {steps} of {steps_max} steps, {bytes} of {bytes_max} bytes, \
             {script_steps} steps of scripts; {answer_bytes_left} bytes left for answers"
        ));
    }

    /// The digest of the transcript, which ends with the last state.
    pub(crate) fn digest(mut self) -> u32 {
        self.restart();
        self.transcript.digest()
    }

    fn restart_if_due(&mut self) {
        if self.index.is_multiple_of(SNAPSHOT_INTERVAL) {
            self.restart();
        }
    }

    /// Takes a snapshot, notes it, and goes on from it.
    pub(crate) fn restart(&mut self) {
        self.compare_with_twin();
        let snapshot = self.machine.to_bytes();
        self.transcript.note_state(&snapshot);
        if self.level() >= Level::THREE {
            // Hash the snapshot with `SipHasher13`. The transcript's CRC alone would miss a change in bytes that are
            // followed by their own CRC.
            let hash = SipHasher13::new().hash(&snapshot);
            self.transcript
                .note(&format!("snapshot {hash:016x}, digest {}", digest_of(&mut self.machine)));
        }
        self.machine.replace_by(&snapshot).unwrap();
        self.marks.note_snapshot(&self.machine);
        self.compare_with_twin();
    }

    fn compare_with_twin(&mut self) {
        if let Some(twin) = &mut self.twin {
            let index = self.index;
            assert_eq!(digest_of(&mut self.machine), digest_of(&mut twin.machine), "entry {index}");
        }
    }
}

fn apply(machine: &mut KvMachine, index: u64, request: &Request) -> ApplyResult {
    let is_routed = machine.keyspace().sharding().is_on && request.seq != 0;
    if !is_routed {
        let entry = codec::encode(request).unwrap().into();
        return machine.apply_entry_at(index, &entry).unwrap();
    }

    // The store is one of several groups. Do what a real shard state does with a client's operations: advance the
    // clock, and execute them without the session table.
    let [ops @ .., Op::Timestamp(timestamp)] = &request.ops[..] else {
        panic!("{request:?} has no timestamp");
    };
    apply(machine, index, &Request::tick(**timestamp))?;
    Ok(machine.execute_at(index, ops))
}
