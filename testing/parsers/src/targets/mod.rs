//! The list of fuzz targets. Each target is in a file with the same name, which describes its
//! input.

mod acl;
mod buckets;
mod commands;
mod dump;
mod frames;
mod groups;
mod http;
mod libraries;
mod log;
mod raft;
mod rdb;
mod requests;
mod resp;
mod scripts;
mod state;
mod values;

/// One parser with its checks.
#[derive(Clone, Copy)]
pub struct Target {
    /// The name of the target's file, which is also its name for `.ci/fuzz`.
    pub name: &'static str,
    /// Parses an input, and panics if it finds a bug. Returns whether the parser has accepted the
    /// input.
    pub run: fn(&[u8]) -> bool,
    /// Makes inputs that the parser accepts.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

/// All targets, in the order of their names.
pub const TARGETS: [Target; 16] = [
    Target { name: "acl", run: acl::run, seeds: acl::seeds },
    Target { name: "buckets", run: buckets::run, seeds: buckets::seeds },
    Target { name: "commands", run: commands::run, seeds: commands::seeds },
    Target { name: "dump", run: dump::run, seeds: dump::seeds },
    Target { name: "frames", run: frames::run, seeds: frames::seeds },
    Target { name: "groups", run: groups::run, seeds: groups::seeds },
    Target { name: "http", run: http::run, seeds: http::seeds },
    Target { name: "libraries", run: libraries::run, seeds: libraries::seeds },
    Target { name: "log", run: log::run, seeds: log::seeds },
    Target { name: "raft", run: raft::run, seeds: raft::seeds },
    Target { name: "rdb", run: rdb::run, seeds: rdb::seeds },
    Target { name: "requests", run: requests::run, seeds: requests::seeds },
    Target { name: "resp", run: resp::run, seeds: resp::seeds },
    Target { name: "scripts", run: scripts::run, seeds: scripts::seeds },
    Target { name: "state", run: state::run, seeds: state::seeds },
    Target { name: "values", run: values::run, seeds: values::seeds },
];

impl Target {
    /// Finds the target with this name. Panics if there is none.
    pub fn named(name: &str) -> Self {
        let target = TARGETS.into_iter().find(|target| target.name == name);
        target.unwrap_or_else(|| panic!("there is no target `{name}`"))
    }
}
