//! Delivers each event to its handler, and carries out what a peer asks for after each step.

use std::ops::Range;
use std::time::Duration;

use oarlock_raft::PeerId;
use oarlock_raft::simulation::Output;

use super::event::{Event, ProcessId};
use super::world::Cluster;
use crate::engine::counters::Counter;
use crate::engine::random::{Draw, micros};
use crate::engine::{Engine, Simulation};

/// When a paused process resumes, its threads handle the events that have piled up in a random
/// order, within this time.
const RESUME_DELAY: Range<Duration> = Duration::ZERO..micros(300);

/// Where an event happens.
enum Recipient {
    /// The event is handled by whichever process runs on the node when the event is due, even if the node has restarted
    /// since.
    Node(PeerId),
    /// In one particular process.
    Process(ProcessId),
    /// Outside the nodes: at a client, or in the simulator.
    Environment,
}

impl Recipient {
    fn of(event: &Event) -> Self {
        match event {
            Event::RaftRequest(call) => Self::Node(call.callee),
            Event::ClerkRequest { node, .. }
            | Event::FollowerReadRequest { node, .. }
            | Event::ReadIndexRequest { leader: node, .. }
            | Event::WaiterRequest { leader: node, .. }
            | Event::ChangeRequest { node, .. }
            | Event::LevelQuestion { to: node, .. }
            | Event::ClockReport { to: node, .. } => Self::Node(*node),
            Event::RaftCallEnded { call, .. } => Self::Process(call.caller),
            Event::ReadIndexReply { read, .. } => Self::Process(read.reader),
            Event::LevelAnswer { round, .. } => Self::Process(round.leader),
            Event::WaiterReply { ticket, .. } => Self::Process(ticket.process),
            Event::WaiterWakes { process, .. }
            | Event::LogWritten(process)
            | Event::SnapshotWritten(process)
            | Event::Timer(process) => Self::Process(*process),
            _ => Self::Environment,
        }
    }
}

impl Simulation for Cluster {
    type Event = Event;

    fn engine(&mut self) -> &mut Engine<Event> {
        &mut self.engine
    }

    fn run(&mut self) {
        self.run_phases();
    }

    fn handle(&mut self, event: Event) {
        let (node, is_deliverable) = match Recipient::of(&event) {
            Recipient::Node(node) => (Some(node), self.nodes[node].is_running()),
            Recipient::Process(process) => (Some(process.node), self.is_alive(process)),
            Recipient::Environment => (None, true),
        };

        let resumes_at = node.and_then(|node| self.nodes[node].resumes_at(self.engine.now));
        if is_deliverable && let Some(resumes_at) = resumes_at {
            let due = resumes_at + self.engine.random.duration(RESUME_DELAY);
            return self.engine.queue.push(due, event);
        }

        self.engine.count(Counter::Events);
        if is_deliverable {
            self.deliver(event);
        } else if let Event::RaftRequest(call) = event {
            self.fail_call_to_stopped_node(call);
        }
    }
}

impl Cluster {
    /// Handles an event whose recipient is running and not paused.
    fn deliver(&mut self, event: Event) {
        match event {
            Event::RaftRequest(call) => self.on_raft_request(call),
            Event::RaftCallEnded { call, reply } => self.on_raft_call_ended(&call, reply.as_ref()),
            Event::LogWritten(process) => self.finish_log_write(process.node),
            Event::SnapshotWritten(process) => self.finish_snapshot(process.node),
            Event::Timer(process) => self.on_timer(process.node),

            Event::ClerkWakes { clerk } => self.on_clerk_wakes(clerk),
            Event::ClerkRequest { node, attempt, request } => {
                self.on_clerk_request(node, attempt, &request);
            }
            Event::FollowerReadRequest { node, leader, attempt, request } => {
                self.on_follower_read_request(node, leader, attempt, &request);
            }
            Event::ReadIndexRequest { leader, read } => self.on_read_index_request(leader, &read),
            Event::ReadIndexReply { read, read_index } => {
                self.on_read_index_reply(&read, read_index);
            }
            Event::ClerkReply(reply) => self.on_clerk_reply(&reply),
            Event::ClerkTimeout(attempt) => self.on_clerk_timeout(attempt),

            Event::AdministratorWakes => self.on_administrator_wakes(),
            Event::AdministratorTimeout { attempt } => self.on_administrator_timeout(attempt),
            Event::ChangeRequest { node, change_id, change } => {
                self.on_change_request(node, change_id, &change);
            }
            Event::ChangeReply { change_id, answer } => self.on_change_reply(change_id, answer),

            Event::ClockTick => self.on_clock_tick(),
            Event::ClockReport { from, to, report } => self.on_clock_report(from, to, report),

            Event::QueueTick => self.on_queue_tick(),
            Event::WaiterTick => self.on_waiter_tick(),
            Event::WaiterWakes { process, client } => self.on_waiter_wakes(process.node, client),
            Event::WaiterRequest { leader, ticket, attempt } => {
                self.on_waiter_request(leader, ticket, attempt);
            }
            Event::WaiterReply { ticket, reply } => self.on_waiter_reply(ticket, &reply),

            Event::UpgradeTick => self.on_upgrade_tick(),
            Event::LevelQuestion { round, to } => self.on_level_question(round, to),
            Event::LevelAnswer { round, from, offer } => self.on_level_answer(round, from, offer),

            Event::Fault => self.inject_random_fault(),
            Event::FaultAfterChange { leader } => self.inject_fault_after_change(leader),
            Event::Start(node) => self.start_node(node),
            Event::DiskHasRoom(node) => self.nodes[node].disk.fs.set_capacity(None),
            Event::Reconnect => self.engine.network.reconnect_all(),
        }
    }

    /// Checks a peer that has just taken a step, and carries out its outputs.
    pub(super) fn after_step(&mut self, node: PeerId) {
        self.check_level_is_known(node);
        self.check_step(node);
        self.update_node_clock(node);

        for output in self.peer_mut(node).take_outputs() {
            match output {
                Output::Request { to, call, request } => self.send_request(node, to, call, request),
                Output::Reply { reply_to, reply } => self.send_reply(node, reply_to, reply),
                Output::NoReply { reply_to } => self.drop_request(node, reply_to),
                Output::WriteLog => self.begin_log_write(node),
                Output::WriteSnapshot => self.begin_snapshot(node),
                Output::ChangeEnded { number, result } => {
                    self.on_change_ended(node, number, result);
                }
                Output::Removed => return self.on_peer_removed(node),
            }
        }

        let replies = std::mem::take(&mut self.outbox.lock().replies);
        for reply in replies {
            self.engine.send(Event::ClerkReply(reply));
        }
        self.send_read_indexes(node);
        self.serve_waiters(node);
        self.set_timer(node);
    }

    fn on_timer(&mut self, node: PeerId) {
        let now = self.engine.now;
        let process = self.nodes[node].running();
        // Ignore a stale timer event. An event is stale if the timer was moved to an earlier time, and has already
        // fired then.
        if process.timer.take_if(|due| *due <= now).is_some() {
            process.peer.wake(now);
            self.after_step(node);
        }
    }

    /// Schedules a timer event for the peer's earliest deadline, unless an event is already scheduled for that time or
    /// earlier.
    pub(super) fn set_timer(&mut self, node: PeerId) {
        let process_id = self.nodes[node].process_id();
        let process = self.nodes[node].running();
        let Some(deadline) = process.peer.wakes_at() else { return };
        if process.timer.is_none_or(|due| deadline < due) {
            process.timer = Some(deadline);
            self.engine.queue.push(deadline.max(self.engine.now), Event::Timer(process_id));
        }
    }
}
