//! Keys that expire, scripts, and wall clocks that are wrong and jump.
//!
//! Each node has the real [`NodeClock`]. A client takes locks with a time to live, by `SET` and by a script, and releases
//! some by another script. It sends each request once, to any node that believes that it leads. `expiry_check.rs` judges what
//! becomes of the locks.

use std::time::Duration;

use oarlock_kvserver::{ClientId, ClockReport, Condition, Expiry, NodeClock, Now, Op, Request};
use oarlock_raft::PeerId;

use crate::checks::expiry::{LOCK_KEYS, lock_reads};
use crate::checks::invariant::Invariant;
use crate::mistake::Mistake;
use crate::schedule::Event;
use crate::world::World;

/// The client that takes the locks.
pub(crate) const LOCKER: ClientId = ClientId { born: 0, nonce: 1 };
/// The longest time to live.
pub(crate) const TTL_MAX: Duration = Duration::from_secs(2);
const HOUR_US: u64 = 3_600_000_000;

/// Takes a lock, and writes what differs between nodes unless scripts are deterministic.
const ACQUIRE: &str = "redis.call('SET', 'noise', math.random(1e6) .. redis.call('TIME')[2]) \
                       return redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2])";
const RELEASE: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end";

/// The clocks of one process.
#[derive(Default)]
pub(crate) struct Clocks {
    node: NodeClock,
    /// By how much its wall clock is ahead of the slowest there can be.
    wall_ahead: Duration,
}

fn eval(script: &str, key: &str, arguments: &[u64]) -> Op {
    let arguments: Vec<String> = arguments.iter().map(u64::to_string).collect();
    Op::eval(script, &[key.to_owned()], &arguments)
}

impl World {
    /// What a node's clocks show. Its monotonic clock begins anywhere in each life.
    fn clocks_show(&mut self, id: PeerId) -> Now {
        let passed = self.now - self.start;
        let origin = Duration::from_secs((id.0 + self.nodes[&id].life) * 7919 % 1000);
        let wall = Duration::from_secs(1_800_000_000) + passed + self.running(id).clocks.wall_ahead;
        let is_mistaken = self.mistake == Some(Mistake::ExpiresByWallClock);
        Now { monotonic: if is_mistaken { wall } else { origin + passed }, wall }
    }

    /// Tells a node's clock what its state machine has applied.
    pub(crate) fn observe_time(&mut self, id: PeerId) {
        let now = self.clocks_show(id);
        let running = self.running(id);
        running.clocks.node.observe(running.peer.machine().timing(), now);
    }

    /// Adds the leader's time to a request that needs it.
    pub(crate) fn stamp(&mut self, id: PeerId, request: &mut Request) {
        let now = self.clocks_show(id);
        let running = self.running(id);
        if running.clocks.node.must_stamp(&request.ops) {
            request.stamp(running.clocks.node.stamp(running.peer.current_term(), now));
        }
    }

    /// Each node that runs looks at its clocks.
    pub(crate) fn keep_time(&mut self) {
        let pause = self.random.micros(20_000, 200_000);
        self.after(pause, Event::KeepTime);
        for id in self.ids() {
            if self.nodes[&id].running.is_none() || self.nodes[&id].is_paused(self.now) {
                continue;
            }
            if self.random.chance(50) {
                self.running(id).clocks.wall_ahead = self.random.micros(0, 2 * HOUR_US);
                self.counts.clock_jumps += 1;
            }
            let (now, to, delay) = (self.clocks_show(id), self.any_node(), self.delay());
            let report = self.running(id).clocks.node.report(now);
            if !self.cut.contains(&(id, to)) {
                self.after(delay, Event::TimeTold { from: id, to, report });
            }
            if self.running(id).peer.is_leader() {
                self.lead_time(id, now);
            }
        }
    }

    /// Another node's report of the time arrives.
    pub(crate) fn hear_time(&mut self, from: PeerId, to: PeerId, report: ClockReport) {
        if self.nodes[&to].running.is_none() {
            return;
        }
        let now = self.clocks_show(to);
        let running = self.running(to);
        let others = running.configuration.members().into_iter().filter(|&peer| peer != to);
        running.clocks.node.set_members(others);
        running.clocks.node.hear(from, report, now);
    }

    /// A leader appends a request about a lock, or a tick if one is due.
    fn lead_time(&mut self, id: PeerId, now: Now) {
        let running = self.running(id);
        let (term, clock) = (running.peer.current_term(), &running.clocks.node);
        let (stamp, tick_in) = (clock.stamp(term, now), clock.next_tick(term, now));
        // A key that only a read finds expired would be back under a leader whose clock lags.
        let (store, reads) = (running.peer.machine(), lock_reads());
        let is_same = store.read_at(&reads, &stamp) == store.read(&reads);
        self.checks.require(Invariant::NeverEarlyNeverBack, is_same, || {
            format!("a read at S{id} misses a key that no entry has expired")
        });
        let request = if !self.healed && self.random.chance(300) {
            let mut request = self.request_about_lock();
            self.stamp(id, &mut request);
            request
        } else if tick_in == Some(Duration::ZERO) {
            Request::tick(stamp)
        } else {
            return;
        };
        self.note("TIME", &[id.0, request.seq], format_args!("S{id} submits {:?}", request.ops));
        let (bytes, at) =
            (oarlock_rpc::codec::encode(&request).expect("a small request"), self.now);
        self.running(id).peer.submit_with(bytes.into(), at, drop);
        self.after_step(id);
    }

    /// A lock's value is the number of the request that took it.
    fn request_about_lock(&mut self) -> Request {
        let (seq, lock) =
            (self.locks.next_request(), self.random.below(LOCK_KEYS.len() as u64) as usize);
        let key = LOCK_KEYS[lock];
        let op = if let Some(holder) = self.locks.holder(lock).filter(|_| self.random.chance(200)) {
            self.locks.releases(seq, holder);
            eval(RELEASE, key, &[holder])
        } else {
            let millis = 1 + self.random.below(TTL_MAX.as_millis() as u64);
            self.locks.acquires(seq, self.now + Duration::from_millis(millis));
            if self.random.chance(500) {
                eval(ACQUIRE, key, &[seq, millis])
            } else {
                let (key, value) =
                    (key.as_bytes().to_vec().into(), seq.to_string().into_bytes().into());
                let expiry = Expiry::AfterMillis(millis);
                Op::SetExpiring { key, value, condition: Condition::Absent, get: false, expiry }
            }
        };
        Request { client: LOCKER, seq, acked_below: seq, ops: vec![op] }
    }
}
