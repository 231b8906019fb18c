//! The members that run at this node, and calls to their groups. A member's client finds its leader, and repeats a call
//! there until it has taken effect once.

use std::collections::BTreeMap;
use std::sync::Arc;

use oarlock_kvserver::{Answer, ExecuteError, KvServer, LocalClient, Op};
use oarlock_raft::PeerId;
use oarlock_rpc::{Router, codec};
use parking_lot::RwLock;

use super::messages::{FIRST, ShardCommand, ShardOutput};
use super::view::SharedView;
use crate::config::GroupId;

pub(super) struct LocalGroups {
    pub(super) me: PeerId,
    pub(super) first: KvServer,
    /// The client of `first`.
    pub(super) client: Arc<LocalClient>,
    /// The other groups, with what they answer to peers. Only the supervisor changes it.
    pub(super) others: RwLock<BTreeMap<GroupId, (KvServer, Arc<Router>)>>,
    pub(super) view: Arc<SharedView>,
}

impl LocalGroups {
    pub(super) fn server(&self, group: GroupId) -> Option<KvServer> {
        if group == FIRST {
            return Some(self.first.clone());
        }
        self.others.read().get(&group).map(|(server, _)| server.clone())
    }

    pub(super) fn other_servers(&self) -> Vec<(GroupId, KvServer)> {
        self.others.read().iter().map(|(group, (server, _))| (*group, server.clone())).collect()
    }

    pub(super) fn leader(&self, group: GroupId) -> Option<PeerId> {
        self.server(group)?.replicated().leader().1
    }

    /// Does not wait: `done` gets the outcome in bounded time, perhaps on this thread, and must not wait either.
    pub(super) fn call(
        &self,
        group: GroupId,
        call: &ShardCommand,
        done: impl FnOnce(Result<ShardOutput, ExecuteError>) + Send + 'static,
    ) {
        let Some(server) = self.server(group) else { return done(Err(ExecuteError::Stopped)) };
        let Ok(bytes) = codec::encode(call) else { return done(Err(ExecuteError::TooLarge)) };
        let op = Op::Sharded { writes: !call.is_read(), call: bytes.into() };
        server.client().execute_with(vec![op], |answers| {
            done(answers.and_then(|answers| match &*answers {
                [Answer::Bytes(bytes)] => codec::decode(bytes).map_err(|_| UNKNOWN),
                _ => Err(UNKNOWN),
            }));
        });
    }
}

pub(super) const UNKNOWN: ExecuteError = ExecuteError::UnknownResult { id: None, term: 0 };
