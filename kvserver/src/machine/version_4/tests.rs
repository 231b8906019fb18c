//! Checks that replicas end with equal states even if they open version 4 snapshots (from release 0.1.0) that were
//! taken at different log indexes. The snapshots here are synthetic; `tests/released` has real ones.

use std::time::Duration;

use crate::{Answer, ClientId, KvMachine, NodeClock, Now, Op, Request, Watched};

/// The writes of a log, and how many keys there are after each.
const LOG: [(&str, Option<&str>, usize); 5] = [
    ("a", Some("1"), 1),
    ("b", Some("2"), 2),
    ("a", None, 1),
    ("b", Some("3"), 1),
    ("c", Some(""), 2),
];

/// A snapshot with a section for each of the first writes.
fn snapshot(writes: usize) -> Vec<u8> {
    let text = |text: &str| [&(text.len() as u32).to_le_bytes(), text.as_bytes()].concat();
    let sections = LOG[..writes].iter().flat_map(|&(key, value, len)| {
        let mut bytes =
            [vec![4], vec![0; 16], text(key), value.map_or(vec![0xff; 4], text)].concat();
        let tail = [0, 17, bytes.len() + 40, len, 0];
        bytes.extend(tail.iter().flat_map(|number| (*number as u64).to_le_bytes()));
        bytes
    });
    sections.collect()
}

fn apply(machine: &mut KvMachine, seq: u64, op: Op) -> Answer {
    let client = ClientId { born: 0, nonce: 1 };
    machine.apply_at(seq, Request { client, seq, acked_below: seq, ops: vec![op] }).unwrap()[0]
        .clone()
}

#[test]
fn peers_that_migrate_at_different_indexes_are_equal() {
    let states = (0..=LOG.len()).map(|covered| {
        let mut machine = KvMachine::default();
        if covered > 0 {
            machine.replace_by(&snapshot(covered)).unwrap();
        }
        for (index, (key, value, _)) in (1..).zip(LOG).skip(covered) {
            let put = |value: &str| Op::Put { key: key.into(), value: value.into() };
            apply(&mut machine, index, value.map_or(Op::GetDel { key: key.into() }, put));
        }
        let now = Now { monotonic: Duration::from_secs(1), wall: Duration::from_secs(9) };
        machine.apply_at(6, Request::tick(NodeClock::default().timestamp(3, now))).unwrap();
        let token = apply(&mut machine, 7, Op::Watch { db: 0, key: "b".into() });
        let Answer::Integer(token) = token else { panic!("{token:?}") };
        machine.replace_by(&machine.to_bytes()).unwrap();
        let check =
            Op::IfUnchanged { watched: vec![Watched { db: 0, key: "b".into(), token }], ops: 0 };
        assert_eq!(apply(&mut machine, 8, check), Answer::Ok);
        machine.to_bytes()
    });
    let states: Vec<_> = states.collect();
    assert!(states.iter().all(|state| *state == states[0]));
}

#[test]
fn snapshot_that_lacks_keys_is_refused() {
    let error = KvMachine::default().replace_by(&snapshot(2)[snapshot(1).len()..]).unwrap_err();
    assert_eq!(error, "it has 1 keys, and says that it has 2");
}
