//! A job with several coordinators: the state of the job is on all of them, and one leads.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use oarlock::{Site, SiteListener, SiteOptions};
use oarlock_mapreduce::job::{JobLog, Progress, RunningJob};
use oarlock_raft::{PeerId, Replicated, ReplicatedOptions};
use oarlock_rpc::tcp::{Secret, TcpServer};
use oarlock_rpc::{Router, Service};

/// A job's state is small.
const SEGMENT_BYTES: u64 = 256 << 10;

/// The address of a coordinator that does not answer yet.
pub(super) struct CoordinatorListener {
    listener: SiteListener,
    raft: Arc<dyn Service>,
    address: String,
}

/// Opens this coordinator's part of the log. All coordinators are told the same addresses, and number them alike.
pub(super) fn open(
    own: &str,
    others: &[String],
    log: &Path,
    secret: Option<Secret>,
) -> anyhow::Result<(JobLog, CoordinatorListener)> {
    let mut addresses: Vec<&str> = others.iter().map(String::as_str).chain([own]).collect();
    addresses.sort_unstable();
    // The list may name this machine, too.
    addresses.dedup();
    let members: BTreeMap<PeerId, String> =
        (1..).map(PeerId).zip(addresses.iter().map(|&address| address.to_owned())).collect();
    let (&id, _) = members.iter().find(|(_, address)| *address == own).expect("it is among them");
    let coordinators = members.iter().map(|(id, address)| (id.0, address.clone())).collect();
    let mut site = SiteOptions::new(id, members, log);
    site.secret = secret;
    site.segment_bytes = Some(SEGMENT_BYTES);
    let (cluster, persister, listener) = Site::prepare(&site)?.split();
    let progress = Progress::default();
    let (machine, options) = (progress.clone(), ReplicatedOptions::default());
    let replicated = Replicated::open_in(id, cluster, Box::new(persister), machine, options)?;
    let raft = replicated.service();
    let cluster_id = listener.identity().cluster_id;
    let log = JobLog { node_id: id.0, cluster_id, coordinators, replicated, progress };
    Ok((log, CoordinatorListener { listener, raft, address: own.to_owned() }))
}

impl CoordinatorListener {
    /// Begins to answer the other coordinators, and workers. Returns the address, and what ends it when it is dropped.
    pub(super) fn serve(self, job: &mut RunningJob) -> anyhow::Result<String> {
        let service = job.service();
        let to_peers = Router::new()
            .with("Raft", self.raft)
            .with("Job", Arc::clone(&service))
            .with("Files", Arc::clone(&service));
        let server: TcpServer = self.listener.serve_with_clients(Arc::new(to_peers), service)?;
        job.keep(server);
        Ok(self.address)
    }
}
