//! Rounds at their leader, and the quarantine of a peer that has diverged.

use std::assert_matches;
use std::collections::BTreeMap;

use super::*;
use crate::change::{Change, ChangeError};
use crate::digest::Digest;
use crate::message::{RequestVoteArgs, TimeoutNowArgs, TimeoutNowReply};
use crate::rules::elected::{answer, leader_of, send, write};
use crate::rules::{ApplyWork, Outgoing};

const INTERVAL: Duration = Duration::from_secs(300);
const FOLLOWERS: [PeerId; 2] = [PeerId(1), PeerId(2)];

fn digest_of(state: u8) -> Examination {
    Outcome::Digest(Digest::of(Box::new(vec![state])).unwrap()).into()
}

/// Peer 0, which leads two followers, and its applier.
struct Leader {
    rules: Rules,
    now: Instant,
    applied: Index,
    /// The indexes at which the applier has taken views.
    views: Vec<Index>,
}

impl Leader {
    fn new() -> Self {
        let (mut rules, now) = leader_of(3);
        rules.begin_verifying(false, now);
        rules.set_verify_interval(Some(INTERVAL));
        let mut leader = Self { rules, now, applied: 0, views: Vec::new() };
        leader.replicate();
        leader
    }

    /// Commits and applies the whole log. The leader's own state is 0.
    fn replicate(&mut self) {
        write(&mut self.rules, self.now);
        for peer in FOLLOWERS {
            while let Some(sent) = send(&mut self.rules, peer, self.now) {
                answer(&mut self.rules, peer, &sent, self.now);
            }
        }
        while let Due::Now(work) = self.rules.apply_due(self.applied, self.now) {
            match work {
                ApplyWork::Entries(entries) => self.applied = entries.last().unwrap().id.index,
                ApplyWork::View(round) => {
                    self.views.push(self.applied);
                    self.rules.on_examined(round, digest_of(0));
                }
                other => panic!("{other:?}"),
            }
        }
    }

    fn command(&mut self) {
        self.rules.start(&mut [b"x"[..].into()].into_iter(), self.now).unwrap();
    }

    /// Advances the time until the verifier has a task.
    fn next_chore(&mut self) -> VerifierTask {
        loop {
            match self.rules.verifier_task_due(self.now) {
                Due::Now(task) => return task,
                Due::At(at) => self.now = at,
                Due::WhenWoken => panic!("nothing is due"),
            }
        }
    }

    /// Runs a round to its end. `reply` answers for the followers, and may append commands.
    fn round(
        &mut self,
        mut reply: impl FnMut(&mut Self, PeerId) -> Option<Examination>,
    ) -> Comparison {
        loop {
            match self.next_chore() {
                VerifierTask::Ask(round, peers) => {
                    for peer in peers {
                        let examination = reply(self, peer);
                        self.replicate();
                        self.rules.on_digest_reply(peer, round.id, examination, self.now);
                    }
                }
                VerifierTask::Announce(comparison) => return comparison,
                VerifierTask::Record { .. } => {}
            }
        }
    }
}

#[test]
fn the_view_is_taken_at_the_mark_although_commands_follow_it() {
    let mut leader = Leader::new();
    let start = leader.now;
    let comparison = leader.round(|leader, _| {
        assert!(leader.now >= start + INTERVAL);
        leader.command();
        Some(digest_of(0))
    });
    assert!(comparison.is_sound(), "{comparison:?}");
    assert_eq!(leader.views, [comparison.index]);
    assert!(leader.applied > comparison.index);
}

#[test]
fn an_idle_group_is_compared_again_without_a_new_entry() {
    let mut leader = Leader::new();
    let first = leader.round(|_, _| Some(digest_of(0)));
    let second = leader.round(|_, _| Some(digest_of(0)));
    assert!(second.is_sound() && second.round > first.round);
    assert_eq!(leader.views, [first.index; 2]);
    assert_eq!(leader.rules.log().last().index, first.index);
}

#[test]
fn a_round_without_a_mark_begins_again_if_a_command_overtakes_it() {
    let mut leader = Leader::new();
    let first = leader.round(|_, _| Some(digest_of(0)));
    let mut is_first = true;
    let second = leader.round(|leader, _| {
        if std::mem::take(&mut is_first) {
            leader.command();
            return Some(Outcome::Missed.into());
        }
        Some(digest_of(0))
    });
    assert!(second.is_sound(), "{second:?}");
    assert_eq!(second.index, first.index + 2);
}

#[test]
fn a_silent_or_stalled_member_times_out_but_one_that_makes_progress_does_not() {
    for stuck in [None, Some(Outcome::Behind), Some(Outcome::Working { bytes: 7 })] {
        let mut leader = Leader::new();
        let mut bytes = 0;
        let comparison = leader.round(|_, peer| {
            if peer == PeerId(1) {
                return stuck.clone().map(Examination::from);
            }
            bytes += 1;
            Some(if bytes < 1000 { Outcome::Working { bytes }.into() } else { digest_of(0) })
        });
        let verdicts: Vec<Verdict> = comparison.replicas.iter().map(|it| it.verdict).collect();
        assert_eq!(verdicts, [Verdict::Agrees, Verdict::Unknown, Verdict::Agrees]);
        assert!(!comparison.is_sound());
    }
}

#[test]
fn a_stalled_member_times_out_even_if_calls_to_it_fail_intermittently() {
    for stuck in [Outcome::Behind, Outcome::Working { bytes: 7 }] {
        let mut leader = Leader::new();
        let mut calls = 0_u32;
        let comparison = leader.round(|_, peer| {
            if peer == PeerId(2) {
                return Some(digest_of(0));
            }
            calls += 1;
            assert!(calls < 1000, "the round does not end");
            (!calls.is_multiple_of(5)).then(|| Examination::from(stuck.clone()))
        });
        assert!(calls > 5, "no call has failed");
        assert_eq!(comparison.replicas[1].outcome, stuck);
    }
}

#[test]
fn a_request_is_answered_only_by_a_round_that_begins_after_it() {
    let mut leader = Leader::new();
    leader.round(|_, _| Some(digest_of(0)));
    let VerifierTask::Ask(background, _) = leader.next_chore() else { panic!() };

    let VerifyState::Running { ticket, .. } = leader.rules.pursue_verification(None) else {
        panic!()
    };
    let comparison = leader.round(|leader, _| {
        let state = leader.rules.pursue_verification(Some(ticket));
        assert_matches!(state, VerifyState::Running { .. });
        Some(digest_of(0))
    });
    assert!(comparison.round > background.id);
    assert_eq!(leader.rules.pursue_verification(Some(ticket)), VerifyState::Done(comparison));
}

#[test]
fn a_diverged_leader_serves_nothing_and_transfers_its_leadership() {
    let mut leader = Leader::new();
    leader.round(|_, _| Some(digest_of(1)));
    assert_eq!(leader.next_chore(), VerifierTask::Record { is_diverged: true });
    leader.replicate();

    let Leader { mut rules, now, .. } = leader;
    assert_eq!(rules.refusal(), Some(SubmitError::NotLeader { leader: None }));
    assert_eq!(rules.begin_read(now), None);
    _ = rules.election_due(now);
    let mut messages = FOLLOWERS.into_iter().map(|peer| rules.replication_due(peer, now));
    assert!(messages.any(|it| matches!(it, Due::Now(Outgoing::TimeoutNow(_)))));
}

#[test]
fn a_diverged_leader_steps_down_if_the_disks_of_the_other_voters_are_full() {
    let Leader { mut rules, now, .. } = Leader::new();
    rules.begin_verifying(true, now);
    let Role::Leader { progress } = &mut rules.role else { panic!("it does not lead") };
    for follower in progress.values_mut() {
        follower.room = Some(false);
    }

    _ = rules.election_due(now);
    assert!(!rules.is_leader() && !rules.may_campaign());
}

#[test]
fn a_diverged_leader_waits_for_its_first_commit_only_if_leaders_append_a_no_op() {
    for no_op_on_election in [true, false] {
        let (mut rules, now) = leader_of(3);
        rules.options.no_op_on_election = no_op_on_election;
        rules.begin_verifying(true, now);

        _ = rules.election_due(now);
        assert_eq!(rules.transfers_leadership(), !no_op_on_election);
    }
}

#[test]
fn the_leadership_is_not_offered_to_a_voter_that_has_diverged_or_declined() {
    let mut leader = Leader::new();
    leader.round(|_, peer| Some(digest_of((peer == PeerId(1)).into())));
    leader.replicate();
    let Leader { mut rules, now, .. } = leader;
    assert_eq!(rules.begin_leadership_transfer(Some(PeerId(1)), now + INTERVAL, now), None);

    assert_eq!(rules.begin_leadership_transfer(None, now + INTERVAL, now), Some(PeerId(2)));
    rules.on_timeout_now_reply(1, Some(&TimeoutNowReply { term: 1 }), now);
    assert_eq!(rules.refusal(), None, "commands do not wait for the transfer's time-out");
    assert_eq!(rules.begin_leadership_transfer(None, now + INTERVAL, now), None);
}

#[test]
fn a_diverged_voter_campaigns_only_if_another_voter_lacks_its_entries() {
    let Leader { mut rules, mut now, .. } = Leader::new();
    rules.begin_verifying(true, now);
    let order = TimeoutNowArgs { term: 2, leader_id: PeerId(1) };
    assert_eq!(rules.handle_timeout_now(&order, now).value.term, 2, "it has not campaigned");

    let mut campaigns_after_request = |rules: &mut Rules, last_log| {
        now += INTERVAL;
        let candidate_id = PeerId(2);
        let args =
            RequestVoteArgs { pre_vote: true, is_transfer: false, term: 3, candidate_id, last_log };
        let is_granted = rules.handle_request_vote(&args, now).value.vote_granted;
        now += INTERVAL;
        _ = rules.election_due(now);
        let campaigns = !matches!(rules.role(), Role::Follower { .. });
        assert_ne!(is_granted, campaigns);
        campaigns
    };
    let last = rules.log().last();
    assert!(!campaigns_after_request(&mut rules, last));
    assert!(campaigns_after_request(&mut rules, EntryId::default()));
}

#[test]
fn only_a_later_comparison_in_which_the_peer_agrees_ends_its_quarantine() {
    let Leader { mut rules, now, .. } = Leader::new();
    let mut hear = |number, states: [u8; 3]| {
        let round = Round { id: RoundId { term: 1, number }, index: 1, is_asked: false };
        let examinations: BTreeMap<_, _> = (0..).map(PeerId).zip(states.map(digest_of)).collect();
        rules.handle_comparison(Comparison::judge(round, rules.configuration(), examinations), now);
        rules.is_quarantined()
    };
    assert!(!hear(1, [0, 1, 2]), "no majority says that it is wrong");
    assert!(hear(3, [0, 1, 1]));
    assert!(hear(2, [0, 0, 0]), "that result is older");
    assert!(hear(4, [0, 1, 2]));
    assert!(!hear(5, [1, 1, 2]));
}

#[test]
fn a_copy_of_a_disputed_leader_does_not_decide_the_dispute() {
    let verdict_after = |leader: &mut Leader, states: [Option<u8>; 2]| {
        leader.round(|_, peer| states[peer.0 as usize - 1].map(digest_of)).verdict_of(PeerId(1))
    };
    let mut leader = Leader::new();
    assert_eq!(verdict_after(&mut leader, [Some(1), None]), Verdict::Disputed);

    leader.rules.record_snapshot_copy(PeerId(2));
    assert_eq!(verdict_after(&mut leader, [None, Some(0)]), Verdict::Unknown);
    assert_eq!(verdict_after(&mut leader, [Some(1), Some(0)]), Verdict::Disputed);

    // Once all members agree, one that receives a snapshot still counts towards the majority.
    assert_eq!(verdict_after(&mut leader, [Some(0), Some(0)]), Verdict::Agrees);
    leader.rules.record_snapshot_copy(PeerId(2));
    assert_eq!(verdict_after(&mut leader, [Some(1), Some(0)]), Verdict::Diverged);
}

#[test]
fn a_damaged_voter_is_not_quarantined_if_all_other_voters_are() {
    let Leader { mut rules, now, .. } = Leader::new();
    rules.begin_verifying(true, now);
    let round = Round { id: RoundId { term: 1, number: 1 }, index: 1, is_asked: false };
    rules.handle_digest(round);
    rules.on_examined(round, digest_of(0));

    let mut examinations = BTreeMap::from(FOLLOWERS.map(|peer| (peer, Outcome::Damaged.into())));
    examinations.insert(PeerId(0), rules.handle_digest(round));
    let comparison = Comparison::judge(round, rules.configuration(), examinations);
    assert_eq!(FOLLOWERS.map(|peer| comparison.verdict_of(peer)), [Verdict::Unknown; 2]);
}

#[test]
fn a_healthy_voter_cannot_leave_if_it_is_needed_to_outvote_a_diverged_one() {
    let mut leader = Leader::new();
    leader.round(|_, peer| Some(digest_of((peer == PeerId(1)).into())));
    leader.replicate();

    let mut remove = |peer| {
        leader.rules.advance_membership_change(&Change::default().removing(peer), leader.now).err()
    };
    assert_eq!(remove(PeerId(2)), Some(ChangeError::Unreachable { voters: 2, reachable: 1 }));
    assert_eq!(remove(PeerId(1)), None);
}
