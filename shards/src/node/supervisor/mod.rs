//! The thread that keeps this node's groups as the first group says: opens and removes them, gives them its members,
//! spreads their leaders, and runs the migrator while this node leads the first group. With one group it sleeps.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, thread};

use crossbeam_channel::{Receiver, Sender, after, never, select};
use oarlock_kvserver::{KvOptions, KvServer};
use oarlock_raft::{Change, Cluster, Configuration, PeerId, Stopped};
use oarlock_rpc::{Completion, End, Method, codec, promise};
use oarlock_storage::{DiskOptions, DiskPersister};

use super::links::{GroupLinks, Links};
use super::local_groups::LocalGroups;
use super::messages::{FIRST, ShardCommand, ShardOutput};
use super::shard_state::GroupShardState;
use super::view::View;
use crate::config::GroupId;
use crate::group::messages::{Command, Output};
use crate::migrator::Migrator;
use crate::placement::Placement;
use crate::remote::{Connect, Tries};
use crate::service::Reply;

/// How often leaders and members are compared with what they should be, and how often while slots move.
const LOOK_EVERY: Duration = Duration::from_millis(500);
const LOOK_EVERY_MOVING: Duration = Duration::from_millis(50);
/// A group that has left runs on for so long, to turn away the requests of nodes that do not know yet.
const FAREWELL: Duration = Duration::from_secs(5);
pub(super) const HAND_OVER_TIMEOUT: Duration = Duration::from_millis(500);
/// Leadership goes only to a member that lacks fewer entries than this.
const LAG_MAX: u64 = 64;
/// Each group keeps several segments in reserve.
const SEGMENT_BYTES_MAX: u64 = 4 << 20;

/// Where a further group lies in a node's directory.
pub fn group_dir(dir: &Path, group: GroupId) -> PathBuf {
    dir.join(format!("group-{}", group.0))
}

/// The directories of further groups in a node's directory.
pub fn group_dirs(dir: &Path) -> BTreeMap<GroupId, PathBuf> {
    let group = |entry: fs::DirEntry| {
        let number = entry.file_name().to_str()?.strip_prefix("group-")?.parse().ok()?;
        Some((GroupId(number), entry.path()))
    };
    fs::read_dir(dir).into_iter().flatten().flatten().filter_map(group).collect()
}

/// The change that gives a group the voters of the first group. It only adds nodes that the group never had, and removes
/// nodes that are retired; so a node whose first group lags undoes nothing.
pub(super) fn change_to_follow(first: &Configuration, group: &Configuration) -> Option<Change> {
    let new =
        first.voters().iter().filter(|&&peer| !group.is_voter(peer) && !group.is_retired(peer));
    let address = |peer| group.address(peer).or(first.address(peer)).unwrap_or_default().to_owned();
    let add = new.map(|&peer| (peer, address(peer))).collect();
    let remove = group.members().into_iter().filter(|&peer| first.is_retired(peer)).collect();
    Some(Change { add, remove, ..Change::default() })
        .filter(|change| !first.is_joint() && *change != Change::default())
}

pub(super) struct Supervisor {
    pub(super) hosted: Arc<LocalGroups>,
    pub(super) links: Arc<Links>,
    pub(super) dir: PathBuf,
    pub(super) disk: DiskOptions,
    pub(super) options: KvOptions,
    /// Gets the reason why the node cannot go on.
    pub(super) failed: Sender<String>,
}

impl Supervisor {
    pub(super) fn run(&self, changed: &Receiver<()>, stop: &Receiver<()>) {
        let (mut left_at, mut refused_at) = (BTreeMap::new(), BTreeMap::new());
        thread::scope(|scope| {
            let mut migrator: Option<thread::ScopedJoinHandle<'_, ()>> = None;
            loop {
                let view = self.hosted.view.get();
                if let Some(placement) = &view.placement {
                    self.open_missing(placement, &mut refused_at);
                    self.remove_left(&view, &mut left_at);
                    self.tend(&view);
                    if view.is_moving()
                        && self.leads(FIRST)
                        && migrator.as_ref().is_none_or(thread::ScopedJoinHandle::is_finished)
                    {
                        let (thread, placement) = (
                            thread::Builder::new().name("groups-migrator".to_owned()),
                            placement.clone(),
                        );
                        migrator = thread
                            .spawn_scoped(scope, move || self.carry_out(&placement, stop))
                            .ok();
                    }
                }
                let next = match view.is_moving() {
                    true => after(LOOK_EVERY_MOVING),
                    false if view.groups().len() > 1 || !left_at.is_empty() => after(LOOK_EVERY),
                    false => never(),
                };
                select! { recv(changed) -> _ => {}, recv(next) -> _ => {}, recv(stop) -> _ => return }
            }
        });
    }

    fn leads(&self, group: GroupId) -> bool {
        self.hosted.leader(group) == Some(self.hosted.me)
    }

    /// A new group that cannot be made, on a full disk say, is tried again. Without a group that has keys the node stops.
    fn open_missing(&self, placement: &Placement, refused_at: &mut BTreeMap<GroupId, Instant>) {
        refused_at.retain(|_, at| at.elapsed() < FAREWELL);
        for group in placement.groups() {
            if self.hosted.server(group).is_some() || refused_at.contains_key(&group) {
                continue;
            }
            let is_new = !placement.settled.groups().contains_key(&group);
            match self.open(group, placement.servers(group), is_new) {
                Ok(server) => {
                    log::info!(target: "MOVE", "{group} runs");
                    let services = Arc::new(server.services());
                    self.hosted.others.write().insert(group, (server, services));
                }
                Err(error) if is_new => {
                    log::warn!(target: "MOVE", "{group} does not start yet: {error}");
                    refused_at.insert(group, Instant::now());
                }
                Err(error) => _ = self.failed.try_send(format!("{group}: {error}")),
            }
        }
    }

    /// `founders` are written `number=address`. A node that came later waits until the group's leader adds it.
    fn open(
        &self,
        group: GroupId,
        founders: &[String],
        is_new: bool,
    ) -> Result<KvServer, Box<dyn std::error::Error>> {
        let founder = |text: &String| {
            let (id, address) = text.split_once('=')?;
            Some((PeerId(id.parse().ok()?), address.to_owned()))
        };
        let (me, founders) = (
            self.hosted.me,
            Configuration::of_voters_at(founders.iter().filter_map(founder).collect()),
        );
        let initial = if founders.is_voter(me) { founders } else { Configuration::default() };
        let cluster =
            Cluster { initial, connect: Arc::new(GroupLinks(Arc::clone(&self.links), group)) };
        // With a number of its own, a group's directory is not taken for another's.
        let cluster_id = self.disk.cluster_id.map(|id| id.wrapping_add(group.0).max(1));
        let segment_bytes = self.disk.segment_bytes.min(SEGMENT_BYTES_MAX);
        let disk = DiskOptions { cluster_id, segment_bytes, ..self.disk.clone() };
        let persister = DiskPersister::open(&group_dir(&self.dir, group), disk)?;
        let mut options = self.options.clone();
        options.raft.may_found = is_new;
        // Heartbeats are what an idle group costs. A leader whose process dies is noticed at once all the same.
        options.raft.heartbeat_interval = Duration::from_millis(250);
        options.raft.election_timeout = Duration::from_millis(750)..=Duration::from_secs(1);
        let gate = GroupShardState::new(group, Arc::clone(&self.hosted.view));
        Ok(KvServer::open_behind(Some(gate), me, cluster, Box::new(persister), options)?)
    }

    fn remove_left(&self, view: &View, left_at: &mut BTreeMap<GroupId, Instant>) {
        for (group, dir) in
            group_dirs(&self.dir).into_iter().filter(|(group, _)| view.has_left(*group))
        {
            if left_at.entry(group).or_insert_with(Instant::now).elapsed() < FAREWELL {
                continue;
            }
            left_at.remove(&group);
            let running = self.hosted.others.write().remove(&group);
            if let Some((server, _)) = running {
                server.kill();
            }
            self.hosted.view.update(|view| _ = view.owned.remove(&group));
            // Renamed first: a start after a crash must not find half of it.
            let aside = self.dir.join("group-removed");
            _ = fs::remove_dir_all(&aside);
            let renamed =
                fs::rename(&dir, &aside).and_then(|()| fs::File::open(&self.dir)?.sync_all());
            match renamed.and_then(|()| fs::remove_dir_all(&aside)) {
                Ok(()) => log::info!(target: "MOVE", "{group} is removed"),
                Err(error) => log::warn!(target: "MOVE", "{} stays: {error}", dir.display()),
            }
        }
    }

    /// Of the groups that this node leads: changes their members, or passes them on, so that the nodes lead in turn.
    fn tend(&self, view: &View) {
        let first = self.hosted.first.replicated().raft();
        let (members, leader) = (first.configuration(), self.hosted.leader(FIRST));
        let start = members.voters().iter().position(|&voter| Some(voter) == leader);
        for (rank, group) in view.groups().into_iter().enumerate().skip(1) {
            let Some(server) = self.hosted.server(group) else { continue };
            let raft = server.replicated().raft();
            if let Some(why) = raft.stopped().filter(|why| *why != Stopped::removed()) {
                _ = self.failed.try_send(format!("{group}: {why}"));
            }
            if !self.leads(group) {
                continue;
            }
            let wanted = start.and_then(|start| members.voters().iter().cycle().nth(start + rank));
            if let Some(change) = change_to_follow(&members, &raft.configuration()) {
                if let Err(error) = raft.pursue_change(&change) {
                    log::debug!(target: "CONF", "{group}: {error}");
                }
            } else if first.stopped().is_some() {
                _ = raft.transfer_leadership(HAND_OVER_TIMEOUT);
            } else if let Some(&wanted) = wanted.filter(|&&wanted| wanted != self.hosted.me)
                && !view.is_moving()
                && is_level(&server, wanted)
            {
                _ = raft.transfer_leadership_to(wanted, HAND_OVER_TIMEOUT);
            }
        }
    }

    /// The view may be old: then the groups answer that the moves are done.
    fn carry_out(&self, placement: &Placement, stop: &Receiver<()>) {
        let hosted = Arc::clone(&self.hosted);
        let connect: Connect =
            Arc::new(move |group, _| Some(Arc::new(ToGroup(Arc::clone(&hosted), group))));
        let is_outdated =
            &|| !self.leads(FIRST) || self.hosted.view.get().placement.as_ref() != Some(placement);
        let migrator = Migrator {
            placement,
            connect: &connect,
            tries: Tries::new(None, stop.clone()),
            is_outdated,
        };
        if let Some(next) = placement.next.as_ref().filter(|_| migrator.run()) {
            let (promise, settled) = promise();
            self.hosted.call(FIRST, &ShardCommand::Settle(next.num()), |_| promise.keep(()));
            settled.wait();
        }
    }
}

/// Whether `member` answers this leader, and has nearly all its entries.
fn is_level(server: &KvServer, member: PeerId) -> bool {
    let status = server.status();
    status.members.iter().any(|other| {
        other.id == member
            && other.last_contact.is_some_and(|ago| ago < LOOK_EVERY / 2)
            && other
                .match_index
                .is_some_and(|index| index > 0 && index + LAG_MAX >= status.commit_index)
    })
}

/// The migrator's end to a group: this node's member of it.
struct ToGroup(Arc<LocalGroups>, GroupId);

impl End for ToGroup {
    fn start(&self, _: Method, args: Vec<u8>, done: Completion) {
        let Ok(Command::Step(of, step)) = codec::decode(&args) else { return };
        self.0.call(self.1, &ShardCommand::Step(of, step), |outcome| {
            if let Ok(ShardOutput::Progress(progress)) = outcome {
                done.complete(codec::encode(&Reply::Done(Output::Progress(progress))).ok());
            }
        });
    }
}
