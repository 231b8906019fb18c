//! Compares Oarlock with other libraries in one run: its log (`logs`) with raft-engine and okaywal,
//! and its replicated state machine (`library`) with raft-rs and openraft.
//!
//! `cargo run --release --manifest-path benches/compare/Cargo.toml -- [PART …] [--write] [--test]`
//!
//! `library` stands for the parts `memory`, `disk`, `groups` and `failover`. `--write` rewrites the tables
//! of `docs/reference/performance.md`. `--test` runs everything once, briefly. Files go to a
//! temporary directory, or into `OARLOCK_BENCH_DIR`.

mod baseline;
mod contest;
#[path = "../../document.rs"]
mod document;
mod library;
mod log;
mod okaywal_log;
mod ours;
mod raft_engine_log;
mod table;

use std::path::{Path, PathBuf};

/// The parts. If the command line names none, all of them run.
const PARTS: [&str; 5] = ["logs", "memory", "disk", "groups", "failover"];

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
        if !(all || is_wanted(part) || (part != "logs" && is_wanted("library"))) {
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
    let (plan, library_plan) = if is_test {
        (contest::Plan::small(), library::Plan::small())
    } else {
        (contest::Plan::full(), library::Plan::full())
    };
    match part {
        "logs" => table::all(&plan, parent),
        "memory" => library::memory(library_plan, parent),
        "disk" => library::disk(library_plan, parent),
        "groups" => library::groups(library_plan, parent),
        _ => library::failover(library_plan),
    }
}
