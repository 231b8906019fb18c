//! A *cluster query* sends the questions of one command, or of one transaction, to
//! all other nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;
use std::time::Instant;

use crossbeam_channel::{Receiver, Sender, unbounded};
use parking_lot::Mutex;

use super::account::SharedBytes;
use super::announcer::PEER_TIMEOUT;
use super::question::{Findings, Question};

/// The cluster queries of all clients.
pub(in crate::resp) struct ClusterQueries {
    queue: Sender<Arc<ClusterQuery>>,
    pub(in crate::resp) unsent: Receiver<Arc<ClusterQuery>>,
    held_bytes: Arc<SharedBytes>,
    is_served: AtomicBool,
}

impl Default for ClusterQueries {
    fn default() -> Self {
        let (queue, unsent) = unbounded();
        Self { queue, unsent, held_bytes: Arc::default(), is_served: false.into() }
    }
}

impl ClusterQueries {
    /// Records that an `Exchange` sends the cluster queries. Without one, this front end queries no other
    /// node.
    pub(in crate::resp) fn serve(&self) {
        self.is_served.store(true, Ordering::Release);
    }

    pub(super) fn is_served(&self) -> bool {
        self.is_served.load(Ordering::Acquire)
    }

    /// Begins a cluster query, which wakes `waker` when all nodes have replied or failed.
    pub(in crate::resp) fn begin(
        &self,
        questions: BTreeSet<Question>,
        waker: Waker,
    ) -> Arc<ClusterQuery> {
        let findings = vec![Findings::default(); questions.len()];
        let query = Arc::new(ClusterQuery {
            questions: questions.into_iter().collect(),
            deadline: Instant::now() + PEER_TIMEOUT,
            waker,
            held_by_all: Arc::clone(&self.held_bytes),
            progress: Mutex::new(Progress { awaited: None, findings, bytes: 0 }),
        });
        self.queue.send(Arc::clone(&query)).expect("the cluster queries have a receiver");
        query
    }
}

pub(in crate::resp) struct ClusterQuery {
    /// In ascending order.
    pub(in crate::resp) questions: Vec<Question>,
    /// A node that has not replied by then is left out.
    pub(in crate::resp) deadline: Instant,
    waker: Waker,
    held_by_all: Arc<SharedBytes>,
    progress: Mutex<Progress>,
}

struct Progress {
    /// The number of calls in flight; `None` until they are sent.
    awaited: Option<usize>,
    /// The combined results so far, one for each question.
    findings: Vec<Findings>,
    bytes: usize,
}

impl ClusterQuery {
    /// Records that the cluster query is about to be sent to this many `nodes`.
    pub(in crate::resp) fn on_sent(&self, nodes: usize) {
        self.progress.lock().awaited = Some(nodes);
        self.wake_if_complete();
    }

    /// Adds one node's results, unless the results of all cluster queries would then exceed `bytes_max`.
    /// Returns whether they were added.
    pub(in crate::resp) fn on_reply(&self, found: Vec<Findings>, bytes_max: usize) -> bool {
        let bytes: usize = found.iter().map(Findings::bytes).sum();
        let fits = bytes <= bytes_max.saturating_sub(self.held_by_all.get());

        let mut progress = self.progress.lock();
        progress.awaited = progress.awaited.map(|awaited| awaited - 1);
        if fits {
            progress.findings.iter_mut().zip(found).for_each(|(sum, found)| sum.add(found));
            progress.bytes += bytes;
            self.held_by_all.replace(0, bytes);
        }
        drop(progress);
        self.wake_if_complete();
        fits
    }

    pub(in crate::resp) fn is_complete(&self) -> bool {
        self.progress.lock().awaited == Some(0)
    }

    /// Whether another node has counted a client for any of the questions.
    pub(in crate::resp) fn has_found_any(&self) -> bool {
        self.progress.lock().findings.iter().any(|findings| findings.count > 0)
    }

    /// What the other nodes have answered to `question`; `None` if it was not asked.
    pub(in crate::resp) fn findings(&self, question: &Question) -> Option<Findings> {
        let nth = self.questions.binary_search(question).ok()?;
        Some(self.progress.lock().findings[nth].clone())
    }

    fn wake_if_complete(&self) {
        if self.is_complete() {
            self.waker.wake_by_ref();
        }
    }
}

impl Drop for ClusterQuery {
    fn drop(&mut self) {
        self.held_by_all.replace(self.progress.get_mut().bytes, 0);
    }
}
