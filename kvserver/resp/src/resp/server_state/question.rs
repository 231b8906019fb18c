//! What a command asks of each node about its clients, and how a node answers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::Wake;
use std::time::{Duration, Instant};

use oarlock_keyspace::Bytes;
use oarlock_keyspace::glob::Pattern;
use oarlock_rpc::codec::{self, Wire};
use serde::{Deserialize, Serialize};

use super::clients::{Blocking, Client, Clients};
use super::drops::{DropReason, Drops};
use super::kills::Kills;
use super::pause::Pause;
use super::subscriptions::{Subscriptions, Topic};
use crate::listeners::monitor_buffers::MonitorBuffers;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Question {
    /// Takes the action for each client that meets all conditions.
    Clients(Vec<Condition>, Action),
    /// Lists the channels that have subscribers.
    Channels {
        is_sharded: bool,
        pattern: Option<Bytes>,
    },
    /// Counts the nodes that reply.
    Presence,
    Pause {
        time: Duration,
        holds_reads: bool,
    },
    Unpause,
    /// Takes the lines for a monitor, and counts the nodes that have lost some.
    Commands {
        monitor: u64,
    },
}

impl Wire for Question {
    const MAX_BYTES: usize = codec::MAX_BYTES;
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Condition {
    IdIn(BTreeSet<u64>),
    IdIsNot(u64),
    Address(Bytes),
    LocalAddress(Bytes),
    IsSubscriber(bool),
    IsBlocked,
    AgeAtLeast { seconds: u64 },
    User(Bytes),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Action {
    Count,
    Describe,
    /// `by` is the address of the client that has given the command.
    Kill {
        by: String,
    },
    Unblock {
        is_error: bool,
    },
}

/// The answer of one node or of several.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::resp) struct Findings {
    /// The number of clients for which the action was taken, or else a number of nodes.
    pub(in crate::resp) count: usize,
    /// The lines that describe clients or commands, or the names of channels.
    pub(in crate::resp) items: Vec<Bytes>,
}

impl Wire for Findings {
    const MAX_BYTES: usize = codec::MAX_BYTES;
}

impl Findings {
    pub(in crate::resp) fn add(&mut self, other: Self) {
        self.count += other.count;
        self.items.extend(other.items);
    }

    /// About how much memory the items take.
    pub(in crate::resp) fn bytes(&self) -> usize {
        self.items.iter().map(|item| size_of::<Bytes>() + item.len()).sum()
    }
}

impl Question {
    pub(in crate::resp) fn has_effect(&self) -> bool {
        matches!(
            self,
            Self::Clients(_, Action::Kill { .. } | Action::Unblock { .. })
                | Self::Pause { .. }
                | Self::Unpause
                | Self::Commands { .. }
        )
    }

    /// An equivalent question without side effects: it only counts what this one would affect.
    pub(in crate::resp) fn rehearsal(self) -> Self {
        let has_effect = self.has_effect();
        match self {
            Self::Clients(conditions, _) if has_effect => Self::Clients(conditions, Action::Count),
            _ if has_effect => Self::Presence,
            question => question,
        }
    }

    /// Whether the question selects clients by id or address, and those clients are connected to
    /// this node. Such a question must not be sent to the other nodes, because an address such as
    /// `127.0.0.1:50000` can be in use at several nodes.
    pub(in crate::resp) fn is_only_about(&self, clients: &Clients) -> bool {
        let Self::Clients(conditions, _) = self else { return false };
        conditions.iter().any(|condition| match condition {
            Condition::IdIn(ids) => ids.iter().all(|id| clients.get(*id).is_some()),
            Condition::Address(_) | Condition::LocalAddress(_) => {
                clients.all().iter().any(|it| meets_all(it, std::slice::from_ref(condition)))
            }
            _ => false,
        })
    }

    /// The answer of this node.
    pub(super) fn answer(
        &self,
        clients: &Clients,
        subscriptions: &Subscriptions,
        pause: &Pause,
        monitor_buffers: &MonitorBuffers,
        drops: &Drops,
        kills: &Arc<Kills>,
    ) -> Findings {
        let mut findings = Findings::default();
        match self {
            Self::Clients(conditions, action) => {
                let candidates = match conditions.first() {
                    Some(Condition::IdIn(ids)) => {
                        ids.iter().filter_map(|id| clients.get(*id)).collect()
                    }
                    _ => clients.all(),
                };
                for client in candidates.iter().filter(|client| meets_all(client, conditions)) {
                    findings.count +=
                        usize::from(action.take(client, drops, kills, &mut findings.items));
                }
            }
            Self::Presence => findings.count = 1,
            Self::Pause { time, holds_reads } => {
                pause.begin(*time, *holds_reads);
                findings.count = 1;
            }
            Self::Unpause => {
                pause.end();
                clients.all().into_iter().for_each(Wake::wake);
                findings.count = 1;
            }
            Self::Commands { monitor } => {
                match monitor_buffers.read(*monitor, None, Instant::now()) {
                    Some(lines) => findings.items = lines,
                    None => findings.count = 1,
                }
            }
            Self::Channels { is_sharded, pattern } => {
                findings.items = subscriptions.names(Topic::for_channel(*is_sharded));
                if let Some(pattern) = pattern.as_deref().map(Pattern::new) {
                    findings.items.retain(|name| pattern.matches(name));
                }
            }
        }
        findings
    }
}

pub(in crate::resp) fn meets_all(client: &Client, conditions: &[Condition]) -> bool {
    conditions.iter().all(|condition| match condition {
        Condition::IdIn(ids) => ids.contains(&client.id),
        Condition::IdIsNot(id) => client.id != *id,
        Condition::Address(address) => client.addr.as_bytes() == &**address,
        Condition::LocalAddress(address) => client.local_addr.as_bytes() == &**address,
        Condition::IsSubscriber(wanted) => client.details().is_subscriber() == *wanted,
        Condition::IsBlocked => client.blocking() == Blocking::Yes,
        Condition::AgeAtLeast { seconds } => client.connected.elapsed().as_secs() >= *seconds,
        Condition::User(name) => client.details().user.as_bytes() == &**name,
    })
}

impl Action {
    /// Returns whether the action was taken.
    fn take(
        &self,
        client: &Arc<Client>,
        drops: &Drops,
        kills: &Arc<Kills>,
        lines: &mut Vec<Bytes>,
    ) -> bool {
        let mut is_taken = true;
        match self {
            Self::Count => {}
            Self::Describe => lines.push(client.line().as_bytes().into()),
            Self::Kill { by } => {
                let why = format_args!("the client {by} sent CLIENT KILL");
                drops.record(DropReason::Killed, &client.addr, why);
                client.kill(kills.begin());
            }
            Self::Unblock { is_error } => {
                client.update(|details| {
                    is_taken = details.blocking == Blocking::Yes;
                    if is_taken {
                        details.blocking = Blocking::Unblocked { is_error: *is_error };
                    }
                });
                client.wake_by_ref();
            }
        }
        is_taken
    }
}
