//! A job with several coordinators (`--peer`), which replicate the job's state with Raft.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use oarlock_mapreduce::job::{JobLog, JobState, RunningJob};
use oarlock_node::{Site, SiteListener, SiteOptions};
use oarlock_raft::{PeerId, Replicated, ReplicatedOptions};
use oarlock_rpc::tcp::Secret;
use oarlock_rpc::{Router, Service};

/// Segments are small, because a job writes few and short entries.
const SEGMENT_BYTES: u64 = 256 << 10;

/// The socket of a coordinator, bound but not yet served.
pub(super) struct CoordinatorListener {
    listener: SiteListener,
    raft: Arc<dyn Service>,
    address: String,
}

/// Opens this coordinator's replica of the job's log, in the folder `log`.
pub(super) fn open(
    own_address: &str,
    peers: &[String],
    log: &Path,
    secret: Option<Secret>,
) -> anyhow::Result<(JobLog, CoordinatorListener)> {
    // Assign the Raft ids in the sorted order of the addresses, so that every coordinator computes the same ids. The
    // set removes the duplicate if `peers` includes this machine.
    let mut addresses: BTreeSet<String> = peers.iter().cloned().collect();
    addresses.insert(own_address.to_owned());
    let members: BTreeMap<PeerId, String> = (1..).map(PeerId).zip(addresses).collect();

    let own = members.iter().find(|(_, address)| *address == own_address);
    let (&id, _) = own.expect("the own address was inserted");
    let coordinators = members.iter().map(|(id, address)| (id.0, address.clone())).collect();

    let mut site = SiteOptions::new(id, members, log);
    site.secret = secret;
    site.segment_bytes = Some(SEGMENT_BYTES);
    let (cluster, persister, listener) = Site::prepare(&site)?.split();

    let state = JobState::default();
    let options = ReplicatedOptions::default();
    let replicated = Replicated::open_in(id, cluster, Box::new(persister), state.clone(), options)?;

    let raft = replicated.service();
    let cluster_id = listener.identity().cluster_id;
    let log = JobLog { node_id: id.0, cluster_id, coordinators, replicated, progress: state };
    Ok((log, CoordinatorListener { listener, raft, address: own_address.to_owned() }))
}

impl CoordinatorListener {
    /// Answers workers and the other coordinators for as long as `job` runs. Returns the address.
    pub(super) fn serve(self, job: &mut RunningJob) -> anyhow::Result<String> {
        let for_peers = Router::new()
            .with("Raft", self.raft)
            .with("Job", job.service())
            .with("Files", job.service());
        let server = self.listener.serve_with_clients(Arc::new(for_peers), job.service())?;
        job.keep(server);
        Ok(self.address)
    }
}
