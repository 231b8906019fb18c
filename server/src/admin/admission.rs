//! Admits a node to the cluster only if it offers the cluster's level.
//!
//! The leader asks the new node before each step of the change. So a node that cannot execute the log
//! never receives it, and a learner that goes back to an older version never becomes a voter.
//!
//! The reply to a change has no form for this refusal, and says that the node has not answered. The
//! command then asks for the reason with a call of its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_kvserver::{KvServer, Level, LevelQuestion, LevelReport};
use oarlock_raft::{CatchingUp, Change, Index, PeerId};
use oarlock_rpc::Method;
use oarlock_rpc::codec::Wire;
use oarlock_rpc::tcp::TcpEnd;
use oarlock_sync::threads::Thread;
use serde::{Deserialize, Serialize};

use super::reach::Prober;

/// Takes a [`Change`], and replies with an [`AdmitReply`].
pub const ADMIT: Method = Method::urgent("Node.Admit");

/// How long a new node may take to answer. A follower that has forwarded the change waits longer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Why the change's new nodes are refused, or `None` if no node is known to be behind.
#[derive(Debug, Serialize, Deserialize)]
pub struct AdmitReply(pub Option<String>);

impl Wire for AdmitReply {}

/// The check of the nodes that one change adds.
pub(crate) struct Admission {
    required: Level,
    /// The nodes that are no voters yet, with their addresses.
    new: BTreeMap<PeerId, String>,
    last_index: Index,
}

/// A change cannot go on for now.
pub(crate) struct Refusal {
    /// The refused nodes, as the reply to the change reports them.
    pub(crate) waiting: Vec<CatchingUp>,
    /// The words for the nodes that are behind; `None` if nodes have only not answered.
    pub(crate) why: Option<String>,
}

impl Admission {
    /// The check that `change` needs at `server`. Returns `None` if every node has the required level,
    /// if the change adds no node, or if Raft refuses the change anyway.
    pub(crate) fn of(server: &KvServer, change: &Change) -> Option<Self> {
        let required = server.required_level();
        let status = server.replicated().status();
        change.check(&status.configuration).ok()?;

        let mut new = change.add.clone();
        new.retain(|id, _| !status.configuration.is_voter(*id));
        let is_needed = required > Level::ONE && !new.is_empty();
        is_needed.then_some(Self { required, new, last_index: status.last_index })
    }

    /// Asks the nodes on a new thread, which then calls `done`. If no thread can be started, `done` is
    /// dropped, and the command asks again.
    pub(crate) fn check_with(
        self,
        prober: &Arc<Prober>,
        done: impl FnOnce(Result<(), Refusal>) + Send + 'static,
    ) {
        let prober = Arc::clone(prober);
        let check = move || done(self.judge(&self.ask(&prober)));
        _ = Thread::optional("admission").spawn_detached(check);
    }

    /// The reports of the new nodes that answer.
    fn ask(&self, prober: &Prober) -> BTreeMap<PeerId, LevelReport> {
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        let report_of = |(&id, address): (&PeerId, &String)| {
            let peer_addr = address.split('/').next()?;
            let end = TcpEnd::connect(prober.options(id, peer_addr)).ok()?;
            Some((id, LevelQuestion::ask(&end).wait_until(deadline)?))
        };
        self.new.iter().filter_map(report_of).collect()
    }

    fn judge(&self, reports: &BTreeMap<PeerId, LevelReport>) -> Result<(), Refusal> {
        let Self { required, last_index, .. } = *self;
        let is_admitted = |id| reports.get(id).is_some_and(|report| report.offer() >= required);
        let refused = self.new.keys().filter(|id| !is_admitted(*id));
        let waiting: Vec<_> =
            refused.map(|&id| CatchingUp { id, match_index: 0, last_index }).collect();
        if waiting.is_empty() {
            return Ok(());
        }

        let answered = reports.iter().map(|(id, report)| (*id, Some(report)));
        let why = LevelReport::obstacles(required, answered)
            .map(|obstacles| format!("the cluster is at level {required}, but {obstacles}"));
        Err(Refusal { waiting, why })
    }
}
