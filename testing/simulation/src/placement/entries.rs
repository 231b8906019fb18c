//! Applies each committed entry to its group's *reference store*, and checks the entry's effects. The reference store
//! is an additional copy of the group's state machine that suffers no faults.
//!
//! The real replicas cannot be used for these checks, because a replica may apply many entries in one step. The
//! reference store shows the state after each single entry.

use std::collections::BTreeSet;

use oarlock_kvserver::{Answer, Op};
use oarlock_raft::{EntryKind, Index};
use oarlock_rpc::codec;
use oarlock_shards::node::FIRST;
use oarlock_shards::rules::{
    Command, MoveProgress, Output, Release, Request, Response, ShardRequest, Step,
};
use oarlock_shards::{GroupId, Move};

use super::config::SHARDS;
use super::event::Run;
use super::node::Replica;
use super::records::Reference;
use super::world::World;
use crate::engine::counters::Counter;
use crate::engine::invariant::{Checks, Invariant};
use crate::engine::random::Draw;
use crate::queues::action::Queue;
use crate::queues::model::{ActionId, Applied};
use crate::queues::observation::Observation;

impl World {
    /// Copies the entries that the leader replica `run` has not applied yet, for later use by the reference store. They
    /// must be copied in advance, because the step that applies an entry may also compact it out of the log.
    pub(super) fn note_unapplied_entries(&mut self, run: Run) {
        let peer = &self.nodes[&run.node].replica(run.group).expect("it runs").peer;
        let record = self.records.groups.entry(run.group).or_default();
        if record.unapplied.back().map(|entry| entry.id) != Some(peer.last()) {
            record.unapplied = peer.entries_from(record.applied + 1).into();
        }
    }

    /// Applies the entries up to `applied` to the reference store, after a replica of `group` has
    /// applied them.
    pub(super) fn apply_entries(&mut self, group: GroupId, applied: Index) {
        while let Some(record) =
            self.records.groups.get_mut(&group).filter(|it| it.applied < applied)
        {
            let entry =
                record.unapplied.pop_front().expect("the latest leader has each committed entry");
            record.applied = entry.id.index;
            if entry.tag == EntryKind::Command.tag() {
                let request = codec::decode(&entry.data).expect("a node has encoded it");
                self.apply_entry(group, entry.id.index, request);
            }
        }
    }

    fn apply_entry(&mut self, group: GroupId, index: Index, entry: oarlock_kvserver::Request) {
        let record = self.records.groups.entry(group).or_default();
        let Reference { store, view } = record.reference.get_or_insert_with(|| {
            let (view, store) = self.config.new_store(group);
            Reference { store, view }
        });
        let command = ShardRequest::command_in(&entry);
        let first_op = entry.ops[0].clone();

        let owned_queues = Queue::ALL.map(|queue| view.owns(queue.slot()));
        let answers = store.apply_at(index, entry).expect("the store refuses no request");
        let output = command.as_ref().map(|_| ShardRequest::output_of(&answers));

        let config = &self.records.controller.placement.settled;
        let owns = |shard: &u16| view.owns(config.slots_of(*shard).start);
        let shards: BTreeSet<u16> = (0..SHARDS).filter(owns).collect();
        let has_changed_owner = shards != record.shards;
        let controller = (group == FIRST).then(|| view.controller());
        self.on_shards(group, shards);

        let mut action = None;
        match (&command, &output) {
            (Some(Command::Step(slot_move, step)), Some(Output::Progress(progress))) => {
                self.on_step(group, (slot_move, step), progress, has_changed_owner);
            }
            (
                Some(Command::Request(Request::Write(id, ops))),
                Some(Output::Response(Response::Answers(answers))),
            ) => {
                let checks = &mut self.engine.checks;
                let kind = self.oracle.check_write(group, (*id, &ops[0]), &answers[0], checks);
                self.engine.count(kind);
                let executed = self.oracle.actions.get(id).filter(|_| kind == Counter::Writes);
                action = executed.map(|action| (*action, &answers[0]));
            }
            _ => {}
        }

        let reference = self.records.groups[&group].reference.as_ref().expect("it was made above");
        self.oracle.check_served_keys(group, reference, &mut self.engine.checks);
        if self.config.has_queues {
            self.check_queues(group, owned_queues, action);
        }
        if let Some(controller) = controller {
            if controller.placement.next.is_some()
                && self.records.controller.placement.next.is_none()
            {
                self.on_change_begun(first_op);
            }
            self.on_controller(controller);
        }
    }

    /// Called when `group` has executed a step of a slot migration, with the result `progress`. Checks that the step
    /// was not wrongly refused. If the step has changed which slots the group owns, also sends a delayed duplicate of a
    /// random earlier step, which must have no effect.
    fn on_step(
        &mut self,
        group: GroupId,
        (slot_move, step): (&Move, &Step),
        progress: &MoveProgress,
        has_changed_owner: bool,
    ) {
        let is_refused = matches!(progress, MoveProgress::Refused(_));
        let is_withdrawn = self.records.withdrawn.contains(&slot_move.num);
        self.engine.require(Invariant::NoErrors, !is_refused || is_withdrawn, || {
            format!("{group} answers a step of {slot_move:?} with {progress:?}")
        });

        let steps = &mut self.records.groups.entry(group).or_default().steps;
        steps.push(Command::Step(slot_move.clone(), step.clone()));
        if has_changed_owner {
            let earlier = steps[self.engine.random.index(steps.len())].clone();
            self.repeat_at(group, ShardRequest::from_command(earlier));
        }

        match (step, progress) {
            (Step::Export { release, .. }, _) if has_changed_owner => {
                let is_forced = *release == Release::Now;
                self.engine.count(if is_forced {
                    Counter::ForcedReleases
                } else {
                    Counter::Releases
                });
                self.disturb_migration(group);
            }
            (Step::Install(_), _) if has_changed_owner => {
                self.repeat_last_writes(&slot_move.slots, group);
            }
            (_, MoveProgress::Exported(_)) => self.write_during_copy(&slot_move.slots),
            _ => {}
        }
    }

    /// Called when the command in `op` has started a slot migration. Checks that the same command has not started one
    /// before. Also sends a delayed duplicate of the previous migration's completion report, which must not complete
    /// the new migration.
    fn on_change_begun(&mut self, op: Op) {
        let Op::Sharded { call, .. } = op else { unreachable!("{op:?} is no command") };
        let is_new = self.records.changes.insert(call);
        self.engine.require(Invariant::NothingTwice, is_new, || {
            "a repeated command begins a second change of slots".to_owned()
        });

        let previous = self.records.controller.placement.settled.num();
        self.repeat_at(FIRST, ShardRequest::from_report(previous, None));
    }

    /// Checks the queues of `group` after an entry, which may have executed an `action`. `were_owned` says
    /// which queues the group served before the entry.
    fn check_queues(
        &mut self,
        group: GroupId,
        were_owned: [bool; Queue::ALL.len()],
        action: Option<(ActionId, &Answer)>,
    ) {
        let now = self.store_time();
        let reference =
            self.records.groups[&group].reference.as_ref().expect("it has applied the entry");
        let keyspace = reference.store.keyspace();
        let chunks = keyspace.check_chunks();
        self.engine.require(Invariant::ChunksHaveOneOwner, chunks.is_ok(), || {
            format!("{group}: {chunks:?}")
        });

        let model = &mut self.oracle.queues;
        for (queue, was_owned) in Queue::ALL.into_iter().zip(were_owned) {
            if !reference.view.owns(queue.slot()) {
                continue;
            }
            let observed = &Observation::of(queue, keyspace);
            let action = action.filter(|(action, _)| model.queue_of(*action) == queue);
            let has_arrived = !was_owned;
            model.check(&Applied { queue, action, observed, has_arrived, now }, &mut self.engine);
            if has_arrived && *observed != Observation::default() {
                self.engine.count(Counter::QueuesMoved);
            }
        }
    }

    /// Compares the state of the replica `run` with the group's reference store, if the replica has applied the same
    /// entries. The comparison is made once after the replica starts, and once after each snapshot that it takes or
    /// installs.
    pub(super) fn compare_with_reference(&mut self, run: Run) {
        let record = &self.records.groups[&run.group];
        let node = self.nodes.get_mut(&run.node).expect("nodes are never forgotten");
        let replica = node.replica_mut(run.group).expect("it runs");
        let base = replica.peer.base().index;
        if let Some(reference) = &record.reference
            && replica.peer.applied() == record.applied
            && replica.compared_at_base.replace(base) != Some(base)
        {
            check_same_state(replica, reference, &mut self.engine.checks);
        }
    }
}

/// Checks that a `replica` that has applied all entries has the same state as the `reference`, byte
/// for byte.
pub(super) fn check_same_state(replica: &Replica, reference: &Reference, checks: &mut Checks) {
    let Replica { run, peer, .. } = replica;
    let is_same = peer.machine().to_bytes() == reference.store.to_bytes();
    checks.require(Invariant::RecoveredAlike, is_same, || {
        format!("at index {}, S{} has another state of {}", peer.applied(), run.node, run.group)
    });
}
