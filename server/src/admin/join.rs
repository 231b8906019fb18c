//! `oarlock serve --join`: learns the cluster's id, and checks that this node may join.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use oarlock::StartError;
use oarlock_cli::access::Connector;
use oarlock_kvserver::MemberRole;
use oarlock_raft::Stopped;
use oarlock_rpc::Denial;
use oarlock_rpc::tcp::{DialError, Identity, TcpEnd, try_connect};
use oarlock_storage::DiskPersister;

use super::node_messages;
use super::node_messages::{ClusterStatus, MemberReport};

/// The time-out for connecting, and for the handshake, in the optional check of an existing
/// directory.
const LEFTOVER_CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// The node that is asked waits two seconds for its peers, so the joining node waits longer.
const STATUS_TIMEOUT: Duration = Duration::from_secs(4);

/// Returns the id of the cluster that node `id` joins, as reported by the member with client
/// address `addr`. If the node already has a directory, this returns `given_id` (from
/// `--cluster-id`), and `None` then stands for the id in the directory.
///
/// Fails if the directory is empty and `id` is already a voter. That node has lost its data, and
/// under its old id it would have forgotten votes and entries that other nodes rely on.
pub(crate) fn cluster_to_join(
    dir: &Path,
    id: u64,
    addr: &str,
    given_id: Option<u64>,
    connector: &Connector,
) -> anyhow::Result<Option<u64>> {
    if let Some(found) = DiskPersister::read_identity(dir).map_err(StartError::from)? {
        warn_of_leftover(dir, found.cluster_id, addr, connector);
        return Ok(given_id);
    }

    // The other node's password may differ from this node's, so it is given only where it is needed.
    let cluster = match ask_status(addr, &connector.anonymous()) {
        Err(error) if error.is::<Denial>() => ask_status(addr, connector)?,
        other => other?,
    };

    // A node that is itself waiting to join knows no members, so it cannot tell whether `id` is
    // new.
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
    if given_id.is_some_and(|given_id| given_id != cluster.cluster_id) {
        bail!("the nodes at {addr} are of cluster {}", cluster.cluster_id);
    }
    Ok(Some(cluster.cluster_id))
}

fn ask_status(addr: &str, connector: &Connector) -> anyhow::Result<ClusterStatus> {
    let mut options = connector.end_options(addr);
    options.call_timeout = STATUS_TIMEOUT;
    let end = TcpEnd::connect(options)?;
    node_messages::ask_status(&end, Instant::now() + STATUS_TIMEOUT)?
        .with_context(|| format!("no answer from {addr}; {}", node_messages::likely_cause(addr)))
}

/// Warns if the directory belongs to a different cluster than the node at `addr`. The node starts
/// anyway: the directory may be right, and another cluster may have taken over the address. No
/// answer is needed either, because all nodes may be starting at once.
fn warn_of_leftover(dir: &Path, cluster_id: u64, addr: &str, connector: &Connector) {
    let cluster = Identity { cluster_id, node_id: 0 };
    let mut options = connector.anonymous().end_options(addr).insist_on(cluster);
    options.connect_timeout = LEFTOVER_CHECK_TIMEOUT;
    options.handshake_timeout = LEFTOVER_CHECK_TIMEOUT;
    if let Err(DialError::Refused(why)) = try_connect(&options) {
        log::warn!(
            "{} holds a node of cluster {cluster_id}, and the node stays in that cluster; but {addr} \
             is of another: {why}. To join that cluster with a new node, name another --dir, or \
             move this directory out of the way",
            dir.display()
        );
    }
}
