//! Starts the nodes and gateways and keeps them running, as a service manager does, and kills them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

use oarlock_kernel::Host;
use oarlock_rpc::tcp::Credentials;
use oarlock_server::{BackupConfig, Error, Gateway, GatewayConfig, Membership, Server};
use oarlock_server::{Config, FixedMembers, Handle, ListedMembers, Member, MemberSource};
use parking_lot::Mutex;

use super::bucket;
use super::client::{CLIENT_PASSWORD, RESTRICTED_USER};
use super::features::Feature;
use super::plan::{GUEST, SECOND_SITE, SECOND_SITE_ID, is_gateway, is_restricted_gateway};
use super::world::{Fault, HEALING_MAX, World, client_addr, name_of, note, peer_addr};
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::secs;

/// Small files, so that a run has many segments and snapshots.
const SEGMENT_BYTES: u64 = 64 << 10;
const SNAPSHOT_LOG_BYTES: u64 = 64 << 10;

pub(super) const BACKUP_PERIOD: Duration = secs(15);

/// Where all nodes keep their scheduled backups and the archive of their logs.
pub(super) fn backup_location(world: &World) -> PathBuf {
    if world.plan.has(Feature::Bucket) { bucket::address() } else { world.dir.join("scheduled") }
}

pub(super) struct Machines {
    world: &'static World,
    /// The handle of the current or most recent node on each host.
    handles: Mutex<BTreeMap<Host, Handle>>,
    /// The hosts whose node has exited, and has not been started again yet.
    ended: Mutex<BTreeSet<Host>>,
}

impl Machines {
    pub(super) fn new(world: &'static World) -> Self {
        Self { world, handles: Mutex::default(), ended: Mutex::default() }
    }

    /// Starts the node or gateway on `host`, and restarts it one second after each exit, until the
    /// host is killed.
    pub(super) fn start(&'static self, host: Host) {
        host.set_hardware(self.world.plan.memory_bytes(), self.world.plan.step_time());
        host.spawn("main", move || {
            loop {
                let handle = Handle::default();
                self.handles.lock().insert(host, handle.clone());
                self.ended.lock().remove(&host);
                let end = if is_gateway(host) {
                    Gateway::start_with(self.gateway_config(host), handle).and_then(Gateway::wait)
                } else {
                    Server::start_with(self.config(host), handle).and_then(Server::wait)
                };
                note(format_args!("the node has ended: {end:?}"));

                let now = oarlock_kernel::elapsed();
                let recent_faults = self.world.faults_during(now.saturating_sub(secs(2))..now);
                let is_due = match end {
                    Ok(()) => recent_faults.contains(&Fault::Stop(host)),
                    // Only the guest, the extra node that a fault adds and removes, may exit with this error. It can do
                    // so long after its removal, because it does not learn of the removal while it executes a long
                    // command.
                    Err(Error::MustRejoin) => host == GUEST,
                    Err(_) => recent_faults.contains(&Fault::FullDisk(host)),
                };
                self.world.require(Invariant::NodesKeepRunning, is_due, || {
                    format!("{} has ended: {end:?}", name_of(host))
                });
                self.ended.lock().insert(host);
                sleep(secs(1));
            }
        });
    }

    /// Asks the node to stop, and waits until it has exited. The node may first have to finish the
    /// command that it is executing.
    pub(super) fn stop(&'static self, host: Host) {
        let handle = self.handles.lock()[&host].clone();
        host.spawn("signal", move || handle.stop());
        self.world.eventually(Invariant::ClusterHeals, HEALING_MAX, || {
            let has_ended = self.ended.lock().contains(&host);
            has_ended.then_some(()).ok_or_else(|| format!("{} does not stop", name_of(host)))
        });
    }

    /// The id of the node on `host`, once it has one.
    pub(super) fn id_at(&self, host: Host) -> Option<u64> {
        self.handles.lock().get(&host)?.node_id()
    }

    pub(super) fn host_of(&self, id: u64) -> Option<Host> {
        self.world.plan.nodes.iter().copied().find(|&host| self.id_at(host) == Some(id))
    }

    /// Fails the run if the process on `host` has ever had more on its heap than its machine has memory.
    pub(super) fn check_memory(&self, host: Host) {
        let peak_bytes = host.peak_heap_bytes();
        self.world.counters.lock().add(Counter::HeapMebibytes, peak_bytes >> 20);
        let memory_bytes = self.world.plan.memory_bytes();
        self.world.require(Invariant::HostsStayWithinMemory, peak_bytes <= memory_bytes, || {
            format!(
                "{} has allocated {} MiB of {} MiB",
                name_of(host),
                peak_bytes >> 20,
                memory_bytes >> 20
            )
        });
    }

    pub(super) fn kill(&self, host: Host) {
        self.check_memory(host);
        host.kill();
        // Replace the node's `Handle`, because one of the killed threads may have held the lock inside it.
        self.handles.lock().insert(host, Handle::default());
    }

    pub(super) fn delete_directory(&self, host: Host) {
        std::fs::remove_dir_all(self.directory(host)).expect("the node has made its directory");
    }

    /// Moves the data directory of each host to the host before it, so that each node restarts at another node's
    /// address. All nodes must be down.
    pub(super) fn rotate_directories(&self) {
        let mut paths: Vec<_> =
            self.world.plan.nodes.iter().map(|&host| self.directory(host)).collect();
        let spare = self.world.dir.join("spare");
        paths.insert(0, spare.clone());
        paths.push(spare);
        for [to, from] in paths.array_windows().filter(|[_, from]| from.exists()) {
            std::fs::rename(from, to).expect("the new name has just become free");
        }
    }

    pub(super) fn directory(&self, host: Host) -> PathBuf {
        self.world.dir.join(name_of(host))
    }

    fn config(&self, host: Host) -> Config {
        let mut config = Config::new(self.directory(host), self.membership(host));
        config.segment_bytes = SEGMENT_BYTES;
        config.snapshot_log_bytes = SNAPSHOT_LOG_BYTES;
        config.verify_every = Some(secs(10));
        if self.world.plan.has(Feature::Restores) {
            let mut backups = BackupConfig::new(backup_location(self.world));
            backups.bucket = bucket::options(self.world);
            backups.every = BACKUP_PERIOD;
            config.backups = Some(backups);
        }
        config
    }

    /// The gateway is given the addresses of only two nodes, and discovers the others.
    fn gateway_config(&self, host: Host) -> GatewayConfig {
        let join = self.world.plan.nodes[..2].iter().copied().map(client_addr);
        let mut config = GatewayConfig::new(join, client_addr(host));
        config.name = name_of(host);
        config.client_password = Some(CLIENT_PASSWORD.to_owned());
        config.credentials =
            is_restricted_gateway(host).then(|| Credentials::new(RESTRICTED_USER, RESTRICTED_USER));
        config
    }

    fn membership(&self, host: Host) -> Membership {
        if host == SECOND_SITE {
            return FixedMembers::new(SECOND_SITE_ID, peer_addr(host), client_addr(host)).into();
        }

        let nodes = self.world.plan.nodes.iter().copied();
        if self.world.plan.has(Feature::MemberList) {
            let listed = nodes.chain((host == GUEST).then_some(host));
            let source = MemberSource::Addresses(listed.map(peer_addr).collect());
            return ListedMembers::new(source).into();
        }

        let member = |node: Host| {
            Member::new(node.number().into(), peer_addr(node), Some(client_addr(node)))
        };
        let mut members =
            FixedMembers::new(host.number().into(), peer_addr(host), client_addr(host));
        members.peers = nodes.filter(|&node| node != host).map(member).collect();
        members.into()
    }
}
