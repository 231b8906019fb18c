//! A clerk builds its own list of operations, so it can put the special ones anywhere: a timestamp, a batch layout, a
//! raise of the feature level, or a command for the shard state. This test checks that every such list replays as in
//! the releases at commits bbccc67a and 70417d92, which produced the expected digests.

use std::fmt::Write as _;
use std::time::Duration;

use oarlock_kvserver::sharding::{Key, ShardCall, ShardState, Sharding};
use oarlock_kvserver::{
    Answer, Answers, Batch, ClientId, KvMachine, Level, NodeClock, Now, Op, Request,
};

const LIST_LEN_MAX: u32 = 4;
const KINDS_OF_OPS: u64 = 7;

/// A shard state whose answers show what it was passed.
#[derive(Debug)]
struct Echo {
    is_one_of_several: bool,
}

/// Sessions store this text, so the digests fix the names of the fields in it.
fn shown(call: ShardCall<'_>) -> String {
    let text = format!("{:?} {:?}", call.command, call.batch);
    text.replace("takes_slow_slot", "takes_turn").replace("takes_leases", "notes_deliveries")
}

impl ShardState for Echo {
    fn apply(&mut self, _: &mut KvMachine, index: u64, call: ShardCall<'_>) -> Answer {
        Answer::Bytes(format!("{index} {}", shown(call)).into_bytes().into())
    }

    fn read(&self, _: &KvMachine, _: &dyn Fn(&[Op]) -> Answers, call: ShardCall<'_>) -> Answer {
        Answer::Bytes(shown(call).into_bytes().into())
    }

    fn note(&mut self, _: &[Key]) {}

    fn sharding(&self) -> Sharding {
        Sharding { is_on: self.is_one_of_several, slots_held: 1, ..Sharding::default() }
    }

    fn snapshot_extension(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), String> {
        Ok(())
    }
}

/// The operation of this `kind` for the entry at `index`.
fn op_of(kind: u64, index: u64, level: Level) -> Op {
    match kind {
        0 => Op::IncrBy { key: "count".into(), by: 1 },
        1 => Op::Get { key: "count".into() },
        2 => Op::Sharded { writes: false, call: "command".into() },
        3 => Request::raise_level(level).ops.remove(0),
        4 => Op::Batch(Batch::fast_attempt()),
        5 => {
            let mut batch = Batch::default();
            batch.push(1, false);
            Op::Batch(batch)
        }
        _ => {
            let time = Duration::from_millis(index);
            Op::Timestamp(Box::new(
                NodeClock::default().timestamp(1, Now { monotonic: time, wall: time }),
            ))
        }
    }
}

/// Applies every possible list of up to `LIST_LEN_MAX` operations, with and without a sequence number. A list that only
/// reads is also executed as a read.
fn replay_all_lists(mut machine: KvMachine, level: Level, transcript: &mut String) {
    let mut index = 1;
    machine.apply_at(index, Request::raise_level(level)).unwrap();

    for len in 0..=LIST_LEN_MAX {
        for list in 0..KINDS_OF_OPS.pow(len) {
            for has_number in [false, true] {
                index += 1;
                let kinds = (0..len).map(|nth| list / KINDS_OF_OPS.pow(nth) % KINDS_OF_OPS);
                let ops: Vec<Op> = kinds.map(|kind| op_of(kind, index, level)).collect();
                let read = ops.iter().all(Op::is_read).then(|| machine.read(&ops));

                let seq = if has_number { index } else { 0 };
                let client = ClientId { born: 0, nonce: 1 };
                let result =
                    machine.apply_at(index, Request { client, seq, acked_below: seq, ops });
                writeln!(transcript, "{read:?} {result:?} {:?}", machine.timing()).unwrap();
            }
        }
        writeln!(transcript, "state {:08x}", crc32fast::hash(&machine.to_bytes())).unwrap();
    }
}

fn digest_at(levels: &[Level]) -> u32 {
    let mut transcript = String::new();
    for &level in levels {
        replay_all_lists(KvMachine::default(), level, &mut transcript);
        for is_one_of_several in [false, true] {
            let mut machine = KvMachine::default();
            machine.set_shard_state(Box::new(Echo { is_one_of_several }));
            replay_all_lists(machine, level, &mut transcript);
        }
    }
    crc32fast::hash(transcript.as_bytes())
}

#[test]
fn lists_with_stray_operations_replay_as_released() {
    assert_eq!(digest_at(&[Level::ONE, Level::TWO]), 0x1689_110d);
}

#[test]
fn lists_with_stray_operations_replay_as_released_at_level_three() {
    assert_eq!(digest_at(&[Level::THREE]), 0x0534_4960);
}
