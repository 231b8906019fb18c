//! The jobs that BullMQ completes on three nodes, beside one Redis with `appendfsync always`.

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
    if System::Redis.version().is_none() || !packages().join("bullmq").exists() {
        return "Not measured: install `redis-server`, and run `tests/applications/run bullmq`.\n"
            .to_owned();
    }
    let oarlock = Nodes::start(System::Oarlock, 3, &plan.dir);
    let redis = Nodes::start(System::Redis, 1, &plan.dir);

    let addrs = [oarlock.addr(oarlock.leader()), redis.addr(0)];
    let jobs = if plan.is_test { TEST_JOBS } else { JOBS };
    let rates = compare(plan, addrs, |addr| rate_at(addr, jobs));
    let other = System::Redis.version().unwrap_or_default();
    format!(
        "| three nodes, jobs per second | one {other} | ratio |\n|---|---|---|\n\
         | {rates} |\n"
    )
}

/// Where `tests/applications/run` installs BullMQ.
fn packages() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("applications/node_modules")
}

fn rate_at(addr: &str, jobs: usize) -> f64 {
    let mut command = Command::new("node");
    command.args([LOAD, addr, &jobs.to_string()]).env("NODE_PATH", packages());
    let output = command.output().expect("Node.js is installed");

    let rate = String::from_utf8_lossy(&output.stdout).trim().parse();
    let errors = String::from_utf8_lossy(&output.stderr);
    rate.unwrap_or_else(|_| panic!("BullMQ failed at {addr}: {errors}"))
}
