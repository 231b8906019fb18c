//! Sends the requests of a round, and passes each reply to the component that uses it.
//!
//! One call fetches a node's whole report. From a node that gives none, the Raft status of each of its groups is
//! requested instead.
//!
//! Replies about health and TLS addresses are used whenever they arrive. A reply with the state of a node's backup
//! schedule is used only in the round that requested it, because the decision on which node makes a backup needs fresh
//! data.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use crossbeam_channel::{Receiver, Sender, at, select, unbounded};
use oarlock_kvserver::KV_STATUS;
use oarlock_raft::{PeerId, Peers as Ends};
use oarlock_rpc::codec;
use oarlock_rpc::{Completion, End, Method};

use super::message::{self, REPORT};
use crate::health::peers::Peers;
use crate::health::view::FIRST;
use crate::tls::address::TlsAddress;
use oarlock_backup::schedule::rounds::{Round, RoundNumber};
use oarlock_backup::schedule::turn::ScheduleState;

/// The components of this node that consume the other nodes' reports.
pub(super) struct Consumers {
    pub(super) health: Peers,
    /// `None` if this node has no address for TLS.
    pub(super) tls: Option<Box<dyn Fn(PeerId, TlsAddress) + Send>>,
}

pub(super) struct Poller {
    consumers: Consumers,
    round: Option<OpenRound>,
    outcome: Sender<Outcome>,
    outcomes: Receiver<Outcome>,
}

/// The round that is under way.
struct OpenRound {
    result: Round,
    /// The connections to the other members of each group. They are kept here because Raft drops its own `End` when a
    /// member's address changes, which would fail the calls in flight.
    ends: BTreeMap<u64, Ends>,
    calls_in_flight: usize,
}

#[derive(Clone, Copy)]
enum Question {
    Report,
    Status { group: u64 },
}

/// The result of one call.
struct Outcome {
    round: RoundNumber,
    node: u64,
    question: Question,
    reply: Option<Vec<u8>>,
    ended_at: Instant,
}

impl Poller {
    pub(super) fn new(consumers: Consumers) -> Self {
        let (outcome, outcomes) = unbounded();
        Self { consumers, round: None, outcome, outcomes }
    }

    /// Sends the round's requests to the other members of each group, over the connections in `ends`. Does not block.
    pub(super) fn begin_round(&mut self, number: RoundNumber, ends: BTreeMap<u64, Ends>) {
        let nodes_of = |ends: &Ends| ends.keys().map(|id| id.node().0).collect::<BTreeSet<_>>();
        let members = ends.get(&FIRST).map_or_default(nodes_of);
        self.consumers.health.expect(&members, &ends.values().flat_map(nodes_of).collect());

        self.round = Some(OpenRound {
            result: Round { number, schedule_states: BTreeMap::new() },
            ends: ends.clone(),
            calls_in_flight: 0,
        });
        for (group, ends) in ends {
            for (id, end) in ends {
                let node = id.node().0;
                if group == FIRST {
                    self.ask(node, &*end, Question::Report);
                }
                if !self.consumers.health.has_report(node) {
                    self.ask(node, &*end, Question::Status { group });
                }
            }
        }
    }

    /// Processes replies until all calls of the round have completed, or until `deadline`. Returns `None` if `stop` is
    /// closed in the meantime.
    pub(super) fn finish_round(&mut self, deadline: Instant, stop: &Receiver<()>) -> Option<Round> {
        while self.round.as_ref()?.calls_in_flight > 0 {
            select! {
                recv(self.outcomes) -> outcome => self.take(outcome.expect("the poller has a sender")),
                recv(at(deadline)) -> _ => break,
                recv(stop) -> _ => return None,
            }
        }
        // If this thread was delayed, replies that arrived in time may still be queued.
        while let Ok(outcome) = self.outcomes.try_recv() {
            self.take(outcome);
        }

        let round = self.round.take()?;
        for (id, _) in round.ends.values().flatten().filter(|(_, end)| end.is_transferring()) {
            self.consumers.health.note_transfer(id.node().0, Instant::now());
        }
        Some(round.result)
    }

    /// Processes late replies until `deadline`, or until `wakeups` has a message. Returns `false` if `stop` is closed
    /// in the meantime.
    pub(super) fn pause(
        &mut self,
        deadline: Instant,
        wakeups: &Receiver<()>,
        stop: &Receiver<()>,
    ) -> bool {
        loop {
            select! {
                recv(self.outcomes) -> outcome => self.take(outcome.expect("the poller has a sender")),
                recv(wakeups) -> _ => return true,
                recv(at(deadline)) -> _ => return true,
                recv(stop) -> _ => return false,
            }
        }
    }

    fn ask(&mut self, node: u64, end: &dyn End, question: Question) {
        let open = self.round.as_mut().expect("only a round asks");
        open.calls_in_flight += 1;

        let round = open.result.number;
        let outcome = self.outcome.clone();
        let on_reply = Completion::new(move |reply| {
            // Sending fails only if this node has stopped, and then the reply is not needed.
            _ = outcome.send(Outcome { round, node, question, reply, ended_at: Instant::now() });
        });
        end.start_inquiry(question.method(), Vec::new(), on_reply);
    }

    fn take(&mut self, outcome: Outcome) {
        let Outcome { round, node, ended_at, .. } = outcome;
        match outcome.question {
            Question::Report => self.take_report(&outcome),
            Question::Status { group } => {
                let status = outcome.reply.and_then(|bytes| codec::decode(&bytes).ok());
                self.consumers.health.take_status(node, group, status, ended_at);
            }
        }
        if let Some(open) = self.open_round(round) {
            open.calls_in_flight -= 1;
        }
    }

    fn take_report(&mut self, outcome: &Outcome) {
        let Outcome { round, node, ended_at, .. } = *outcome;
        let report = outcome.reply.as_deref();
        self.consumers.health.take_report(node, report.and_then(message::health_of), ended_at);

        // A node that does not reply keeps its last known TLS address.
        let Some(sections) = report.and_then(message::sections_of) else { return };
        if let Some(tell) = &self.consumers.tls {
            tell(PeerId(node), sections.tls);
        }
        if let Some((open, state)) = self.open_round(round).zip(sections.backups) {
            let state = ScheduleState { archive: sections.archive, ..state };
            open.result.schedule_states.insert(node, state);
        }
    }

    /// The round with this `number`, unless it has ended.
    fn open_round(&mut self, number: RoundNumber) -> Option<&mut OpenRound> {
        self.round.as_mut().filter(|open| open.result.number == number)
    }
}

impl Question {
    fn method(self) -> Method {
        match self {
            Self::Report => REPORT,
            Self::Status { .. } => KV_STATUS,
        }
    }
}
