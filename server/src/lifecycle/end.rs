//! A node's shutdown: the events that cause it, and the work that the node does before it exits.

use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, never, select, tick};
use oarlock_kvserver::KvServer;
use oarlock_kvserver::resp::MasterNaming;
use oarlock_raft::{LeadershipTransferError, Stopped, memory};
use oarlock_shards::node::ShardedNode;
use oarlock_storage::DiskPersister;
use oarlock_sync::threads::Thread;

use super::saved_users::SavedUsers;
use crate::config::Config;
use crate::discovery::DiscoveryHandle;
use crate::error::Error;
use crate::handle::Stop;
use crate::health::monitor::Monitor;

/// How long a stopping leader tries to transfer its leadership. A transfer that can succeed takes
/// far less.
const HAND_OVER_TIMEOUT: Duration = Duration::from_millis(500);

/// How often an idle node checks that its directory still exists. Every write checks it too.
const DIRECTORY_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How often the node rereads its memory limit, so that it notices a change even while it applies no entries.
/// The health reports and the capacity meter use this reading (`memory::last_limit`).
const MEMORY_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long a removed node keeps answering the programs that are connected to it.
const LINGER: Duration = Duration::from_secs(1);

/// How long a node that was removed from the cluster keeps running for a group that still counts it as a voter, while
/// that group has no leader.
const LINGER_LEADERLESS_MAX: Duration = Duration::from_secs(10);

/// Blocks until the node is told to stop, or stops by itself. An error says why it cannot continue.
///
/// A node with `--members` keeps running after it is removed from the cluster, until the `discovery` thread sends it
/// a reason to exit through `discovery_handle`.
pub(super) fn wait_for_end(
    groups: &ShardedNode,
    naming: &MasterNaming,
    monitor: &Monitor,
    config: &Config,
    stop_requests: &Receiver<Stop>,
    mut discovery_handle: Option<&mut DiscoveryHandle>,
) -> Result<(), Error> {
    let kv = groups.first();
    let dir = config.dir.display();
    let mut exit_reasons = discovery_handle.as_ref().map_or_else(never, |it| it.received.clone());
    let mut failed = kv.replicated().raft().stop_signal();
    let directory_check = tick(DIRECTORY_CHECK_INTERVAL);
    let memory_check = tick(MEMORY_CHECK_INTERVAL);
    let mut saved_users = SavedUsers::default();
    loop {
        select! {
            recv(stop_requests) -> stop => {
                if matches!(stop, Ok(Stop::AfterHandOver)) {
                    log::info!("told to stop");
                    hand_over(groups, naming, monitor, stop_requests);
                }
                saved_users.update(kv);
                return Ok(());
            }
            recv(failed) -> _ => {
                if stop_reason(groups, config).is_some() {
                    return Ok(());
                }
                failed = never();
            }
            recv(exit_reasons) -> exit_reason => {
                if let Some((discovery_handle, exit_reason)) = discovery_handle.take().zip(exit_reason.ok()) {
                    return Err(discovery_handle.prepare_exit(exit_reason));
                }
                // The `discovery` thread has died. Its supervisor will ask the node to stop.
                exit_reasons = never();
            }
            recv(groups.failed()) -> why => {
                let why = why.unwrap_or_else(|_| "the groups have stopped".to_owned());
                let is_unusable = groups.has_unusable_directory();
                return Err(if is_unusable { Error::Unusable(why) } else { Error::Failed(why) });
            }
            recv(memory_check) -> _ => {
                // Reading the limit notifies the watchers if it has changed.
                memory::limit();
            }
            recv(directory_check) -> _ => {
                Thread::checkpoint();
                if matches!(DiskPersister::read_identity(&config.dir), Ok(None)) {
                    return Err(Error::Failed(format!(
                        "{dir} was removed, moved away or unmounted while the node ran: it has stopped"
                    )));
                }
                saved_users.update(kv);
            }
        }
    }
}

/// Returns why group 1 has stopped, if the node must exit for that reason. A node with a member list does not exit
/// merely because it was removed.
pub(super) fn stop_reason(groups: &ShardedNode, config: &Config) -> Option<Stopped> {
    let reason = groups.first().replicated().raft().stopped();
    reason.filter(|reason| !config.has_listed_members() || *reason != Stopped::removed())
}

/// If the node has stopped because it was removed from the cluster, keeps it running a little longer. There are two
/// reasons. The `oarlock member` command that removed it may know no other node to ask for the result. Also, the
/// removal is committed in group 1 first, and the other groups may need this node's vote until they have removed it
/// too.
pub(super) fn linger_if_removed(
    reason: Option<&Stopped>,
    groups: &ShardedNode,
    stop_requests: &Receiver<Stop>,
) {
    if reason == Some(&Stopped::removed()) {
        let mut led_at = Instant::now();
        while stop_requests.recv_timeout(LINGER).is_err()
            && led_at.elapsed() < LINGER_LEADERLESS_MAX
        {
            match groups.is_needed() {
                Some(true) => led_at = Instant::now(),
                Some(false) => {}
                None => break,
            }
        }
    }
}

/// Prepares for a graceful stop. Transfers this node's Raft leaderships to other nodes. If the Sentinel interface
/// currently directs clients to this node, it makes another node the master, and keeps serving while those clients move
/// there.
fn hand_over(
    groups: &ShardedNode,
    naming: &MasterNaming,
    monitor: &Monitor,
    stop_requests: &Receiver<Stop>,
) {
    transfer_leadership(groups.first());
    let departure = naming.hand_over();
    groups.hand_over();

    if let Some(time) = departure {
        log::info!("serving for {time:.1?} more, while Sentinel clients move to the new master");
        monitor.set_stopping();
        _ = stop_requests.recv_timeout(time);
        // The node may have won an election meanwhile.
        transfer_leadership(groups.first());
        groups.hand_over();
    }
}

/// Transfers the leadership before this node stops, so that clients do not wait for an election.
fn transfer_leadership(kv: &KvServer) {
    match kv.replicated().transfer_leadership(HAND_OVER_TIMEOUT) {
        Ok(leader) => log::info!("transferred the leadership: node {leader} leads now"),
        Err(LeadershipTransferError::NotLeader { .. }) => {}
        Err(error) => log::info!("stopping without transferring the leadership: {error}"),
    }
}
