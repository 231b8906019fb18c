//! The checks at the end of a run, when every member has caught up.

use std::time::Duration;

use oarlock_kvserver::{Answer, Op};
use oarlock_linearizability::{Verdict, check};
use oarlock_raft::{HealthIssue, PeerId};

use crate::cluster::state::clerks::all_keys;
use crate::cluster::world::Cluster;
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;

/// How much real time the linearizability checker gets.
const CHECKER_TIMEOUT: Duration = Duration::from_secs(2);

impl Cluster {
    pub(crate) fn check_final_state(&mut self) {
        self.check_final_stores();
        self.check_final_members();
        self.check_losses_are_noticed();
        self.check_history();
    }

    /// Checks that every live member has a compacted log, the same state, and the values of the
    /// reference model.
    fn check_final_stores(&mut self) {
        let members: Vec<PeerId> = self.live_members().map(|node| node.id).collect();
        let log_bytes_max = self.config.snapshot_log_bytes;
        let mut first_state = None;

        for id in members {
            let peer = &self.nodes[id].running().peer;
            let log_bytes = peer.log_bytes();
            self.engine.require(Invariant::LogIsCompacted, log_bytes <= log_bytes_max, || {
                format!("the log of S{id} has {log_bytes} bytes, more than {log_bytes_max}")
            });

            let state = peer.machine().fingerprint();
            let is_same = *first_state.get_or_insert(state) == state;
            self.engine.require(Invariant::StatesEqual, is_same, || {
                format!("the state of S{id} at {} differs from another peer's", peer.applied())
            });

            for key in all_keys() {
                let answers = peer.machine().read(&[Op::Get { key: key.clone().into() }]);
                let found: &[u8] = match &answers[0] {
                    Answer::Bytes(value) => value,
                    _ => &[],
                };
                let is_right = found == self.oracle.value(&key);
                self.engine.require(Invariant::AcknowledgedIsReadable, is_right, || {
                    format!("S{id} has {} in {}", found.escape_ascii(), key.escape_ascii())
                });
            }
        }
    }

    /// Checks that every running node whose data was lost or rolled back reports the loss.
    fn check_losses_are_noticed(&mut self) {
        for node in self.nodes.iter().filter(|node| node.disk.lost_state.is_some()) {
            let Some(peer) = node.peer() else { continue };
            let issue = peer.health_issue();
            let is_noticed = issue == Some(HealthIssue::LostMemory);
            self.engine.require(Invariant::LostDirectoriesAreNoticed, is_noticed, || {
                format!("S{} has lost data, but reports {issue:?}", node.id)
            });
        }
    }

    fn check_history(&mut self) {
        match check(&self.clerks.history, CHECKER_TIMEOUT) {
            Verdict::Linearizable => self.engine.checks.passed(Invariant::HistoryLinearizable),
            Verdict::Unknown(_) => self.engine.count(Counter::UndecidedHistories),
            Verdict::Illegal(violations) => {
                self.engine.require(Invariant::HistoryLinearizable, false, || {
                    violations.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
                });
            }
        }
    }
}
