//! How a node ends: what it waits for, and what it does before it stops.

use std::io::Read as _;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use crossbeam_channel::{Receiver, bounded, never, select, tick};
use oarlock_cli::exit::UselessToRestart;
use oarlock_kvserver::KvServer;
use oarlock_raft::{LeadershipTransferError, Stopped};
use oarlock_shards::node::ShardedNode;
use oarlock_storage::DiskPersister;

use super::args::Args;
use super::saved_users::SavedUsers;

/// How long a stopping leader tries to transfer its leadership. A transfer that can succeed takes
/// far less.
const HAND_OVER_TIMEOUT: Duration = Duration::from_millis(500);

/// How often an idle node checks that its directory still exists. Every write checks it too.
const DIRECTORY_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How long a removed node keeps answering the programs that are connected to it.
const LINGER: Duration = Duration::from_secs(1);

/// How long a removed node waits for another group that needs it and has no leader.
const LINGER_LEADERLESS_MAX: Duration = Duration::from_secs(10);

/// Waits until the node is told to stop, or has stopped by itself. An error says why it cannot go
/// on. A node with `--members` outlasts its removal, until it gets one of the `dismissals`.
pub(super) fn wait_for_end(
    groups: &ShardedNode,
    args: &Args,
    stop_requests: &Receiver<()>,
    dismissals: &Receiver<anyhow::Error>,
) -> anyhow::Result<()> {
    let kv = groups.first();
    let dir = args.dir.display();
    let stdin_ended = parent_end(args)?;
    let mut failed = kv.replicated().raft().stop_signal();
    let directory_check = tick(DIRECTORY_CHECK_INTERVAL);
    let mut saved_users = SavedUsers::default();
    loop {
        select! {
            recv(stop_requests) -> _ => {
                log::info!("told to stop");
                transfer_leadership(kv);
                groups.hand_over();
                saved_users.update(kv);
                return Ok(());
            }
            recv(stdin_ended) -> _ => {
                log::info!("the program that started this node has ended: stopping");
                saved_users.update(kv);
                return Ok(());
            }
            recv(failed) -> _ => {
                if stop_reason(groups, args).is_some() {
                    return Ok(());
                }
                failed = never();
            }
            recv(dismissals) -> why => return Err(why?),
            recv(groups.failed()) -> why => {
                let why = why?;
                ensure!(!groups.has_unusable_directory(), UselessToRestart(why));
                bail!(why);
            }
            recv(directory_check) -> _ => {
                if matches!(DiskPersister::read_identity(&args.dir), Ok(None)) {
                    bail!("{dir} was removed, moved away or unmounted while the node ran: it has stopped");
                }
                saved_users.update(kv);
            }
        }
    }
}

/// Why the first group has stopped, if that ends the node.
pub(super) fn stop_reason(groups: &ShardedNode, args: &Args) -> Option<Stopped> {
    let reason = groups.first().replicated().raft().stopped();
    reason.filter(|reason| !args.discovery.is_given() || *reason != Stopped::removed())
}

/// Keeps a removed node running a little longer. The `oarlock member` command that removed it may
/// know no other node to ask for the result, and the other groups may need its vote until they have
/// removed it too.
pub(super) fn linger_if_removed(
    reason: Option<&Stopped>,
    groups: &ShardedNode,
    stop_requests: &Receiver<()>,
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

/// Transfers the leadership before this node stops, so that clients do not wait for an election.
fn transfer_leadership(kv: &KvServer) {
    match kv.replicated().transfer_leadership(HAND_OVER_TIMEOUT) {
        Ok(leader) => log::info!("passed the leadership on: node {leader} leads now"),
        Err(LeadershipTransferError::NotLeader { .. }) => {}
        Err(error) => log::info!("stopping without passing the leadership on: {error}"),
    }
}

/// A channel that gets a message when standard input ends, if the node is to stop then.
pub(super) fn parent_end(args: &Args) -> std::io::Result<Receiver<()>> {
    if !args.stop_with_stdin {
        return Ok(never());
    }

    let (sender, receiver) = bounded(1);
    std::thread::Builder::new().name("stdin".to_owned()).spawn(move || {
        let mut discarded = [0; 64];
        while std::io::stdin().read(&mut discarded).is_ok_and(|count| count > 0) {}
        // Sending fails only if the node is already stopping.
        let _ = sender.send(());
    })?;
    Ok(receiver)
}
