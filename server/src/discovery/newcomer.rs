//! Discovery at a node with an empty directory: it polls the listed nodes in rounds until it has a cluster id and a
//! node id.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use oarlock_storage::BootstrapPermit;

use super::exchange::{ReportClient, ReportService};
use super::notice::Notice;
use super::record::Record;
use super::report::{NodeIdentity, Report, peer_of};
use super::rules::{Circumstances, Obstacle, Step, next_step, stays_out};
use crate::config::{Config, ListedMembers};
use crate::error::Error;
use crate::handle::Handle;
use crate::http::Startup;
use oarlock_backup::schedule::objection_to_bootstrap;

/// The pause between rounds while the node has waited for less than `EAGER_FOR`. After that it is `PAUSE`.
const PAUSE_EAGER: Duration = Duration::from_millis(100);
const PAUSE: Duration = Duration::from_millis(500);
const EAGER_FOR: Duration = Duration::from_secs(5);

pub(super) struct Newcomer<'a> {
    pub(super) members: &'a ListedMembers,
    pub(super) config: &'a Config,
    pub(super) handle: &'a Handle,
    pub(super) record: &'a mut Record,
    pub(super) reports: &'a ReportService,
    pub(super) report_client: ReportClient,
    pub(super) startup: &'a Startup,
    /// Receives the error if the node becomes a founder without having been able to read its bucket.
    pub(super) bucket_error: &'a mut Option<String>,
}

impl Newcomer<'_> {
    /// Returns the node's cluster id and node id once they are on disk, or `None` if the node was asked to stop.
    pub(super) fn find_identity(mut self) -> Result<Option<NodeIdentity>, Error> {
        let mut notice = Notice::default();
        let mut stepped_at = Instant::now();
        let (objection, bucket_error) = match objection_to_bootstrap(self.config.for_backups()) {
            Ok(objection) => (objection, None),
            Err(error) => (None, Some(error.to_string())),
        };
        // The permission stays in the directory until Raft starts, because Raft's own bootstrap needs it too.
        let permit = BootstrapPermit::in_dir(&self.config.dir);
        let mut leaders = BTreeSet::new();
        loop {
            let look_up_error = self.reports.refresh_list(self.members);
            let own = self.reports.report();
            let replies = self.report_client.round(&own, &self.addresses(&own) | &leaders);
            let same_cluster =
                replies.values().filter(|it| it.state.cluster() == own.state.joining);
            leaders = same_cluster.filter_map(|report| report.leader.clone()).collect();
            self.reports.update(|report| report.stays_out = stays_out(&own, &replies));

            let is_proposal_overdue = stepped_at.elapsed() >= self.members.remove_after;
            let may_bootstrap =
                (self.config.may_bootstrap || permit.is_granted()) && objection.is_none();
            let circumstances = Circumstances { may_bootstrap, is_proposal_overdue };
            let step = next_step(&own, &replies, circumstances);
            if !matches!(step, Step::Wait(_)) {
                self.startup.set_advancing();
                notice.due(None);
            }
            match step {
                Step::Accept(proposal) => {
                    self.record.change(|state| state.accepted.push(proposal))?;
                }
                Step::Join(cluster) => {
                    log::info!("this node is empty, and asks to join cluster {cluster}");
                    self.record.change(|state| state.joining = Some(cluster))?;
                }
                Step::Adopt(identity) => {
                    self.record.change(|state| state.identity = Some(identity))?;
                    self.reports.update(|report| report.state = self.record.state().clone());
                    *self.bucket_error = bucket_error.filter(|_| own.state.joining.is_none());
                    return Ok(Some(identity));
                }
                Step::Wait(obstacle) => {
                    if let Some((obstacle, error)) = notice.due(Some((obstacle, look_up_error))) {
                        let objection =
                            objection.clone().filter(|_| *obstacle == Obstacle::NoCluster);
                        let why = error
                            .clone()
                            .or(objection)
                            .unwrap_or_else(|| self.explain(obstacle, &own));
                        log::warn!("this node is empty, and waits: {why}");
                        self.startup.set_waiting(obstacle.name(), &why);
                    }
                    let pause = if stepped_at.elapsed() < EAGER_FOR { PAUSE_EAGER } else { PAUSE };
                    if self.handle.is_stopped_within(pause) {
                        return Ok(None);
                    }
                    continue;
                }
            }
            self.reports.update(|report| report.state = self.record.state().clone());
            stepped_at = Instant::now();
        }
    }

    /// The addresses to poll: those in the member list, those of the initial members in the last bootstrap proposal
    /// that this node accepted, and those of the members that recently contacted this node.
    fn addresses(&self, own: &Report) -> BTreeSet<String> {
        let founders =
            own.state.accepted.last().into_iter().flat_map(|proposal| &proposal.founders);
        let founders = founders.map(|(address, _)| peer_of(address).to_owned());
        own.listed.iter().flatten().cloned().chain(founders).chain(self.reports.callers()).collect()
    }

    fn explain(&self, obstacle: &Obstacle, own: &Report) -> String {
        let expect = own.expect;
        let start_over = format!(
            "If nothing worth keeping was ever stored, stop all nodes, empty {} on each, and start them",
            self.config.dir.display()
        );
        let recover = format!(
            "If most data directories are permanently lost, create a new cluster from a remaining one or from a \
             backup: {} log new-cluster DIR ID=HOST:PORT/HOST:PORT",
            self.config.program
        );
        match obstacle {
            Obstacle::NotListed => {
                format!("its address {} is not among the members; list it", peer_of(&own.address))
            }
            Obstacle::Removed => format!(
                "it was removed, and no reachable member lists its address {}. Stop it; or, to let it rejoin, add it \
                 to the members' lists",
                peer_of(&own.address)
            ),
            Obstacle::Silent(addresses) => format!(
                "a new cluster needs all nodes, because an unreachable one may hold data. {}Start them with the same \
                 command line. {recover}",
                self.failures(addresses)
            ),
            Obstacle::TooFew(count) => format!(
                "a new cluster needs {expect} nodes, each with its own address and directory, and \
                 {count} are listed. Start the others with the same command line"
            ),
            Obstacle::Agreement => format!(
                "the other nodes have not agreed to bootstrap with the same nodes. Check their logs. All nodes need \
                 the same member list, and each node with --no-bootstrap needs its own permission. Only if this is \
                 the first start of a new cluster, run `{} bootstrap --dir DIR` on those machines",
                self.config.program
            ),
            Obstacle::FoundersGone => format!(
                "most nodes with which it had agreed to bootstrap are gone, and may hold data. Bring \
                 their directories back. {start_over}"
            ),
            Obstacle::NoCluster => format!(
                "it may not bootstrap (--no-bootstrap), and no listed node has a cluster. If the cluster exists \
                 already, start the nodes that have their directories. Only if this is the first start of a new \
                 cluster, run this on every machine, as the user that runs the node: {} bootstrap --dir {}",
                self.config.program,
                self.config.dir.display()
            ),
            Obstacle::KnowsCluster(address) => format!(
                "the node at {address} knows of an existing cluster, but no listed node of that cluster is \
                 reachable. Start the nodes that have their directories. {start_over}"
            ),
            Obstacle::Clusters(clusters) => explain_several_clusters(clusters),
            Obstacle::NoLeader(cluster) => format!(
                "cluster {cluster} exists, but no leader that runs with --members answers. {}Start a \
                 majority of its nodes with their directories. {recover}",
                self.failures(&self.report_client.silent)
            ),
            Obstacle::Level(level) => format!(
                "the cluster is at feature level {level}, but this node offers only level {}. Upgrade it, or start \
                 it without --hold-level",
                own.level
            ),
            Obstacle::NodeId => {
                "the leader has not assigned it a node id yet. Check that the leader can reach it"
                    .to_owned()
            }
        }
    }

    /// A sentence for each of `addresses` on why it has not answered.
    fn failures<'a>(&self, addresses: impl IntoIterator<Item = &'a String>) -> String {
        let sentence =
            |at: &String| format!("No answer from {at}: {}. ", self.report_client.diagnose(at));
        addresses.into_iter().map(sentence).collect()
    }
}

/// `clusters` has the id of each cluster, with the address of one of its nodes.
fn explain_several_clusters(clusters: &BTreeMap<u64, String>) -> String {
    let each = clusters.iter().map(|(id, address)| format!("{address} of cluster {id}"));
    let each = each.collect::<Vec<_>>().join(", ");
    format!(
        "the listed nodes belong to different clusters: {each}. List the nodes of only one cluster. If one node was \
         restored, stop the others and empty their directories"
    )
}
