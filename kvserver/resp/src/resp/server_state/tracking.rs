//! A *tracking client* is a client with `CLIENT TRACKING`. This file decides which of its reads are tracked.

use std::mem;

use oarlock_keyspace::commands::{Flag, Group, Keys, Spec};
use oarlock_keyspace::{Bytes, Op};

use crate::listeners::caches::Cache;

/// About how much memory a prefix takes besides its bytes.
const PREFIX_BYTES: usize = 256;

/// The keys for which a client receives invalidations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::resp) enum Mode {
    /// The keys that it reads.
    #[default]
    Reads,
    /// Those that it reads after `CLIENT CACHING YES`.
    OptIn,
    /// Those that it reads, except after `CLIENT CACHING NO`.
    OptOut,
    /// All keys with its prefixes.
    Broadcast,
}

/// How a client tracks, as the client list shows it.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::resp) struct TrackingStatus {
    pub(in crate::resp) mode: Mode,
    pub(in crate::resp) skips_own_writes: bool,
    /// The id of the client that gets the invalidations in place of this one.
    pub(in crate::resp) redirect: Option<u64>,
    pub(in crate::resp) is_redirect_broken: bool,
}

/// The effects of one or more commands on their client's cache.
#[derive(Default)]
struct Uses {
    read_keys: Vec<Bytes>,
    has_tracked_script: bool,
    /// Whether a command may write keys that it does not name.
    may_write_any_key: bool,
}

pub(in crate::resp) struct Tracking {
    pub(in crate::resp) status: TrackingStatus,
    pub(in crate::resp) cache: Cache,
    /// Whether `CLIENT CACHING` holds for the next command or transaction.
    pub(in crate::resp) has_opted: bool,
    /// Whether the next request may write or track keys that it does not name, as a script can. Its
    /// reply must then wait until the node has received the resulting invalidations (a *fence*).
    pub(in crate::resp) needs_fence: bool,
    /// Whether the client has ever read a tracked key.
    has_read: bool,
    /// The last command, or the commands since `MULTI`.
    last: Uses,
    pipeline: Uses,
}

impl Tracking {
    pub(in crate::resp) fn new(cache: Cache) -> Self {
        Self {
            status: TrackingStatus::default(),
            cache,
            has_opted: false,
            needs_fence: false,
            has_read: false,
            last: Uses::default(),
            pipeline: Uses::default(),
        }
    }

    /// Whether the keys that `command` names are tracked, if it is the next command.
    pub(in crate::resp) fn tracks_keys_of<H>(&self, command: &Spec<H>) -> bool {
        self.tracks_next()
            && command.has(Flag::ReadOnly)
            && command.keys != Keys::None
            && !is_script(command)
    }

    fn tracks_next(&self) -> bool {
        match self.status.mode {
            Mode::Reads => true,
            Mode::OptIn => self.has_opted,
            Mode::OptOut => !self.has_opted,
            Mode::Broadcast => false,
        }
    }

    /// Must be called once for each command, before it is planned, queued or executed.
    pub(in crate::resp) fn on_command<H>(
        &mut self,
        command: &Spec<H>,
        arguments: &[Bytes],
        is_in_transaction: bool,
    ) {
        if !is_in_transaction {
            self.last = Uses::default();
        }
        if self.tracks_keys_of(command) {
            self.last.read_keys.extend(command.keys_in(arguments).cloned());
        }
        self.last.has_tracked_script |= is_script(command) && self.tracks_next();
        self.last.may_write_any_key |=
            is_script(command) || (command.has(Flag::Write) && command.keys == Keys::None);

        self.has_opted = match command.name {
            "exec" | "discard" => false,
            // Inside a transaction, `CLIENT CACHING` is executed only after the transaction's reads
            // have been sent. So apply its effect now, while it is being queued.
            "client|caching" if is_in_transaction => self.status.mode == Mode::OptIn,
            name => {
                self.has_opted
                    && (is_in_transaction || name == "multi" || name.starts_with("client|"))
            }
        };
    }

    /// Marks a script's `op` as a write if its keys are tracked, even if it only reads. That sends
    /// the script through the log, which is how this node learns which keys the script has read.
    pub(in crate::resp) fn amend<H>(&self, command: &Spec<H>, op: &mut Op) {
        if let Op::Command { writes, .. } | Op::Restricted { writes, .. } = op {
            *writes |= is_script(command) && self.last.has_tracked_script;
        }
    }

    /// Records that the last command or transaction has joined the pipeline.
    pub(in crate::resp) fn on_joined(&mut self) {
        let last = mem::take(&mut self.last);
        self.pipeline.read_keys.extend(last.read_keys);
        self.pipeline.has_tracked_script |= last.has_tracked_script;
        self.pipeline.may_write_any_key |= last.may_write_any_key;
    }

    /// Records that the pipeline is about to be sent.
    pub(in crate::resp) fn before_pipeline(&mut self) {
        let uses = mem::take(&mut self.pipeline);
        self.before_request(&uses);
    }

    /// Records that the last command or transaction is about to be sent in a request of its own.
    /// Its read keys are kept for later calls, because a blocking command may be sent many times.
    pub(in crate::resp) fn before_last(&mut self) {
        let uses = mem::take(&mut self.last);
        self.before_request(&uses);
        self.last = uses;
    }

    fn before_request(&mut self, uses: &Uses) {
        if !uses.read_keys.is_empty() {
            self.cache.add_keys(&uses.read_keys);
            self.has_read = true;
        }
        if uses.has_tracked_script {
            self.cache.set_awaits_reads(true);
            self.has_read = true;
        }

        let may_cache = self.has_read || self.status.mode == Mode::Broadcast;
        self.needs_fence = may_cache && uses.may_write_any_key;
    }

    /// About how much memory the tracking client takes, without its keys in the node's table.
    pub(in crate::resp) fn kept_bytes(&self) -> usize {
        let prefix_total: usize =
            self.cache.prefixes().iter().map(|it| PREFIX_BYTES + 2 * it.len()).sum();
        prefix_total + size_of_val(&*self.last.read_keys)
    }
}

fn is_script<H>(command: &Spec<H>) -> bool {
    command.group == Group::Scripting && command.keys != Keys::None
}
