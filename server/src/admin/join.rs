//! A node that joins a running cluster learns the cluster's id, and checks that it may join.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_kvserver::MemberRole;
use oarlock_node::StartError;
use oarlock_raft::Stopped;
use oarlock_rpc::Denial;
use oarlock_rpc::tcp::{
    Credentials, DialError, EndOptions, Identity, TcpEnd, TlsClient, try_connect,
};
use oarlock_storage::DiskPersister;

use crate::config::Config;
use crate::error::Error;
use oarlock_shards::admin::messages;
use oarlock_shards::admin::messages::{ClusterStatus, MemberReport};

/// The timeout for connecting, and for the handshake, in `warn_of_leftover`. That check only produces a warning, so it
/// should not delay the start.
const LEFTOVER_CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a joining node waits for a member to return the cluster's status. That member itself waits up to two
/// seconds for its peers, so this timeout must be longer.
const STATUS_TIMEOUT: Duration = Duration::from_secs(4);

/// How a joining node connects to the client address of a member: with its own password and certificate.
pub(crate) struct Caller {
    credentials: Option<Credentials>,
    tls: Option<Arc<TlsClient>>,
    has_authorities: bool,
}

impl Caller {
    /// If this node's client address accepts only TLS, it assumes the same of the other nodes, and connects with TLS.
    pub(crate) fn new(config: &Config) -> Result<Self, Error> {
        let tls = config.tls.as_ref().filter(|tls| tls.addr.is_none());
        let tls = tls.map(|tls| TlsClient::load(tls.files())).transpose();
        let password = config.password.as_deref();
        Ok(Self {
            credentials: password.map(|it| Credentials::new(Credentials::DEFAULT_USER, it)),
            tls: tls.map_err(|error| Error::Config(error.to_string()))?.map(Arc::new),
            has_authorities: config.tls.as_ref().is_some_and(|tls| tls.authorities.is_some()),
        })
    }

    fn anonymous_options(&self, addr: &str) -> EndOptions {
        let mut options = EndOptions::client(addr);
        options.tls = self.tls.clone().map(|tls| tls as _);
        options
    }

    fn options(&self, addr: &str) -> EndOptions {
        let mut options = self.anonymous_options(addr);
        options.credentials.clone_from(&self.credentials);
        options
    }

    /// Asks the member at `addr` for the status of its cluster.
    fn ask_status(&self, addr: &str) -> Result<Option<ClusterStatus>, Error> {
        let anonymous_denial = match ask_status(self.anonymous_options(addr))? {
            Ok(status) => return Ok(status),
            Err(denial) => denial,
        };

        // The other node's password may differ from this node's, so it is sent only after an anonymous attempt was
        // denied.
        ask_status(self.options(addr))?.map_err(|denial| {
            // If the connection is denied both with and without a password, the cause is TLS. The fix is often
            // `--tls-ca`. But that flag alone would also make this node reject its own clients that have no
            // certificate, so the message names a second flag.
            let is_about_tls = denial.is_of_connection() && anonymous_denial.is_of_connection();
            Error::Join(if is_about_tls && !self.has_authorities {
                format!("{denial}. With --tls-ca, add --tls-auth-clients no too, unless clients have certificates")
            } else {
                denial.to_string()
            })
        })
    }
}

/// Returns the id of the cluster that node `id` is about to join. For a new node, this asks the member whose client
/// address is `addr`. If the node's directory already has data, this returns `given_id` (from `--cluster-id`) instead,
/// where `None` means that the id stored in the directory applies.
///
/// Fails if the directory is empty and `id` is already a voter. Such a node has lost its data. If it returned under its
/// old id, it would have forgotten votes and log entries that the other nodes rely on.
pub(crate) fn cluster_to_join(
    dir: &Path,
    id: u64,
    addr: &str,
    given_id: Option<u64>,
    caller: &Caller,
) -> Result<Option<u64>, Error> {
    if let Some(found) = DiskPersister::read_identity(dir).map_err(StartError::from)? {
        warn_of_leftover(dir, found.cluster_id, addr, caller);
        return Ok(given_id);
    }

    let cluster = caller.ask_status(addr)?.ok_or_else(|| {
        Error::Join(format!("no answer from {addr}; {}", messages::likely_cause(addr)))
    })?;

    // A node that is itself waiting to join knows no members, so it cannot tell whether `id` is
    // new.
    let is_voter = |member: &MemberReport| member.role != MemberRole::Learner;
    let asked = cluster.members.iter().find(|member| member.id == cluster.asked);
    if !asked.is_some_and(is_voter) {
        return Err(Error::Join(format!(
            "node {} at {addr} is not a voting member of a cluster yet; use --join with the address of a node that is",
            cluster.asked
        )));
    }

    let member = cluster.members.iter().find(|member| member.id == id);
    if member.is_some_and(|member| member.role != MemberRole::Learner) {
        return Err(Error::Join(format!(
            "node {id} is a member of that cluster, but {} has none of its data. A node that has lost its directory \
             must not come back with the same id. Start it as node {}, and then replace the old member with: oarlock \
             member replace {id} {}=HOST:PORT",
            dir.display(),
            cluster.unused_id(),
            cluster.unused_id()
        )));
    }
    if cluster.retired.contains(&id) {
        let unused = cluster.unused_id();
        return Err(Error::Unusable(format!(
            "node {id} cannot join: an id is never used again; use {unused}: {}",
            Stopped::removed()
        )));
    }
    if given_id.is_some_and(|given_id| given_id != cluster.cluster_id) {
        return Err(Error::Join(format!(
            "the nodes at {addr} belong to cluster {}",
            cluster.cluster_id
        )));
    }
    Ok(Some(cluster.cluster_id))
}

/// The outer error is a local failure. The inner result is the other node's reply or denial.
fn ask_status(mut options: EndOptions) -> Result<Result<Option<ClusterStatus>, Denial>, Error> {
    options.call_timeout = STATUS_TIMEOUT;
    let end = TcpEnd::connect(options).map_err(StartError::Thread)?;
    Ok(messages::ask_status(&end, Instant::now() + STATUS_TIMEOUT))
}

/// Logs a warning if the data directory belongs to a different cluster than the node at `addr`. This is not an error,
/// because the directory may be correct and another cluster may have taken over the address. It is also not an error if
/// `addr` does not respond, because all nodes may be starting at the same time.
fn warn_of_leftover(dir: &Path, cluster_id: u64, addr: &str, caller: &Caller) {
    let cluster = Identity { cluster_id, node_id: 0 };
    let mut options = caller.anonymous_options(addr).insist_on(cluster);
    options.connect_timeout = LEFTOVER_CHECK_TIMEOUT;
    options.handshake_timeout = LEFTOVER_CHECK_TIMEOUT;
    if let Err(DialError::Refused(why)) = try_connect(&options) {
        log::warn!(
            "{} holds a node of cluster {cluster_id}, and the node stays in that cluster; but {addr} belongs to \
             another cluster: {why}. To join that cluster as a new node, use another --dir, or move this directory \
             out of the way",
            dir.display()
        );
    }
}
