//! The suites of the distributed-systems labs (MIT 6.824, spring 2022, and the tests that later
//! years added), on Oarlock's crates. The suites that a student's code can take too are in
//! `oarlock-lab`; the others are here.
//!
//! `cargo test 2a` runs one part, `cargo test --test labs` all of them, one test at a time. Each
//! test's first line names the Go test it follows, number by number. With `-- --nocapture` each
//! prints the labs' line of figures: seconds, peers, RPCs, bytes, committed entries.
//!
//! | environment variable | effect |
//! |---|---|
//! | `OARLOCK_SEED` | repeats the random choices of a test, which prints its seed |
//! | `OARLOCK_TRACE` | prints events as they happen: `VOTE,LEAD`, or `all` |
//! | `OARLOCK_PERSISTER` | `disk` (unless said otherwise) or `memory` |
//! | `OARLOCK_CHECK_SECONDS` | how long the linearizability check of a test may take (1) |
//! | `OARLOCK_CHECK_STRICT` | `1`: a check that runs out of time fails the test |
//! | `OARLOCK_RAFT` | what 2A to 2D test: `oarlock` (unless said otherwise), or `toy`, the answer in `lab/answers` |
//! | `OARLOCK_MAPREDUCE` | what lab 1's checks test: `oarlock` (unless said otherwise), or `toy` |

#[path = "../harness/mod.rs"]
mod harness;
mod shards;
mod versioned;

use std::env;
use std::thread::sleep;

use oarlock_lab::harness::{Rafts, Rsms, Stores};
use oarlock_lab::run::Test;
use oarlock_lab::{Programs, simulated};

oarlock_lab::mapreduce_suite!(run_on_mapreduce);
oarlock_lab::raft_suites!(run_on_raft);
oarlock_lab::kv_suites!(run_on_store);
oarlock_lab::rsm_suite!(run_on_rsm, 4);

fn run_on_mapreduce(test: Test<Programs>) {
    let programs = match env::var("OARLOCK_MAPREDUCE").as_deref() {
        Ok("oarlock") | Err(_) => Programs::of::<harness::OarlockMapReduce>(test.name),
        Ok("toy") => Programs::of::<oarlock_lab_answers::mr::MapReduce>(test.name),
        Ok(other) => panic!(
            "OARLOCK_MAPREDUCE={other}: there is no such MapReduce; there are oarlock, toy. To \
             test your own, make a crate with `oarlock lab new`"
        ),
    };
    harness::in_own_process(test, || programs);
}

fn run_on_raft(test: Test<Rafts>) {
    match env::var("OARLOCK_RAFT").as_deref() {
        Ok("oarlock") | Err(_) => harness::in_own_process(test, harness::rafts),
        Ok("toy") => test.run(simulated::rafts::<oarlock_lab_answers::raft::Raft>),
        Ok(other) => panic!(
            "OARLOCK_RAFT={other}: there is no such Raft; there are oarlock, toy. To test your \
             own, make a crate with `oarlock lab new`"
        ),
    }
}

fn run_on_store(test: Test<Stores>) {
    harness::in_own_process(test, harness::stores);
}

fn run_on_rsm(test: Test<Rsms>) {
    harness::in_own_process(test, harness::rsms);
}
