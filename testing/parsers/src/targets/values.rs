//! Fuzzes the messages between nodes and tools that no other target covers. A message that can be
//! decoded must also be encodable, and that encoding must survive another round trip.
//!
//! The input is one byte that selects the type, followed by the message.

use oarlock_kvserver::{ClockReport, KvReply, LevelReport, NodeStatus};
use oarlock_raft::{Comparison, VerifyState};
use oarlock_rpc::codec::{self, Wire};
use oarlock_shards::admin::messages::{ChangeReply, ChangeRequest, ClusterLevels, ClusterStatus};
use oarlock_shards::node::{GroupsCall, GroupsReply, Overview};
use oarlock_shards::rules::{ControllerCommand, NodeReport, Output};

use crate::input::{choose, joined};

/// No seed is longer.
const SEED_BYTES_MAX: usize = 1000;

struct Type {
    schema: u8,
    check: fn(&[u8]) -> bool,
}

const fn type_of<T: Wire>() -> Type {
    Type { schema: T::SCHEMA, check: check::<T> }
}

const TYPES: [Type; 16] = [
    type_of::<ChangeReply>(),
    type_of::<ChangeRequest>(),
    type_of::<ClockReport>(),
    type_of::<ClusterLevels>(),
    type_of::<ClusterStatus>(),
    type_of::<Comparison>(),
    type_of::<ControllerCommand>(),
    type_of::<GroupsCall>(),
    type_of::<GroupsReply>(),
    type_of::<KvReply>(),
    type_of::<LevelReport>(),
    type_of::<NodeReport>(),
    type_of::<NodeStatus>(),
    type_of::<Output>(),
    type_of::<Overview>(),
    type_of::<VerifyState>(),
];

pub(super) fn run(input: &[u8]) -> bool {
    let [choice, message @ ..] = input else { return false };
    (choose(&TYPES, *choice).check)(message)
}

/// Decodes `message`, and checks that encoding, decoding and encoding it again gives the same bytes twice. The encoding
/// is not compared with `message` itself, which may list a set's elements in any order. Returns whether `message` could
/// be decoded.
fn check<T: Wire>(message: &[u8]) -> bool {
    let Ok(value) = codec::decode::<T>(message) else { return false };
    let encoded = codec::encode(&value).expect("a decoded value can be encoded");
    let again = codec::decode::<T>(&encoded).expect("an encoded value can be decoded");
    assert_eq!(codec::encode(&again), Ok(encoded));
    true
}

/// For each type, the message in which all numbers are 0, all lists are empty, and so on.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    let zeros_for = |(choice, Type { schema, .. }): (u8, Type)| {
        let mut inputs = (0..SEED_BYTES_MAX).map(|len| joined(&[choice, schema], &[vec![0; len]]));
        inputs.find(|input| run(input)).unwrap_or_else(|| panic!("type {choice} rejects all zeros"))
    };
    (0..).zip(TYPES).map(zeros_for).collect()
}
