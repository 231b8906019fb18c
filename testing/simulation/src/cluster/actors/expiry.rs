//! Simulates key expiry and scripts, with wall clocks that are wrong and that jump.
//!
//! Each node uses the real `NodeClock`. One client acquires locks with a TTL, using `SET` or a
//! script, and releases some of them with another script. It submits each request once, to a node
//! that believes that it is the leader. `trackers/locks.rs` checks when the locks disappear.

use std::ops::Range;
use std::time::Duration;

use oarlock_kvserver::{ClockReport, Condition, Expiry, NodeClock, Now, Op, Request, Timestamp};
use oarlock_raft::PeerId;
use oarlock_rpc::codec;

use crate::cluster::event::Event;
use crate::cluster::trackers::locks::{LOCK_CLIENT, LOCK_KEYS, TTL_MAX, read_all_locks};
use crate::cluster::world::Cluster;
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{Draw, millis, secs};
use crate::mutant::ServiceMutant;

const TICK_INTERVAL: Range<Duration> = millis(20)..millis(200);
/// The time since 1970 that a correct wall clock shows when the run begins.
const WALL_CLOCK_START: Duration = secs(1_800_000_000);
const WALL_CLOCK_SKEW: Range<Duration> = Duration::ZERO..secs(2 * 3600);
/// The share of ticks at which a node's wall clock jumps.
const CLOCK_JUMP_PERMILLE: u64 = 50;
/// The share of ticks at which a leader gets a lock request.
const LOCK_REQUEST_PERMILLE: u64 = 300;
/// The share of requests for a held lock that release it.
const RELEASE_PERMILLE: u64 = 200;
/// The share of locks that a script takes.
const BY_SCRIPT_PERMILLE: u64 = 500;

/// A script that acquires a lock. It also stores a random number and the current time, so the replicas' states diverge
/// unless scripts are deterministic.
const ACQUIRE: &str = "redis.call('SET', 'noise', math.random(1e6) .. redis.call('TIME')[2]) \
                       return redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2])";
const RELEASE: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end";

impl Cluster {
    /// What a correct wall clock shows.
    pub(crate) fn true_unix_time(&self) -> Duration {
        WALL_CLOCK_START + self.engine.elapsed()
    }

    /// The readings of a running node's monotonic clock and wall clock.
    fn read_clocks(&mut self, id: PeerId) -> Now {
        let wall = self.true_unix_time() + self.nodes[id].running().wall_clock_skew;
        let node = &self.nodes[id];
        let elapsed = self.engine.elapsed();
        if self.mutant == Some(ServiceMutant::ExpiresByWallClock) {
            return Now { monotonic: wall, wall };
        }
        // Give the monotonic clock of each process a different starting point. Multiplying by a prime scatters the
        // starting points over 1,000 seconds.
        let origin = secs((id.0 + node.incarnation) * 7919 % 1000);
        Now { monotonic: origin + elapsed, wall }
    }

    /// Passes the replicated time of the node's state machine, as of its last applied entry, to the node's `NodeClock`.
    pub(crate) fn update_node_clock(&mut self, id: PeerId) {
        let now = self.read_clocks(id);
        let process = self.nodes[id].running();
        process.clock.observe(process.peer.machine().timing(), now);
    }

    /// Adds the node's time to a request that needs it.
    pub(crate) fn timestamp(&mut self, id: PeerId, request: &mut Request) {
        if self.nodes[id].running().clock.must_timestamp(&request.ops) {
            request.timestamp(self.make_timestamp(id));
        }
    }

    /// Returns the timestamp that node `id` attaches to a request. A real node may first have to wait until another
    /// node has reported its time, to confirm the node's own clock. The simulation does not wait, but supplies a
    /// correct report immediately.
    fn make_timestamp(&mut self, id: PeerId) -> Timestamp {
        let now = self.read_clocks(id);
        let correct = NodeClock::default().report(Now { wall: self.true_unix_time(), ..now });
        let others = self.count_other_clocks(id);
        let is_leader = self.nodes[id].is_leader();

        let process = self.nodes[id].running();
        match others.first() {
            None if is_leader => self.locks.note_lone_skew(process.wall_clock_skew),
            Some(&other) if !process.clock.may_timestamp(now) => {
                process.clock.hear(other, correct, now);
            }
            _ => {}
        }
        process.clock.timestamp(process.peer.current_term(), now)
    }

    /// Tells the `NodeClock` of node `id` which other members exist, so that it knows whose clocks to compare with.
    /// Returns those members.
    fn count_other_clocks(&mut self, id: PeerId) -> Vec<PeerId> {
        let process = self.nodes[id].running();
        let members = process.last_step.configuration.members();
        let others: Vec<PeerId> = members.into_iter().filter(|&member| member != id).collect();
        if self.mutant != Some(ServiceMutant::TrustsOwnClock) {
            process.clock.set_members(others.iter().copied());
        }
        others
    }

    /// Each node that is running and not paused reports its time to a random node. Each leader may also append an entry
    /// that advances the replicated clock.
    pub(crate) fn on_clock_tick(&mut self) {
        self.engine.schedule_within(TICK_INTERVAL, Event::ClockTick);

        for id in self.nodes.ids() {
            if !self.nodes[id].is_responsive(self.engine.now) {
                continue;
            }
            if self.engine.random.permille(CLOCK_JUMP_PERMILLE) {
                let skew = self.engine.random.duration(WALL_CLOCK_SKEW);
                self.nodes[id].running().wall_clock_skew = skew;
                self.locks.note_skew(id, skew);
                self.engine.count(Counter::ClockJumps);
            }

            let now = self.read_clocks(id);
            let report = self.nodes[id].running().clock.report(now);
            let to = self.random_node();
            let delay = self.engine.draw_delay();
            if !self.engine.network.is_cut(id, to) {
                self.engine.schedule(delay, Event::ClockReport { from: id, to, report });
            }

            if self.nodes[id].is_leader() {
                self.on_leader_tick(id, now);
            }
        }
    }

    pub(crate) fn on_clock_report(&mut self, from: PeerId, to: PeerId, report: ClockReport) {
        let now = self.read_clocks(to);
        self.count_other_clocks(to);
        self.nodes[to].running().clock.hear(from, report, now);
    }

    /// The leader appends either a lock request or, if one is due, an entry that advances the
    /// clock.
    fn on_leader_tick(&mut self, id: PeerId, now: Now) {
        let timestamp = self.make_timestamp(id);
        let process = self.nodes[id].running();
        let term = process.peer.current_term();
        let is_tick_due = process.clock.next_tick(term, now) == Some(Duration::ZERO);

        // Only a log entry may expire a key. If a read treated a key as expired without such an
        // entry, the key could reappear under a new leader whose clock is behind.
        let store = process.peer.machine();
        let reads = read_all_locks();
        let is_same = store.read_at(&reads, &timestamp) == store.read(&reads);
        self.engine.require(Invariant::NeverEarlyNeverBack, is_same, || {
            format!("a read at S{id} misses a key that no entry has expired")
        });

        let request = if !self.engine.healed && self.engine.random.permille(LOCK_REQUEST_PERMILLE) {
            let mut request = self.random_lock_request();
            self.timestamp(id, &mut request);
            request
        } else if is_tick_due {
            Request::tick(timestamp)
        } else {
            return;
        };
        let text = format_args!("S{id} submits {:?}", request.ops);
        self.engine.record("TIME", &[id.0, request.seq], text);
        self.submit_without_reply(id, &request);
    }

    /// Submits `request` at a running node, and ignores the result.
    pub(crate) fn submit_without_reply(&mut self, id: PeerId, request: &Request) {
        self.submit(id, request);
        self.after_step(id);
    }

    /// Like [`Self::submit_without_reply`], but leaves [`Self::after_step`] to the caller.
    pub(crate) fn submit(&mut self, id: PeerId, request: &Request) {
        let command = codec::encode(request).expect("the request is small");
        self.nodes[id].running().peer.submit_with(command.into(), self.engine.now, drop);
    }

    /// Builds a random request that acquires or releases a lock. The value of a lock's key is the sequence number of
    /// the request that acquired it, which identifies the holder.
    fn random_lock_request(&mut self) -> Request {
        let random = &mut self.engine.random;
        let seq = self.locks.next_seq();
        let lock = random.index(LOCK_KEYS.len());
        let key = LOCK_KEYS[lock];

        let op = if let Some(holder) = self.locks.holder(lock)
            && random.permille(RELEASE_PERMILLE)
        {
            self.locks.expect_release(seq, holder);
            eval(RELEASE, key, &[holder])
        } else {
            let ttl_millis = 1 + random.below(TTL_MAX.as_millis() as u64);
            self.locks.expect_acquire(seq, self.engine.now + millis(ttl_millis));
            if random.permille(BY_SCRIPT_PERMILLE) {
                eval(ACQUIRE, key, &[seq, ttl_millis])
            } else {
                Op::SetExpiring {
                    key: key.as_bytes().to_vec().into(),
                    value: seq.to_string().into_bytes().into(),
                    condition: Condition::Absent,
                    get: false,
                    expiry: Expiry::AfterMillis(ttl_millis),
                }
            }
        };
        Request { client: LOCK_CLIENT, seq, acked_below: seq, ops: vec![op] }
    }
}

fn eval(script: &str, key: &str, arguments: &[u64]) -> Op {
    let arguments: Vec<String> = arguments.iter().map(u64::to_string).collect();
    Op::eval(script, &[key.to_owned()], &arguments)
}
