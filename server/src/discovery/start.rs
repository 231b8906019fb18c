//! Starts a node with `--members`: determines its address and identity, and then hands its store to the `discovery`
//! thread.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, bounded};
use oarlock_kvserver::Level;
use oarlock_node::SiteListener;
use oarlock_raft::{Cluster, Configuration, PeerId};
use oarlock_rpc::Service;
use oarlock_rpc::tcp::{Identity, Secret, ServerOptions, TcpServer};
use oarlock_shards::node::ShardedNode;
use oarlock_sync::threads::Thread;

use super::exchange::{ReportClient, ReportService};
use super::list::{default_client_addr, own_among};
use super::newcomer::Newcomer;
use super::notice::Notice;
use super::reconciler::{ExitReason, Reconciler, ReconcilerState};
use super::record::{Record, Store};
use super::redirect::Redirects;
use super::report::{NodeIdentity, Report};
use super::rules::Obstacle;
use crate::config::{Config, ListedMembers, Member, address_for_others};
use crate::error::Error;
use crate::handle::Handle;
use crate::health::monitor::Monitor;
use crate::http::Startup;
use oarlock_backup::bucket::unchecked::UncheckedBootstrap;

/// How often a node looks for its own address while the list lacks it.
const LOOK_UP_PAUSE: Duration = Duration::from_millis(500);

/// A node that has determined its identity, and is not serving yet.
pub(crate) struct Discovery {
    pub(crate) id: u64,
    pub(crate) cluster_id: u64,
    pub(crate) peer_addr: String,
    pub(crate) client_addr: String,
    members: ListedMembers,
    dir: PathBuf,
    secret: Option<Secret>,
    record: Record,
    reports: Arc<ReportService>,
    redirects: Option<Arc<Redirects>>,
    /// When the node got its id, or `None` if its directory already had one at startup.
    identified_at: Option<Instant>,
    /// Why the node could not read its bucket, if it has just become a founder without that check.
    bucket_error: Option<String>,
}

/// A handle to the `discovery` thread, through which that thread tells the node to exit. Dropping this value stops the
/// thread, and unlocks the directory.
pub(crate) struct DiscoveryHandle {
    /// Receives a message if the node must exit.
    pub(crate) received: Receiver<ExitReason>,
    identity: NodeIdentity,
    dir: PathBuf,
    record: Record,
    _stop: Sender<()>,
}

impl Discovery {
    /// Determines this node's addresses, cluster id and node id. An empty node blocks here until it has an id. Returns
    /// `None` if it was asked to stop in the meantime.
    pub(crate) fn settle(
        config: &Config,
        members: &ListedMembers,
        startup: &Startup,
        handle: &Handle,
    ) -> Result<Option<Self>, Error> {
        let Config { dir, secret, .. } = config;
        let listen_host = config.listen_host.as_deref();
        members.check_entries()?;

        let peer_addr = match &members.peer_addr {
            Some(address) => Some(
                address_for_others(address)
                    .map_err(|why| Error::Config(format!("--peer-addr: {why}")))?,
            ),
            None => find_own_address(members, startup, handle)?,
        };
        let Some(peer_addr) = peer_addr else { return Ok(None) };
        let client_addr = match &members.client_addr {
            Some(address) => address.clone(),
            None => default_client_addr(&peer_addr)?,
        };

        // Bind first: if an address is in use, the node fails before it touches the disk, and before other nodes rely
        // on it.
        let for_clients = oarlock_node::listen_on_all(&client_addr, listen_host)?;
        let listener = oarlock_node::listen_on_all(&peer_addr, listen_host)?;
        let mut record = Record::open(dir)?;
        // Release the client address, because an empty node may wait for a long time. A client whose connection is
        // refused tries another node, whereas one whose connection is accepted would hang.
        drop(for_clients);

        let advertised = address_for_others(&client_addr).ok();
        let own = Member::new(0, &peer_addr, advertised);
        let reports = ReportService::new(Report {
            state: record.state().clone(),
            address: own.address(),
            expect: members.expected(),
            level: config.hold_level.unwrap_or(Level::HIGHEST).number(),
            stays_out: true,
            is_starting: true,
            ..Report::default()
        });

        let mut bucket_error = None;
        let was_empty = record.state().identity.is_none();
        let identity = if let Some(identity) = record.state().identity {
            identity
        } else {
            log::info!("{} is empty: looking for the other nodes, as {peer_addr}", dir.display());
            let no_node = Identity { cluster_id: 0, node_id: 0 };
            let mut options = ServerOptions::new(no_node).serve_clients(reports.clone());
            options.secret.clone_from(secret);
            let _server = TcpServer::listen(listener, options)
                .map_err(|reason| Error::io("cannot start a thread", reason))?;

            let report_client = ReportClient::new(secret.clone());
            let record = &mut record;
            let newcomer = Newcomer {
                members,
                config,
                handle,
                record,
                reports: &reports,
                report_client,
                startup,
                bucket_error: &mut bucket_error,
            };
            let Some(identity) = newcomer.find_identity()? else { return Ok(None) };
            identity
        };

        Ok(Some(Self {
            id: identity.node,
            cluster_id: identity.cluster,
            peer_addr,
            client_addr,
            members: members.clone(),
            dir: dir.clone(),
            secret: secret.clone(),
            record,
            reports,
            redirects: None,
            identified_at: was_empty.then(Instant::now),
            bucket_error,
        }))
    }

    /// Completes `cluster` with the results of discovery. Sets its initial members to those of the bootstrap proposal,
    /// and wraps its connections so that they can follow a member to a new address. Call this after the store is opened
    /// and before Raft starts.
    pub(crate) fn complete(&mut self, cluster: &mut Cluster) -> Result<(), Error> {
        if let Some(error) = self.bucket_error.take() {
            UncheckedBootstrap::new(&self.dir).record(&error);
        }
        self.record.mark(Store::Used)?;

        let founders =
            self.record.state().founded().into_iter().flat_map(|proposal| &proposal.founders);
        let addresses = (1..).map(PeerId).zip(founders.map(|(address, _)| address.clone()));
        cluster.initial = Configuration::of_voters_at(addresses.collect());

        let redirects = Redirects::new(Arc::clone(&cluster.connect));
        cluster.connect = redirects.clone();
        self.redirects = Some(redirects);
        Ok(())
    }

    /// Starts serving the peer address, and starts the `discovery` thread. Besides Raft peers, the address also answers
    /// discovery requests from nodes that have no id yet.
    pub(crate) fn run(
        self,
        groups: &Arc<ShardedNode>,
        monitor: &Monitor,
        listener: SiteListener,
        to_peers: Arc<dyn Service>,
    ) -> Result<(TcpServer, DiscoveryHandle), Error> {
        let server = listener.serve_with_clients(to_peers, self.reports.clone())?;
        let Self { id, cluster_id, dir, record, .. } = self;
        let reports = Arc::clone(&self.reports);
        monitor.add_source(move |notes| notes.listing = Some(reports.listing()));

        let identity = NodeIdentity { cluster: cluster_id, node: id };
        let mut reconciler = Reconciler {
            members: self.members,
            identity,
            groups: Arc::clone(groups),
            reports: self.reports,
            redirects: self.redirects.expect("the cluster was completed"),
            report_client: ReportClient::new(self.secret),
            state: ReconcilerState::new(self.identified_at),
        };

        let (sender, received) = bounded(1);
        let (stop, stopped) = bounded(0);
        let mut discovery_handle = DiscoveryHandle { received, identity, dir, record, _stop: stop };
        reconciler
            .check_if_alone()
            .map_err(|exit_reason| discovery_handle.prepare_exit(exit_reason))?;
        reconciler.reports.update(|report| report.is_starting = false);

        let body = move || {
            if let Some(exit_reason) = reconciler.run(&stopped) {
                // Sending fails only if the node is already stopping.
                _ = sender.send(exit_reason);
            }
        };
        // The thread may hang in a DNS lookup, so it is never joined.
        let thread = Thread::needed("discovery").spawn_detached(body);
        thread.map_err(|reason| Error::io("cannot start the thread for discovery", reason))?;
        Ok((server, discovery_handle))
    }
}

impl DiscoveryHandle {
    /// Prepares the directory for the node's next start, and returns the error with which the node exits.
    pub(crate) fn prepare_exit(&mut self, exit_reason: ExitReason) -> Error {
        let NodeIdentity { cluster: own_cluster, node } = self.identity;
        match exit_reason {
            ExitReason::SetAside(why) => {
                log::warn!(
                    "node {node} sets its directory aside, and rejoins as a new node: {why}"
                );
                self.record.mark_leaving(false).err().unwrap_or(Error::MustRejoin)
            }
            ExitReason::Removed { is_by_hand } => {
                log::warn!(
                    "node {node} sets its directory aside, because it was removed; it rejoins as a new node if it is \
                     listed"
                );
                self.record.mark_leaving(is_by_hand).err().unwrap_or(Error::MustRejoin)
            }
            ExitReason::Foreign { cluster, address } => Error::Unusable(format!(
                "{} holds node {node} of cluster {own_cluster}, but most listed nodes belong to other clusters, such \
                 as {address} of cluster {cluster}. Correct the list; or, to join that cluster as a new node, use an \
                 empty --dir; or, if this directory was restored and is the one to keep, stop the others and empty \
                 their directories",
                self.dir.display()
            )),
        }
    }
}

/// Finds this machine's address in the list, and waits for it if the list can change.
///
/// A DNS name or a file may include the address only after the node has started. Returns `None` if the node was asked
/// to stop in the meantime.
fn find_own_address(
    members: &ListedMembers,
    startup: &Startup,
    handle: &Handle,
) -> Result<Option<String>, Error> {
    let mut notice = Notice::default();
    loop {
        let why = match members.look_up() {
            Ok(listed) => match own_among(&listed)? {
                Some(address) => {
                    startup.set_advancing();
                    return Ok(Some(address));
                }
                None => format!(
                    "this machine has none of the members' addresses ({}). List it; or, if the others \
                     reach it by an address that it does not have itself, give that as --peer-addr, \
                     with --listen-host 0.0.0.0",
                    Vec::from_iter(listed).join(", ")
                ),
            },
            Err(error) => error.to_string(),
        };
        if !members.may_change() {
            return Err(Error::Config(why));
        }
        startup.set_waiting(Obstacle::NotListed.name(), &why);
        notice.set(Some(format!("this node waits for its address: {why}")));
        if handle.is_stopped_within(LOOK_UP_PAUSE) {
            return Ok(None);
        }
    }
}
