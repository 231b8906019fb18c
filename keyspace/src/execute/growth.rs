//! Enforces the store's size limit on a *unit*: a command, a script or a transaction.
//!
//! The unit is executed first, and the sizes before and after are compared, which requires reading no value. If the
//! unit has made the data larger, the data must stay within the limit, plus the part of the reserve that the unit's
//! [`WriterRole`] allows, or the unit is rolled back. Any other unit succeeds, with one exception: far above the disk
//! limit, a producer's write is refused unless it shrinks the data. Pops and deletions are never checked, so they
//! always work in a full store.

use crate::bytes::Bytes;
use crate::commands::effects::{Effects, may_grow};
use crate::commands::{Context, DataCommand, Group, scripting};
use crate::keyspace::Savepoint;
use crate::keyspace::fullness::{Fullness, Sizes, WriterRole};
use crate::operation::{Op, OpError};

/// The most bytes that the store adds to an argument when it stores it, for example as a member of a sorted set.
const ARGUMENT_OVERHEAD_BYTES: u64 = 32;

/// The most copies of an argument that may be stored: a key's name is in its own record and in its deadline records.
const ARGUMENT_COPIES_MAX: u64 = 3;

/// The state kept while a unit is executed that may have to be rolled back because the store is full.
#[must_use = "a growth check holds a savepoint, which `end` must commit or roll back"]
pub(super) struct GrowthCheck {
    fullness: Fullness,
    before: Sizes,
    savepoint: Option<Savepoint>,
}

impl GrowthCheck {
    /// Prepares `context` for `unit`. Returns `None` if the unit cannot need a rollback, and so needs no check.
    pub(super) fn begin<B: AsRef<[u8]>>(context: &mut Context<'_>, unit: &[Op<B>]) -> Option<Self> {
        context.data.padding_room = None;
        let keyspace = context.data.writable()?;
        let fullness = keyspace.fullness();
        context.effects = keyspace.is_limited().then(Effects::default);

        let fullness = fullness?;
        let before = context.data.keyspace().sizes();
        let room = fullness.producer_headroom(before);
        let growth_max =
            unit.iter().map(|op| growth_bytes_max(context, op)).fold(0, u64::saturating_add);

        // Avoid a savepoint where possible, because it makes each change to a long string copy that string. Only zero
        // padding can grow a string by more than the command's arguments, and `padding_room` limits that in advance.
        let is_safe = growth_max == 0 || (unit.len() == 1 && growth_max <= room.0);
        if is_safe {
            context.data.padding_room = Some(room);
            return None;
        }
        context.effects.as_mut()?.compares_keys = true;
        Some(Self { fullness, before, savepoint: context.data.begin() })
    }

    /// Commits `unit`, or rolls it back and returns its error.
    pub(super) fn end<B: AsRef<[u8]>>(
        self,
        context: &mut Context<'_>,
        unit: &[Op<B>],
    ) -> Option<OpError> {
        let role = role_of(context, unit);
        let written_chunks = context.data.garbage_work;
        let keyspace = context.data.keyspace_mut();
        let Some(error) = role
            .and_then(|role| keyspace.refusal(self.fullness, role, self.before, written_chunks))
        else {
            context.data.commit(self.savepoint);
            return None;
        };

        context.data.roll_back(self.savepoint);
        for (hash, source) in context.effects.take().unwrap_or_default().new_scripts {
            scripting::keep_evaluated(&mut context.data, &hash, &source);
        }
        // A clerk may be of a release that knows `OutOfMemory` but not `DisksAreFull`.
        Some(if context.is_from_front_end { error } else { OpError::OutOfMemory })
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

/// Whether the command may copy from another key, unpack a payload, or record the stream entries that it reads.
fn adds_more_than_its_arguments(command: &DataCommand, arguments: &[Bytes]) -> bool {
    command.keys_in(arguments).nth(1).is_some()
        || command.name.starts_with("restore")
        || matches!(command.name, "move" | "xautoclaim" | "xreadgroup")
}

/// The share of the reserve that `unit` may use, judged by its effects. `None` if it has only removed data.
fn role_of<B: AsRef<[u8]>>(context: &Context<'_>, unit: &[Op<B>]) -> Option<WriterRole> {
    let effects = context.effects.as_ref()?;
    if !effects.has_added {
        return effects.has_moved.then_some(WriterRole::Mover);
    }

    let allows_oom = |op| {
        context.command_of(op).is_some_and(|(command, arguments)| {
            scripting::allows_oom(&context.data, command, &arguments)
        })
    };
    let is_on_listed_keys = !effects.has_added_elsewhere;
    // Deleting data must make space available at once, but deleted collections count until their chunks are freed, and
    // their size is unknown. So any unit may use the consumers' reserve while there is garbage.
    let may_be_garbage = context.data.keyspace().has_garbage();

    Some(if effects.acts_as_consumer() {
        WriterRole::Taker
    } else if context.client.is_consumer
        || is_on_listed_keys
        || may_be_garbage
        || unit.iter().any(allows_oom)
    {
        WriterRole::Consumer
    } else {
        WriterRole::Producer
    })
}

#[cfg(all(test, feature = "scripts"))]
mod tests;
