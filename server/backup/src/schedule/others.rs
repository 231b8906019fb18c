//! Tracks the backup state of the other nodes for the scheduler. The information comes from the rounds in which this
//! node periodically asks all other nodes for their reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_raft::PeerId;

use super::turn::ScheduleState;
use crate::schedule::rounds::{RoundNumber, Rounds};

/// How long the scheduler waits for a new round of reports from the other nodes. It may have to wait for the current
/// round and the next one, and each takes less than a second.
const ROUND_WAIT_MAX: Duration = Duration::from_secs(4);

/// A node is considered down after more than this many checks without a reply.
const MISSED_CHECKS_MAX: u32 = 3;

pub(super) struct Others {
    rounds: Arc<Rounds>,
    /// The next check uses a round with a higher number than this.
    last_round: RoundNumber,
    nodes: BTreeMap<u64, LastAnswer>,
}

struct LastAnswer {
    schedule_state: ScheduleState,
    /// How many checks have had no answer since.
    missed_checks: u32,
}

impl Others {
    pub(super) fn new(rounds: Arc<Rounds>) -> Self {
        Self { rounds, last_round: RoundNumber::default(), nodes: BTreeMap::new() }
    }

    /// Assumes that these `nodes` have just reported that they are ready to make a backup.
    pub(super) fn take_for_ready(&mut self, nodes: impl Iterator<Item = PeerId>) {
        let ready = || LastAnswer { schedule_state: ScheduleState::default(), missed_checks: 0 };
        self.nodes.extend(nodes.map(|node| (node.0, ready())));
    }

    /// Makes the next check use only replies to requests that are sent after this call.
    pub(super) fn skip_begun_rounds(&mut self) {
        self.last_round = self.rounds.last_begun();
    }

    /// Waits for a round that no check has used yet, and records its replies. Returns `false` if none ends in time,
    /// because the node is starting or stopping.
    pub(super) fn check(&mut self) -> bool {
        let deadline = Instant::now() + ROUND_WAIT_MAX;
        let Some(round) = self.rounds.wait_for_later(self.last_round, deadline) else {
            return false;
        };
        self.last_round = round.number;

        self.nodes.retain(|_, answer| {
            answer.missed_checks += 1;
            answer.missed_checks <= MISSED_CHECKS_MAX
        });
        for (node, schedule_state) in round.schedule_states {
            self.nodes.insert(node, LastAnswer { schedule_state, missed_checks: 0 });
        }
        true
    }

    /// The latest schedule state of each node that is not considered down.
    pub(super) fn schedule_states(&self) -> BTreeMap<u64, ScheduleState> {
        self.nodes.iter().map(|(node, answer)| (*node, answer.schedule_state.clone())).collect()
    }
}
