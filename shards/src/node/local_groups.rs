//! The members of groups that run on this node, and calls to a group through its local member.
//!
//! The local member's client finds the group's leader and retries the call there, under a session
//! that lets the call take effect only once.

use std::collections::BTreeMap;
use std::sync::Arc;

use oarlock_kvserver::resp::{CaughtUp, Store};
use oarlock_kvserver::{Answer, Answers, Batch, ExecuteError, KvServer, LocalClient, Op};
use oarlock_raft::{Configuration, PeerId};
use oarlock_rpc::{Router, codec};
use parking_lot::RwLock;

use super::messages::{FIRST, ShardCommand, ShardOutput};
use super::view::SharedView;
use crate::config::GroupId;

/// The error for a call that may or may not have taken effect.
pub(super) const UNKNOWN_RESULT: ExecuteError = ExecuteError::UnknownResult { id: None, term: 0 };

/// This node's member of each group.
pub(super) struct LocalGroups {
    /// This node's id, which is the same in all groups.
    pub(super) me: PeerId,
    pub(super) first: KvServer,
    pub(super) first_client: Arc<LocalClient>,
    /// The members of all other groups. Only the supervisor adds and removes them.
    others: RwLock<BTreeMap<GroupId, Member>>,
    pub(super) view: Arc<SharedView>,
}

struct Member {
    server: KvServer,
    /// The RPC services that `server` offers to its peers.
    services: Arc<Router>,
}

impl LocalGroups {
    pub(super) fn new(me: PeerId, first: KvServer, view: Arc<SharedView>) -> Self {
        Self { me, first_client: first.client(), first, others: RwLock::default(), view }
    }

    /// Registers `server` as this node's member of `group`.
    pub(super) fn insert(&self, group: GroupId, server: KvServer) {
        let services = Arc::new(server.services());
        self.others.write().insert(group, Member { server, services });
    }

    /// Unregisters the member of `group`, and returns it so that the caller can kill it.
    pub(super) fn remove(&self, group: GroupId) -> Option<KvServer> {
        let member = self.others.write().remove(&group)?;
        Some(member.server)
    }

    /// The member of `group`, if it runs on this node.
    pub(super) fn server(&self, group: GroupId) -> Option<KvServer> {
        if group == FIRST {
            return Some(self.first.clone());
        }
        self.others.read().get(&group).map(|member| member.server.clone())
    }

    /// The members of all groups except the first.
    pub(super) fn other_servers(&self) -> Vec<KvServer> {
        self.others.read().values().map(|member| member.server.clone()).collect()
    }

    /// The services for peers of `group`, which is not the first group.
    pub(super) fn services(&self, group: GroupId) -> Option<Arc<Router>> {
        self.others.read().get(&group).map(|member| Arc::clone(&member.services))
    }

    /// The leader of `group`, as far as the local member knows.
    pub(super) fn leader(&self, group: GroupId) -> Option<PeerId> {
        let (_term, leader) = self.server(group)?.replicated().leader();
        leader
    }

    /// Whether this node leads `group`.
    pub(super) fn leads(&self, group: GroupId) -> bool {
        self.leader(group) == Some(self.me)
    }

    /// The nodes of the cluster, which are the members of the first group.
    pub(super) fn cluster_members(&self) -> Configuration {
        self.first.replicated().raft().configuration()
    }

    /// See [`Store::catch_up`]. The first group goes first, since it knows which other groups there are.
    pub(super) fn catch_up(self: &Arc<Self>, done: CaughtUp) {
        let groups = Arc::downgrade(self);
        self.first_client.catch_up(Box::new(move |result| {
            let Some(groups) = groups.upgrade().filter(|_| result.is_ok()) else {
                return done(result.and(Err(ExecuteError::Stopped)));
            };
            let others = groups.view.get().groups().into_iter().filter(|group| *group != FIRST);
            let clients = others.map(|group| Some(groups.server(group)?.client()));
            if let Some(clients) = clients.collect() {
                return catch_up_in_turn(clients, done);
            }
            let reason = "a group is starting on this node".to_owned();
            done(Err(ExecuteError::NoLeader { reason }));
        }));
    }

    /// Sends `command` to `group`, and returns without waiting.
    ///
    /// `done` gets the result within a bounded time. It may run on the calling thread, and must not
    /// block. The error is `Stopped` if the group does not run on this node.
    pub(super) fn call(
        &self,
        group: GroupId,
        command: &ShardCommand,
        done: impl FnOnce(Result<ShardOutput, ExecuteError>) + Send + 'static,
    ) {
        self.call_shared(group, command, None, done);
    }

    /// Like [`call`](Self::call). A `batch` tells apart the clients whose operations are in `command`.
    pub(super) fn call_shared(
        &self,
        group: GroupId,
        command: &ShardCommand,
        batch: Option<Batch>,
        done: impl FnOnce(Result<ShardOutput, ExecuteError>) + Send + 'static,
    ) {
        let Some(server) = self.server(group) else { return done(Err(ExecuteError::Stopped)) };
        let Ok(bytes) = codec::encode(command) else { return done(Err(ExecuteError::TooLarge)) };

        let op = Op::Sharded { writes: !command.is_read(), call: bytes.into() };
        let done = |answers: Result<Answers, _>| done(answers.and_then(decode_output));
        match batch {
            Some(batch) => server.client().execute_shared(vec![op], batch, done),
            None => server.client().execute_with(vec![op], done),
        }
    }
}

fn catch_up_in_turn(mut clients: Vec<Arc<LocalClient>>, done: CaughtUp) {
    let Some(client) = clients.pop() else { return done(Ok(())) };
    client.catch_up(Box::new(move |result| match result {
        Ok(()) => catch_up_in_turn(clients, done),
        Err(error) => done(Err(error)),
    }));
}

/// Unwraps the answer to an `Op::Sharded`.
fn decode_output(answers: Answers) -> Result<ShardOutput, ExecuteError> {
    match &*answers {
        [Answer::Bytes(bytes)] => codec::decode(bytes).map_err(|_| UNKNOWN_RESULT),
        _ => Err(UNKNOWN_RESULT),
    }
}
