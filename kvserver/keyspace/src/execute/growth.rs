//! Enforces the store's size limit on a *unit*: a command, a script or a transaction.
//!
//! The unit is executed first, and the store's sizes before and after it are compared. That requires reading no value.
//! A unit that has made the data larger is rolled back if the data now exceeds what the unit may use. It may use the
//! limit, plus a part of the *reserve*: extra space above the limit that lets queue consumers keep working. The unit's
//! [`WriterRole`] determines that part.
//!
//! A unit that has not made the data larger succeeds, with one exception. Far above the disk limit, a write by a
//! producer (a client that is not a queue consumer) is refused unless it shrinks the data. Pops and deletions are never
//! checked, so they always work in a full store.

use crate::bytes::Bytes;
use crate::commands::effects::{Effects, may_grow};
use crate::commands::{Context, DataCommand, Group, scripting};
use crate::keyspace::Savepoint;
use crate::keyspace::fullness::{Fullness, Sizes, WriterRole};
use crate::operation::{Op, OpError};

/// An upper bound on the bytes that the store adds to an argument when it stores it, for example as a member of a
/// sorted set.
const ARGUMENT_OVERHEAD_BYTES: u64 = 32;

/// The most copies of an argument that may be stored: a key's name is in its own record and in its deadline records.
const ARGUMENT_COPIES_MAX: u64 = 3;

/// What is remembered from before a unit runs, in order to check its growth afterwards and to roll it back if it has
/// added too much data.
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
        // A request that does not come from the Redis front end comes from a clerk, the Rust client. The frozen
        // levels answer it with `OutOfMemory` also if the disks are full.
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

/// Whether the command may store more data than its arguments contain. It may do so by copying from another key, by
/// unpacking a `RESTORE` payload, or by recording the stream entries that it reads as pending.
fn adds_more_than_its_arguments(command: &DataCommand, arguments: &[Bytes]) -> bool {
    command.keys_in(arguments).nth(1).is_some()
        || command.name.starts_with("restore")
        || matches!(command.name, "move" | "xautoclaim" | "xreadgroup")
}

/// Classifies `unit` by what it has done to the data. The role determines how far the unit may exceed the store's size
/// limit. Returns `None` if the unit has only removed data.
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
    let ranks_claims = context.data.rules().ranks_reserve_claims;
    let is_designated =
        !effects.has_added_elsewhere || (ranks_claims && context.client.is_reserve_user);
    let requeues = ranks_claims && context.client.may_requeue && !effects.has_added_non_elements;
    // A client expects a deletion to make space available at once. But a deleted collection counts as data until its
    // chunks are freed, and its size is unknown. So while such chunks remain, any unit may exceed the limit as far as a
    // queue consumer may.
    let may_be_garbage = context.data.keyspace().has_garbage();

    Some(if effects.acts_as_consumer() {
        WriterRole::Taker
    } else if is_designated {
        if ranks_claims { WriterRole::Designated } else { WriterRole::Consumer }
    } else if context.client.is_consumer || may_be_garbage || unit.iter().any(allows_oom) {
        WriterRole::Consumer
    } else if requeues {
        WriterRole::Requeuer
    } else {
        WriterRole::Producer
    })
}

#[cfg(all(test, feature = "scripts"))]
mod tests;
