//! The jobs that BullMQ completes on three nodes, compared with a Redis primary that has two
//! replicas, and with a single Redis. All servers sync every write, and the primary does not wait
//! for its replicas.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::turns::compare;
use crate::harness::nodes::Nodes;
use crate::harness::system::System;
use crate::plan::Plan;

const LOAD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/clusters/parts/queues/bullmq.cjs");

/// How many jobs one turn has, and one of a test.
const JOBS: usize = 20_000;
const TEST_JOBS: usize = 100;

/// Returns the table. BullMQ is connected to the leader.
pub(crate) fn beside_redis(plan: &Plan) -> String {
    if System::Redis.version().is_none() || !is_installed() {
        return "Not measured: install `redis-server`, and run `tests/applications/run bullmq`.\n"
            .to_owned();
    }
    let oarlock = Nodes::start(System::Oarlock, 3, &plan.dir);
    let jobs = if plan.is_test { TEST_JOBS } else { JOBS };
    let other = System::Redis.version().unwrap_or_default();

    let mut table = "| compared with | three nodes, jobs per second | the other | ratio |\n\
                     |---|---|---|---|\n"
        .to_owned();
    for (size, name) in [(3, format!("{other} with two replicas")), (1, format!("one {other}"))] {
        let redis = Nodes::start(System::Redis, size, &plan.dir);
        let addrs = [oarlock.leader_addr(), redis.leader_addr()];
        let rates = compare(plan, addrs, |addr| run(addr, jobs, false)[0]);
        _ = writeln!(table, "| {name} | {rates} |");
    }
    table
}

pub(crate) fn is_installed() -> bool {
    packages().join("bullmq").exists()
}

/// Where `tests/applications/run` installs BullMQ.
fn packages() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("applications/node_modules")
}

/// Returns the completed jobs per second, and the 99th percentile of the time to add a job, in milliseconds. If
/// the producer `waits_for_replica`, it sends `WAITAOF` after each job.
pub(crate) fn run(addr: &str, jobs: usize, waits_for_replica: bool) -> [f64; 2] {
    let mut command = Command::new("node");
    command.args([LOAD, addr, &jobs.to_string()]).args(waits_for_replica.then_some("waitaof"));
    let output = command.env("NODE_PATH", packages()).output().expect("Node.js is installed");

    let errors = String::from_utf8_lossy(&output.stderr);
    serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|_| panic!("BullMQ failed at {addr}: {errors}"))
}
