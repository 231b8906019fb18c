//! The key-value labs of 2025, in which a put names the version that it expects: one server and a
//! lock (lab 2), and the same service on Raft (4B, and 4C with snapshots). The service is one
//! standalone group of `oarlock-shards`.

use oarlock_lab::harness::{Versioned, VersionedGroup};
use oarlock_lab::run::Test;

use crate::harness;

oarlock_lab::versioned_suite!(run_on_one_server);
oarlock_lab::kvraft_suites!(run_on_group, 4);

fn run_on_one_server(test: Test<Versioned>) {
    // The test that measures memory has its process to itself, so it needs no quiet machine.
    harness::in_own_process(Test { runs_alone: false, ..test }, harness::versioned);
}

fn run_on_group(test: Test<VersionedGroup>) {
    harness::in_own_process(test, harness::versioned_group);
}
