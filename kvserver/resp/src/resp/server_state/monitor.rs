//! The state of one `MONITOR` client, which polls all nodes for the commands that they have
//! received.

use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use oarlock_keyspace::Bytes;

use super::clients::Client;
use super::cluster_query::{ClusterQueries, ClusterQuery};
use super::question::Question;
use crate::listeners::monitor_buffers::MonitorBuffers;

/// How often the other nodes are asked for their lines.
const QUERY_INTERVAL: Duration = Duration::from_millis(50);

/// The state of one `MONITOR` client. Dropping it closes its buffer at this node.
pub(in crate::resp) struct Monitor {
    id: u64,
    waker: Waker,
    buffers: Arc<MonitorBuffers>,
    cluster_query: Option<Arc<ClusterQuery>>,
    /// When the current cluster query times out, or else when the next one begins.
    pub(in crate::resp) due_at: Instant,
}

impl Monitor {
    pub(in crate::resp) fn new(
        client: &Arc<Client>,
        buffers: Arc<MonitorBuffers>,
        now: Instant,
    ) -> Self {
        let waker = Waker::from(Arc::clone(client));
        buffers.read(client.id, Some(waker.clone()), now);
        Self { id: client.id, waker, buffers, cluster_query: None, due_at: now }
    }

    /// Returns the new lines, or `None` if a node's buffer has overflowed. `cluster_queries` is `None` if there are no
    /// other nodes.
    pub(in crate::resp) fn fetch(
        &mut self,
        cluster_queries: Option<&ClusterQueries>,
        now: Instant,
    ) -> Option<Vec<Bytes>> {
        let question = Question::Commands { monitor: self.id };
        let mut lines = self.buffers.read(self.id, None, now)?;
        if let Some(cluster_query) =
            self.cluster_query.take_if(|it| it.is_complete() || it.deadline <= now)
        {
            lines.extend(cluster_query.findings(&question).filter(|it| it.count == 0)?.items);
            self.due_at = now + QUERY_INTERVAL;
        } else if self.due_at <= now {
            self.cluster_query =
                cluster_queries.map(|it| it.begin([question].into(), self.waker.clone()));
            self.due_at =
                self.cluster_query.as_ref().map_or(now + QUERY_INTERVAL, |it| it.deadline);
        }
        Some(lines)
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.buffers.close(self.id);
    }
}
