//! A node that joins: which cluster it is, and whether this may be a member of it.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use oarlock::StartError;
use oarlock_kvserver::MemberRole;
use oarlock_raft::Stopped;
use oarlock_rpc::tcp::{DialError, EndOptions, Identity, TcpEnd, try_connect};
use oarlock_storage::DiskPersister;

use super::node_messages;
use super::node_messages::MemberReport;

/// How long connecting and the handshake with a node may take, each, where the answer is not needed.
const LEFTOVER_PATIENCE: Duration = Duration::from_millis(500);

/// A node answers for all, and gives each two seconds.
const PATIENCE: Duration = Duration::from_secs(4);

/// The number of the cluster that node `id` joins: what its directory says, or else what a node of
/// that cluster says, which listens for clients at `addr`.
///
/// Refuses an id that the cluster knows, if the directory is empty: that node's directory was lost.
/// Under its old id it would have forgotten votes and entries that others count on.
pub(crate) fn cluster_to_join(
    dir: &Path,
    id: u64,
    addr: &str,
    told: Option<u64>,
) -> anyhow::Result<Option<u64>> {
    if let Some(found) = DiskPersister::read_identity(dir).map_err(StartError::from)? {
        warn_of_leftover(dir, found.cluster_id, addr);
        return Ok(told);
    }
    let mut options = EndOptions::client(addr);
    options.call_timeout = PATIENCE;
    let end = TcpEnd::connect(options)?;
    let cluster = node_messages::ask_status(&end, Instant::now() + PATIENCE)
        .with_context(|| format!("no answer from {addr}; is a node of the cluster there?"))?;
    // A node that itself waits to join knows of no members, so it would take any node for a new one.
    let is_voter = |member: &MemberReport| member.role != MemberRole::Learner;
    let asked = cluster.members.iter().find(|member| member.id == cluster.asked);
    ensure!(
        asked.is_some_and(is_voter),
        "node {} at {addr} is no voter of a cluster yet; join by one that is",
        cluster.asked
    );
    let member = cluster.members.iter().find(|member| member.id == id);
    if member.is_some_and(|member| member.role != MemberRole::Learner) {
        bail!(
            "node {id} is a member of that cluster, and {} holds nothing of it. A node that has lost \
             its directory must not come back under its id: start a new one as node {}, and let \
             it take the place of this one with: oarlock member replace {id} {}=HOST:PORT",
            dir.display(),
            cluster.unused_id(),
            cluster.unused_id(),
        );
    }
    if cluster.retired.contains(&id) {
        let unused = cluster.unused_id();
        return Err(anyhow::Error::from(Stopped::removed())
            .context(format!("node {id} cannot join: an id is never used again; use {unused}")));
    }
    if told.is_some_and(|told| told != cluster.cluster_id) {
        bail!("the nodes at {addr} are of cluster {}", cluster.cluster_id);
    }
    Ok(Some(cluster.cluster_id))
}

/// Warns of a directory of another cluster than the one to join. The node starts all the same: the directory may be its
/// own, and the address have gone to another cluster. It needs no answer either, since all nodes may be starting.
fn warn_of_leftover(dir: &Path, cluster_id: u64, addr: &str) {
    let mut options = EndOptions::client(addr).insist_on(Identity { cluster_id, node_id: 0 });
    options.connect_timeout = LEFTOVER_PATIENCE;
    options.handshake_timeout = LEFTOVER_PATIENCE;
    if let Err(DialError::Refused(why)) = try_connect(&options) {
        log::warn!(
            "{} holds a node of cluster {cluster_id}, which goes on with that one, and {addr} is of another: {why}. To \
             join that one with a new node, name another --dir, or move this directory out of the way",
            dir.display()
        );
    }
}
