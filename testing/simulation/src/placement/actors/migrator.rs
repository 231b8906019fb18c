//! Simulates the migrator, the thread that moves hash slots between groups. It runs on the leader of group 1, which
//! holds the cluster's metadata. The production migration code chooses its steps.
//!
//! Like the real migrator, it checks whether its work is still current only after a step has failed. So the migrator of
//! a deposed leader keeps running concurrently with the migrator of the new leader.

use std::sync::Arc;

use oarlock_raft::PeerId;
use oarlock_shards::Move;
use oarlock_shards::node::FIRST;
use oarlock_shards::rules::{
    ClusterController, Command, Goal, Migration, Output, ShardRequest, Step,
};

use crate::engine::counters::Counter;
use crate::placement::event::{Caller, Ticket};
use crate::placement::node::Migrator;
use crate::placement::world::World;

impl World {
    /// Starts a migrator on `node` if it has none, and `controller` has work for one.
    pub(super) fn begin_migrator(&mut self, node: PeerId, controller: &Arc<ClusterController>) {
        if self.migrator(node).is_none()
            && self.nodes[&node].leads(FIRST)
            && controller.may_migrate()
        {
            let withdraws = controller.direction().withdraws();
            let goal = if withdraws { Goal::Withdraw } else { Goal::Finish };
            self.pursue(node, Arc::clone(controller), goal, Vec::new());
        }
    }

    fn migrator(&mut self, node: PeerId) -> Option<&mut Migrator> {
        self.node(node).process.as_mut()?.migrator.as_mut()
    }

    pub(in crate::placement) fn take_migrator(&mut self, node: PeerId) -> Option<Migrator> {
        self.node(node).process.as_mut()?.migrator.take()
    }

    fn pursue(
        &mut self,
        node: PeerId,
        controller: Arc<ClusterController>,
        goal: Goal,
        kept: Vec<Move>,
    ) {
        self.engine.record("MOVE", &[node.0], format_args!("S{node} migrates: {goal:?}"));
        let placement = &controller.placement;
        let moves =
            if goal == Goal::Discard { placement.to_discard(&kept) } else { placement.moves() };
        let migrations = Migration::of(moves, goal, self.config.page_bytes);
        let count = migrations.len();

        let migrations = migrations.into_iter().map(|migration| (migration, 0)).collect();
        let process = self.node(node).process.as_mut().expect("the node runs");
        process.migrator = Some(Migrator { controller, goal, migrations, kept });
        (0..count).for_each(|position| self.send_step(node, position));
        self.end_if_done(node);
    }

    fn send_step(&mut self, node: PeerId, position: usize) {
        let ticket = self.new_ticket(Caller::Migration(position), node);
        let controller = self.controller_at(node);
        let (migration, attempt) = &mut self.migrator(node).expect("it runs").migrations[position];
        *attempt = ticket.attempt;
        let Some((group, command)) = migration.call() else { return };

        let Command::Step(slot_move, step) = &command else {
            unreachable!("{command:?} is no step")
        };
        if matches!(step, Step::Withdraw) || controller.is_open(slot_move.to) {
            self.call(ticket, group, ShardRequest::from_command(command));
        } else {
            self.retry_soon(ticket);
        }
    }

    fn controller_at(&self, node: PeerId) -> Arc<ClusterController> {
        self.nodes[&node].first().expect("the node runs").view.controller()
    }

    /// The migration that waits for the attempt `ticket`.
    fn waiting(&mut self, position: usize, ticket: Ticket) -> Option<&mut Migration> {
        let (migration, attempt) = self.migrator(ticket.node)?.migrations.get_mut(position)?;
        (*attempt == ticket.attempt).then_some(migration)
    }

    pub(in crate::placement) fn on_migration_answer(
        &mut self,
        position: usize,
        ticket: Ticket,
        output: Output,
    ) {
        let Some(migration) = self.waiting(position, ticket) else { return };
        let Output::Progress(progress) = output else { unreachable!("{output:?} answers a step") };
        if migration.advance(progress).is_err() {
            return self.retry_soon(ticket);
        }

        let node = ticket.node;
        let leads = self.nodes[&node].leads(FIRST);
        self.engine.count(if leads {
            Counter::OtherMigrationSteps
        } else {
            Counter::DeposedMigratorSteps
        });
        let direction = self.controller_at(node).direction();
        if self.migrator(node).is_some_and(|it| it.controller.direction() != direction) {
            self.take_migrator(node);
            return;
        }
        self.send_step(node, position);
        self.end_if_done(node);
    }

    pub(in crate::placement) fn on_migration_retry(&mut self, position: usize, ticket: Ticket) {
        if self.waiting(position, ticket).is_none() {
            return;
        }
        let node = ticket.node;
        let latest = self.controller_at(node);
        let former = &self.migrator(node).expect("it waits").controller;
        let is_same =
            former.placement == latest.placement && former.direction() == latest.direction();
        if is_same && self.nodes[&node].leads(FIRST) {
            self.send_step(node, position);
        } else {
            self.take_migrator(node);
        }
    }

    /// Does nothing until the migrator on `node` has finished all its migrations. If they were rolling back a cancelled
    /// change, it then goes on to discard the data that was already copied. Otherwise it reports the result to the
    /// controller.
    fn end_if_done(&mut self, node: PeerId) {
        let is_done = |it: &mut Migrator| it.migrations.iter().all(|(it, _)| it.call().is_none());
        if !self.migrator(node).is_some_and(is_done) {
            return;
        }

        let Migrator { controller, goal, migrations, kept } =
            self.take_migrator(node).expect("it runs");
        if goal == Goal::Withdraw {
            let kept =
                migrations.iter().flat_map(|(migration, _)| migration.kept()).cloned().collect();
            return self.pursue(node, controller, Goal::Discard, kept);
        }
        let num = controller.placement.next.as_ref().expect("slots were moving").num();
        if goal == Goal::Finish {
            self.cancel_at_last_moment(node);
        }
        let report = ShardRequest::from_report(num, (goal == Goal::Discard).then_some(kept));
        self.tell_controller(node, report);
    }
}
