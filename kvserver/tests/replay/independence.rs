//! Checks that a command's result does not depend on the other commands in its batch. After other clients have used the
//! batch's work budget, a command either has the same result as when it runs alone, or is postponed without any effect.

use oarlock_kvserver::resp::Protocol;
use oarlock_kvserver::{Answer, Batch, KvMachine, Level, Op, Request};
use oarlock_sync::random::SplitMix64;

use crate::generator::Generator;

/// A script that exhausts its work budget immediately. It is charged for a huge string, and is aborted before it builds
/// that string.
const WASTEFUL: &str = "return string.rep('x', 60000000)";

/// The number of `WASTEFUL` scripts that exhausts the work budget of a whole batch.
const WASTEFUL_CLIENTS: usize = 12;

fn machine() -> KvMachine {
    let mut machine = KvMachine::default();
    machine.apply_at(1, Request::raise_level(Level::HIGHEST)).unwrap();
    machine
}

/// Executes `op` in a batch, behind `others` wasteful clients.
fn answer(machine: &mut KvMachine, index: u64, op: &Op, others: usize) -> Answer {
    let mut batch = Batch::default();
    batch.takes_slow_slot = others == 0;
    (0..=others).for_each(|_| batch.push(1, false));

    let mut ops = vec![Op::eval_read_only::<&str>(WASTEFUL, &[], &[]); others];
    ops.extend([op.clone(), Op::Batch(batch)]);
    machine.execute_at(index, &ops)[others].clone()
}

/// Gives a key a value that is too large to be copied or read once the batch's work budget is exhausted.
fn enlarge(key: &str) -> Op {
    let words = ["SETRANGE", key, "9000", "7"].map(Into::into).into();
    Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words }
}

fn is_random(op: &Op) -> bool {
    matches!(op, Op::Command { words, .. } if *words[0] == *b"RANDOMKEY")
}

#[test]
fn a_command_in_a_full_batch_has_its_usual_result_or_no_effect() {
    const SEED: u64 = 51;
    let mut generator = Generator(SplitMix64::new(SEED));
    let mut alone = machine();
    let mut crowded = machine();
    let mut postponed = 0;

    for index in 2..3000 {
        let op = match index % 4 {
            0 => enlarge(generator.0.pick(&["k1", "k2", "k3"])),
            _ => generator.entry().remove(0),
        };
        let expected = answer(&mut alone, index, &op, 0);

        let before = crowded.to_bytes();
        let mut actual = answer(&mut crowded, index, &op, WASTEFUL_CLIENTS);
        if actual.is_postponed() {
            assert!(crowded.to_bytes() == before, "seed {SEED}: {op:?} had an effect");
            postponed += 1;
            actual = answer(&mut crowded, index, &op, 0);
        }
        assert!(actual == expected || is_random(&op), "seed {SEED}: {op:?} gave {actual:?}");
        assert!(crowded.to_bytes() == alone.to_bytes(), "seed {SEED}: after {op:?}");
    }
    assert!((500..2500).contains(&postponed), "{postponed} commands were postponed");
}
