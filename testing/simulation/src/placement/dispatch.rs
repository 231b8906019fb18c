//! Delivers each event to its handler.

use oarlock_raft::simulation::Peer;

use super::event::{Caller, Event, Outcome, Ticket};
use super::world::World;
use crate::engine::counters::Counter;
use crate::engine::{Engine, Simulation};

impl Simulation for World {
    type Event = Event;

    fn engine(&mut self) -> &mut Engine<Event> {
        &mut self.engine
    }

    fn run(&mut self) {
        self.run_phases();
    }

    fn handle(&mut self, event: Event) {
        self.engine.count(Counter::Events);
        match event {
            Event::RaftRequest(call) => self.on_raft_request(call),
            Event::RaftCallEnded { caller, number, reply } => {
                self.step_peer(caller, |peer, now| peer.on_call_ended(number, reply.as_ref(), now));
            }
            Event::LogWritten(run) => {
                let written = self.step_peer(run, Peer::finish_write);
                written.transpose().expect("no disk fails while its node runs");
            }
            Event::SnapshotWritten(run) => _ = self.step_peer(run, Peer::finish_snapshot),
            Event::Timer(run) => self.on_timer(run),

            Event::Call { ticket, group, replica, request } => {
                self.on_call(ticket, (group, replica), request.as_deref());
            }
            Event::CallEnded(ticket, outcome) => self.on_call_ended(ticket, outcome),
            Event::LateCopy { node, group, request } => self.send_late_copy(node, group, request),
            Event::Retry(ticket) => match ticket.caller {
                Caller::Client(client) => self.on_client_retry(client, ticket),
                Caller::Migration(position) => self.on_migration_retry(position, ticket),
                Caller::StartingProcess(_) | Caller::FireAndForget => {}
            },

            Event::SupervisorTick(node, process) => self.on_supervisor_tick((node, process)),
            Event::ReportQuestion { from, to } => self.on_report_question(from, to),
            Event::ReportAnswer { from, to, report } => self.on_report_answer(from, to, report),

            Event::ClientWakes(client) => self.on_client_wakes(client),
            Event::AdministratorWakes => self.on_administrator_wakes(),
            Event::AdministratorPolls => self.on_administrator_polls(),
            Event::AdministratorCancels => self.on_administrator_cancels(),

            Event::Fault => self.inject_random_fault(),
            Event::FaultAt(victim) => self.inject_fault_at(victim),
            Event::Elect(node) => self.elect(node),
            Event::Start(node) => self.start_node(node),
            Event::Decommission(node) => self.decommission(node),
            Event::Reconnect => self.engine.network.reconnect_all(),
        }
    }
}

impl World {
    fn on_call_ended(&mut self, ticket: Ticket, outcome: Outcome) {
        match (ticket.caller, outcome) {
            (Caller::StartingProcess(process), Outcome::ReadIndex(index)) => {
                if let Some(process) = self.process((ticket.node, process)) {
                    process.barrier.get_or_insert(index);
                }
            }
            (Caller::Client(client), Outcome::Answered(output)) => {
                self.on_client_answer(client, ticket, output);
            }
            (Caller::Migration(position), Outcome::Answered(output)) => {
                self.on_migration_answer(position, ticket, output);
            }
            (Caller::Client(_) | Caller::Migration(_), _) => self.retry_soon(ticket),
            (Caller::StartingProcess(_) | Caller::FireAndForget, _) => {}
        }
    }
}
