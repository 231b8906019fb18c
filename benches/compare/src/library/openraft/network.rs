//! openraft's network within one process: a message is a direct call of the other node.

use std::future::Future;

use openraft::alias::{SnapshotOf, VoteOf};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, BasicNode, RaftNetworkFactory, RaftNetworkV2};

use super::{Nodes, Types};

/// Creates connections to all nodes.
pub struct Network(Nodes);

impl Network {
    pub fn new(nodes: Nodes) -> Self {
        Self(nodes)
    }
}

/// The connection to one node.
pub struct Connection {
    nodes: Nodes,
    to: usize,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, _node: &BasicNode) -> Connection {
        Connection { nodes: self.0.clone(), to: target as usize }
    }
}

impl Connection {
    fn node(&self) -> &super::Node {
        &self.nodes.get().expect("nodes are started before they are initialized")[self.to]
    }
}

fn failed(error: impl std::fmt::Display) -> NetworkError<Types> {
    NetworkError::new(&AnyError::error(error))
}

impl RaftNetworkV2<Types> for Connection {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        self.node().append_entries(request).await.map_err(|e| RPCError::Network(failed(e)))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.node().vote(request).await.map_err(|e| RPCError::Network(failed(e)))
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, Vec<u8>>,
        _cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let installed = self.node().install_full_snapshot(vote, snapshot).await;
        installed.map_err(|e| StreamingError::Network(failed(e)))
    }
}
