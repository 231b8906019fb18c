//! Records which keys a log entry has written, so that a node can wake the clients that are blocked on them.
//!
//! A write that cannot unblock any client may be omitted. These records are not part of the replicated state.

pub(crate) mod changes;
pub(crate) mod script_calls;

use std::collections::BTreeSet;
use std::mem;

use self::changes::{Change, Changes};
use self::script_calls::ScriptCalls;
use crate::key::{DATABASES, Key, Kind, Value};

/// How much capacity a group has left for leases. A lease keeps a popped element until its client has received it.
///
/// The variants say which pops may still record a lease: none, only small ones, or any. They are ordered from least to
/// most capacity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LeaseCapacity {
    None,
    Small,
    #[default]
    Any,
}

/// What has happened to the keys since the last [`reset`](Self::reset).
#[derive(Debug, Default)]
pub struct Activity {
    /// Whether activity is recorded. If it is, the owner of the keyspace must call `reset` regularly.
    pub is_on: bool,
    /// The changes for client-side caching, which are enabled separately.
    pub changes: Changes,
    /// The script calls for `MONITOR`, which are also enabled separately.
    pub script_calls: ScriptCalls,
    positions: Vec<u64>,
    /// The subset of `positions` on which clients may be blocked.
    awaitable: Vec<u64>,
    has_flushed: bool,
    has_events: bool,
    /// The positions (`Key::position`) of the keys on which a blocking pop was refused, because the group had no
    /// capacity for another lease on popped elements.
    refused: BTreeSet<u64>,
    /// The lowest capacity at which one of these pops was refused.
    capacity_at_refusal: LeaseCapacity,
}

impl Activity {
    /// The [positions](crate::commands::AwaitedKey::position) of the keys that were written or
    /// deleted, in order and each once. A write that was rolled back may be among them.
    pub fn positions(&mut self) -> &[u64] {
        self.positions.sort_unstable();
        self.positions.dedup();
        &self.positions
    }

    /// Like [`positions`](Self::positions), but only for lists, sorted sets and streams, including deleted streams. A
    /// position may be repeated.
    pub fn awaitable_positions(&self) -> &[u64] {
        &self.awaitable
    }

    /// Whether a database was flushed. Its keys are not among the positions.
    pub fn has_flushed(&self) -> bool {
        self.has_flushed
    }

    /// Whether a write may have unblocked a client: it created a list or a sorted set, or changed a stream.
    pub fn has_events(&self) -> bool {
        self.has_events
    }

    /// Clears the recorded activity, except for the pops that wait for lease capacity, `changes` and `script_calls`.
    pub fn reset(&mut self) {
        self.positions.clear();
        self.awaitable.clear();
        self.has_flushed = false;
        self.has_events = false;
    }

    /// Records that `key` gets `value`, or is deleted.
    pub(crate) fn note_write(&mut self, key: &Key, value: Option<&Value>) {
        self.changes.note_write(key);
        if self.is_on {
            self.positions.push(key.position());
            self.has_events |= value.is_some_and(|value| value.kind == Kind::Stream);
        }
        if value.is_some_and(|it| matches!(it.kind, Kind::List | Kind::SortedSet | Kind::Stream)) {
            self.note_awaitable(key);
        }
    }

    /// Records that clients may wait for the written `key`.
    pub(crate) fn note_awaitable(&mut self, key: &Key) {
        if self.is_on && self.awaitable.last() != Some(&key.position()) {
            self.awaitable.push(key.position());
        }
    }

    /// Records that a key gets an entirely new `value`, as opposed to a change to an existing collection.
    pub(crate) fn note_new_value(&mut self, value: Option<&Value>) {
        self.has_events |= value.is_some_and(|it| matches!(it.kind, Kind::List | Kind::SortedSet));
    }

    /// Records that a pop of the keys at `positions` was refused. A pop must record a lease on the elements that it
    /// takes, and the group's remaining `capacity` for leases was too small for that.
    pub(crate) fn note_refusal(
        &mut self,
        positions: impl Iterator<Item = u64>,
        capacity: LeaseCapacity,
    ) {
        if self.is_on {
            self.refused.extend(positions);
            self.capacity_at_refusal = self.capacity_at_refusal.min(capacity);
        }
    }

    pub(crate) fn has_refusals(&self) -> bool {
        !self.refused.is_empty()
    }

    /// Wakes the clients whose pops were refused for lack of lease capacity, if the capacity has grown.
    ///
    /// `capacity` is the current capacity. If it exceeds the lowest capacity at which a pop was refused, the keys of
    /// all refused pops are reported as written, so that their clients try again.
    pub(crate) fn note_capacity(&mut self, capacity: LeaseCapacity) {
        if capacity > self.capacity_at_refusal {
            self.awaitable.extend(&self.refused);
            self.positions.extend(mem::take(&mut self.refused));
            self.capacity_at_refusal = LeaseCapacity::Any;
            self.has_events = true;
        }
    }

    pub(crate) fn note_flush(&mut self, space: u8) {
        if space < DATABASES {
            self.changes.note(Change::Everything);
        }
        self.has_flushed = true;
    }
}
