//! The state machines of groups and of the controller, driven one command at a time without
//! threads.

use std::assert_matches;

use oarlock_kvserver::{KvMachine, Op, VALUE_BYTES_MAX};
use oarlock_raft::{EntryId, StateMachine};
use oarlock_rpc::codec;
use oarlock_shards::rules::{
    Command, ControllerCommand, Migration, MoveProgress, Numbering, Output, Request, Response,
    Served, Step,
};
use oarlock_shards::{Change, Config, Controller, Group, GroupId, Move, Placement, SLOTS};

/// The ids of the old and the new owner.
const OLD: GroupId = GroupId(0);
const NEW: GroupId = GroupId(1);

const PAGE_BYTES: u32 = 1000;
/// A move that takes more steps than this is taken to be endless.
const STEPS_MAX: usize = 1000;

/// Applies `command` after encoding and decoding it, as the log would.
fn apply(group: &mut Group, command: &Command) -> Output {
    let entry = codec::encode(command).expect("the command fits into a log entry");
    group.apply(EntryId::new(1, 1), codec::decode(&entry).unwrap())
}

/// Writes a key as the first request of `client`. Returns whether the group executed the request.
fn put(group: &mut Group, client: u64, key: &str, value: &[u8]) -> bool {
    let id = Numbering::new(client).next(1);
    let ops = vec![Op::Put { key: key.into(), value: value.into() }];
    let output = apply(group, &Command::Request(Request::Write(id, ops)));
    matches!(output, Output::Response(Response::Answers(_)))
}

/// Moves all slots from `old` to `new`, and calls `before_step` with `old` before each step. An
/// error is the reason with which a group refused a step.
fn move_all(
    old: &mut Group,
    new: &mut Group,
    mut before_step: impl FnMut(&mut Group),
) -> Result<(), String> {
    // The only shard goes to the group with the lower id, and moves when that group leaves.
    let join_both = Change::Join([OLD, NEW].map(|group| (group, vec!["server".to_owned()])).into());
    let settled = Config::new(1).unwrap().changed(&join_both).unwrap();
    let next = settled.changed(&Change::Leave(vec![OLD])).unwrap();
    let placement = Placement { settled, next: Some(next) };

    let mut migration = Migration::all(&placement, PAGE_BYTES).remove(0);
    for _ in 0..STEPS_MAX {
        let Some((recipient, command)) = migration.call() else { return Ok(()) };
        before_step(old);

        let group = if recipient == OLD { &mut *old } else { &mut *new };
        match apply(group, &command) {
            Output::Progress(progress) => migration.advance(progress)?,
            Output::Response(response) => panic!("a step was answered with {response:?}"),
        }
    }
    panic!("the move did not end within {STEPS_MAX} steps")
}

fn count_keys(group: &Group) -> usize {
    group.store().records(0..SLOTS, None).count()
}

#[test]
fn values_of_the_maximum_length_move() {
    let mut old = Group::standalone(OLD);
    let mut new = Group::new(NEW);
    for (client, key) in (0..).zip(["a", "b", "c"]) {
        put(&mut old, client, key, &vec![7; VALUE_BYTES_MAX]);
    }

    move_all(&mut old, &mut new, |_| {}).unwrap();

    assert_eq!(count_keys(&old), 0);
    assert_eq!(count_keys(&new), 3);
}

#[test]
fn a_move_ends_although_clients_write_faster_than_the_migrator_copies() {
    const WRITES_PER_STEP: usize = 100;

    let mut old = Group::standalone(OLD);
    let mut new = Group::new(NEW);
    let mut written = 0;
    let write_new_keys = |old: &mut Group| {
        for _ in 0..WRITES_PER_STEP {
            if put(old, written, &written.to_string(), b"v") {
                written += 1;
            }
        }
    };

    move_all(&mut old, &mut new, write_new_keys).unwrap();

    assert_eq!(count_keys(&old), 0);
    assert_eq!(count_keys(&new), written as usize);
}

#[test]
fn a_move_to_the_wrong_servers_is_refused_and_the_old_group_keeps_serving() {
    for (mut new, reason) in
        [(Group::new(GroupId(7)), "is of group 7"), (Group::standalone(NEW), "owns other slots")]
    {
        let mut old = Group::standalone(OLD);
        let refusal = move_all(&mut old, &mut new, |_| {}).unwrap_err();
        assert!(refusal.contains(reason), "{refusal}");
        assert!(old.owns(0));
    }
}

#[test]
fn a_group_that_has_lost_its_data_refuses_to_export() {
    let mut old_without_data = Group::new(OLD);
    let mut new = Group::new(NEW);

    let refusal = move_all(&mut old_without_data, &mut new, |_| {}).unwrap_err();

    assert!(refusal.contains("other data"), "{refusal}");
    assert!(!new.owns(0));
}

#[test]
fn slots_that_are_not_released_are_not_deleted() {
    let mut group = Group::standalone(OLD);
    put(&mut group, 0, "k", b"v");

    for slots in [0..SLOTS, 5..5, 0..u16::MAX] {
        let slot_move = Move { num: 1, slots, from: Some(OLD), to: NEW };
        let output = apply(&mut group, &Command::Step(slot_move, Step::Delete { page_bytes: 1 }));
        assert_matches!(output, Output::Progress(MoveProgress::Refused(_)));
    }
    assert_eq!(count_keys(&group), 1);
}

#[test]
fn the_snapshot_of_another_kind_of_state_machine_is_refused() {
    let mut group = Group::new(OLD);
    let mut controller = Controller::new(10).unwrap();

    assert!(group.restore(&controller.snapshot()).is_err());
    assert!(group.restore(&KvMachine::default().snapshot()).is_err());
    assert!(controller.restore(&group.snapshot()).is_err());
}

#[test]
fn the_bootstrap_entry_before_the_first_change_fixes_the_number_of_shards() {
    let bootstrap = |shards| Controller::new(shards).unwrap().founding();
    let join = ControllerCommand::Change(Numbering::new(1).next(1), Change::join(OLD, ["server"]));

    let mut controller = Controller::new(1).unwrap();
    for command in [bootstrap(2), join, bootstrap(3)] {
        controller.apply(EntryId::new(1, 1), command);
    }

    assert_eq!(controller.query(0).shards(), 2);
    assert_eq!(controller.query(1).shards(), 2);
}
