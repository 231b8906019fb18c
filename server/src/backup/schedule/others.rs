//! What the schedule knows of the other nodes, from the rounds of reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_raft::PeerId;

use super::turn::ScheduleState;
use crate::reports::rounds::{RoundNumber, Rounds};

/// How long a check waits for a round. The one under way and the next each take less than a second.
const ROUND_WAIT_MAX: Duration = Duration::from_secs(4);

/// A node counts as down after so many checks without an answer.
const MISSED_CHECKS_MAX: u32 = 3;

pub(super) struct Others {
    rounds: Arc<Rounds>,
    /// The next check takes a later round than this.
    last_round: RoundNumber,
    nodes: BTreeMap<u64, LastAnswer>,
}

struct LastAnswer {
    standing: ScheduleState,
    /// How many checks have had no answer since.
    missed_checks: u32,
}

impl Others {
    pub(super) fn new(rounds: Arc<Rounds>) -> Self {
        Self { rounds, last_round: RoundNumber::default(), nodes: BTreeMap::new() }
    }

    /// Acts as if these `nodes` had just said that they are ready.
    pub(super) fn take_for_ready(&mut self, nodes: impl Iterator<Item = PeerId>) {
        let ready = || LastAnswer { standing: ScheduleState::default(), missed_checks: 0 };
        self.nodes.extend(nodes.map(|node| (node.0, ready())));
    }

    /// Lets the next check take only answers to questions that are sent after this call.
    pub(super) fn skip_begun_rounds(&mut self) {
        self.last_round = self.rounds.last_begun();
    }

    /// Takes a round that no check has had yet, and notes its answers. Returns `false` if no such round ends in
    /// time, because the node is starting or stopping.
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
        for (node, standing) in round.standings {
            self.nodes.insert(node, LastAnswer { standing, missed_checks: 0 });
        }
        true
    }

    /// What each node that does not count as down has said last.
    pub(super) fn standings(&self) -> BTreeMap<u64, ScheduleState> {
        self.nodes.iter().map(|(node, answer)| (*node, answer.standing.clone())).collect()
    }
}
