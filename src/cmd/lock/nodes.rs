//! The nodes through which the lock is acquired and renewed.
//!
//! These are the nodes given in `--addr`, and all cluster members that those nodes report. The lock can therefore still
//! be renewed after the node through which it was acquired has failed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, unbounded};
use oarlock_cli::access::Connector;
use oarlock_cli::servers::Servers;
use oarlock_kvserver::Clerk;
use oarlock_rpc::tcp::{Identity, TcpEnd};
use oarlock_rpc::{Completion, End, codec};
use oarlock_shards::admin::messages::{Ask, CLUSTER, ClusterStatus, MemberReport};

/// How often the member list is refreshed.
pub(super) const ASK_INTERVAL: Duration = Duration::from_secs(10);

/// A clerk (the store's Rust client) whose list of servers is kept up to date with the cluster's membership.
pub(super) struct Nodes {
    clerk: Clerk,
    connector: Connector,
    given: Vec<Arc<dyn End>>,
    /// The members by their id and client address.
    learned: BTreeMap<(u64, String), Arc<dyn End>>,
    asked_at: Instant,
    answers: (Sender<ClusterStatus>, Receiver<ClusterStatus>),
}

impl Nodes {
    /// Begins to connect to `servers`, and asks them for the members.
    pub(super) fn connect(servers: &Servers) -> anyhow::Result<Self> {
        let connector = servers.access.connector()?;
        let given = servers.ends(&connector)?;
        let nodes = Self {
            clerk: Clerk::new(given.clone()),
            connector,
            given,
            learned: BTreeMap::new(),
            asked_at: Instant::now(),
            answers: unbounded(),
        };
        nodes.ask();
        Ok(nodes)
    }

    /// Returns the clerk, after updating its servers from the member lists that have arrived so far. Requests a new
    /// member list if one is due, but never waits for the reply.
    pub(super) fn clerk(&mut self) -> &mut Clerk {
        if let Some(cluster) = self.answers.1.try_iter().max_by_key(commit_index) {
            self.learn(cluster);
        }
        if self.learned.is_empty() || self.asked_at.elapsed() >= ASK_INTERVAL {
            self.asked_at = Instant::now();
            self.ask();
        }
        &mut self.clerk
    }

    fn ends(&self) -> impl Iterator<Item = &Arc<dyn End>> {
        self.given.iter().chain(self.learned.values())
    }

    fn ask(&self) {
        for end in self.ends() {
            let answers = self.answers.0.clone();
            let done = Completion::new(move |bytes: Option<Vec<u8>>| {
                if let Some(cluster) = bytes.and_then(|bytes| codec::decode(&bytes).ok()) {
                    // After the release of the lock, no answer is needed.
                    let _ = answers.send(cluster);
                }
            });
            end.start(CLUSTER, codec::encode(&Ask).expect("an empty question fits"), done);
        }
    }

    fn learn(&mut self, cluster: ClusterStatus) {
        let mut known = std::mem::take(&mut self.learned);
        for member in cluster.members {
            // For a member that is not responding, keep the address that it reported earlier.
            let earlier =
                || known.keys().find(|(id, _)| *id == member.id).map(|(_, addr)| addr.clone());
            let Some(addr) = client_addr(&member).or_else(earlier) else { continue };

            // Require the member's cluster id and node id in the handshake. From this machine, an address such as
            // 127.0.0.1 may lead to a node of another cluster.
            let identity = Identity { cluster_id: cluster.cluster_id, node_id: member.id };
            let options = self.connector.end_options(&addr).insist_on(identity);

            // Connecting fails if no thread can be started. The member is then skipped until the next member list
            // arrives.
            let connect = || TcpEnd::connect(options).ok().map(|end| Arc::new(end) as Arc<dyn End>);
            let key = (member.id, addr);
            if let Some(end) = known.remove(&key).or_else(connect) {
                self.learned.insert(key, end);
            }
        }
        self.clerk.set_servers(self.ends().cloned().collect());
    }
}

/// A member's client address: the one that it reports itself, or else the one that the queried node knows.
fn client_addr(member: &MemberReport) -> Option<String> {
    let own = member.status.as_ref().and_then(|status| {
        status.members.iter().find(|listed| listed.id == status.id)?.client_addr.as_ref()
    });
    let addr = own.or(member.client_addr.as_ref())?;
    if !addr.starts_with(':') {
        return Some(addr.clone());
    }

    // A member that listens on all addresses reports only its port.
    let (host, _) = member.peer_addr.as_ref()?.rsplit_once(':')?;
    Some(format!("{host}{addr}"))
}

/// The commit index of the node that answered, which shows how recent its member list is.
fn commit_index(cluster: &ClusterStatus) -> Option<u64> {
    let asked = cluster.members.iter().find(|member| member.id == cluster.asked)?;
    Some(asked.status.as_ref()?.commit_index)
}
