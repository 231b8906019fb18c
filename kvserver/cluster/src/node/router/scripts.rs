//! Copies a script to a group before an `EVALSHA` for it is sent there.
//!
//! `EVAL` caches a script only in the group that owns its keys, and a new group has no scripts. But a client that has
//! sent a script once expects it to be cached, and cannot recover from `NOSCRIPT` inside a transaction.

use std::collections::HashSet;
use std::sync::Arc;

use oarlock_kvserver::resp::Protocol;
use oarlock_kvserver::{Answer, Bytes, Op};
use parking_lot::Mutex;

use crate::config::GroupId;
use crate::node::group_clients::GroupClients;
use crate::node::messages::{ShardCommand, ShardOutput};

/// The capacity of `KnownScripts`. When it is reached, the whole set is cleared.
const KNOWN_MAX: usize = 64 << 10;

/// The SHA-1 of a script, in lowercase hexadecimal digits.
pub(super) type Hash = [u8; 40];

/// The script that `op` calls by its hash.
pub(super) fn called_by(op: &Op) -> Option<Hash> {
    let [name, hash, ..] = op.words()? else { return None };
    let is_call = name.eq_ignore_ascii_case(b"evalsha") || name.eq_ignore_ascii_case(b"evalsha_ro");
    let mut hash = Hash::try_from(&**hash).ok().filter(|_| is_call)?;
    hash.make_ascii_lowercase();
    Some(hash)
}

/// The operations of `command` that call a script by its hash: the position of each, and that hash.
pub(super) fn calls_in(command: &ShardCommand) -> impl Iterator<Item = (usize, Hash)> {
    let ops = if let ShardCommand::Ops { ops, .. } = command { Some(ops.iter()) } else { None };
    ops.into_iter().flatten().enumerate().filter_map(|(nth, (_, op))| Some((nth, called_by(op)?)))
}

/// The scripts that each group was found to have.
#[derive(Default)]
pub(in crate::node) struct KnownScripts(Mutex<HashSet<(GroupId, Hash)>>);

impl KnownScripts {
    pub(super) fn contains(&self, group: GroupId, hash: Hash) -> bool {
        self.0.lock().contains(&(group, hash))
    }

    /// Forgets all scripts of `group` if one of its `answers` to calls of known scripts is a `NOSCRIPT` error.
    pub(super) fn check<'a>(&self, group: GroupId, mut answers: impl Iterator<Item = &'a Answer>) {
        if answers.any(|it| matches!(it, Answer::Reply(it) if it.starts_with(b"-NOSCRIPT"))) {
            self.0.lock().retain(|(known, _)| *known != group);
        }
    }

    fn insert(&self, group: GroupId, hash: Hash) {
        let mut known = self.0.lock();
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        known.insert((group, hash));
    }
}

/// A task that fetches the source of one script from another group, and loads it into the group that needs it. The
/// value is dropped when the task ends, whether or not the script was found.
pub(super) struct Supply {
    pub(super) clients: Arc<GroupClients>,
    pub(super) known: Arc<KnownScripts>,
    /// The group that needs the script.
    pub(super) group: GroupId,
    pub(super) hash: Hash,
    /// A reference to the router's `Round` for the request that needs the script. The request continues when the last
    /// such reference is dropped.
    pub(super) _waiting: Arc<dyn Send + Sync>,
}

impl Supply {
    /// Starts the search for the script. It first asks the group that needs the script, which may already have it.
    pub(super) fn begin(self) {
        Arc::clone(&self.clients).call(self.group, &self.query(), move |result| match result {
            Ok(ShardOutput::Script(Some(_))) => self.finish(true),
            Ok(_) => self.ask_other_groups(),
            Err(_) => self.finish(false),
        });
    }

    /// Asks all other groups that have a leader at once, and continues with the first one that has the script. If they
    /// were asked in turn, a group that is busy with a slow command would delay the search.
    fn ask_other_groups(self) {
        let clients = Arc::clone(&self.clients);
        let command = self.query();
        let mut sources = clients.view.get().open_groups();
        sources.retain(|it| *it != self.group && clients.has_leader(*it));

        let unserved = Arc::new(Mutex::new(Some(self)));
        for source in sources {
            let unserved = Arc::clone(&unserved);
            clients.call(source, &command, move |result| {
                let Ok(ShardOutput::Script(Some(script))) = result else { return };
                let Some(supply) = unserved.lock().take() else { return };
                supply.load(script);
            });
        }
    }

    fn query(&self) -> ShardCommand {
        ShardCommand::Script(self.hash[..].into())
    }

    fn load(self, script: Bytes) {
        let words = vec!["SCRIPT".into(), "LOAD".into(), script];
        let load = Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words };
        Arc::clone(&self.clients).call(self.group, &ShardCommand::Broadcast(load), move |result| {
            self.finish(result.is_ok());
        });
    }

    /// Lets the request continue. This takes `self` so that a callback owns the whole task: a closure that only used
    /// some fields would not capture `_waiting`, and the request would continue before the script is loaded.
    fn finish(self, has_script: bool) {
        if has_script {
            self.known.insert(self.group, self.hash);
        }
    }
}
