//! The lab suites that need more than Raft: MapReduce, the key-value services and the shards.
//!
//! `tests/labs/raft` declares each test of this executable under the same name, builds the executable when it needs it, and
//! describes the environment variables.
//!
//! - [`mapreduce`], [`stores`], [`versioned`] and [`shards`] adapt Oarlock to the suites.
//! - [`group_member`] starts a server of any group, and [`client_ends`] connects a client to the groups.

mod client_ends;
mod group_member;
mod mapreduce;
mod shards;
mod stores;
mod versioned;

use std::env;

use oarlock_lab::Programs;
use oarlock_lab::harness::Stores;
use oarlock_lab::run::Test;
use oarlock_lab_harness::{run_in_real_time, run_test};

oarlock_lab::course_filters! { aliases: &[], hint: None }
oarlock_lab::mapreduce_suite!(run_on_mapreduce);
oarlock_lab::kv_suites!(run_on_store);

fn run_on_mapreduce(test: Test<Programs>) {
    let programs = match env::var("OARLOCK_MAPREDUCE").as_deref() {
        Ok("oarlock") | Err(_) => Programs::of::<mapreduce::OarlockMapReduce>(test.name),
        Ok("toy") => Programs::of::<oarlock_lab_answers::mr::MapReduce>(test.name),
        Ok(other) => panic!(
            "OARLOCK_MAPREDUCE={other}: there is no such MapReduce; there are oarlock, toy. To \
             test your own, make a crate with `oarlock lab new`"
        ),
    };
    run_in_real_time(test, programs);
}

fn run_on_store(test: Test<Stores>) {
    run_test(test, stores::stores);
}
