//! How the leader lets requests take [turns](crate::service::turns), and keeps other writes behind them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use oarlock_keyspace::Batch;

use super::Node;
use crate::service::maintenance::Maintenance;
use crate::service::messages::{KvReply, QueuedCall};
use crate::service::turns::lane::Turn;

/// A clerk that has waited this long for a turn has sent its request again.
const CLERK_WAIT_MAX: Duration = Duration::from_secs(1);

impl Node {
    /// Appends a write to the log as soon as no long command is in front of it.
    pub(super) fn pass_gate(self: &Arc<Self>, write: QueuedCall) {
        let Some((request, done)) = self.gate.pass(write) else { return };
        if self.workload.commands.running().is_none() {
            return self.submit(request, done);
        }

        // An earlier leader has appended that command.
        self.catch_up(move |node| match node {
            Ok(node) => node.pass_gate((request, done)),
            Err(reply) => done(reply),
        });
    }

    /// Executes a request as a trial. If that is postponed, the request itself asks for a turn.
    pub(super) fn try_first(self: &Arc<Self>, (request, done): QueuedCall) {
        let node = Arc::downgrade(self);
        let trial = Arc::new(request.to_trial());
        let pending_read = trial.is_read().then(|| Arc::clone(&trial));
        self.submit(trial, move |reply| {
            drop(pending_read);
            let needs_turn = match &reply {
                KvReply::Answers(answers) => Batch::trial().is_postponed_trial(answers),
                // The request may fit into an entry without the note.
                KvReply::TooLarge => true,
                _ => false,
            };
            match (needs_turn, node.upgrade()) {
                (false, _) => done(reply),
                (true, Some(node)) => node.ask_for_turn((request, done)),
                (true, None) => done(KvReply::Stopped { may_have_taken_effect: false }),
            }
        });
    }

    pub(super) fn ask_for_turn(self: &Arc<Self>, (request, done): QueuedCall) {
        let (_, leader) = self.replicated.leader();
        if leader != Some(self.me) {
            return done(KvReply::NotLeader { leader });
        }

        let counted = Arc::clone(&self.workload.claims);
        let done: Box<dyn FnOnce(KvReply) + Send> = Box::new(move |reply| {
            done(reply);
            drop(counted);
        });

        let node = Arc::downgrade(self);
        let asked_at = Instant::now();
        let claim = move |turn| match (turn, node.upgrade()) {
            _ if !request.takes_turn() && asked_at.elapsed() > CLERK_WAIT_MAX => {
                done(KvReply::Busy);
            }
            (Some(turn), Some(node)) => node.take_turn((request, done), turn),
            (None, _) => done(KvReply::Busy),
            (_, None) => done(KvReply::Stopped { may_have_taken_effect: false }),
        };
        self.lanes.ask(self.group, Box::new(claim));
    }

    /// Executes a request that has the turn, and then ends the turn.
    fn take_turn(self: &Arc<Self>, (request, done): QueuedCall, turn: Turn) {
        let node = Arc::downgrade(self);
        let overruns = self.workload.commands.overruns();
        self.gate.close();
        self.submit(request, move |reply| {
            let Some(node) = node.upgrade() else { return done(reply) };

            // Below that level there may be nodes that do not wait for long.
            if node.workload.commands.overruns() != overruns
                || node.level.get() < Maintenance::LEVEL
            {
                turn.set_wasted();
            }
            for (write, done) in node.gate.open() {
                node.submit(write, done);
            }
            done(reply);

            if node.workload.has_noted_stall.swap(false, Ordering::Relaxed) {
                *node.resting_turn.lock() = Some(turn);
            } else {
                node.end_turn(turn);
            }
        });
    }

    pub(in crate::service) fn end_rest(&self) {
        let Some(turn) = self.resting_turn.lock().take() else { return };
        self.end_turn(turn);
    }

    /// A read is served after all entries that are committed by now, and after all earlier reads. So each request that
    /// has waited for this turn is served before the next turn.
    fn end_turn(&self, turn: Turn) {
        self.replicated.read_with(move |_| drop(turn));
    }
}
