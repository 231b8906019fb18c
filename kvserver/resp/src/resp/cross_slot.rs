//! Decides what happens to a command or a transaction with keys in several hash slots.
//!
//! It works in a cluster with one group. With several groups, a gateway [splits](super::pipeline::split) some of them,
//! and the router refuses the others. Those others are recorded, so that `oarlock group add` can warn of them.
//!
//! Only declared keys are seen, so a script that builds key names itself is not detected.

use std::collections::BTreeSet;
use std::slice;
use std::time::{Duration, Instant};

use oarlock_keyspace::commands::{Group, Keys};
use oarlock_keyspace::{Bytes, Op, key_slot, keys_of};

use super::Destination;
use super::commands::context::{ClientState, Command, Handler, Transaction};
use super::commands::table::COMMANDS;
use super::pipeline::split::{Parts, SplitCommand, is_splittable_in_transaction};
use super::server_state::FrontEnd;

/// How long a command counts as recent. The warning of `oarlock group add` states this time.
const RECENT_FOR: Duration = Duration::from_hours(1);

/// Records `command` if several groups would make it fail with `CROSSSLOT`. For a command with one fixed key, such as
/// `GET`, this only looks at the command's row.
#[inline]
pub(super) fn observe(
    front: &FrontEnd,
    state: &ClientState,
    command: &Command,
    arguments: &[Bytes],
) {
    if command.keys != Keys::FIRST
        && spans_slots(state, command, arguments)
        && !front.role.may_split(command.name)
        && splittable_transaction(front, state, command).is_none()
    {
        front.cross_slot_commands.lock().insert(command.name, Instant::now());
    }
}

/// Splits `op`, which carries `command`, if the router would refuse it with `CROSSSLOT` and the role allows that.
pub(super) fn split_command(
    front: &FrontEnd,
    command: &Command,
    op: &Op,
) -> Option<(SplitCommand, Parts)> {
    let must_split = front.role.may_split(command.name)
        && front.store.destination_of(slice::from_ref(op)) == Destination::SeveralGroups;
    if !must_split {
        return None;
    }
    SplitCommand::from_command((command.id, command.name, op), front.memory.bytes_max())
}

/// Like [`split_command`], for the client's transaction if `command` is its `EXEC`.
pub(super) fn split_transaction(
    front: &FrontEnd,
    state: &ClientState,
    command: &Command,
) -> Option<(SplitCommand, Parts)> {
    let transaction = splittable_transaction(front, state, command)?;
    let has_one_group = front.store.destination_of(&transaction.ops) == Destination::OnlyGroup;
    if has_one_group || !spans_slots(state, command, &[]) {
        return None;
    }

    let commands =
        rows_of(transaction).zip(&transaction.ops).map(|(row, op)| (row.id, row.name, op));
    SplitCommand::from_transaction(command.id, commands, front.memory.bytes_max())
}

/// The client's transaction, if `command` is its `EXEC` and it may be split.
fn splittable_transaction<'a>(
    front: &FrontEnd,
    state: &'a ClientState,
    command: &Command,
) -> Option<&'a Transaction> {
    if !matches!(command.handler, Handler::Exec) || !front.role.may_split_transactions() {
        return None;
    }
    state
        .plain_transaction()
        .filter(|it| rows_of(it).all(|row| is_splittable_in_transaction(row.name)))
}

fn rows_of(transaction: &Transaction) -> impl Iterator<Item = &'static Command> {
    transaction.commands.iter().map(|queued| &COMMANDS.rows()[usize::from(queued.id())])
}

fn spans_slots(state: &ClientState, command: &Command, arguments: &[Bytes]) -> bool {
    if let (Handler::Exec, Some(transaction)) = (command.handler, &state.transaction) {
        let watched = state.watching.keys.iter().map(|it| &*it.key);
        let keys = transaction.ops.iter().flat_map(keys_of).chain(watched);
        return are_in_several_slots(keys);
    }
    // The "keys" of `SSUBSCRIBE` are channels, and a subscription is not sent to a group.
    command.group != Group::PubSub
        && are_in_several_slots(command.keys_in(arguments).map(|key| &**key))
}

/// Hashes nothing unless there are two different keys.
fn are_in_several_slots<'a>(mut keys: impl Iterator<Item = &'a [u8]>) -> bool {
    let Some(first) = keys.next() else { return false };
    let mut first_slot = None;
    keys.any(|key| {
        key != first && key_slot(key) != *first_slot.get_or_insert_with(|| key_slot(first))
    })
}

impl FrontEnd {
    /// The names of the commands that were recently sent with keys in several slots. `exec` stands for a transaction.
    #[doc(hidden)]
    pub fn recent_cross_slot_commands(&self) -> BTreeSet<String> {
        let commands = self.cross_slot_commands.lock();
        let recent = commands.iter().filter(|(_, at)| at.elapsed() < RECENT_FOR);
        recent.map(|(name, _)| (*name).to_owned()).collect()
    }

    /// Removes and returns the recorded names, which a gateway passes on to a node.
    #[doc(hidden)]
    pub fn take_cross_slot_commands(&self) -> Vec<String> {
        let commands = std::mem::take(&mut *self.cross_slot_commands.lock());
        commands.into_keys().map(str::to_owned).collect()
    }

    /// Records the `names` that a gateway has passed on. A gateway is not trusted, so unknown names are ignored.
    #[doc(hidden)]
    pub fn add_cross_slot_commands(&self, names: &[String]) {
        let now = Instant::now();
        let rows = names.iter().filter_map(|name| COMMANDS.find(name.as_bytes()));
        self.cross_slot_commands.lock().extend(rows.map(|row| (row.name, now)));
    }
}
