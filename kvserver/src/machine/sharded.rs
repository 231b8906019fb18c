//! What a sharded group needs of the store that it is built around: the keys of database 0 by slot, writes without
//! the store's sessions, room in its snapshots, and a gate before a server's store.

use std::fmt::Debug;
use std::ops::Range;
use std::panic::{RefUnwindSafe, UnwindSafe};

use oarlock_keyspace::clock::Clock;
use oarlock_keyspace::key::{DATABASES, Key, Place, slot_begin, space_begin};
use oarlock_keyspace::{Answer, Answers, Bytes, Database, Op, OpError, Sharding, commands};

use super::KvMachine;
use crate::machine::snapshot;

impl KvMachine {
    /// The value of `key` in database 0.
    pub fn value(&self, key: &[u8]) -> Option<&[u8]> {
        self.data.get(&Key::new(0, key, None)).map(|value| value.bytes)
    }

    /// The keys and values of `slots` in database 0, in an order that is the same at every peer; with `after`, those
    /// behind that key.
    pub fn records<'a>(
        &'a self,
        slots: Range<u16>,
        after: Option<&'a [u8]>,
    ) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let (begin, end) = (slot_begin(0, slots.start), slot_begin(0, slots.end));
        let after = after.map(|key| Place::of(0, key));
        // With deletions, so that those of later slots are not gone through.
        let writes =
            self.data.tree.writes_from(after.map_or(begin, |after| after.position.max(begin)));
        writes
            .take_while(move |record| record.place.position < end.min(space_begin(1)))
            .skip_while(move |record| Some(record.place) <= after)
            .filter_map(|record| {
                let value = record.value.filter(|value| self.data.is_alive(value))?;
                Some((record.place.key, value.bytes))
            })
    }

    /// Executes `ops` for the entry at `index`. The caller sees to it that a request is executed once.
    #[doc(hidden)]
    pub fn execute_at(&mut self, index: u64, ops: &[Op]) -> Answers {
        let answers = commands::execute(Database::writing(&mut self.data, index, None), ops);
        self.publish();
        answers
    }

    /// The annex of the snapshot that the state was restored from.
    #[doc(hidden)]
    pub fn annex(&self) -> &[u8] {
        &self.annex
    }

    /// Sets the annex of the next snapshots.
    #[doc(hidden)]
    pub fn set_annex(&mut self, annex: Vec<u8>) {
        self.annex = annex;
    }

    /// [`to_bytes`](Self::to_bytes), with another annex.
    #[doc(hidden)]
    pub fn to_bytes_with(&self, annex: &[u8]) -> Vec<u8> {
        snapshot::encode(&self.sessions, &self.data, annex)
    }
}

/// What makes a [`KvServer`](crate::KvServer) one of several groups. It is part of the replicated state.
pub trait Gate: Debug + Send + Sync + UnwindSafe + RefUnwindSafe {
    /// Applies the `call` of an [`Op::Sharded`] at `index`.
    fn apply(&mut self, store: &mut KvMachine, index: u64, call: &[u8]) -> Answer;
    /// Answers a call that only reads; `read` answers operations.
    fn read(&self, store: &KvMachine, read: &dyn Fn(&[Op]) -> Answers, call: &[u8]) -> Answer;
    /// These keys were written, or removed after they had expired.
    fn note(&mut self, keys: &[Bytes]);
    /// What the store is to know now.
    fn sharding(&self) -> Sharding;
    /// The state, for the annex of a snapshot.
    fn annex(&self) -> Vec<u8>;
    /// Replaces the state by that of an annex.
    fn restore(&mut self, annex: &[u8]) -> Result<(), String>;
}

#[doc(hidden)]
impl KvMachine {
    /// Puts `gate` before this new store.
    pub fn set_gate(&mut self, gate: Box<dyn Gate>) {
        self.data.sharding = gate.sharding();
        self.gate = Some(gate);
    }

    /// The annex of a snapshot that is taken now.
    pub fn current_annex(&self) -> Vec<u8> {
        self.gate.as_ref().map_or_else(|| self.annex.clone(), |gate| gate.annex())
    }

    /// The milliseconds that `key` has to live, rounded up, if it expires.
    pub fn millis_left(&self, key: &[u8]) -> Option<u64> {
        let key = self.data.has_deadlines(0).then(|| Key::new(0, key, None))?;
        Some((self.data.get(&key)?.deadline? - self.data.clock.millis()).saturating_add(1))
    }

    /// Whether the stamp of the entry that is being applied may have left expired keys unremoved.
    pub fn has_unswept_keys(&self) -> bool {
        self.data.is_sweep_cut_short
    }

    /// The first database but 0 that holds keys.
    pub fn other_database(&self) -> Option<u8> {
        let totals = self.data.tree.totals();
        (1..DATABASES).find(|db| totals[*db].len > 0)
    }

    /// Has transactions fail that watch keys of `slots`, and numbers further watches from `first` at least.
    pub fn reset_watches(&mut self, slots: Range<u16>, first: u64) {
        self.data.watches.reset(slot_begin(0, slots.start)..slot_begin(0, slots.end), first);
    }
}

impl KvMachine {
    /// The answers to a write, if they are the gate's affair.
    pub(super) fn apply_at_gate<B: AsRef<[u8]>>(
        &mut self,
        index: u64,
        ops: &[Op<B>],
    ) -> Option<Answers> {
        let [Op::Sharded { call, .. }] = ops else { return self.turn_away(index, ops) };
        let mut gate = self.gate.take()?;
        let answer = gate.apply(self, index, call.as_ref());
        self.set_gate(gate);
        self.note_written();
        Some(vec![answer].into())
    }

    /// Answers reads, at the time of `clock`.
    pub(super) fn read_through_gate(&self, ops: &[Op], clock: Clock) -> Answers {
        let read = |ops: &[Op]| commands::execute(Database::reading(&self.data, clock), ops);
        match (ops, &self.gate) {
            ([Op::Sharded { call, .. }], Some(gate)) => vec![gate.read(self, &read, call)].into(),
            _ => self.turn_away(0, ops).unwrap_or_else(|| read(ops)),
        }
    }

    /// One of several groups executes only what was routed to it. The index tells a write from all others.
    fn turn_away<B>(&self, index: u64, ops: &[Op<B>]) -> Option<Answers> {
        let answers =
            || vec![Answer::Error(OpError::NotRouted), Answer::Integer(index.cast_signed())];
        (self.data.sharding.is_on && !ops.is_empty()).then(|| answers().into())
    }

    pub(super) fn note_written(&mut self) {
        if let Some(gate) = &mut self.gate {
            gate.note(&std::mem::take(&mut self.data.written));
        }
    }
}
