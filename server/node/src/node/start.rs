//! Starts a node: its peer, the services that it offers the other nodes, and its listener.

use std::sync::Arc;

use oarlock_raft::{
    Cluster, OpenError, PeerId, Replicated, ReplicatedOptions, StateMachine, VERIFY_INTERVAL,
};
use oarlock_rpc::Router;
use oarlock_rpc::codec::Wire;
use oarlock_sessions::Numbers;
use oarlock_storage::{BootstrapPermit, Persister};
use oarlock_sync::threads::ThreadSupervisor;

use super::Node;
use super::leading::LeaderService;
use super::stated_level::StatedLevel;
use crate::site::{Site, SiteOptions, StartError};

/// # Start
impl<M: StateMachine<Output: Wire>> Node<M> {
    /// Starts node `site.id`: binds its address, opens and verifies its directory, and begins to
    /// connect to its peers without waiting for them. Commands are accepted once a majority of the
    /// members runs.
    ///
    /// The output of `apply` must implement [`Wire`], because the leader sends it to the node at which the command was
    /// submitted. An output may have up to 64 MiB, regardless of [`Wire::MAX_BYTES`]. If it is larger, a caller at a
    /// follower gets [`SubmitError::Unknown`](oarlock_raft::SubmitError::Unknown). To run a state machine whose output
    /// does not implement [`Wire`], open a [`Replicated`] on a [`Site`].
    ///
    /// ```
    #[doc = include_str!("example_setup.txt")]
    /// // Each node of a larger cluster gets the same list, with all members.
    /// let members = [(PeerId(1), "127.0.0.1:0".to_owned())].into();
    /// let site = SiteOptions::new(PeerId(1), members, dir.join("node-1"));
    /// let node = Node::start(&site, Once::new(Counter::default()), ReplicatedOptions::default())?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Panics
    ///
    /// If the options contradict each other, such as a heartbeat that is longer than the election
    /// time-out.
    pub fn start(
        site: &SiteOptions,
        machine: M,
        mut options: ReplicatedOptions,
    ) -> Result<Self, StartError> {
        let _entered = ThreadSupervisor::default().enter();
        let (cluster, persister, listener) = Site::prepare(site)?.split();
        let cluster_id = listener.identity().cluster_id;

        // Only a successful start uses up the permission.
        let permit = BootstrapPermit::in_dir(&site.dir);
        options.raft.may_found |= permit.is_granted();
        let mut node = Self::open(site.id, cluster, Box::new(persister), machine, options)?;
        node.cluster_id = Some(cluster_id);
        node.server = Some(listener.serve(node.service())?);
        permit.take()?;
        Ok(node)
    }

    pub(super) fn open(
        id: PeerId,
        cluster: Cluster,
        persister: Box<dyn Persister>,
        machine: M,
        options: ReplicatedOptions,
    ) -> Result<Self, OpenError> {
        let timeout = options.timeout;
        let replicated = Replicated::open_in(id, cluster, persister, machine, options)?;
        replicated.verify_every(Some(VERIFY_INTERVAL));

        let level = Arc::new(StatedLevel::default());
        let service = Router::new()
            .with("Raft", replicated.service())
            .with("Level", Arc::clone(&level) as _)
            .with("Machine", Arc::new(LeaderService(replicated.clone())));
        let service = Arc::new(service);
        Ok(Self {
            id,
            cluster_id: None,
            replicated,
            service,
            server: None,
            timeout,
            numbers: Numbers::default(),
            level,
        })
    }
}
