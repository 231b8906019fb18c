//! Groups without threads, step by step: long values, steps that do not fit, snapshots of others.

use oarlock_kvserver::{KvMachine, Op, VALUE_BYTES_MAX};
use oarlock_raft::{EntryId, StateMachine};
use oarlock_rpc::codec;
use oarlock_shards::rules::{
    Command, ControllerCommand, Migration, MoveProgress, Numbering, Output, Request, Response,
    Served, Step,
};
use oarlock_shards::{Change, Config, Controller, Group, GroupId, Move, Placement, SLOTS};

const OLD: GroupId = GroupId(0);
const NEW: GroupId = GroupId(1);

fn apply(group: &mut Group, command: &Command) -> Output {
    let entry = codec::encode(command).expect("it fits into an entry");
    group.apply(EntryId::new(1, 1), codec::decode(&entry).unwrap())
}

fn write(group: &mut Group, client: u64, op: Op) -> Output {
    apply(group, &Command::Request(Request::Write(Numbering::new(client).next(1), vec![op])))
}

/// Moves all slots from the first group to the second; `between` runs before each step.
fn move_all(groups: &mut [Group; 2], mut between: impl FnMut(&mut Group)) -> Result<(), String> {
    let both = Change::Join([OLD, NEW].map(|group| (group, vec!["server".to_owned()])).into());
    let settled = Config::new(1).unwrap().changed(&both).unwrap();
    let next = settled.changed(&Change::Leave(vec![OLD])).ok();
    let mut migration = Migration::all(&Placement { settled, next }, 1000).remove(0);
    for _ in 0..1000 {
        let Some((group, command)) = migration.call() else { return Ok(()) };
        between(&mut groups[0]);
        let Output::Progress(progress) = apply(&mut groups[group.0 as usize], &command) else {
            panic!()
        };
        migration.advance(progress)?;
    }
    panic!("the move does not end")
}

fn len(group: &Group) -> usize {
    group.store().records(0..SLOTS, None).count()
}

#[test]
fn the_longest_values_move() {
    let mut groups = [Group::standalone(OLD), Group::new(NEW)];
    for (client, key) in (0..).zip(["a", "b", "c"]) {
        write(
            &mut groups[0],
            client,
            Op::Put { key: key.into(), value: vec![7; VALUE_BYTES_MAX].into() },
        );
    }
    move_all(&mut groups, |_| {}).unwrap();
    assert_eq!(groups.each_ref().map(len), [0, 3]);
}

#[test]
fn a_move_ends_though_clients_write_faster_than_it_copies() {
    let (mut groups, mut written) = ([Group::standalone(OLD), Group::new(NEW)], 0);
    let flood = |old: &mut Group| {
        for _ in 0..100 {
            let put = Op::Put { key: written.to_string().as_str().into(), value: "v".into() };
            written += u64::from(matches!(
                write(old, written, put),
                Output::Response(Response::Answers(_))
            ));
        }
    };
    move_all(&mut groups, flood).unwrap();
    assert_eq!(groups.each_ref().map(len), [0, written as usize]);
}

#[test]
fn a_move_to_the_wrong_servers_is_refused_and_the_old_group_serves_on() {
    for (new, reason) in
        [(Group::new(GroupId(7)), "is of group 7"), (Group::standalone(NEW), "owns other slots")]
    {
        let mut groups = [Group::standalone(OLD), new];
        let refusal = move_all(&mut groups, |_| {}).unwrap_err();
        assert!(refusal.contains(reason), "{refusal}");
        assert!(groups[0].owns(0));
    }
}

#[test]
fn a_group_that_has_lost_its_data_hands_over_nothing() {
    let mut groups = [Group::new(OLD), Group::new(NEW)];
    assert!(move_all(&mut groups, |_| {}).unwrap_err().contains("other data"));
    assert!(!groups[1].owns(0));
}

#[test]
fn slots_that_are_not_released_are_not_deleted() {
    let mut group = Group::standalone(OLD);
    write(&mut group, 0, Op::Put { key: "k".into(), value: "v".into() });
    for slots in [0..SLOTS, 5..5, 0..u16::MAX] {
        let of = Move { num: 1, slots, from: Some(OLD), to: NEW };
        let output = apply(&mut group, &Command::Step(of, Step::Delete { page_bytes: 1 }));
        assert!(matches!(output, Output::Progress(MoveProgress::Refused(_))), "{output:?}");
    }
    assert_eq!(len(&group), 1);
}

#[test]
fn the_snapshot_of_another_machine_is_refused() {
    let (mut group, mut controller) = (Group::new(OLD), Controller::new(10).unwrap());
    assert!(group.restore(&controller.snapshot()).is_err());
    assert!(group.restore(&KvMachine::default().snapshot()).is_err());
    assert!(controller.restore(&group.snapshot()).is_err());
}

#[test]
fn the_log_says_how_many_shards_there_are() {
    let [mut controller, first, later] = [1, 2, 3].map(|shards| Controller::new(shards).unwrap());
    let join = ControllerCommand::Change(Numbering::new(1).next(1), Change::join(OLD, ["server"]));
    for command in [first.founding(), join, later.founding()] {
        controller.apply(EntryId::new(1, 1), command);
    }
    assert_eq!([0, 1].map(|num| controller.query(num).shards()), [2, 2]);
}
