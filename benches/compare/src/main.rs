//! Compares Oarlock's replicated state machine with raft-rs and openraft in one run.
//!
//! `cargo run --release --manifest-path benches/compare/Cargo.toml -- [PART …] [--write] [--test]`
//!
//! `library` stands for the parts `memory`, `disk`, `groups` and `failover`. `--write` rewrites the tables
//! of `docs/reference/performance.md`. `--test` runs everything once, briefly. Files go to a
//! temporary directory, or into `OARLOCK_BENCH_DIR`.

#[path = "../../document.rs"]
mod document;
mod library;

use std::path::{Path, PathBuf};

/// The parts. If the command line names none, all of them run.
const PARTS: [&str; 4] = ["memory", "disk", "groups", "failover"];

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let is_wanted = |word: &str| args.iter().any(|arg| arg == word);
    for arg in &args {
        let flags = ["--write", "--test", "library"];
        assert!(flags.iter().chain(&PARTS).any(|known| arg == known), "unknown argument {arg:?}");
    }

    let is_test = is_wanted("--test");
    let parent = std::env::var_os("OARLOCK_BENCH_DIR").map(PathBuf::from);
    let parent = parent.unwrap_or_else(std::env::temp_dir);

    let all = args.iter().all(|arg| arg.starts_with("--"));
    for part in PARTS {
        if !(all || is_wanted(part) || is_wanted("library")) {
            continue;
        }
        let tables = measure(part, is_test, &parent);
        if is_wanted("--write") {
            document::write(&format!("compare {part}"), &tables);
        }
    }
}

/// Measures a part, and returns its tables.
fn measure(part: &str, is_test: bool, parent: &Path) -> String {
    let plan = if is_test { library::Plan::small() } else { library::Plan::full() };
    match part {
        "memory" => library::memory(plan, parent),
        "disk" => library::disk(plan, parent),
        "groups" => library::groups(plan, parent),
        _ => library::failover(plan),
    }
}
