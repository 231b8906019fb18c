//! What can happen next in a state: the model of the clients, the network and the faults.
//!
//! A transition begins with one event at one peer. Each message that results from it has one of
//! three fates, and so has the reply to that message:
//! - It is delivered at once, within the same transition.
//! - It is lost, if the scenario's [`Losses`] allow that. The caller either learns that the call has failed, or hears nothing.
//! - It is delayed in one of a few slots, and displaces the message that was there. Its delivery
//!   is a later transition. A delivered request stays in its slot, so it can arrive again.
//!
//! So the states between a request and its reply are stored only for delayed messages. That is what
//! makes several terms affordable.

use oarlock_raft::RoleName;

use crate::catalog::{Catalog, Step};
use crate::event::{Event, MessageId, Node};
use crate::scenario::{DiskFault, Losses, Scenario};
use crate::state::{Delayed, PeerStateId, State};
use crate::violation::Checked;

/// One part of a transition, for the trace.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Action {
    /// An event at a peer in this state.
    Step(PeerStateId, Event),
    Lose(MessageId),
    Delay(MessageId),
}

/// Enumerates transitions depth first.
pub(crate) struct Transitions<'a, 'b, F> {
    catalog: &'a mut Catalog<'b>,
    scenario: &'b Scenario,
    /// The actions of the current transition so far. After a violation, they lead up to it.
    actions: &'a mut Vec<Action>,
    /// Gets the state and the actions at the end of each transition.
    visit: F,
}

impl<'a, 'b, F: FnMut(State, &[Action])> Transitions<'a, 'b, F> {
    pub(crate) fn new(
        catalog: &'a mut Catalog<'b>,
        actions: &'a mut Vec<Action>,
        visit: F,
    ) -> Self {
        actions.clear();
        Self { scenario: catalog.scenario, catalog, actions, visit }
    }

    /// Visits all successors of `state`.
    pub(crate) fn explore(&mut self, state: State) -> Checked {
        for node in self.scenario.nodes() {
            let peer = self.catalog.observation(state.peer(node));
            if !peer.has_stopped() {
                if peer.is_leader() {
                    self.leader_events(state, node)?;
                } else {
                    self.follower_events(state, node)?;
                }
                self.storage_events(state, node)?;
            }
            self.faults(state, node)?;
        }
        (0..self.scenario.delayed).try_for_each(|slot| self.deliver_delayed(state, slot))
    }

    /// Runs the scenario's prelude without faults or delays, and returns the first state.
    pub(crate) fn run_prelude(&mut self, mut state: State) -> Checked<State> {
        for first in self.scenario.prelude() {
            let mut pending = vec![first];
            while let Some((node, event)) = pending.pop() {
                let (next, step) = self.apply(state, node, event)?.expect("within the bounds");
                state = next;
                for &message in step.sent() {
                    pending.push((self.catalog.envelope(message).to, Event::Receive(message)));
                }
                let peer = self.catalog.observation(step.next);
                if peer.write_steps > 0 {
                    pending.push((node, Event::FinishWrite));
                } else if peer.machine.index < peer.commit_index && event != Event::Apply {
                    pending.push((node, Event::Apply));
                }
            }
        }
        Ok(state)
    }

    fn others(&self, node: Node) -> impl Iterator<Item = Node> + use<F> {
        self.scenario.nodes().filter(move |other| *other != node)
    }

    fn leader_events(&mut self, state: State, node: Node) -> Checked {
        let scenario = self.scenario;
        let leader = self.catalog.observation(state.peer(node));
        let accepts_commands =
            leader.accepts_commands && leader.log.last().index < scenario.entries;
        if scenario.has_storage_ids && !leader.bootstrap.is_done {
            self.happen(state, node, Event::BootstrapTimeout)?;
        }
        if scenario.timeouts.contains(&node) {
            self.happen(state, node, Event::Timeout)?;
        }
        if scenario.has_commands && accepts_commands {
            self.happen(state, node, Event::Submit)?;
        }
        for number in 0..scenario.changes.len() as u8 {
            self.happen(state, node, Event::Change(number))?;
        }

        for follower in self.others(node) {
            self.replicate(state, node, follower)?;
            if scenario.has_transfers {
                self.happen(state, node, Event::Transfer(follower))?;
            }
        }
        if scenario.has_transfers {
            self.happen(state, node, Event::TransferTimeout)?;
        }

        if state.reads < scenario.reads {
            let required = self.catalog.history(state.history).committed.len() as u8;
            let state = State { reads: state.reads + 1, ..state };
            self.happen(state, node, Event::Read(required))?;
            self.happen(state, node, Event::ShortRead(required))?;
        }
        Ok(())
    }

    fn replicate(&mut self, state: State, leader: Node, follower: Node) -> Checked {
        let events = [Event::Replicate, Event::ReplicateOne, Event::Heartbeat];
        let count = if self.scenario.losses == Losses::All { 3 } else { 2 };
        // These events often have the same result, which needs to be explored only once.
        let mut results = [None; 3];
        for (position, event) in events[..count].iter().enumerate() {
            self.then(state, leader, event(follower), |this, state, step| {
                let result = Some((step.next, step.sent().first().copied()));
                let is_new = !results.contains(&result);
                results[position] = result;
                if is_new { this.route(state, step.sent()) } else { Ok(()) }
            })?;
        }
        Ok(())
    }

    /// The events at a peer that does not lead.
    fn follower_events(&mut self, state: State, node: Node) -> Checked {
        let scenario = self.scenario;
        if self.catalog.observation(state.peer(node)).is_checking_rollback {
            if scenario.disk_fault != Some(DiskFault::Rollback) {
                self.happen(state, node, Event::Timeout)?;
            }
        } else if scenario.timeouts.contains(&node) {
            if scenario.has_open_pre_votes {
                self.happen(state, node, Event::Timeout)?;
            } else {
                self.then(state, node, Event::Timeout, |this, state, _| {
                    this.win_pre_votes(state, node, 1)
                })?;
            }
        }

        for voter in self.others(node) {
            self.happen(state, node, Event::RequestVote(voter))?;
        }

        // A correct leader gives a follower the last committed entry as its read index.
        let last_committed = self.catalog.history(state.history).committed.last();
        if let Some(id) = last_committed.map(|it| it.record.id)
            && state.reads < scenario.reads
        {
            let event = Event::ReadAt { index: id.index as u8, term: id.term as u8 };
            self.happen(State { reads: state.reads + 1, ..state }, node, event)?;
        }
        Ok(())
    }

    /// Asks each subset of the voters from `first` on for pre-votes, and visits the states in which
    /// `node` has become a candidate, or has learned of a higher term.
    fn win_pre_votes(&mut self, state: State, node: Node, first: Node) -> Checked {
        match self.catalog.observation(state.peer(node)).role {
            RoleName::PreCandidate => {}
            // The timeout has not begun a round, because this peer may not campaign.
            RoleName::Follower if first == 1 => return Ok(()),
            _ => return self.route(state, &[]),
        }
        for voter in self.others(node).filter(|voter| *voter >= first) {
            self.then(state, node, Event::RequestVote(voter), |this, state, step| {
                let &[request] = step.sent() else { return Ok(()) };
                this.then(state, voter, Event::Receive(request), |this, state, step| {
                    let &[reply] = step.sent() else { return Ok(()) };
                    this.then(state, node, Event::Receive(reply), |this, state, _| {
                        this.win_pre_votes(state, node, voter + 1)
                    })
                })
            })?;
        }
        Ok(())
    }

    fn storage_events(&mut self, state: State, node: Node) -> Checked {
        let peer = self.catalog.observation(state.peer(node));
        let is_writing = peer.write_steps > 0;
        let can_apply = peer.machine.index < peer.commit_index;
        let can_compact = peer.machine.index > peer.log.base.index;
        if is_writing {
            self.happen(state, node, Event::FinishWrite)?;
        }
        if can_apply {
            self.happen(state, node, Event::Apply)?;
        }
        if can_compact && self.scenario.snapshots.contains(&node) {
            self.happen(state, node, Event::Snapshot { retains_entries: false })?;
            self.happen(state, node, Event::Snapshot { retains_entries: true })?;
        }
        Ok(())
    }

    fn faults(&mut self, state: State, node: Node) -> Checked {
        if state.crashes < self.scenario.crashes {
            // A crash after the last step is a completed write whose replies are lost.
            let write_steps = self.catalog.observation(state.peer(node)).write_steps;
            for written_steps in 0..write_steps.max(1) {
                let state = State { crashes: state.crashes + 1, ..state };
                self.restart(state, node, Event::Crash { written_steps })?;
            }
        }

        let is_in_first_term = |node| self.catalog.observation(state.peer(node)).term == 1;
        let may_fail = state.damaged == 0 && self.scenario.faulty_disks.contains(&node);
        let event = match self.scenario.disk_fault.filter(|_| may_fail) {
            Some(DiskFault::Loss) => Event::LoseDisk,
            Some(DiskFault::Rollback) if self.scenario.nodes().all(is_in_first_term) => {
                Event::RollBackDisk
            }
            Some(DiskFault::Rollback) | None => return Ok(()),
        };
        self.restart(State { damaged: node, ..state }, node, event)
    }

    /// Restarts `node`. The replies to its earlier calls can no longer reach it.
    fn restart(&mut self, mut state: State, node: Node, event: Event) -> Checked {
        for slot in &mut state.delayed {
            let envelope = slot.message().map(|message| self.catalog.envelope(message));
            if let Some(envelope) = envelope.filter(|envelope| envelope.caller() == node) {
                *slot = if envelope.is_request { slot.orphaned() } else { Delayed::default() };
            }
        }
        for other in self.others(node) {
            state = self.drop_waiting_replies(state, other, node)?;
        }
        self.then(state, node, event, |this, state, step| {
            let is_checking = this.catalog.observation(step.next).is_checking_rollback;
            if is_checking && !this.scenario.has_rollback_checks() {
                return this.happen(state, node, Event::Timeout);
            }
            this.route(state, &[])
        })
    }

    fn drop_waiting_replies(&mut self, mut state: State, at: Node, caller: Node) -> Checked<State> {
        if self.catalog.observation(state.peer(at)).has_waiting_replies {
            let step = self.catalog.step(state.peer(at), Event::CallerRestarted(caller))?;
            state.set_peer(at, step.expect("dropping replies exceeds no bound").next);
        }
        Ok(state)
    }

    fn deliver_delayed(&mut self, mut state: State, slot: usize) -> Checked {
        let delayed = state.delayed[slot];
        let Some(message) = delayed.message() else { return Ok(()) };
        let envelope = self.catalog.envelope(message);
        if delayed.is_orphaned() {
            return self.then(state, envelope.to, Event::Receive(message), |this, state, _| {
                let state = this.drop_waiting_replies(state, envelope.to, envelope.from)?;
                this.route(state, &[])
            });
        }
        if !envelope.is_request {
            state.delayed[slot] = Delayed::default();
            self.happen(state, envelope.to, Event::ReceiveUntracked(message))?;
        }
        self.happen(state, envelope.to, Event::Receive(message))
    }

    /// Visits every state to which `event` and the fates of its messages can lead.
    fn happen(&mut self, state: State, node: Node, event: Event) -> Checked {
        self.then(state, node, event, |this, state, step| this.route(state, step.sent()))
    }

    /// Tries each fate of each of `messages`, and visits the resulting states.
    fn route(&mut self, mut state: State, messages: &[MessageId]) -> Checked {
        let Some((&message, rest)) = messages.split_first() else {
            state.delayed.sort_unstable_by(|one, other| other.cmp(one));
            (self.visit)(state, self.actions);
            return Ok(());
        };

        let envelope = self.catalog.envelope(message);
        self.then(state, envelope.to, Event::Receive(message), |this, state, step| {
            if rest.is_empty() {
                return this.route(state, step.sent());
            }
            this.route(state, &[step.sent(), rest].concat())
        })?;

        let losses = self.scenario.losses;
        self.actions.push(Action::Lose(message));
        if losses == Losses::All || (losses == Losses::Replies && !envelope.is_request) {
            self.route(state, rest)?;
        }
        let caller = envelope.caller();
        if losses == Losses::All && self.catalog.observation(state.peer(caller)).is_leader() {
            self.then(state, caller, Event::CallFailed(message), |this, state, _| {
                this.route(state, rest)
            })?;
        }
        self.actions.pop();

        self.actions.push(Action::Delay(message));
        let may_be_delayed = self.scenario.slow_sender.is_none_or(|node| node == envelope.from);
        for slot in (0..self.scenario.delayed).filter(|_| may_be_delayed) {
            let mut state = state;
            state.delayed[slot] = Delayed::new(message);
            self.route(state, rest)?;
        }
        self.actions.pop();
        Ok(())
    }

    /// Applies `event`, and continues with `next` unless the event is impossible or out of bounds.
    fn then(
        &mut self,
        state: State,
        node: Node,
        event: Event,
        next: impl FnOnce(&mut Self, State, Step) -> Checked,
    ) -> Checked {
        if self.catalog.observation(state.peer(node)).has_stopped() && !event.restarts() {
            return Ok(());
        }
        match self.apply(state, node, event)? {
            Some((state, step)) if step.is_log_too_long => self.catalog.check(&state)?,
            Some((state, step)) => next(self, state, step)?,
            None => {}
        }
        self.actions.pop();
        Ok(())
    }

    fn apply(
        &mut self,
        mut state: State,
        node: Node,
        event: Event,
    ) -> Checked<Option<(State, Step)>> {
        self.actions.push(Action::Step(state.peer(node), event));
        let Some(step) = self.catalog.step(state.peer(node), event)? else { return Ok(None) };
        if step.next != state.peer(node) {
            state.set_peer(node, step.next);
            state.history = self.catalog.history_after(state.history, step.next)?;
        }
        Ok(Some((state, step)))
    }
}
