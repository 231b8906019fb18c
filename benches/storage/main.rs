//! Benchmarks of the storage engine compared with a baseline: one write and one `fdatasync` for each batch, into a
//! file that was filled with zeros.
//!
//! `cargo bench --bench storage -- [append|rotation|open|snapshot …] [--mib N] [--write] [--test]`
//!
//! `--mib` is the length of the log that `open` opens (1024). `--write` puts a table into
//! `docs/reference/performance.md` if that page has the marker comments for the table. `--test`
//! runs everything once, briefly. Files go below `target/`, or into `OARLOCK_BENCH_DIR`.
//!
//! The engine and the baseline are measured alternately, for a few milliseconds each, so that a
//! slow phase of the machine affects both. Each figure is the median of five rounds.
#![expect(
    clippy::cast_precision_loss,
    reason = "no figure has more than four digits worth reading"
)]

mod append;
mod baseline;
#[path = "../document.rs"]
mod document;
mod group_commit;
mod log;
mod open;
mod plan;
mod rotation;
mod snapshot;

use std::path::PathBuf;

use plan::Plan;

/// The name of a part, and the function that measures it and returns its table.
type Part = (&'static str, fn(&Plan) -> String);

const PARTS: [Part; 4] = [
    ("append", append::run),
    ("rotation", rotation::run),
    ("open", open::run),
    ("snapshot", snapshot::run),
];

fn main() {
    if let Some(dir) = std::env::var_os(open::CHILD) {
        return open::in_child(&PathBuf::from(dir));
    }

    let plan = Plan::from_args();
    for (name, run) in PARTS.into_iter().filter(|(name, _)| plan.wants(name)) {
        let machine = document::machine();
        let table = format!("{machine}\n\n{}", run(&plan));
        println!("{table}");
        if plan.writes {
            document::write(&format!("storage {name}"), &table);
        }
    }
}
