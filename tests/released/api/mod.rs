//! Programs on the public API as it was released: they must compile and run with every later version.
#![allow(clippy::all, clippy::pedantic, reason = "written as users may write them")]
#![allow(deprecated, reason = "what goes out of use still works")]

mod labs;
mod machine;
mod node;
mod rpc;
mod storage;
mod store;

use std::path::Path;
use std::time::{Duration, Instant};

type Outcome = Result<(), Box<dyn std::error::Error>>;

thread_local! {
    /// The ports of the test that runs on this thread.
    static PORTS: Vec<u16> = oarlock_processes::free_ports(10);
}

/// The address of this test's `nth` port.
fn address(nth: u16) -> String {
    PORTS.with(|ports| format!("127.0.0.1:{}", ports[usize::from(nth)]))
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(10)
}

fn run(program: fn(&Path) -> Outcome) -> Outcome {
    program(tempfile::tempdir()?.path())
}

#[test]
fn calls_and_the_network() -> Outcome {
    run(rpc::run)
}

#[test]
fn directories() -> Outcome {
    run(storage::run)
}

#[test]
fn a_state_machine_on_one_node() -> Outcome {
    run(machine::run)
}

#[test]
fn nodes_of_a_cluster() -> Outcome {
    run(node::run)
}

#[test]
fn members_that_come_and_go() -> Outcome {
    run(node::members)
}

#[test]
fn the_interface_of_the_labs() -> Outcome {
    run(labs::run)
}

#[test]
fn the_store_within_a_program() -> Outcome {
    run(store::run)
}
