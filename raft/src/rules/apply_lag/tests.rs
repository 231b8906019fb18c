//! A leader of three that compares its applied index with those of its followers.

use std::assert_matches;
use std::time::Duration;

use oarlock_storage::Payload;

use super::*;
use crate::rules::elected::{answer, leader_of, send, write};
use crate::rules::{ApplyWork, Role};

const TICK: Duration = Duration::from_millis(10);
const FOLLOWERS: [PeerId; 2] = [PeerId(1), PeerId(2)];
/// The entries that are committed at the start of each test.
const ENTRIES: Index = 10_000;

struct Leader {
    rules: Rules,
    elected_at: Instant,
    now: Instant,
    questions: usize,
}

impl Leader {
    fn new() -> Self {
        let (mut rules, now) = leader_of(3);
        rules.watch_apply_lag();
        let mut leader = Self { rules, elected_at: now, now, questions: 0 };
        while !leader.rules.is_bootstrapped() {
            leader.commit(0);
        }
        leader.commit(ENTRIES - leader.rules.log.last().index);
        assert_eq!(leader.rules.commit_index, ENTRIES);
        leader.elected_at = leader.now;
        leader
    }

    /// Appends `count` commands, and lets a tick pass in which the followers acknowledge them.
    fn commit(&mut self, count: Index) {
        let command = || Payload::from(std::sync::Arc::<[u8]>::from([0]));
        self.rules.start(&mut (0..count).map(|_| command()), self.now);
        self.now += TICK;
        write(&mut self.rules, self.now);
        for follower in FOLLOWERS {
            while let Some(sent) = send(&mut self.rules, follower, self.now) {
                answer(&mut self.rules, follower, &sent, self.now);
            }
        }
    }

    /// Runs the election thread once. The followers answer a lag poll with these applied indexes.
    fn look(&mut self, answers: [Option<Index>; 2]) {
        assert_matches!(self.rules.election_due(self.now), Due::At(at) if at > self.now);
        let Due::Now((sent, voters)) = self.rules.lag_poll_due() else { return };
        for (follower, reply) in FOLLOWERS.into_iter().zip(answers) {
            if voters.contains(&follower) {
                self.questions += 1;
                self.rules.on_applied_reply(follower, sent, reply, self.now);
            }
        }
    }

    /// Advances the time by `millis`, and returns the successor as soon as the leader begins a leadership transfer.
    /// `applied` maps the milliseconds since the start to the applied indexes of the leader and the followers.
    fn run(
        &mut self,
        millis: u64,
        applied: impl Fn(u64) -> (Index, [Option<Index>; 2]),
    ) -> Option<PeerId> {
        let end = self.now + Duration::from_millis(millis);
        while self.now < end && self.successor().is_none() {
            self.commit(0);
            let (own, answers) = applied((self.now - self.elected_at).as_millis() as u64);
            self.rules.on_applied(own);
            self.look(answers);
        }
        self.successor()
    }

    /// Polls the followers, and begins a transfer as a caller does.
    fn transfer(&mut self, chosen: Option<PeerId>, answers: [Option<Index>; 2]) -> Option<PeerId> {
        assert!(self.rules.poll_voters(self.now).is_some());
        self.look(answers);
        assert_eq!(self.rules.poll_voters(self.now), None);
        self.rules.begin_leadership_transfer(chosen, self.now + 50 * TICK, self.now)
    }

    fn successor(&self) -> Option<PeerId> {
        self.rules.transfer.map(|transfer| transfer.to)
    }

    /// A leader that applied all entries some time ago.
    fn caught_up() -> Self {
        let mut leader = Self::new();
        assert_eq!(leader.run(300, |_| (ENTRIES, [None; 2])), None);
        leader
    }
}

#[test]
fn a_transfer_goes_to_the_voter_that_has_applied_most() {
    assert_eq!(Leader::caught_up().transfer(None, [Some(ENTRIES), Some(5)]), Some(PeerId(1)));
    assert_eq!(Leader::caught_up().transfer(None, [Some(5), Some(ENTRIES)]), Some(PeerId(2)));
}

#[test]
fn a_transfer_goes_to_a_lagging_voter_if_all_voters_lag() {
    assert_eq!(Leader::caught_up().transfer(None, [Some(6), Some(5)]), Some(PeerId(1)));
}

#[test]
fn a_voter_that_does_not_reply_to_lag_polls_is_not_considered_lagging() {
    assert_eq!(Leader::caught_up().transfer(None, [None, Some(5)]), Some(PeerId(1)));
    assert_eq!(Leader::caught_up().transfer(Some(PeerId(1)), [None; 2]), Some(PeerId(1)));
}

#[test]
fn a_voter_counts_as_keeping_up_only_after_its_reply_or_a_failed_call() {
    let mut leader = Leader::caught_up();
    let mut keep_up = |answers| {
        leader.run(100, |_| (ENTRIES, [None; 2]));
        let verdicts = |leader: &mut Leader| {
            FOLLOWERS.map(|it| matches!(leader.rules.keeps_up(it, leader.now), Due::Now(true)))
        };
        let before = verdicts(&mut leader);
        leader.look(answers);
        (before, verdicts(&mut leader))
    };
    assert_eq!(keep_up([Some(ENTRIES), Some(5)]), ([false, false], [true, false]));
    assert_eq!(keep_up([None, Some(ENTRIES)]), ([true, false], [true, true]));
}

#[test]
fn a_transfer_passes_over_a_voter_that_applies_what_its_disk_has_not_written() {
    let mut leader = Leader::caught_up();
    let Role::Leader { progress } = &mut leader.rules.role else { unreachable!() };
    progress.get_mut(&PeerId(2)).unwrap().match_index = ENTRIES - 100;
    assert_eq!(leader.transfer(None, [Some(ENTRIES - 1), Some(ENTRIES)]), Some(PeerId(1)));
}

#[test]
fn a_leader_stays_if_the_followers_are_one_entry_ahead_in_the_same_long_work() {
    let mut leader = Leader::new();
    assert_eq!(leader.run(20_000, |_| (5, [Some(6); 2])), None);
    assert!(leader.questions > 0);
}

#[test]
fn a_quarantined_leader_transfers_to_the_voter_that_has_applied_most() {
    let mut leader = Leader::caught_up();
    leader.rules.set_diverged(true, leader.now);
    assert_eq!(leader.run(50, |_| (ENTRIES, [Some(ENTRIES), Some(5)])), Some(PeerId(1)));
}

#[test]
fn a_leader_that_is_far_behind_transfers_leadership_in_half_a_second() {
    let mut leader = Leader::new();
    assert_eq!(leader.run(520, |millis| (millis, [Some(ENTRIES), Some(5)])), Some(PeerId(1)));
}

#[test]
fn a_leader_that_is_far_behind_stays_if_the_voter_ahead_cannot_lead_any_more() {
    let mut leader = Leader::new();
    let applied = |millis| (millis, [Some(ENTRIES), Some(millis)]);
    assert_eq!(leader.run(300, applied), None);

    leader.rules.verification.quarantine.declined_until.insert(PeerId(1), leader.now + 999 * TICK);
    assert_eq!(leader.run(3000, applied), None);
    assert_matches!(leader.rules.role, Role::Leader { .. });
}

#[test]
fn a_leader_stays_if_a_long_command_ends_seconds_earlier_at_the_followers() {
    let mut leader = Leader::new();
    let ends_at = |end, millis| if millis < end { 5 } else { ENTRIES };
    let applied = |millis| (ends_at(60_000, millis), [Some(ends_at(50_000, millis)); 2]);
    assert_eq!(leader.run(65_000, applied), None);
    assert!(leader.questions > 0);
}

#[test]
fn a_leader_stays_if_the_followers_replay_the_log_a_little_faster() {
    let mut leader = Leader::new();
    let applied = |millis: u64| (ENTRIES.min(millis / 5), [Some(ENTRIES.min(millis / 4)); 2]);
    assert_eq!(leader.run(55_000, applied), None);
    assert!(leader.questions > 0);
}

#[test]
fn a_leader_stays_while_it_serves_a_long_read() {
    let mut leader = Leader::caught_up();
    leader.rules.begin_read(leader.now).unwrap();
    leader.run(100, |_| (ENTRIES, [None; 2]));
    let work = leader.rules.apply_due(ENTRIES, leader.now);
    assert_matches!(work, Due::Now(ApplyWork::ServeReads { .. }));

    leader.commit(10);
    assert_eq!(leader.run(3000, |_| (ENTRIES, [Some(ENTRIES + 10); 2])), None);
}

#[test]
fn a_leader_that_is_milliseconds_behind_under_load_sends_no_lag_poll() {
    let mut leader = Leader::caught_up();
    for _ in 0..300 {
        leader.commit(10);
        let commit_index = leader.rules.commit_index;
        leader.rules.on_applied(ENTRIES.max(commit_index - 30));
        leader.look([Some(commit_index); 2]);
    }
    assert_eq!((leader.successor(), leader.questions), (None, 0));
}

#[test]
fn a_leader_that_does_not_monitor_apply_lag_sends_no_lag_poll() {
    let mut leader = Leader::new();
    leader.rules.apply_lag.is_on = false;
    assert_eq!(leader.run(2000, |_| (5, [Some(ENTRIES); 2])), None);
    assert_eq!((leader.rules.poll_voters(leader.now), leader.questions), (None, 0));
}
