//! Tests of the rule checks on hand-written states. They cover the rules that none of the
//! deliberate bugs in the answers violates first. They also cover unusual but correct behaviour,
//! which must not be reported.

use super::{Activity, Rules};
use crate::raft::{Inspection, Term};
use crate::record::Role::{self, Candidate, Follower, Leader};

fn state(role: Role, term: Term, voted_for: Option<usize>, log: &[Term]) -> Inspection {
    Inspection { role, term, voted_for, log: log.to_vec(), ..Inspection::default() }
}

/// The message for `new`, or the empty string.
fn observe(rules: &mut Rules, peer: usize, new: Inspection) -> String {
    let result = rules.observe(peer, new, Activity::default());
    result.err().map_or_default(|failure| failure.message)
}

/// Three peers. S0 leads term 1, and has committed one entry together with S1.
fn after_one_commit() -> Rules {
    let mut rules = Rules::new(3);
    let steps = [
        (0, state(Candidate, 1, Some(0), &[])),
        (1, state(Follower, 1, Some(0), &[])),
        (0, state(Leader, 1, Some(0), &[1])),
        (1, state(Follower, 1, Some(0), &[1])),
        (0, Inspection { commit_index: 1, ..state(Leader, 1, Some(0), &[1]) }),
    ];
    for (peer, new) in steps {
        assert_eq!(observe(&mut rules, peer, new), "");
    }
    rules
}

#[test]
fn figure_3_is_checked_even_after_a_gap() {
    let cases = [
        (2, state(Leader, 1, Some(2), &[]), "two leaders of one term"),
        (2, state(Leader, 2, Some(2), &[]), "S2 leads term 2 without the committed entry 1@1"),
        (0, state(Leader, 1, Some(0), &[]), "S0 deletes its entry 1@1 while it leads"),
        (1, state(Follower, 0, None, &[1]), "S1 goes back from term 1 to term 0"),
        (2, state(Follower, 1, None, &[0]), "leave a dummy entry out"),
    ];
    for (peer, new, expected) in cases {
        let mut rules = after_one_commit();
        rules.note_gap();
        let message = observe(&mut rules, peer, new);
        assert!(message.contains(expected), "{message:?} does not say {expected:?}");
    }
}

#[test]
fn voted_for_may_hold_the_leader_of_the_term() {
    let mut rules = after_one_commit();
    assert_eq!(observe(&mut rules, 2, state(Candidate, 1, Some(2), &[])), "");
    assert_eq!(observe(&mut rules, 2, state(Follower, 1, Some(0), &[])), "");
}

#[test]
fn a_crash_may_lose_a_term_and_a_vote_that_no_reply_has_revealed() {
    let restart = Activity { is_restart: true, has_replied: false };
    for has_replied in [false, true] {
        let mut rules = after_one_commit();
        let campaign = state(Candidate, 2, Some(2), &[]);
        rules.observe(2, campaign, Activity { is_restart: false, has_replied }).unwrap();
        assert_eq!(rules.observe(2, Inspection::default(), restart).is_err(), has_replied);
    }
}

#[test]
fn only_a_leader_that_has_crashed_may_have_created_an_entry_unseen() {
    for has_crashed in [false, true] {
        let mut rules = after_one_commit();
        if has_crashed {
            rules.note_crash(0);
        }
        let message = observe(&mut rules, 1, state(Follower, 1, Some(0), &[1, 1]));
        assert_eq!(message.is_empty(), has_crashed, "{message}");
    }
}
