//! Records which commands clients have recently sent with keys in several hash slots. Such commands work in a cluster
//! with one group, and fail once it has several, so `oarlock group add` warns of them.
//!
//! Only declared keys are seen, so a script that builds key names itself is not detected.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use oarlock_keyspace::commands::{Group, Keys};
use oarlock_keyspace::{Bytes, key_slot, keys_of};

use super::commands::context::{ClientState, Command, Handler};
use super::commands::table::COMMANDS;
use super::server_state::FrontEnd;

/// How long a command counts as recent. The warning of `oarlock group add` states this time.
const RECENT_FOR: Duration = Duration::from_secs(60 * 60);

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
    {
        front.cross_slot_commands.lock().insert(command.name, Instant::now());
    }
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
