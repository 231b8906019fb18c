//! The exact bytes of each message, which nodes of other builds must understand.

mod fuzz;

use oarlock_rpc_core::codec::assert_encoded;
use oarlock_storage::StorageId;

use super::*;
use crate::configuration::Bootstrap;
use crate::peer_header::{LastAcknowledged, PeerHeader, VoterSet};

#[test]
fn vote_messages_keep_their_encoding() {
    let term = 300;
    let last_log = EntryId::new(70_000, 299);
    let pre_vote = true;
    let is_transfer = false;
    let candidate_id = PeerId(2);
    assert_encoded(
        &RequestVoteArgs { pre_vote, is_transfer, term, candidate_id, last_log },
        "0101002c01(6)02(7)701101(5)2b01(6)",
    );
    assert_encoded(
        &RequestVoteReply { term, vote_granted: true, candidate_retired: false },
        "012c01(6)0100",
    );
    assert_encoded(&TimeoutNowArgs { term, leader_id: PeerId(1) }, "012c01(6)01(7)");
    assert_encoded(&TimeoutNowReply { term }, "012c01(6)");
}

#[test]
fn append_messages_keep_their_encoding() {
    let entry = |index, kind: EntryKind, data: &[u8]| Entry {
        id: EntryId::new(index, 3),
        tag: kind.tag(),
        data: data.into(),
    };
    let entries = vec![
        entry(8, EntryKind::Command, b"abc"),
        entry(9, EntryKind::NoOp, b""),
        entry(10, EntryKind::Configuration, b"c"),
    ];
    let leader_id = PeerId(1);
    let prev_log = EntryId::new(7, 2);
    assert_encoded(
        &AppendEntriesArgs { term: 3, leader_id, prev_log, leader_commit: 6, entries },
        "0103(7)01(7)07(7)02(7)06(7)03(7)08(7)03(8)03(7)61626309(7)03(7)01(8)0a(7)03(7)0201(7)63",
    );
    let reply = |outcome| AppendEntriesReply { term: 3, outcome, has_room: true };
    assert_encoded(&reply(AppendOutcome::StaleTerm), "0103(11)01");
    assert_encoded(&reply(AppendOutcome::Matched { index: 10 }), "0103(7)01(3)0a(7)01");
    assert_encoded(
        &reply(AppendOutcome::Conflict { term: Some(2), first_index: 5 }),
        "0103(7)02(3)0102(7)05(7)01",
    );
}

#[test]
fn snapshot_messages_and_configurations_keep_their_encoding() {
    let args = InstallSnapshotArgs {
        term: 3,
        leader_id: PeerId(1),
        last_included: EntryId::new(9, 2),
        configuration: vec![7, 7],
        offset: 1 << 20,
        data: vec![1, 2, 3],
        done: false,
    };
    assert_encoded(&args, "0103(7)01(7)09(7)02(7)02(7)0707000010(5)03(7)01020300");
    assert_encoded(&InstallSnapshotReply { term: 3, wants: Some(1 << 20) }, "0103(7)01000010(5)");
    let address = |id: u64| (PeerId(id), format!("host-{id}:7101"));
    let set = |ids: &[u64]| ids.iter().copied().map(PeerId).collect();
    let (learner, at) = address(4);
    let configuration = Configuration::of_voters_at([1, 2, 3].map(address).into())
        .joint(set(&[1, 2]), &set(&[3]))
        .settled()
        .with_learner(learner, at)
        .joint(set(&[1]), &set(&[2]));
    assert_encoded(
        &configuration,
        "0301(7)01(7)02(7)01(7)02(7)01(7)04(7)03(7)01(7)0b(7)686f73742d313a3731303102(7)0b(7)686f73742d323a3731303104(7)0b(7)686f73742d343a3731303101(7)03(24)",
    );
}

/// Logs and snapshots of Oarlock 0.1 have configurations without storage ids.
#[test]
fn configurations_of_the_first_version_are_read() {
    let former = [&[2_u8, 1][..], &[0; 7], &[7], &[0; 7], &[0; 32]].concat();
    let found = Configuration::decode(&former).expect("a configuration of the first version");
    assert_eq!(found.voters().iter().copied().collect::<Vec<_>>(), [PeerId(7)]);
    assert!(!found.has_storage_ids() && found.bootstrap().is_done());
    let former = StorageId::of_former();
    let new = StorageId::of_new();
    assert!(
        found.may_record_storage_id(PeerId(7), former)
            && !found.may_record_storage_id(PeerId(7), new)
    );
    assert_eq!(Configuration::decode(&found.encode()), Ok(found));
}

#[test]
fn peer_headers_keep_their_encoding() {
    let receiver =
        LastAcknowledged { storage_id: StorageId(4), term: 5, index: 6, has_voted: true };
    let storage_id = StorageId(3);
    let bootstrap = Bootstrap::begun(StorageId(9));
    let voters = VoterSet::of(&Configuration::of_voters([1, 2, 3].map(PeerId)));
    assert_eq!(voters.ids(), [1, 2, 3].map(PeerId));
    let header =
        PeerHeader { storage_id, bootstrap, voters, receiver, met_early: true, durable_index: 7 };
    assert_encoded(&header, "0103(7)09(8)0e(7)04(7)05(7)06(7)010107(7)");
    let mut message = b"message".to_vec();
    header.append_to(&mut message);
    assert_eq!(PeerHeader::split(&message), Some((&b"message"[..], header)));
    assert_eq!(PeerHeader::split(b"a message of another build"), None);
}
