//! Scenes in which a thread stalls between two critical sections, while its peer's term, role or
//! log changes. They find code that acts in one critical section on a value that it read in an
//! earlier one.
//!
//! A scene does not know where a Raft takes its locks. So it repeats its scenario in rounds, and
//! stalls the threads at a different *window* in each round, until they reach no new window. A
//! window is a point in the code at which a thread holds no lock, and is about to take one or to
//! send on a channel (see `rt/stalls.rs`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::stage::{SETTLE_TIME, Stage, Theatre, WAIT_MAX, require, wait_until};
use crate::harness::Setup;
use crate::record::Role;
use crate::rt::stalls::{StallTarget, Stalls};
use crate::rt::task::{Process, Window};
use crate::rt::{self, now, sleep};
use crate::rules::messages::{leader_term, sent_without_leading};

const THREE: usize = 3;
/// A scene starts no new round once it has run this long, so that it stays within the time limit of
/// a test.
const ROUNDS_MAX: Duration = Duration::from_secs(70);
/// How many times each window is tried. One try is not enough, because an unplanned election can
/// spoil a round.
const SWEEPS: usize = 2;
/// How long a scene waits for a peer to catch up. It allows for an extra election, which the
/// returning peer may cause.
const CATCH_UP: Duration = Duration::from_millis(1500);
/// A leader sends at least once in this time.
const HEARTBEAT: Duration = Duration::from_millis(150);

/// Stalls the threads of one peer in a window that no earlier round has tried.
struct Trap<'a> {
    stage: &'a Stage,
    process: Arc<Process>,
}

impl<'a> Trap<'a> {
    fn set(stage: &'a Stage, peer: usize, tried: &BTreeSet<Window>) -> Self {
        let process = stage.simulated.network.process(peer).expect("no peer crashes here");
        Stalls::of(&process).set_target(StallTarget::AnyExcept(tried.clone()));
        Self { stage, process }
    }

    fn has_caught(&self) -> bool {
        Stalls::of(&self.process).chosen().is_some()
    }

    /// Waits for threads to stall, and then stops stalling further threads. Returns the window at
    /// which threads have stalled, or `None` if none has.
    fn close(&self) -> Option<Window> {
        wait_until(HEARTBEAT, || self.has_caught());
        sleep(HEARTBEAT);
        self.close_at_once()
    }

    fn close_at_once(&self) -> Option<Window> {
        let window = Stalls::of(&self.process).chosen();
        Stalls::of(&self.process).set_target(StallTarget::None);
        window
    }

    /// Resumes the stalled threads once their peer has the same term and last entry as the peer
    /// `model`.
    fn open_when_like(&self, model: usize) {
        let Self { stage, process } = self;
        let peer = process.server;
        let progress = |peer| (stage.state(peer).term, stage.state(peer).last_entry());
        let has_caught_up =
            || progress(peer) == progress(model) && stage.state(peer).role != Role::Candidate;
        if !wait_until(CATCH_UP, has_caught_up) {
            // All of the peer's messages may wait for the stalled thread.
            stage.simulated.note_gap();
        }

        let leader = stage.simulated.leader_among((0..THREE).filter(|&other| other != peer));
        let foreign_term = leader.map(|leader| stage.state(leader).term);
        let sent = stage.simulated.network.overhear(|| {
            Stalls::of(process).release();
            sleep(HEARTBEAT);
        });
        for request in sent.iter().filter(|request| request.from == peer) {
            if let Some(term) = leader_term(request.method, &request.to_json()) {
                let what = sent_without_leading(peer, request.method, term);
                require(Some(term) != foreign_term, "section 5.2", &[peer], what);
            }
        }
    }
}

/// Repeats `round` until it stalls no thread. `round` is given the windows that earlier rounds have
/// tried, and returns the window at which it stalled a thread.
fn in_each_window(stage: &Stage, round: impl Fn(&BTreeSet<Window>) -> Option<Window>) {
    let deadline = now() + ROUNDS_MAX;
    for _ in 0..SWEEPS {
        let mut tried = BTreeSet::new();
        while now() < deadline
            && let Some(window) = round(&tried)
        {
            tried.insert(window);
            heal_partitions(stage);
        }
        heal_partitions(stage);
    }
}

/// Connects all peers, and waits until no leader of an old term is left.
fn heal_partitions(stage: &Stage) {
    stage.connect_all();
    let term = |peer| stage.state(peer).term;
    wait_until(WAIT_MAX, || (1..THREE).all(|peer| term(peer) == term(0)));
}

/// Disconnects the leader `old`, and returns the new leader that the other peers elect. This uses
/// the peers' last inspected states, because a direct call into a peer could block on a stalled
/// thread.
fn replace(stage: &Stage, old: usize) -> Option<usize> {
    stage.disconnect(old);
    let leader = || stage.simulated.leader_among((0..THREE).filter(|&peer| peer != old));
    wait_until(WAIT_MAX, || leader().is_some());
    leader()
}

/// A thread of a candidate stalls until another peer leads.
///
/// Finds a candidate that counts its votes in one critical section, and begins to lead in the next.
pub fn stalled_candidate_2a(theatre: Theatre) {
    let stage = theatre.open(Setup::new("(2A, scene): a stalled thread of a candidate", THREE));
    in_each_window(&stage, |tried| {
        let [old, candidate, rival] = stage.leader_first();
        let trap = Trap::set(&stage, candidate, tried);
        stage.elect_unless(candidate, &[old, rival], || trap.has_caught());
        let window = trap.close()?;

        stage.elect(rival, &[old]);
        stage.connect_all();
        trap.open_when_like(rival);
        Some(window)
    });
    stage.leader_first::<THREE>();
    stage.end();
}

/// A thread of a voter stalls until the voter has elected another candidate.
///
/// Finds a voter that decides in one critical section, and records its vote in the next.
pub fn stalled_voter_2a(theatre: Theatre) {
    let stage = theatre.open(Setup::new("(2A, scene): a stalled thread of a voter", THREE));
    in_each_window(&stage, |tried| {
        let [voter, first, second] = stage.leader_first();
        let trap = Trap::set(&stage, voter, tried);
        stage.elect_unless(first, &[voter], || trap.has_caught());
        // The voter must not get the time to campaign itself.
        let window = trap.close_at_once()?;

        if !stage.elect(second, &[voter]) {
            stage.simulated.note_gap();
        }
        stage.relink(|_, to| Some(to == voter));
        trap.open_when_like(second);
        Some(window)
    });
    stage.leader_first::<THREE>();
    stage.end();
}

/// A leader gets a command, and one of its threads stalls until the peer follows another leader.
///
/// Finds a `start` that checks the role in one critical section and appends in the next. Also finds
/// a thread that builds a request or handles a reply without checking the role and the term again.
pub fn stalled_leader_2b(theatre: Theatre) {
    let stage = theatre.open(Setup::new("(2B, scene): a stalled thread of a leader", THREE));
    in_each_window(&stage, |tried| {
        let [old, follower, _] = stage.leader_first_after_agreement();
        let trap = Trap::set(&stage, old, tried);
        rt::scope(|scope| {
            scope.spawn(|| stage.submit(old, 1));
            let window = trap.close()?;

            let new = replace(&stage, old);
            stage.agree(1, THREE - 1);
            stage.connect(old);
            trap.open_when_like(new.unwrap_or(follower));
            Some(window)
        })
    });
    stage.agree(1, THREE);
    stage.end();
}

/// A follower gets an entry, and one of its threads stalls until a new leader has appended a
/// different entry.
///
/// Finds a follower that checks a request in one critical section, and changes its log in the next.
pub fn stalled_follower_2b(theatre: Theatre) {
    let stage = theatre.open(Setup::new("(2B, scene): a stalled thread of a follower", THREE));
    in_each_window(&stage, |tried| {
        let [old, follower, other] = stage.leader_first_after_agreement();
        let trap = Trap::set(&stage, follower, tried);
        stage.disconnect(other);
        stage.submit(old, 1);
        let window = trap.close()?;

        stage.connect_only(&[follower, other]);
        let Some(new) = replace(&stage, old) else {
            stage.simulated.note_gap();
            trap.open_when_like(other);
            return Some(window);
        };
        stage.submit(new, 1);
        sleep(HEARTBEAT);
        trap.open_when_like(other);
        Some(window)
    });
    stage.agree(1, THREE);
    stage.end();
}

/// A thread of a follower stalls until a snapshot has replaced the follower's log.
///
/// Finds an applier that takes an entry in one critical section, and advances `lastApplied` in a
/// later one. Also finds a peer that sends a snapshot on the apply channel ahead of an older entry.
pub fn stalled_applier_2d(theatre: Theatre) {
    /// Enough for one snapshot.
    const COMMANDS: usize = 10;
    let setup = Setup::new("(2D, scene): a stalled thread and a snapshot", THREE);
    let stage = theatre.open(setup.with_snapshots());
    in_each_window(&stage, |tried| {
        let [leader, follower, _] = stage.leader_first_after_agreement();
        let trap = Trap::set(&stage, follower, tried);
        let index = stage.submit(leader, 1);
        let window = trap.close()?;

        stage.disconnect(follower);
        stage.submit(leader, COMMANDS);
        wait_until(SETTLE_TIME, || stage.state(leader).snapshot_index > index);
        stage.connect(follower);
        trap.open_when_like(leader);
        Some(window)
    });
    stage.agree(1, THREE);
    stage.end();
}

/// Random threads of all peers stall, while leaders come and go and the services take snapshots.
///
/// Finds races between two critical sections that no other scene targets.
pub fn stalls_at_random_2d(theatre: Theatre) {
    const ROUNDS: usize = 20;
    const COMMANDS: usize = 10;
    let setup = Setup::new("(2D, scene): threads stall at random", THREE);
    let stage = theatre.open(setup.with_snapshots());
    stage.agree(1, THREE);
    rt::scope(|scope| {
        let stage = &stage;
        stage.simulated.stall_at_random(THREE, || {
            for _ in 0..ROUNDS {
                stage.disconnect(stage.random.below(THREE));
                for _ in 0..COMMANDS {
                    if let Some(leader) = stage.simulated.leader_among(0..THREE) {
                        scope.spawn(move || stage.submit(leader, 1));
                    }
                    sleep(HEARTBEAT);
                }
                stage.connect_all();
            }
        });
    });
    stage.agree(1, THREE);
    stage.end();
}
