//! Sends commands to nodes, as a Redis client, as a `Clerk`, or with the program's tools.

use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock::kvserver::Clerk;
use oarlock::rpc::End;
use oarlock::rpc::tcp::{EndOptions, TcpEnd};
use redis::{Connection, FromRedisValue, RedisResult};

use super::processes::{Nodes, PATIENCE, run_err, run_ok};

/// Sends the Redis command in `line`, whose arguments are separated by spaces.
pub(crate) fn query<T: FromRedisValue>(redis: &mut Connection, line: &str) -> RedisResult<T> {
    redis::Cmd::new().arg(line.split(' ').collect::<Vec<_>>()).query(redis)
}

/// Sends a Redis command that must succeed.
#[track_caller]
pub(crate) fn execute(redis: &mut Connection, line: &str) {
    query::<()>(redis, line).unwrap();
}

/// Runs the subcommand in `line` against node `id`. It must succeed; returns its output.
pub(crate) fn run_at(nodes: &Nodes, id: usize, line: &str) -> String {
    let addr = nodes.client_addr(id);
    run_ok(&line.split(' ').chain(["--addr", &addr]).collect::<Vec<_>>())
}

/// Runs the subcommand in `line` against node `id`. It must fail, and mention `reason`.
#[track_caller]
pub(crate) fn assert_fails_at(nodes: &Nodes, id: usize, line: &str, reason: &str) {
    let addr = nodes.client_addr(id);
    let error = run_err(&line.split(' ').chain(["--addr", &addr]).collect::<Vec<_>>());
    assert!(error.contains(reason), "{line}: {error}");
}

/// A clerk that knows the nodes with these ids.
pub(crate) fn clerk(nodes: &Nodes, ids: impl IntoIterator<Item = usize>) -> Clerk {
    let end = |id| TcpEnd::connect(EndOptions::client(nodes.client_addr(id))).unwrap();
    Clerk::new(ids.into_iter().map(|id| Arc::new(end(id)) as Arc<dyn End>).collect())
}

/// Takes and releases the lock `name` at node `id`, and returns its fencing number.
pub(crate) fn fencing_number(nodes: &Nodes, id: usize, name: &str) -> u64 {
    const TIME_TO_LIVE: Duration = Duration::from_secs(10);

    let mut clerk = clerk(nodes, [id]);
    let deadline = Instant::now() + PATIENCE;
    let lock = clerk.try_lock(name.as_bytes(), TIME_TO_LIVE, deadline).unwrap();
    let lock = lock.expect("the lock is free");

    let number = lock.fencing_number();
    clerk.unlock(lock, deadline).unwrap();
    number
}
