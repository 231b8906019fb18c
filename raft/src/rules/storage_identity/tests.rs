//! If a data directory is lost during the first election, two bootstraps can run in the same term,
//! and their first entries are both 1@1. No log may become a mixture of the two.

use std::collections::BTreeMap;
use std::time::Instant;

use oarlock_storage::{HardState, Recovered, StorageId};

use crate::configuration::{Bootstrap, Configuration};
use crate::message::{AppendEntriesArgs, AppendOutcome};
use crate::options::Options;
use crate::peer_header::PeerHeader;
use crate::rules::Rules;
use crate::rules::elected::elect;
use crate::types::{Entry, EntryId, EntryKind, PeerId, Term};

fn storage_id(peer: PeerId) -> StorageId {
    StorageId(2 * peer.0 + 1)
}

fn voters() -> Configuration {
    Configuration::of_voters((0..3).map(PeerId))
}

/// The first entry of a bootstrap by `leader`, and the header of that leader's messages.
fn bootstrap_by(leader: PeerId) -> (Entry, PeerHeader) {
    let bootstrap = Bootstrap::begun(storage_id(leader));
    let ids: BTreeMap<_, _> = (0..3).map(PeerId).map(|peer| (peer, storage_id(peer))).collect();
    let data = voters().with_storage_ids(&ids).with_bootstrap(bootstrap).encode().into();
    let entry = Entry { id: EntryId::new(1, 1), tag: EntryKind::Configuration.tag(), data };
    (entry, PeerHeader { storage_id: storage_id(leader), bootstrap, ..PeerHeader::default() })
}

/// Peer 0 in term 1, with the first entry of a bootstrap by peer 1.
fn peer_of_unfinished_bootstrap() -> (Rules, Instant) {
    let now = crate::peer::Shared::now();
    let recovered = Recovered {
        hard_state: HardState { current_term: 1, voted_for: None },
        snapshot: None,
        entries: vec![bootstrap_by(PeerId(1)).0],
    };
    let options = Options { seed: 1, ..Options::default() };
    (Rules::recovered(PeerId(0), voters(), recovered, options, now).unwrap(), now)
}

/// Delivers a heartbeat from `leader` that follows the first entry of that leader's bootstrap.
fn heartbeat(
    rules: &mut Rules,
    leader: PeerId,
    term: Term,
    leader_commit: u64,
    now: Instant,
) -> AppendOutcome {
    let (entry, header) = bootstrap_by(leader);
    let prev_log = entry.id;
    let args =
        AppendEntriesArgs { term, leader_id: leader, prev_log, leader_commit, entries: Vec::new() };
    rules.answer_append_entries((args, &header), now).value.0.outcome
}

#[test]
fn a_peer_that_has_committed_part_of_a_bootstrap_stops_at_the_leader_of_another_one() {
    let (mut rules, now) = peer_of_unfinished_bootstrap();
    assert_eq!(heartbeat(&mut rules, PeerId(1), 1, 1, now), AppendOutcome::Matched { index: 1 });
    assert_eq!(rules.commit_index(), 1);

    assert_eq!(heartbeat(&mut rules, PeerId(2), 1, 0, now), AppendOutcome::StaleTerm);
    assert!(rules.contradiction().is_some_and(|text| text.contains("restart this node")));
}

#[test]
fn a_deposed_leader_of_an_unfinished_bootstrap_drops_its_log() {
    let (mut rules, _) = peer_of_unfinished_bootstrap();
    let now = elect(&mut rules, 3);

    let outcome = heartbeat(&mut rules, PeerId(2), 3, 0, now);
    assert_eq!(outcome, AppendOutcome::Conflict { term: None, first_index: 1 });
    assert_eq!(rules.log().last().index, 0);
    assert_eq!(rules.contradiction(), None);
}
