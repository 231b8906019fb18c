//! Admits a node to the cluster only if it supports the cluster's feature level, and has enough memory for the limits
//! that the operator has configured.
//!
//! The leader queries the new node before each step of the membership change. As a result, a node that cannot execute
//! the log's entries never receives them. A learner that is downgraded during the change never becomes a voter.
//!
//! The message format of the reply to a membership change has no variant for this refusal, so the reply shows the node
//! as not responding. The `oarlock` subcommand then fetches the real reason with a separate call (`ADMIT`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_kvserver::{
    Capacity, KV_CAPACITY, KvServer, Level, LevelQuestion, LevelReport, Settings,
};
use oarlock_raft::{CatchingUp, Change, Index, PeerId};
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::tcp::TcpEnd;
use oarlock_rpc::{End as _, Method};
use oarlock_sync::threads::Thread;
use serde::{Deserialize, Serialize};

use super::reach::Prober;

/// Takes a [`Change`], and replies with an [`AdmitReply`].
pub const ADMIT: Method = Method::urgent("Node.Admit");

/// How long the leader waits for a new node to report its feature level and memory. A follower that has forwarded the
/// membership change to the leader waits longer than this.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Why the change's new nodes are refused, or `None` if none is known to lack the feature level or the memory.
#[derive(Debug, Serialize, Deserialize)]
pub struct AdmitReply(pub Option<String>);

impl Wire for AdmitReply {}

/// The check of the nodes that one change adds.
pub(crate) struct MemberCheck {
    required: Level,
    settings: Settings,
    /// The nodes that are not voters yet, with their addresses.
    new: BTreeMap<PeerId, String>,
    last_index: Index,
}

/// What a new node has answered.
struct Applicant {
    levels: LevelReport,
    /// Why its memory is too small, if it is.
    lack_of_memory: Option<String>,
}

/// Why a membership change cannot proceed at the moment.
pub(crate) struct Refusal {
    /// The refused nodes, as the reply to the change reports them.
    pub(crate) waiting: Vec<CatchingUp>,
    /// The explanation for nodes whose feature level or memory is insufficient. `None` if nodes have merely not
    /// replied.
    pub(crate) why: Option<String>,
}

impl MemberCheck {
    /// Prepares the check of the nodes that `change` adds. Returns `None` if no check is needed: the change adds no
    /// node, or Raft will reject it anyway.
    pub(crate) fn of(server: &KvServer, change: &Change) -> Option<Self> {
        let required = server.required_level();
        let status = server.replicated().status();
        change.check(&status.configuration).ok()?;

        let mut new = change.add.clone();
        new.retain(|id, _| !status.configuration.is_voter(*id));
        let is_needed = !new.is_empty();
        let settings = server.client().settings();
        is_needed.then_some(Self { required, settings, new, last_index: status.last_index })
    }

    /// Queries the nodes on a new thread, which then calls `done`. If the thread cannot be started, `done` is dropped,
    /// and the subcommand retries.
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
    fn ask(&self, prober: &Prober) -> BTreeMap<PeerId, Applicant> {
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        let report_of = |(&id, address): (&PeerId, &String)| {
            let peer_addr = address.split('/').next()?;
            let end = TcpEnd::connect(prober.options(id, peer_addr)).ok()?;
            let capacity = end.inquire(KV_CAPACITY, Vec::new());
            let levels = LevelQuestion::ask(&end).wait_until(deadline)?;
            let capacity = capacity.wait_until(deadline).ok()?;
            let capacity: Option<Capacity> = capacity.and_then(|bytes| codec::decode(&bytes).ok());
            let lack_of_memory =
                capacity.and_then(|it| self.settings.check_member(it.memory_bytes).err());
            Some((id, Applicant { levels, lack_of_memory }))
        };
        self.new.iter().filter_map(report_of).collect()
    }

    fn judge(&self, reports: &BTreeMap<PeerId, Applicant>) -> Result<(), Refusal> {
        let Self { required, last_index, .. } = *self;
        let is_admitted = |id| {
            reports
                .get(id)
                .is_some_and(|it| it.levels.offer() >= required && it.lack_of_memory.is_none())
        };
        let refused = self.new.keys().filter(|id| !is_admitted(*id));
        let waiting: Vec<_> =
            refused.map(|&id| CatchingUp { id, match_index: 0, last_index }).collect();
        if waiting.is_empty() {
            return Ok(());
        }

        let answered = reports.iter().map(|(id, report)| (*id, Some(&report.levels)));
        let too_small = reports.iter().find_map(|(id, report)| {
            let lack = report.lack_of_memory.as_ref()?;
            Some(format!("node {id} is too small: {lack} (give it more, or lower that setting with CONFIG SET)"))
        });
        let why = LevelReport::obstacles(required, answered)
            .map(|obstacles| format!("the cluster is at level {required}, but {obstacles}"));
        Err(Refusal { waiting, why: why.or(too_small) })
    }
}
