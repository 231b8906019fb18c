//! A leader that asks another peer to campaign.

use std::assert_matches;

use oarlock_storage::Recovered;

use super::*;
use crate::configuration::Configuration;
use crate::options::Options;

#[test]
fn timeout_now_of_an_earlier_term_is_ignored_and_of_a_later_term_obeyed() {
    let now = crate::peer::Shared::now();
    let voters = Configuration::of_voters([0, 1, 2].map(PeerId));
    let options = Options { seed: 1, ..Options::lab() };
    let mut rules =
        Rules::recovered(PeerId(0), voters, Recovered::default(), options, now).unwrap();
    rules.follow(2, PeerId(1), now);
    let wish = |term, leader| TimeoutNowArgs { term, leader_id: PeerId(leader) };
    assert_eq!(rules.handle_timeout_now(&wish(1, 2), now).value.term, 2);
    assert_eq!(rules.leader(), Some(PeerId(1)));
    assert_eq!(rules.handle_timeout_now(&wish(5, 2), now).value.term, 6);
    assert_matches!(rules.role(), Role::Candidate { is_transfer: true, .. });
    assert_eq!(rules.handle_timeout_now(&wish(5, 2), now).value.term, 6, "it came twice");
    assert_matches!(rules.role(), Role::Candidate { is_transfer: true, .. });
}
