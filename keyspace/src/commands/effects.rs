//! What the commands of one unit have done, as far as a full store asks. A *unit* is a command, a script or a
//! transaction. No value is read for that, and no name of a library is known.

use super::properties::{Flag, Group};
use super::spec::Spec;
use crate::bytes::Bytes;
use crate::keyspace::Keyspace;

/// These commands keep a collection short. Producers send them after each addition.
const TRIMS: [&str; 3] = ["ltrim", "xtrim", "zremrangebyrank"];

/// A scheduler takes its due jobs by these commands. Beside an addition they trim a sliding window.
const SWEEPS: [&str; 2] = ["zremrangebyscore", "zremrangebylex"];

/// Redis counts these commands as adding nothing, but they store a name, a deadline or a note of a delivery.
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

/// Whether `command` can make the store larger. The other writes only remove.
pub(crate) fn may_grow<H>(command: &Spec<H>) -> bool {
    command.has(Flag::DenyOom) || MOVES.contains(&command.name)
}

/// Only commands that have written count.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct Effects {
    /// Whether a command has written that may add to the data.
    pub(crate) has_added: bool,
    /// Whether one of those has named a key outside the setting `reserve-keys`, or no key.
    pub(crate) has_added_elsewhere: bool,
    /// Whether a command has written that adds no data, and yet [may grow](may_grow) the store.
    pub(crate) has_moved: bool,
    /// Whether a command has removed, moved or claimed elements of a list, a set, a sorted set or a stream.
    has_taken: bool,
    /// Whether one of the [`SWEEPS`] has removed members.
    has_swept: bool,
    /// The hash and the source of each script that was not cached before. It stays cached after a refusal.
    pub(crate) new_scripts: Vec<(String, Bytes)>,
    /// Whether the keys are compared with `reserve-keys`. Only a unit that may be refused pays for that.
    pub(crate) compares_keys: bool,
}

impl Effects {
    /// Notes that `command` has written to `keyspace`.
    pub(crate) fn note<H>(&mut self, keyspace: &Keyspace, command: &Spec<H>, arguments: &[Bytes]) {
        if command.needs_room_at(keyspace.level(), arguments) {
            return self.note_addition(keyspace, command.keys_in(arguments));
        }
        let has_elements =
            matches!(command.group, Group::List | Group::Set | Group::SortedSet | Group::Stream);
        let is_sweep = SWEEPS.contains(&command.name);
        self.has_moved |= may_grow(command);
        self.has_swept |= is_sweep;
        self.has_taken |= has_elements && !is_sweep && !TRIMS.contains(&command.name);
    }

    /// Whether the unit has done a consumer's work.
    pub(crate) fn is_of_consumer(&self) -> bool {
        self.has_taken || (self.has_swept && !self.has_added)
    }

    /// Notes a write to `keys` that may have added to them.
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
