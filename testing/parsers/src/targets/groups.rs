//! Fuzzes the commands that change a group's shard state, at each step of a slot migration. No
//! command may cause a panic, and the group must be able to restart from a snapshot afterwards.
//!
//! The input is one byte that selects the step of the migration, one byte that selects the request metadata, and the
//! encoded command. A migration copies keys in batches called *pages*. The store trusts the records in a page, as it
//! trusts those in a snapshot, so the target does not read those records afterwards.

use std::sync::{Arc, LazyLock};

use oarlock_kvserver::sharding::with_batch;
use oarlock_kvserver::{Batch, Bytes, KvMachine, Level, Op, Request};
use oarlock_raft::{Snapshot, SnapshotMeta};
use oarlock_rpc::codec;
use oarlock_shards::node::{FIRST, GroupChange};
use oarlock_shards::rules::{
    self, Command, Cursor, GroupView, MoveProgress, Numbering, Output, Release, ShardRequest, Step,
};
use oarlock_shards::{GroupId, Move};

use crate::input::{choose, joined};
use crate::store::{Replica, op_of};

const SECOND: GroupId = GroupId(2);
const SHARDS: u16 = 2;
const PAGE_BYTES: u32 = 60;

/// Commands on keys in the upper half of the slots, which is the half that is migrated.
const WRITES: [&str; 3] = ["SET a 1 EX 9", "RPUSH {a}1 b c", "HSET d e f"];

// The variant indexes in the encoding of a group's `Command`.
const BROADCAST: u32 = 1;
const ADOPT_SETTINGS: u32 = 6;

/// A recorded command, with the state of its group just before it was applied.
struct RecordedCommand {
    group: GroupId,
    state: Vec<u8>,
    index: u64,
    command: Bytes,
}

static RECORDED_COMMANDS: LazyLock<Vec<RecordedCommand>> = LazyLock::new(record_move);

pub(super) fn run(input: &[u8]) -> bool {
    let [step, notes, command @ ..] = input else { return false };
    let RecordedCommand { group, state, index, .. } = choose(&RECORDED_COMMANDS, *step);
    let mut replica = Replica { machine: open(*group, state.clone()), index: *index };

    let batch = choose(&[None, Some(Batch::fast_attempt())], *notes).clone();
    let call =
        |writes| with_batch(vec![Op::Sharded { writes, call: command.into() }], batch.clone());
    replica.read(&call(false));
    if replica.write(call(true)).is_err() {
        return false;
    }

    open(*group, replica.machine.to_bytes());
    true
}

/// A replica of `group` that has started from the snapshot `state`.
fn open(group: GroupId, state: Vec<u8>) -> KvMachine {
    let (_, mut machine) = GroupView::with_store(group, SHARDS);
    let snapshot = Snapshot::new(SnapshotMeta::default(), Arc::new(state));
    assert_eq!(machine.replace_by_snapshot(&snapshot), Ok(()));
    machine
}

/// Two groups, and the commands that they have applied so far.
struct Recorder {
    first: Replica,
    second: Replica,
    recorded_commands: Vec<RecordedCommand>,
}

impl Recorder {
    fn send(&mut self, group: GroupId, request: ShardRequest) -> Output {
        let replica = if group == FIRST { &mut self.first } else { &mut self.second };
        let ops = request.to_entry(replica.index).ops;
        let [Op::Sharded { call, .. }] = &ops[..] else { panic!("{ops:?} are no command") };

        let state = replica.machine.to_bytes();
        self.recorded_commands.push(RecordedCommand {
            group,
            state,
            index: replica.index,
            command: call.clone(),
        });
        ShardRequest::output_of(&replica.write(ops).expect("the group can read the command"))
    }

    fn step(&mut self, group: GroupId, slot_move: &Move, step: Step) -> MoveProgress {
        match self.send(group, ShardRequest::from_command(Command::Step(slot_move.clone(), step))) {
            Output::Progress(progress) => progress,
            Output::Response(response) => panic!("a step gets {response:?}"),
        }
    }
}

/// Writes some keys, adds a second group, and moves the keys there.
fn record_move() -> Vec<RecordedCommand> {
    let (view, first) = GroupView::with_store(FIRST, SHARDS);
    let (_, second) = GroupView::with_store(SECOND, SHARDS);
    let [first, second] = [first, second].map(|machine| Replica::new(machine, Level::HIGHEST));
    let mut recorder = Recorder { first, second, recorded_commands: Vec::new() };

    for (number, line) in (1..).zip(WRITES) {
        let write = rules::Request::Write(Numbering::new(1).next(number), vec![op_of(line)]);
        recorder.send(FIRST, ShardRequest::from_command(Command::Request(write)));
    }
    let settled = view.controller().placement.settled.num();
    recorder.send(FIRST, ShardRequest::from_change(settled, GroupChange::Add(1)));

    let slot_move = view.controller().placement.moves().remove(0);
    let mut progress = MoveProgress::Wants(Cursor::default());
    while let MoveProgress::Wants(from) = progress {
        let export = Step::Export { from, page_bytes: PAGE_BYTES, release: Release::IfComplete };
        let exported = recorder.step(FIRST, &slot_move, export);
        let MoveProgress::Exported(page) = exported else { panic!("{exported:?} is no page") };
        progress = recorder.step(SECOND, &slot_move, Step::Install(page));
    }
    assert_eq!(recorder.second.machine.key_counts().keys[0], WRITES.len() as u64, "all have moved");

    recorder.step(FIRST, &slot_move, Step::Delete { page_bytes: PAGE_BYTES });
    recorder.step(FIRST, &slot_move, Step::Delete { page_bytes: u32::MAX });
    recorder.send(FIRST, ShardRequest::from_report(slot_move.num, None));
    recorder.send(FIRST, ShardRequest::from_change(slot_move.num, GroupChange::Replicas(Some(3))));
    recorder.recorded_commands
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let recorded =
        (0..).zip(&*RECORDED_COMMANDS).map(|(step, scene)| joined(&[step, 0], &[&scene.command]));

    let mut replica = Replica::new(KvMachine::default(), Level::HIGHEST);
    replica.write(vec![op_of("ACL SETUSER u on ~a +get")]).expect("the request is short");
    let others = [
        codec::encode_as::<Request>(&(BROADCAST, Op::<Bytes>::DbSize)),
        codec::encode_as::<Request>(&(BROADCAST, op_of("CONFIG SET maxmemory 1"))),
        codec::encode_as::<Request>(&(ADOPT_SETTINGS, replica.machine.settings())),
    ];
    let others = others.map(|command| joined(&[6, 1], &[command.expect("the command is short")]));
    recorded.chain(others).collect()
}
