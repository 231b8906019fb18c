//! The replicas that run on this node, and this node's knowledge of the replicas on other nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;
use std::time::Instant;

use oarlock_kvserver::resp::{CaughtUp, Store};
use oarlock_kvserver::sharding::ReplicaHealth;
use oarlock_kvserver::{ExecuteError, KvServer, LocalClient};
use oarlock_raft::{Configuration, PeerId};
use oarlock_rpc::Router;
use parking_lot::{Mutex, RwLock};

use super::back_pressure::RemotePressure;
use super::group_clients::{Client, GroupClients};
use super::host::Host;
use super::view::{SharedView, View};
use crate::config::{FIRST, GroupId};
use crate::replicas::observed::{Figures, ObservedPlacement};
use crate::replicas::planner::PlannerInput;

pub(super) struct LocalGroups {
    /// This node's id. The node's replica of group 1 has the same id.
    pub(super) me: PeerId,
    pub(super) host: Host,
    pub(super) first: KvServer,
    pub(super) first_client: Arc<LocalClient>,
    /// This node's replicas of the other groups. Only the supervisor adds and removes them.
    members: RwLock<BTreeMap<GroupId, Member>>,
    pub(super) clients: Arc<GroupClients>,
    pub(super) view: Arc<SharedView>,
    pub(super) observed: Mutex<ObservedPlacement>,
    remote_pressures: Mutex<BTreeMap<GroupId, RemotePressure>>,
}

/// A replica that runs on this node.
#[derive(Clone)]
pub(super) struct Member {
    pub(super) id: PeerId,
    pub(super) server: KvServer,
    /// The RPC services that `server` offers to other nodes.
    services: Arc<Router>,
}

impl LocalGroups {
    pub(super) fn new(me: PeerId, host: Host, first: KvServer, view: Arc<SharedView>) -> Self {
        Self {
            me,
            host,
            first_client: first.client(),
            clients: GroupClients::new(Arc::clone(&view), Arc::clone(first.client().group())),
            first,
            members: RwLock::default(),

            view,
            observed: Mutex::default(),
            remote_pressures: Mutex::default(),
        }
    }

    /// Registers `server` as the replica `id` of `group`.
    pub(super) fn insert(&self, group: GroupId, id: PeerId, server: KvServer) {
        let services = Arc::new(server.services());
        self.members.write().insert(group, Member { id, server, services });
    }

    /// Unregisters the member of `group`, and returns it so that the caller can kill it.
    pub(super) fn remove(&self, group: GroupId) -> Option<KvServer> {
        let member = self.members.write().remove(&group)?;
        Some(member.server)
    }

    /// The member of `group`, which is not the first, if it runs on this node.
    pub(super) fn member(&self, group: GroupId) -> Option<Member> {
        self.members.read().get(&group).cloned()
    }

    /// The RPC services of this node's replica of `group`. Returns `None` unless the replica's id has this
    /// `generation`, the number that tells successive replicas of a group on one node apart.
    pub(super) fn services(&self, group: GroupId, generation: u16) -> Option<Arc<Router>> {
        let members = self.members.read();
        let member = members.get(&group).filter(|member| member.id.generation() == generation)?;
        Some(Arc::clone(&member.services))
    }

    /// The members that run on this node, except that of group 1.
    pub(super) fn members(&self) -> BTreeMap<GroupId, Member> {
        self.members.read().clone()
    }

    /// The member of `group`, if it runs on this node.
    pub(super) fn server(&self, group: GroupId) -> Option<KvServer> {
        if group == FIRST {
            return Some(self.first.clone());
        }
        self.member(group).map(|member| member.server)
    }

    /// The servers of those [members](Self::members).
    pub(super) fn other_servers(&self) -> Vec<KvServer> {
        self.members.read().values().map(|member| member.server.clone()).collect()
    }

    /// This node's replica of `group`, if it is running and was healthy at the last periodic check: a voter that is not
    /// lagging behind its leader. The replica of group 1 is always returned.
    pub(super) fn healthy_server(&self, group: GroupId) -> Option<KvServer> {
        let is_healthy = |client: &Client| client.replica_health == ReplicaHealth::Healthy;
        self.server(group).filter(|_| {
            group == FIRST || self.clients.others.read().get(&group).is_some_and(is_healthy)
        })
    }

    /// The node that leads `group`, as far as this node knows.
    pub(super) fn leader(&self, group: GroupId) -> Option<PeerId> {
        let leader = if let Some(server) = self.healthy_server(group) {
            server.replicated().leader().1
        } else {
            let view = self.view.get();
            self.observed
                .lock()
                .leader(group, view.replica_set(group), Instant::now())
                .map(|it| it.id)
        };
        leader.map(PeerId::node)
    }

    /// See [`Store::back_pressure_until`].
    pub(super) fn back_pressure_until(
        &self,
        group: GroupId,
        writer: (u64, Waker),
    ) -> Option<Instant> {
        let server = self.healthy_server(group);
        let own = server
            .as_ref()
            .and_then(|it| LocalClient::back_pressure_until(&it.client(), Some(writer)));
        if own.is_some() || (server.is_some() && self.leads(group)) {
            return own;
        }
        // Ask the leader, because a follower's replica may lag behind the writes that the leader has acknowledged.
        let remote = self.remote_pressures.lock().entry(group).or_default().clone();
        remote.holds_until(self.first.heartbeat(), group, || self.leader(group))
    }

    /// Whether this node leads `group`.
    pub(super) fn leads(&self, group: GroupId) -> bool {
        self.leader(group) == Some(self.me)
    }

    /// The statistics of `group`: from this node's member if that is healthy, and otherwise from the reported replica
    /// with the highest applied index.
    pub(super) fn figures(&self, group: GroupId) -> Option<Figures> {
        let view = self.view.get();
        if let Some(server) = self.healthy_server(group) {
            return Some(figures_of(&server, &view, group));
        }
        let observed = self.observed.lock();
        let replicas = observed.replicas(group, view.replica_set(group), Instant::now());
        replicas.into_iter().map(|it| &it.figures).max_by_key(|figures| figures.applied).cloned()
    }

    /// The figures of all groups except the first, as far as they are known.
    pub(super) fn figures_of_others(&self) -> Vec<Figures> {
        self.view.get().groups().into_iter().skip(1).filter_map(|it| self.figures(it)).collect()
    }

    /// The nodes of the cluster, which are the members of the first group.
    pub(super) fn cluster_members(&self) -> Configuration {
        self.first.replicated().raft().configuration()
    }

    /// Calls `judge` with what this node currently knows about replica placement: where the controller wants the
    /// replicas to be, and where the nodes have reported them.
    pub(super) fn look<T>(&self, judge: impl FnOnce(PlannerInput<'_>) -> T) -> T {
        let observed = self.observed.lock().clone();
        judge(PlannerInput {
            controller: &self.view.get().controller,
            nodes: &self.cluster_members(),
            census: &observed,
            replace_after: self.host.options.replace_after,
            now: Instant::now(),
        })
    }

    /// See [`Store::catch_up`]. The first group goes first, since it knows which other groups there are.
    pub(super) fn catch_up(&self, done: CaughtUp) {
        let clients = Arc::downgrade(&self.clients);
        self.first_client.catch_up(Box::new(move |result| match (result, clients.upgrade()) {
            (Ok(()), Some(clients)) => clients.catch_up_with_others(done),
            (result, _) => done(result.and(Err(ExecuteError::Stopped))),
        }));
    }
}

/// The figures of `server`, which is this node's member of `group`.
pub(super) fn figures_of(server: &KvServer, view: &View, group: GroupId) -> Figures {
    let client = server.client();
    let status = server.status();
    Figures {
        applied: status.last_applied,
        level: server.level(),
        settings_changes: client.settings_changes(),
        owned: view.owned.get(&group).cloned().unwrap_or_default(),
        data_bytes: status.data_bytes,
        counts: client.key_counts(),
    }
}
