//! Records what kinds of write a *unit* (a command, script or transaction) has made. A store that is over its size
//! limit uses this record to decide whether to keep the unit's writes or to reject the unit.
//!
//! The aim is to distinguish queue consumers from producers: consumers must keep working, so that the queues can drain.
//! The classification looks only at the commands and their keys. It reads no values, and does not recognise particular
//! client libraries.

use super::properties::{Flag, Group};
use super::spec::Spec;
use crate::bytes::Bytes;
use crate::keyspace::Keyspace;

/// Commands that cap a collection's length. They remove elements, but producers send them after each addition, so they
/// are not evidence that the sender is a queue consumer.
const TRIMS: [&str; 3] = ["ltrim", "xtrim", "zremrangebyrank"];

/// Commands that remove a range from a sorted set. A job scheduler uses them to take its due jobs, so they normally
/// mark the unit as a queue consumer.
///
/// If the same unit also adds data, it is assumed to be trimming a sliding window, and does not count as a consumer.
const SWEEPS: [&str; 2] = ["zremrangebyscore", "zremrangebylex"];

/// Commands that can make the store larger although Redis does not flag them as `denyoom`. They may store a new key
/// name, an expiry time or a stream's pending entry.
const MOVES: [&str; 13] = [
    "expire",
    "expireat",
    "getex",
    "hgetex",
    "move",
    "pexpire",
    "pexpireat",
    "rename",
    "renamenx",
    "smove",
    "xautoclaim",
    "xclaim",
    "xreadgroup",
];

/// Whether `command` can make the store larger. All other writes only remove data.
pub(crate) fn may_grow<H>(command: &Spec<H>) -> bool {
    command.has(Flag::DenyOom) || MOVES.contains(&command.name)
}

/// The kinds of write that one unit has made. A command that changed nothing is not recorded.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct Effects {
    /// Whether the unit has made a write that may add data. A write counts if `Spec::needs_room_at` is true for its
    /// command, which normally means that the command has Redis's `denyoom` flag.
    pub(crate) has_added: bool,
    /// Whether a command that adds data has used a key that is not covered by the setting `reserve-keys`, or has named
    /// no key at all.
    pub(crate) has_added_elsewhere: bool,
    /// Whether the unit has added anything other than elements of a list, a set, a sorted set or a stream.
    pub(crate) has_added_non_elements: bool,
    /// Whether a command such as `RENAME` or `EXPIRE` has written. Such a command does not count as adding data, but
    /// [may grow](may_grow) the store anyway.
    pub(crate) has_moved: bool,
    /// Whether a command has removed, moved or claimed elements of a list, a set, a sorted set or a stream.
    has_taken: bool,
    /// Whether one of the [`SWEEPS`] has removed members.
    has_swept: bool,
    /// The hash and source of each newly cached script. These scripts stay cached even if the unit is rejected.
    pub(crate) new_scripts: Vec<(String, Bytes)>,
    /// Whether to compute `has_added_elsewhere`, which requires matching each key against the setting `reserve-keys`.
    /// To save that work, this is true only if the store may reject the unit for lack of space.
    pub(crate) compares_keys: bool,
}

impl Effects {
    /// Records that `command` has written to `keyspace`.
    pub(crate) fn note<H>(&mut self, keyspace: &Keyspace, command: &Spec<H>, arguments: &[Bytes]) {
        let has_elements =
            matches!(command.group, Group::List | Group::Set | Group::SortedSet | Group::Stream);
        if command.needs_room_at(keyspace.level(), arguments) {
            self.has_added_non_elements |= !has_elements;
            return self.note_addition(keyspace, command.keys_in(arguments));
        }
        let is_sweep = SWEEPS.contains(&command.name);
        self.has_moved |= may_grow(command);
        self.has_swept |= is_sweep;
        self.has_taken |= has_elements && !is_sweep && !TRIMS.contains(&command.name);
    }

    /// Whether the unit behaved like a queue consumer: it took elements, or removed a range without adding data.
    pub(crate) fn acts_as_consumer(&self) -> bool {
        self.has_taken || (self.has_swept && !self.has_added)
    }

    /// Records a write that may have added data to `keys`.
    pub(crate) fn note_addition(
        &mut self,
        keyspace: &Keyspace,
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) {
        self.has_added = true;
        if self.compares_keys && !self.has_added_elsewhere {
            let listed = keyspace.settings().reserve_keys();
            let mut keys = keys.into_iter().peekable();
            self.has_added_elsewhere =
                keys.peek().is_none() || !keys.all(|key| listed.contains(key.as_ref()));
        }
    }
}
