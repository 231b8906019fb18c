//! Bootstraps in which one voter refuses connections, is slow, or is down.

use oarlock_storage::{HardState, Recovered, StorageId};

use super::*;
use crate::configuration::Configuration;
use crate::options::Options;
use crate::peer::Shared;
use crate::peer_header::PeerHeader;

const OLD: PeerId = PeerId(1);
const ME: PeerId = PeerId(2);
const NEW: PeerId = PeerId(3);

/// A peer with an empty log in `current_term`, in a cluster of three voters. It has heard from the
/// other voter that also has an empty log.
fn empty_peer(current_term: u64, now: Instant) -> Rules {
    let voters = Configuration::of_voters([OLD, ME, NEW]);
    let hard_state = HardState { current_term, voted_for: None };
    let recovered = Recovered { hard_state, ..Recovered::default() };
    let mut rules = Rules::recovered(ME, voters, recovered, Options::default(), now).unwrap();
    rules.set_storage_id(StorageId::of_new(), now);

    let header =
        PeerHeader { storage_id: StorageId::of_new(), met_early: true, ..PeerHeader::default() };
    assert!(rules.accept_reply_header(NEW, &header, now));
    rules
}

#[test]
fn a_refused_peer_needs_all_votes_also_when_the_refusing_node_is_down_and_after_a_restart() {
    for refusal in [Reception::OtherCluster, Reception::OtherSecret, Reception::OtherNode] {
        let now = Shared::now();
        let mut rules = empty_peer(0, now);
        rules.on_reception(OLD, Reception::Absent, now);
        assert!(rules.is_elected_by(&[ME, NEW].into()), "a majority may start alone");

        rules.on_reception(OLD, refusal, now);
        rules.on_reception(OLD, Reception::Absent, now);
        assert!(!rules.is_elected_by(&[ME, NEW].into()));
        assert!(!rules.header_for(NEW).met_early, "its vote elects no other new peer");
        assert_eq!(rules.health_issue(), Some(HealthIssue::Refused { by: vec![OLD] }));
        assert!(!empty_peer(rules.current_term(), now).is_elected_by(&[ME, NEW].into()));

        rules.on_reception(OLD, Reception::Accepted, now);
        assert_eq!(rules.health_issue(), None);
        assert!(rules.is_elected_by(&[OLD, ME, NEW].into()));
    }
}

#[test]
fn a_bootstrap_waits_longer_for_a_voter_that_listens_but_not_for_ever() {
    let now = Shared::now();
    let mut rules = empty_peer(0, now);
    rules.begin_wait_for_initial_voters(now);
    let usual_end = now + 2 * rules.election_timeout_max();

    rules.on_reception(OLD, Reception::Pending, now);
    assert!(rules.waits_for_initial_voter(OLD, usual_end));
    assert!(!rules.waits_for_initial_voter(OLD, usual_end + LISTENING_VOTER_WAIT));

    rules.on_reception(OLD, Reception::Absent, now);
    assert!(!rules.waits_for_initial_voter(OLD, usual_end));
}
