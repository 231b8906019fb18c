//! Fuzzes the state machine with arbitrary calls from a clerk or a follower. A replica that
//! restores a snapshot between the calls must return the same results, and reach the same state.
//!
//! The input is one byte that selects the feature level, followed by pieces that each hold one
//! encoded call.

use oarlock_keyspace::users::DEFAULT_USER;
use oarlock_keyspace::{Protocol, Watched};
use oarlock_kvserver::{
    Answer, Batch, Bytes, ClientId, Condition, Expiry, KvCall, KvMachine, LeaseUpdate, Level, Op,
    Request,
};
use oarlock_rpc::codec;

use crate::input::{choose, joined, pieces};
use crate::store::{Replica, op_of};
use crate::test_data::data_dialogues;

const LEVELS: [Level; 5] = [Level::FIVE, Level::FOUR, Level::THREE, Level::TWO, Level::ONE];

/// Only one in this many recorded command sequences (dialogues) becomes a seed. The `commands` target already uses all
/// of them.
const DIALOGUE_STRIDE: usize = 8;

pub(super) fn run(input: &[u8]) -> bool {
    let [level, rest @ ..] = input else { return false };
    let mut replica = Replica::new(KvMachine::default(), *choose(&LEVELS, *level));

    for message in pieces(rest) {
        let Ok(call) = codec::decode::<KvCall>(message) else { return false };
        let mut restored = Replica { machine: replica.check(), index: replica.index };
        if call.is_read() {
            assert_eq!(replica.read(&call.request.ops), restored.read(&call.request.ops));
        } else {
            assert_eq!(replica.apply(call.request.clone()), restored.apply(call.request));
            assert!(replica.machine.to_bytes() == restored.machine.to_bytes(), "the states differ");
        }
    }
    replica.check();
    true
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let mut batch = Batch::default();
    batch.push(2, true);
    batch.push(1, false);

    let mut seeds = vec![seed(0, lease(LeaseUpdate::Nack)), seed(1, lease(LeaseUpdate::Ack))];
    for (nth, lines) in data_dialogues().iter().step_by(DIALOGUE_STRIDE).enumerate() {
        let ops: Vec<Op> = lines.iter().map(|line| op_of(line)).collect();
        let (first, later) = ops.split_at(ops.len() / 2);
        seeds.push(seed(
            nth as u8,
            vec![first.into(), [later, &[Op::Batch(batch.clone())]].concat()],
        ));
    }
    for (nth, op) in typed_ops().into_iter().enumerate() {
        seeds.push(seed(nth as u8, vec![vec![op_of("SET k 1")], vec![op]]));
    }
    seeds
}

/// The calls of one client, with these operations.
fn seed(level: u8, requests: Vec<Vec<Op>>) -> Vec<u8> {
    let encode = |(seq, ops): (u64, Vec<Op>)| {
        let seq = if ops.iter().all(Op::is_read) { 0 } else { seq };
        let request = Request { client: ClientId { born: 0, nonce: 1 }, seq, acked_below: 1, ops };
        codec::encode(&KvCall { forwarded: None, request }).expect("the call is short")
    };
    joined(&[level], &(1..).zip(requests).map(encode).collect::<Vec<_>>())
}

/// Two requests: a pop that creates a lease, and the ack or nack for that lease.
fn lease(update: LeaseUpdate) -> Vec<Vec<Op>> {
    let mut batch = Batch::default();
    batch.push(2, false);
    batch.takes_leases = true;
    let pop = vec![op_of("RPUSH k a b"), op_of("BLPOP k 0"), Op::Batch(batch)];

    let answers = Replica::new(KvMachine::default(), Level::HIGHEST).write(pop.clone());
    let Ok([_, Answer::Leased(leased)]) = answers.as_deref() else { panic!("{answers:?}") };
    vec![pop, vec![Op::UpdateLease { receipt: leased.receipt, update }]]
}

fn typed_ops() -> Vec<Op> {
    let key = || Bytes::from("k");
    let value = || Bytes::from("1");
    let condition = || Condition::Equals(value());
    let expiry = Expiry::AfterMillis(150);
    let words = ["EVAL", "return redis.call('get', 'k')", "0"].map(Bytes::from).into();
    vec![
        Op::MGet { keys: vec![key(), value()] },
        Op::Scan { cursor: 0, count: 10, pattern: Some("k*".into()) },
        Op::ScanKind { cursor: 0, count: 10, pattern: None, kind: 1 },
        Op::Keys { pattern: "[a-k]".into() },
        Op::Append { key: key(), value: value() },
        Op::IncrBy { key: key(), by: 1 },
        Op::DelIf { key: key(), condition: condition() },
        Op::MSetNx { pairs: vec![(value(), value())] },
        Op::SetExpiring { key: key(), value: value(), condition: condition(), get: true, expiry },
        Op::Expire { key: key(), condition: condition(), expiry },
        Op::Watch { db: 0, key: key() },
        Op::IfUnchanged { watched: vec![Watched { db: 0, key: key(), token: 1 }], ops: 1 },
        Op::Restricted {
            db: 0,
            protocol: Protocol::Resp3,
            writes: true,
            words,
            user: DEFAULT_USER.into(),
        },
    ]
}
