//! Enforces the store's size limit on a *unit*: a command, a script or a transaction.
//!
//! The unit is executed first, and the sizes before and after are compared, which requires reading no value. A unit
//! that has not made the data larger always succeeds. Otherwise the data must stay within the limit, plus the part of
//! the reserve that the unit's [`Claim`] allows, or the unit is rolled back. Pops and deletions are never checked, so
//! they always work in a full store.

use crate::bytes::Bytes;
use crate::commands::effects::{Effects, may_grow};
use crate::commands::{Context, DataCommand, Group, scripting};
use crate::keyspace::Savepoint;
use crate::keyspace::fullness::{Claim, Fullness, Sizes};
use crate::operation::{Op, OpError};

/// The most that the store keeps for an argument besides its bytes, as for a member of a sorted set.
const ARGUMENT_OVERHEAD_BYTES: u64 = 32;

/// The store may keep an argument this often: a key stands in its record, and in those of its deadlines.
const ARGUMENT_COPIES_MAX: u64 = 3;

/// A unit that is being executed, and may be rolled back for lack of room.
#[must_use = "a probation has a savepoint"]
pub(super) struct Probation {
    fullness: Fullness,
    before: Sizes,
    savepoint: Option<Savepoint>,
}

impl Probation {
    /// Prepares `context` for `unit`. Returns `None` if the unit stands whatever it does.
    pub(super) fn begin<B: AsRef<[u8]>>(context: &mut Context<'_>, unit: &[Op<B>]) -> Option<Self> {
        context.data.padding_room = None;
        let keyspace = context.data.writable()?;
        let fullness = keyspace.fullness();
        context.effects = keyspace.is_limited().then(Effects::default);

        let fullness = fullness?;
        let before = context.data.keyspace().sizes();
        let room = fullness.room_of_producers(before);
        let growth_max =
            unit.iter().map(|op| growth_bytes_max(context, op)).fold(0, u64::saturating_add);

        // A savepoint would make each change of a long string copy it. Only its padding can exceed its arguments.
        let is_safe = growth_max == 0 || (unit.len() == 1 && growth_max <= room.0);
        if is_safe {
            context.data.padding_room = Some(room);
            return None;
        }
        context.effects.as_mut()?.compares_keys = true;
        Some(Self { fullness, before, savepoint: context.data.begin() })
    }

    /// Lets `unit` stand, or rolls it back and returns its error.
    pub(super) fn end<B: AsRef<[u8]>>(
        self,
        context: &mut Context<'_>,
        unit: &[Op<B>],
    ) -> Option<OpError> {
        let claim = claim_of(context, unit);
        let written_chunks = context.data.garbage_work;
        let keyspace = context.data.keyspace_mut();
        let Some(error) = claim
            .and_then(|claim| keyspace.refusal(self.fullness, claim, self.before, written_chunks))
        else {
            context.data.commit(self.savepoint);
            return None;
        };

        context.data.roll_back(self.savepoint);
        for (hash, source) in context.effects.take().unwrap_or_default().new_scripts {
            scripting::keep_evaluated(&mut context.data, &hash, &source);
        }
        // A clerk of an earlier release knows only one of the errors.
        Some(if context.is_of_front_end { error } else { OpError::OutOfMemory })
    }
}

/// The most bytes that `op` can add to the store, apart from the padding of a string.
fn growth_bytes_max<B: AsRef<[u8]>>(context: &Context<'_>, op: &Op<B>) -> u64 {
    let kept_bytes_of = |len: usize| ARGUMENT_COPIES_MAX * (len as u64 + ARGUMENT_OVERHEAD_BYTES);
    let Some((command, arguments)) = context.command_of(op) else {
        return op.added_lens().map(kept_bytes_of).sum();
    };

    if command.group == Group::Scripting {
        u64::MAX
    } else if !may_grow(command) {
        0
    } else if adds_more_than_its_arguments(command, &arguments) {
        u64::MAX
    } else {
        arguments.iter().map(|argument| kept_bytes_of(argument.len())).sum()
    }
}

/// Whether the command may copy from another key, unpack a payload, or note what it reads of a stream.
fn adds_more_than_its_arguments(command: &DataCommand, arguments: &[Bytes]) -> bool {
    command.keys_in(arguments).nth(1).is_some()
        || command.name.starts_with("restore")
        || matches!(command.name, "move" | "xautoclaim" | "xreadgroup")
}

/// `None` if the unit has only removed.
fn claim_of<B: AsRef<[u8]>>(context: &Context<'_>, unit: &[Op<B>]) -> Option<Claim> {
    let effects = context.effects.as_ref()?;
    if !effects.has_added {
        return effects.has_moved.then_some(Claim::Mover);
    }

    let allows_oom = |op| {
        context.command_of(op).is_some_and(|(command, arguments)| {
            scripting::allows_oom(&context.data, command, &arguments)
        })
    };
    let is_on_listed_keys = !effects.has_added_elsewhere;
    // Deleted data must stop counting at once, and the size of the garbage is not known.
    let may_be_garbage = context.data.keyspace().has_garbage();

    Some(if effects.is_of_consumer() {
        Claim::Taker
    } else if context.client.is_consumer
        || is_on_listed_keys
        || may_be_garbage
        || unit.iter().any(allows_oom)
    {
        Claim::Consumer
    } else {
        Claim::Producer
    })
}

#[cfg(all(test, feature = "scripts"))]
mod tests;
