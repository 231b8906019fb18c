//! The checks that the Raft suites make on a cluster. They have the same names and time limits as
//! those of the course's Go tester.

use std::iter;
use std::time::Duration;

use super::command::Command;
use super::raft_cluster::RaftCluster;
use crate::raft::{Index, Term};
use crate::rt::{Instant, sleep};
use crate::trace;

/// How many times `check_one_leader` polls.
const LEADER_ROUNDS: usize = 10;
/// The shortest and the longest sleep of `check_one_leader` before each poll.
const LEADER_ROUND_MS: (u64, u64) = (450, 549);

/// How long `one` tries in all.
const ONE_MAX: Duration = Duration::from_secs(10);
/// How long `one` waits for a single try to be committed.
const ONE_TRY_MAX: Duration = Duration::from_secs(2);
/// The time between two polls of `one`.
const ONE_POLL: Duration = Duration::from_millis(20);
/// How long `one` sleeps when no server accepts the command.
const ONE_PAUSE: Duration = Duration::from_millis(50);

/// How many times `wait` polls.
const WAIT_POLLS: usize = 30;
/// The first sleep of `wait`. Each later sleep is twice as long as the one before.
const WAIT_FIRST: Duration = Duration::from_millis(10);
/// The sleeps of `wait` stop doubling once they are at least this long.
const WAIT_ENOUGH: Duration = Duration::from_secs(1);

/// Whether [`RaftCluster::one`] submits the command again when it is not committed in time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// It tries for 10 s.
    Yes,
    /// The first leader that accepts the command must commit it.
    No,
}

/// How long `wait` sleeps after each poll.
pub fn wait_pauses() -> impl Iterator<Item = Duration> {
    let longer = |pause: &Duration| Some(if *pause < WAIT_ENOUGH { *pause * 2 } else { *pause });
    iter::successors(Some(WAIT_FIRST), longer).take(WAIT_POLLS)
}

impl RaftCluster {
    /// Waits for about 5 s for one leader among the connected servers, and returns it. Two leaders
    /// in the same term fail the test. Among leaders of different terms, the one with the highest
    /// term counts.
    #[track_caller]
    pub fn check_one_leader(&self) -> usize {
        for _ in 0..LEADER_ROUNDS {
            let (least, most) = LEADER_ROUND_MS;
            sleep(Duration::from_millis(self.random.range(least..=most)));
            let mut leaders = self.leaders();
            leaders.sort_unstable();
            for [a, b] in leaders.array_windows() {
                assert_ne!(a.0, b.0, "two leaders of one term: {leaders:?}");
            }
            if let Some(&(_, leader)) = leaders.last() {
                return leader;
            }
        }
        assert!(
            self.connected_states().any(|(_, term, _)| term > 0),
            "expected one leader, found none: no server has left term 0. Does the election timer \
             read `rt::now`? `cargo clippy` reports uses of the clock of `std`"
        );
        panic!("expected one leader, found none: no connected server claimed to lead for 5 s");
    }

    /// Checks that the connected servers agree on the term, and returns it.
    #[track_caller]
    pub fn check_terms(&self) -> Term {
        let terms: Vec<Term> = self.connected_states().map(|(_, term, _)| term).collect();
        let first = *terms.first().expect("a server is connected");
        assert!(terms.iter().all(|&term| term == first), "servers disagree on term: {terms:?}");
        first
    }

    /// Checks that at this moment no connected server claims to lead.
    #[track_caller]
    pub fn check_no_leader(&self) {
        if let Some((term, leader)) = self.leaders().first() {
            panic!("expected no leader, but S{leader} claims to lead in term {term}");
        }
    }

    /// How many servers have applied a command at `index`, and that command.
    #[track_caller]
    pub fn n_committed(&self, index: Index) -> (usize, Option<Command>) {
        self.applied.n_committed(index)
    }

    /// Gets `command` committed and applied by at least `expected` servers within 10 s, and returns
    /// its index. Tries every connected server, since any of them may be the leader.
    ///
    /// With [`Retry::Yes`] the command may be committed more than once. With [`Retry::No`] the
    /// first leader that accepts it must commit it within 2 s.
    #[track_caller]
    pub fn one(&self, command: impl Into<Command>, expected: usize, retry: Retry) -> Index {
        let command = command.into();
        trace!("TEST", "one({command:?}, {expected})");
        let began = Instant::now();
        let mut server = 0;
        let mut last_try = "no connected server accepted it as the leader".to_owned();
        while began.elapsed() < ONE_MAX {
            let index = (0..self.n).find_map(|_| {
                server = (server + 1) % self.n;
                let connected = self.is_connected(server);
                connected.then(|| self.start(server, command.clone()))?.map(|start| start.index)
            });
            let Some(index) = index else {
                sleep(ONE_PAUSE);
                continue;
            };
            let tried = Instant::now();
            while tried.elapsed() < ONE_TRY_MAX {
                let (count, found) = self.n_committed(index);
                if count >= expected && found.as_ref() == Some(&command) {
                    return index;
                }
                sleep(ONE_POLL);
            }
            last_try = match self.n_committed(index) {
                (_, Some(found)) if found != command => format!("index {index} went to {found:?}"),
                (count, _) => format!("{count} of {expected} servers applied index {index}"),
            };
            assert!(
                retry == Retry::Yes,
                "one({command:?}): no agreement at {index} in 2 s: {last_try}"
            );
        }
        panic!("one({command:?}): no agreement in 10 s: {last_try}");
    }

    /// Waits for up to about 30 s until `expected` servers have applied the entry at `index`, and
    /// returns its command. If `start_term` is given, returns `None` as soon as any server has a
    /// higher term.
    #[track_caller]
    pub fn wait(&self, index: Index, expected: usize, start_term: Option<Term>) -> Option<Command> {
        for pause in wait_pauses() {
            if self.n_committed(index).0 >= expected {
                break;
            }
            sleep(pause);
            if start_term.is_some_and(|start_term| self.has_passed(start_term)) {
                return None;
            }
        }
        let (count, command) = self.n_committed(index);
        assert!(count >= expected, "only {count} of {expected} servers applied index {index}");
        command
    }

    /// Whether every server still is in `term`.
    pub fn all_in_term(&self, term: Term) -> bool {
        (0..self.n).all(|i| self.get_state(i).is_some_and(|(current, _)| current == term))
    }

    fn has_passed(&self, term: Term) -> bool {
        (0..self.n).any(|i| self.get_state(i).is_some_and(|(current, _)| current > term))
    }

    /// The connected servers that claim to lead, as pairs of term and server.
    fn leaders(&self) -> Vec<(Term, usize)> {
        let states = self.connected_states();
        states.filter_map(|(i, term, leads)| leads.then_some((term, i))).collect()
    }

    fn connected_states(&self) -> impl Iterator<Item = (usize, Term, bool)> {
        (0..self.n).filter(|&i| self.is_connected(i)).filter_map(|i| {
            let (term, leads) = self.get_state(i)?;
            Some((i, term, leads))
        })
    }
}
