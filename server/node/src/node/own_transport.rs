//! A node that uses a transport and a storage supplied by the embedding program.

use std::sync::Arc;

use oarlock_raft::{Cluster, OpenError, PeerId, ReplicatedOptions, StateMachine};
use oarlock_rpc::Service;
use oarlock_rpc::codec::Wire;
use oarlock_storage::Persister;
use oarlock_sync::threads::ThreadSupervisor;

use super::Node;

/// # A transport of your own
impl<M: StateMachine<Output: Wire>> Node<M> {
    /// Like [`start`](Self::start), on a transport and a storage of the program's choice. The node calls the others
    /// through the [`End`](oarlock_rpc::End)s of `cluster`, and the program passes their calls to its
    /// [`service`](Self::service).
    ///
    /// The transport may lose, delay and reorder calls. It must complete every call eventually, and must not deliver a
    /// call twice, because a forwarded command would then be applied twice.
    pub fn start_on(
        id: PeerId,
        cluster: Cluster,
        persister: Box<dyn Persister>,
        machine: M,
        options: ReplicatedOptions,
    ) -> Result<Self, OpenError> {
        let _entered = ThreadSupervisor::default().enter();
        Self::open(id, cluster, persister, machine, options)
    }
}

impl<M: StateMachine> Node<M> {
    /// The service that handles the other nodes' calls: Raft's messages, and forwarded requests.
    pub fn service(&self) -> Arc<dyn Service> {
        Arc::clone(&self.service)
    }
}
