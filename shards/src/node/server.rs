//! A node with all its groups, and the service behind `oarlock group`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use crossbeam_channel::{Receiver, Sender, bounded, unbounded};
use oarlock_kvserver::resp::Store;
use oarlock_kvserver::{KvOptions, KvServer};
use oarlock_raft::{Cluster, OpenError, PeerId};
use oarlock_rpc::{ReplySlot, Service, UnknownMethod, codec};
use oarlock_storage::{DiskOptions, Persister};
use parking_lot::{Mutex, RwLock};

use super::clerk_service::ToClerks;
use super::links::{Links, ToMembers};
use super::local_groups::LocalGroups;
use super::messages::{
    FIRST, GROUPS_CALL, GroupReport, GroupsCall, GroupsReply, Report, ShardCommand, ShardOutput,
};
use super::router::Router;
use super::shard_state::GroupShardState;
use super::supervisor::{HAND_OVER_TIMEOUT, Supervisor, change_to_follow, group_dirs};
use super::view::{SharedView, View};
use crate::config::GroupId;
use crate::error::Error;
use crate::placement::Placement;

/// A running node of the Redis store. It is killed when it is dropped.
pub struct ShardedNode {
    router: Router,
    dir: PathBuf,
    failed: Receiver<String>,
    /// The threads end when the sender is dropped.
    stop: Mutex<Option<Sender<()>>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl ShardedNode {
    /// Starts the first group from `persister`, like `KvServer::open_in`. Further groups get directories in `dir`, made
    /// with `disk`, which names this node.
    pub fn open(
        cluster: Cluster,
        persister: Box<dyn Persister>,
        options: KvOptions,
        dir: &Path,
        disk: DiskOptions,
    ) -> Result<Self, OpenError> {
        let (me, dir, links) = (PeerId(disk.node_id), dir.to_owned(), Links::new(cluster.connect));
        let ((wake, changed), (fail, failed)) = (bounded(1), bounded(1));
        let ((later, jobs), (stop, stopped)) = (unbounded(), bounded(0));
        let view = SharedView::new(wake);
        let cluster = Cluster { initial: cluster.initial, connect: links.clone() };
        let gate = GroupShardState::new(FIRST, Arc::clone(&view));
        let first = KvServer::open_behind(Some(gate), me, cluster, persister, options.clone())?;
        let hosted = Arc::new(LocalGroups {
            me,
            client: first.client(),
            first,
            others: RwLock::default(),
            view,
        });
        let router = Router { hosted: Arc::clone(&hosted), later };
        let supervisor =
            Supervisor { hosted, links, dir: dir.clone(), disk, options, failed: fail };
        let node = Self {
            router: router.clone(),
            dir,
            failed,
            stop: Mutex::new(Some(stop)),
            threads: Mutex::default(),
        };
        let (named, also_stopped) =
            (|name: &str| thread::Builder::new().name(name.to_owned()), stopped.clone());
        let thread =
            named("groups-supervisor").spawn(move || supervisor.run(&changed, &stopped))?;
        node.threads.lock().push(thread);
        let thread = named("groups-router").spawn(move || router.run(&jobs, &also_stopped))?;
        node.threads.lock().push(thread);
        Ok(node)
    }

    /// This node's member of the first group, whose members are the cluster's.
    pub fn first(&self) -> &KvServer {
        &self.router.hosted.first
    }

    /// This node's member of `group`, if it runs.
    pub fn member_of(&self, group: GroupId) -> Option<KvServer> {
        self.router.hosted.server(group)
    }

    /// All groups as one store, for the Redis front end.
    pub fn store(&self) -> Arc<dyn Store> {
        Arc::new(self.router.clone())
    }

    /// What the node answers to clerks and to `oarlock group`.
    pub fn to_clients(&self) -> oarlock_rpc::Router {
        let clerks = ToClerks { first: self.first().service(), router: self.router.clone() };
        let operators = ToOperators(Arc::clone(&self.router.hosted));
        oarlock_rpc::Router::new().with("Kv", Arc::new(clerks)).with("Groups", Arc::new(operators))
    }

    /// What the node answers to other nodes.
    pub fn to_peers(&self) -> oarlock_rpc::Router {
        self.first().services().with("Member", Arc::new(ToMembers(Arc::clone(&self.router.hosted))))
    }

    /// Whether keys may lie in other groups than the first.
    pub fn has_other_groups(&self) -> bool {
        let view = self.router.hosted.view.get();
        view.groups().len() > 1 || group_dirs(&self.dir).keys().any(|group| !view.has_left(*group))
    }

    /// Whether all groups have the voters of the first.
    pub fn groups_have_same_members(&self) -> bool {
        let (hosted, first) =
            (&self.router.hosted, self.first().replicated().raft().configuration());
        hosted.view.get().groups().into_iter().skip(1).all(|group| {
            let members =
                hosted.server(group).map(|server| server.replicated().raft().configuration());
            members.is_some_and(|members| {
                !members.is_joint() && change_to_follow(&first, &members).is_none()
            })
        })
    }

    /// Of the other groups in which this node is still a member: whether any has a leader. `None` if there is none.
    pub fn is_needed(&self) -> Option<bool> {
        let servers = self.router.hosted.other_servers();
        let running = servers
            .iter()
            .map(|(_, server)| server.replicated())
            .filter(|member| member.raft().stopped().is_none());
        running.map(|member| member.leader().1.is_some()).max()
    }

    /// Gets the reason if another group than the first cannot go on here.
    pub fn failed(&self) -> &Receiver<String> {
        &self.failed
    }

    /// Passes on the leadership of the other groups, before the node stops.
    pub fn hand_over(&self) {
        thread::scope(|scope| {
            for (_, server) in self.router.hosted.other_servers() {
                _ = thread::Builder::new().spawn_scoped(scope, move || {
                    server.replicated().transfer_leadership(HAND_OVER_TIMEOUT)
                });
            }
        });
    }

    /// Stops all groups and waits for all threads. Idempotent.
    pub fn kill(&self) {
        self.stop.lock().take();
        self.first().kill();
        let threads = std::mem::take(&mut *self.threads.lock());
        for thread in threads {
            _ = thread.join();
        }
        for (_, server) in self.router.hosted.other_servers() {
            server.kill();
        }
    }
}

impl Drop for ShardedNode {
    fn drop(&mut self) {
        self.kill();
    }
}

struct ToOperators(Arc<LocalGroups>);

impl Service for ToOperators {
    fn handle(&self, method: &str, args: &[u8], slot: ReplySlot) -> Result<(), UnknownMethod> {
        if method != GROUPS_CALL.name {
            return Err(UnknownMethod(method.to_owned()));
        }
        let Ok(GroupsCall(change)) = codec::decode(args) else { return Ok(()) };
        let hosted = Arc::clone(&self.0);
        let call = change.map_or(ShardCommand::Placement, |(num, change)| {
            let members = hosted.first.replicated().raft().configuration();
            let founder = |&id| format!("{id}={}", members.address(id).unwrap_or_default());
            ShardCommand::Change(num, change, members.voters().iter().map(founder).collect())
        });
        self.0.call(FIRST, &call, move |outcome| {
            let report = match outcome {
                Ok(ShardOutput::Placement(placement)) => Ok(report(&hosted, placement)),
                Ok(ShardOutput::Failed(error)) => Err(error),
                Ok(_) => Err(Error::UnknownResult),
                Err(error) => Err(Error::timed_out(error.may_have_taken_effect())),
            };
            slot.complete(codec::encode(&GroupsReply(report)).ok());
        });
        Ok(())
    }
}

fn report(hosted: &LocalGroups, placement: Placement) -> Report {
    let (settled, moves) = (placement.settled.num(), placement.moves());
    let view = View { placement: Some(placement), ..View::clone(&hosted.view.get()) };
    let arrived = moves.iter().filter(|each| view.owners(each.slots.start)[0] == each.to);
    let counts = (
        arrived.map(|each| each.slots.len()).sum(),
        moves.iter().map(|each| each.slots.len()).sum(),
    );
    let ranges = view.ranges();
    let group = |group| GroupReport {
        group,
        leader: hosted.leader(group),
        slots: ranges
            .iter()
            .filter(|(_, owner)| *owner == group)
            .map(|(slots, _)| slots.clone())
            .collect(),
        keys: hosted.server(group).map_or(0, |server| server.status().keys),
    };
    Report {
        settled,
        moving: view.is_moving().then_some(counts),
        groups: view.groups().into_iter().map(group).collect(),
    }
}
