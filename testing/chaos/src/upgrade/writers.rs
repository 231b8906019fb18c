//! The clients of an upgrade. Each writes keys of its own: plain ones, keys that expire, and a counter
//! in a script.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{bail, ensure};
use parking_lot::RwLock;
use redis::{Cmd, Commands as _, Connection, FromRedisValue, cmd};

use crate::clients::connect;

pub(super) const WRITERS: usize = 16;

const THINK_TIME: Duration = Duration::from_millis(20);

/// The times to live of keys that must be gone at the end, and of keys that must remain.
const SHORT_TTL_MS: u64 = 200;
const LONG_TTL_MS: u64 = 3_600_000;

/// This long after the last call, all keys with a short time to live have expired.
pub(super) const EXPIRED_AFTER: Duration = Duration::from_millis(2 * SHORT_TTL_MS);

/// Each call overwrites a value of this length, which makes the log grow faster than the state.
const FILLER_BYTES: usize = 1000;

/// The writers' script, which increments a counter and returns it. It also stores formatted numbers and error messages,
/// because those are likely to differ between two versions of the program.
const SCRIPT: &str = "\
    local count = redis.call('INCR', KEYS[1]) \
    local unknown = redis.pcall('HSET', KEYS[2], 'field', count) \
    local wrong = redis.pcall('INCRBY', KEYS[1], 'x') \
    redis.call('SET', KEYS[2], count / 7 .. cjson.encode({unknown, wrong, 1e15}) .. ARGV[1]) \
    redis.call('SET', KEYS[3], count / 3, 'PX', 100) \
    return count";

/// The state with which the operator's thread controls the writers.
#[derive(Default)]
pub(super) struct Load {
    /// Incremented when a failover begins and when it ends, so it is odd during a failover.
    epoch: AtomicU64,
    /// A writer holds this for reading during each call.
    pause: RwLock<()>,
    is_stopped: AtomicBool,
}

impl Load {
    /// Runs `step`, during which clients may get the errors of a failover.
    pub(super) fn during_failover<T>(&self, step: impl FnOnce() -> T) -> T {
        self.epoch.fetch_add(1, Ordering::SeqCst);
        let result = step();
        // Wait until each writer has finished its current call, so that it has noticed a closed
        // connection before the failover counts as over.
        self.paused(|| self.epoch.fetch_add(1, Ordering::SeqCst));
        result
    }

    /// Runs `step` while no call is in flight.
    pub(super) fn paused<T>(&self, step: impl FnOnce() -> T) -> T {
        let _paused = self.pause.write();
        step()
    }

    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::SeqCst);
    }
}

/// One client, with the results of its calls.
pub(super) struct Writer {
    number: usize,
    nodes: [SocketAddr; 3],
    /// The connection, and the epoch of its last reply.
    connection: Option<(Connection, u64)>,
    calls: usize,
    /// The acknowledged keys with their TTLs. A key's value is its name.
    written: Vec<(String, Option<u64>)>,
    /// The count that the script last returned.
    count: u64,
    /// The number of script calls with an unknown outcome since `count` was last returned. Each of them may have
    /// incremented the counter.
    uncertain_counts: u64,
    failover_errors: usize,
    failures: Vec<String>,
}

impl Writer {
    pub(super) fn new(number: usize, nodes: [SocketAddr; 3]) -> Self {
        Self {
            number,
            nodes,
            connection: None,
            calls: 0,
            written: Vec::new(),
            count: 0,
            uncertain_counts: 0,
            failover_errors: 0,
            failures: Vec::new(),
        }
    }

    /// Writes until `load` is stopped.
    pub(super) fn run(mut self, load: &Load) -> Self {
        while !load.is_stopped.load(Ordering::SeqCst) {
            let in_flight = load.pause.read();
            self.calls += 1;
            match self.calls % 6 {
                0 => self.set(None, load),
                2 => self.set(Some(SHORT_TTL_MS), load),
                4 => self.set(Some(LONG_TTL_MS), load),
                _ => self.count(load),
            }
            drop(in_flight);
            thread::sleep(THINK_TIME);
        }
        self
    }

    fn key(&self, name: impl std::fmt::Display) -> String {
        format!("{{{}}}{name}", self.number)
    }

    fn set(&mut self, ttl_ms: Option<u64>, load: &Load) {
        let key = self.key(self.calls);
        let mut command = cmd("SET");
        command.arg(&key).arg(&key).arg(ttl_ms.map(|ttl_ms| ("PX", ttl_ms)));
        if let Some(()) = self.call(&command, load) {
            self.written.push((key, ttl_ms));
        }
    }

    fn count(&mut self, load: &Load) {
        let keys = ["count", "texts", "third"].map(|name| self.key(name));
        let mut command = cmd("EVAL");
        command.arg(SCRIPT).arg(keys.len()).arg(&keys[..]).arg("x".repeat(FILLER_BYTES));

        let Some(count) = self.call(&command, load) else { return self.uncertain_counts += 1 };
        if !(self.count + 1..=self.count + 1 + self.uncertain_counts).contains(&count) {
            self.failures.push(format!("{} went from {} to {count}", keys[0], self.count));
        }
        self.count = count;
        self.uncertain_counts = 0;
    }

    /// Makes one call, and records its error. After an error the writer connects to another node.
    fn call<T: FromRedisValue>(&mut self, command: &Cmd, load: &Load) -> Option<T> {
        let epoch = load.epoch.load(Ordering::SeqCst);
        let (mut connection, answered_in) = self.connection.take().or_else(|| {
            let nodes = self.nodes.iter().cycle().skip(self.number + self.calls);
            let connection = nodes.take(self.nodes.len()).find_map(|node| connect(*node).ok());
            connection.map(|connection| (connection, epoch))
        })?;

        let error = match command.query(&mut connection) {
            Ok(answer) => {
                self.connection = Some((connection, epoch));
                return Some(answer);
            }
            Err(error) => error,
        };

        // An error is acceptable only if it overlaps a failover. For an I/O error, consider the whole time since the
        // last reply: the connection may have been closed by a failover that ended while this writer slept.
        let since = if error.is_io_error() { answered_in } else { epoch };
        let was_calm = since.is_multiple_of(2) && since == load.epoch.load(Ordering::SeqCst);
        let is_of_failover =
            error.is_io_error() || matches!(error.code(), Some("CLUSTERDOWN" | "UNKNOWNRESULT"));
        if is_of_failover && !was_calm {
            self.failover_errors += 1;
        } else {
            self.failures.push(format!("writer {}, epoch {epoch}: {error}", self.number));
        }
        None
    }

    /// Checks that the store has all acknowledged writes of this writer, except the keys that
    /// expired.
    fn read_back(&self) -> anyhow::Result<()> {
        let mut redis = connect(self.nodes[self.number % self.nodes.len()])?;
        for chunk in self.written.chunks(100) {
            let mut pipeline = redis::pipe();
            for (key, _) in chunk {
                pipeline.get(key).pttl(key);
            }
            let found: Vec<(Option<String>, i64)> = pipeline.query(&mut redis)?;

            for ((key, ttl_ms), (value, ttl_left)) in chunk.iter().zip(found) {
                let is_right = match *ttl_ms {
                    Some(SHORT_TTL_MS) => value.is_none(),
                    _ => value.as_ref() == Some(key) && (ttl_left > 0) == ttl_ms.is_some(),
                };
                ensure!(is_right, "{key} had the TTL {ttl_ms:?}, and is {value:?} with {ttl_left}");
            }
        }

        let count: u64 = redis.get(self.key("count"))?;
        let possible = self.count..=self.count + self.uncertain_counts;
        ensure!(possible.contains(&count), "{} is {count}, not in {possible:?}", self.key("count"));
        Ok(())
    }
}

/// Checks what the `writers` saw, and reads their keys back. Returns a summary.
pub(super) fn check(writers: &[Writer]) -> anyhow::Result<String> {
    thread::sleep(EXPIRED_AFTER);
    writers.iter().try_for_each(Writer::read_back)?;

    let failures: Vec<&String> = writers.iter().flat_map(|writer| &writer.failures).collect();
    if let Some(first) = failures.first() {
        bail!("{} errors that no failover explains, such as: {first}", failures.len());
    }

    let calls: usize = writers.iter().map(|writer| writer.calls).sum();
    let errors: usize = writers.iter().map(|writer| writer.failover_errors).sum();
    Ok(format!(
        "{calls} calls, {errors} errors in failovers, no other error, no acknowledged write lost"
    ))
}
