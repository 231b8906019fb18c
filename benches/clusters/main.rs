//! Whole clusters on this machine, beside etcd and ZooKeeper if they are installed, by the same load
//! (`oarlock bench`).
//!
//! `cargo bench --bench clusters -- [puts|floors|pings|latency|shapes|failover|expiry|groups|distance|state|stages …] [--rounds N] [--write] [--test]`
//!
//! The systems take turns of a second, and each figure is the median of the rounds (15): a machine may be
//! half as fast for some seconds, or for a minute, and short turns let all have their share of that. Load and
//! servers share the machine. `--write` puts the table of each part that was run in
//! `docs/performance.md`, between the two lines that mark its place; `--test` runs everything once, in small. Data goes below
//! `target/`; `OARLOCK_BENCH_DIR` moves it to the disk that is to be measured. `stages` is there with the
//! feature of that name (`--features stages`).

#[path = "harness/bare_writer.rs"]
mod bare;
#[path = "parts/distance.rs"]
mod distance;
#[path = "../document.rs"]
mod document;
#[path = "parts/expiry.rs"]
mod expiry;
#[path = "parts/failover.rs"]
mod failover;
#[path = "../storage/baseline.rs"]
mod floor;
#[path = "parts/versus_null.rs"]
mod floors;
#[cfg(feature = "stages")]
#[path = "harness/baseline.rs"]
mod ground;
#[path = "parts/groups.rs"]
mod groups;
#[path = "harness/load.rs"]
mod load;
#[path = "harness/nodes.rs"]
mod nodes;
#[path = "parts/reads.rs"]
mod reads;
#[path = "parts/shapes.rs"]
mod shapes;
#[path = "harness/null_server.rs"]
mod skeleton;
#[cfg(feature = "stages")]
#[path = "parts/stages.rs"]
mod stages;
#[path = "parts/state.rs"]
mod state;
#[path = "parts/large_state.rs"]
mod turns;
#[path = "parts/versus.rs"]
mod versus;
#[path = "harness/delay_proxy.rs"]
mod way;

use std::path::PathBuf;

/// A part: its name, and what makes its table.
type Part = (&'static str, fn(&Plan) -> String);

const PARTS: &[Part] = &[
    ("puts", versus::puts_and_gets),
    ("reads", reads::at_leader_and_follower),
    ("floors", floors::beside_a_skeleton),
    ("pings", shapes::pings_and_pipelines),
    ("latency", shapes::latency_at_half_the_peak),
    ("shapes", shapes::values_and_sizes),
    ("failover", failover::pauses),
    ("expiry", expiry::waits),
    ("groups", groups::tables),
    ("distance", distance::far_apart),
    ("state", state::tables),
    #[cfg(feature = "stages")]
    ("stages", stages::budget),
];

/// What the command line asked for.
pub(crate) struct Plan {
    /// Everything once and in small, to see that it runs.
    pub(crate) is_test: bool,
    pub(crate) rounds: usize,
    /// How long one measurement takes, in seconds.
    pub(crate) seconds: f64,
    /// Where data goes.
    pub(crate) dir: PathBuf,
}

impl Plan {
    /// As much time, in turns three times as long, for what takes a while to show.
    pub(crate) fn with_long_turns(&self) -> Self {
        let rounds = self.rounds.div_ceil(3);
        Self { rounds, seconds: self.seconds * 3.0, dir: self.dir.clone(), ..*self }
    }
}

fn main() {
    let words: Vec<String> = std::env::args().skip(1).collect();
    skeleton::run_if_asked(&words);
    let has = |flag: &str| words.iter().any(|word| word == flag);
    assert!(cfg!(feature = "stages") || !has("stages"), "stages: with --features stages, please");
    let is_test = has("--test");
    let rounds = words.iter().position(|word| word == "--rounds").map(|at| {
        let number = words.get(at + 1).and_then(|word| word.parse().ok());
        number.expect("--rounds takes a number")
    });
    let parent = std::env::var_os("OARLOCK_BENCH_DIR").map(PathBuf::from);
    let parent = parent.unwrap_or_else(|| PathBuf::from(env!("CARGO_TARGET_TMPDIR")));
    let dir = tempfile::tempdir_in(parent).expect("a folder for data");
    let plan = Plan {
        is_test,
        rounds: if is_test { 1 } else { rounds.unwrap_or(15) },
        seconds: if is_test { 0.3 } else { 1.0 },
        dir: dir.path().to_owned(),
    };
    let named = PARTS.iter().any(|(name, _)| has(name));
    for &(name, run) in PARTS {
        if !named || has(name) {
            let machine = document::machine();
            let table = format!("{machine}\n\n{}", run(&plan));
            println!("{table}");
            if has("--write") {
                document::write(&format!("clusters {name}"), &table);
            }
        }
    }
}

/// The value in the middle.
pub(crate) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
