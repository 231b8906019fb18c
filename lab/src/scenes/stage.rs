//! The operations that scenes use, on top of those of a Raft cluster.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use crate::harness::{Peer, RaftCluster, Rafts, Retry, Servers, Setup};
use crate::net::{Leg, Request, deliver_again};
use crate::raft::{Index, Inspection, LabRaft};
use crate::record::{Failure, Role};
use crate::rt::current::fail;
use crate::rt::thread::advance_clock;
use crate::rt::{now, sleep};
use crate::simulated::{Simulated, rafts_on};
use crate::trace;

/// How long a scene waits for something that Raft should do by itself, such as an election. The
/// course's tests allow the same time for an election.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(5);
/// The time for a few heartbeats.
pub(super) const SETTLE_TIME: Duration = Duration::from_millis(500);
/// How much faster a peer's clock runs when a scene wants that peer to win an election.
const CLOCK_SPEEDUP: u32 = 10;
/// The interval at which a scene polls the peers. It is shorter than any election.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The time between two duplicates of a request. It is less than any election time-out.
const REPEAT_EVERY: Duration = Duration::from_millis(50);

/// The Raft under test, on a platform that can stage scenes.
pub struct Theatre {
    rafts: Rafts,
    simulated: Arc<Simulated>,
}

impl Theatre {
    /// Peers of the type `R`, for the run with this seed.
    pub fn of<R: LabRaft>(seed: u64) -> Self {
        let simulated = Simulated::new(seed);
        Self { rafts: rafts_on::<R>(Arc::clone(&simulated)), simulated }
    }

    /// Starts and connects the servers.
    pub(super) fn open(self, setup: Setup) -> Stage {
        let cluster = RaftCluster::new(self.rafts, setup);
        // Make calls to a disconnected peer fail quickly, so that no scene has to wait for them.
        cluster.platform.set_long_delays(false);
        Stage { cluster, simulated: self.simulated }
    }
}

/// The cluster of one scene.
pub(super) struct Stage {
    cluster: RaftCluster,
    pub(super) simulated: Arc<Simulated>,
}

impl Deref for Stage {
    type Target = RaftCluster;

    fn deref(&self) -> &RaftCluster {
        &self.cluster
    }
}

impl Stage {
    pub(super) fn end(self) {
        self.cluster.end();
    }

    pub(super) fn state(&self, peer: usize) -> Arc<Inspection> {
        self.simulated.state(peer)
    }

    /// Waits for a leader, and returns all `N` peers, the leader first.
    #[track_caller]
    pub(super) fn leader_first<const N: usize>(&self) -> [usize; N] {
        let leader = self.check_one_leader();
        let message = "`get_state` says that it leads, but `inspect` does not: set its `role`";
        assert!(
            wait_until(SETTLE_TIME, || self.state(leader).role == Role::Leader),
            "S{leader}'s {message}"
        );
        std::array::from_fn(|step| (leader + step) % N)
    }

    /// Like [`leader_first`](Self::leader_first), once all peers have applied one command.
    #[track_caller]
    pub(super) fn leader_first_after_agreement<const N: usize>(&self) -> [usize; N] {
        self.agree(1, N);
        let peers = self.leader_first();
        let state = self.state(peers[0]);
        let message =
            "has applied a command, but its `inspect` shows none: set `log` and `commit_index`";
        assert!(state.last_index() > 0 && state.commit_index > 0, "S{} {message}", peers[0]);
        peers
    }

    /// Gets `count` commands applied by `servers` servers, one after the other.
    #[track_caller]
    pub(super) fn agree(&self, count: usize, servers: usize) {
        for _ in 0..count {
            self.one(self.command(), servers, Retry::Yes);
        }
    }

    /// Submits `count` commands to `leader` without waiting, and returns the index of the last one
    /// that it accepted.
    pub(super) fn submit(&self, leader: usize, count: usize) -> Index {
        let starts = (0..count).filter_map(|_| self.start(leader, self.command()));
        starts.map(|start| start.index).max().unwrap_or(0)
    }

    fn command(&self) -> i64 {
        const SHORT: i64 = 100_000;
        self.random.number() % SHORT
    }

    /// Connects these peers with each other, and cuts all others off.
    pub(super) fn connect_only(&self, peers: &[usize]) {
        self.disconnect_each((0..self.n).filter(|peer| !peers.contains(peer)));
        self.connect_each(peers.iter().copied());
    }

    /// Tries to make `candidate` the leader. Disables all links except those from `candidate` to
    /// `voters`, and speeds up the candidate's clock so that its election timer fires first.
    /// Returns whether the candidate has won.
    pub(super) fn elect(&self, candidate: usize, voters: &[usize]) -> bool {
        self.elect_unless(candidate, voters, || false)
    }

    /// Like [`elect`](Self::elect), but gives up once `is_enough` holds.
    pub(super) fn elect_unless(
        &self,
        candidate: usize,
        voters: &[usize],
        is_enough: impl Fn() -> bool,
    ) -> bool {
        elect_unless(&self.simulated, &self.cluster, candidate, voters, is_enough)
    }

    /// Every message takes about this long from now on.
    pub(super) fn set_latency(&self, latency: Duration) {
        trace!("TEST", "messages take {latency:?}");
        let micros = latency.as_micros() as u64;
        self.simulated
            .network
            .change_faults(|faults| faults.latency_micros = micros..=micros + micros / 10);
    }

    /// Sets whether the requests or the replies (`leg`) of the calls from `from` to `to` are held
    /// back.
    pub(super) fn hold(&self, from: usize, to: usize, leg: Leg, is_holding: bool) {
        self.simulated.network.set_holding((from, to, leg), is_holding);
    }

    /// [`hold`](Self::hold) for the calls between all peers.
    pub(super) fn hold_all(&self, leg: Leg, is_holding: bool) {
        for from in 0..self.n {
            (0..self.n).for_each(|to| self.hold(from, to, leg, is_holding));
        }
    }

    /// Lets the held requests, or the held replies, arrive.
    pub(super) fn release(&self, leg: Leg) {
        let what = if leg == Leg::Request { "requests" } else { "replies" };
        trace!("TEST", "the held {what} arrive");
        self.simulated.network.release(|(_, _, held)| held == leg);
    }

    /// The id and the request of the last call from `from` to `to`.
    pub(super) fn last_request(&self, from: usize, to: usize) -> Option<(u64, Request)> {
        self.simulated.network.last_request(from, to)
    }

    /// Disconnects `peer`, and delivers duplicates of `request` to it at short intervals. Returns
    /// whether the peer starts an election anyway, which shows that the request does not reset its
    /// election timer.
    pub(super) fn campaigns_in_spite_of(&self, peer: usize, request: &Request) -> bool {
        self.disconnect(peer);
        trace!("TEST", "S{peer} gets nothing but duplicates of one request");
        // Only a candidate or a leader sends requests, so a new request shows that the peer
        // campaigns.
        let last_call = || (0..self.n).filter_map(|to| Some(self.last_request(peer, to)?.0)).max();
        let before = last_call();
        let deadline = now() + WAIT_MAX;
        while now() < deadline && last_call() == before {
            deliver_again(&self.simulated.network, request.clone());
            sleep(REPEAT_EVERY);
        }
        last_call() != before
    }
}

/// [`Stage::elect_unless`] for any cluster. Peers are named by their positions in `servers`.
fn elect_unless(
    simulated: &Simulated,
    servers: &Servers<impl Peer + Clone>,
    candidate: usize,
    voters: &[usize],
    is_enough: impl Fn() -> bool,
) -> bool {
    let first = servers.numbers().start;
    let numbers: Vec<_> = voters.iter().map(|voter| first + voter).collect();
    trace!("TEST", "only the calls of S{} to {numbers:?} arrive", first + candidate);
    servers.relink(|from, to| Some(from == candidate && voters.contains(&to)));

    let process = simulated.network.process(first + candidate).expect("a candidate is up");
    let has_won = || {
        let state = simulated.state(first + candidate);
        let is_not_ahead = |&voter: &usize| simulated.state(voter).term <= state.term;
        state.role == Role::Leader && numbers.iter().all(is_not_ahead)
    };
    let deadline = now() + WAIT_MAX;
    while !has_won() && !is_enough() && now() < deadline {
        advance_clock(&process, POLL_INTERVAL * CLOCK_SPEEDUP);
        sleep(POLL_INTERVAL);
    }
    has_won()
}

/// Waits for a leader of `servers`, and returns its position.
pub(super) fn leader_of(simulated: &Simulated, servers: &Servers<impl Peer + Clone>) -> usize {
    let leader = || simulated.leader_among(servers.numbers());
    wait_until(WAIT_MAX, || leader().is_some());
    leader().map_or(0, |leader| leader - servers.numbers().start)
}

/// Makes the peer at position `candidate` of `servers` the leader: waits until its log has caught
/// up with the other peers' logs, and then lets it win an election. All `servers` are connected
/// afterwards.
pub(super) fn make_leader(
    simulated: &Simulated,
    servers: &Servers<impl Peer + Clone>,
    candidate: usize,
) {
    let last_entry = |server| simulated.state(server).last_entry();
    let number = servers.numbers().start + candidate;
    servers.connect_all();
    wait_until(WAIT_MAX, || servers.numbers().all(|other| last_entry(other) == last_entry(number)));

    let voters: Vec<_> = (0..servers.n).filter(|&voter| voter != candidate).collect();
    elect_unless(simulated, servers, candidate, &voters, || false);
    servers.connect_all();
}

/// Waits until `condition` holds, for at most `timeout`. Returns whether it holds.
pub(super) fn wait_until(timeout: Duration, condition: impl Fn() -> bool) -> bool {
    let deadline = now() + timeout;
    while !condition() {
        if now() >= deadline {
            return false;
        }
        sleep(POLL_INTERVAL);
    }
    true
}

/// Fails the run unless `holds`, because `servers` have broken `rule`.
pub(super) fn require(holds: bool, rule: &str, servers: &[usize], what: String) {
    if !holds {
        fail(Failure::rule_violation(rule, what, servers));
        // The run is over, so this call into the runtime unwinds the thread.
        sleep(Duration::ZERO);
    }
}
