//! A sharded store in one thread and virtual time: groups join and leave while clerks write.
//!
//! The real code decides: the state machines of groups and controller with the store and their snapshots, the migrator's
//! migrations, the clerk's routes and numbers. Raft is taken for what the rest of this crate shows it to be: one log for each
//! group, which is unavailable at times, and whose next leader starts from a snapshot and the entries behind it.
//!
//! Messages are lost, doubled and late by seconds. Migrators die, or fall silent and go on beside their successors. Clerks
//! have wrong clocks, and groups may have room for few sessions. Then the faults end, and all moves must finish while the
//! clerks still write.

mod actors;
mod network;
mod oracle;
mod replica;
mod world;

pub use oracle::Counts;

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs `seeds`; with `prints`, shows every call and fault. An error has the first seed that fails, and the invariant
/// that it breaks.
pub fn run_seeds(seeds: Range<u64>, prints: bool) -> Result<Counts, (u64, String)> {
    let mut counts = Counts::default();
    for seed in seeds {
        let run = AssertUnwindSafe(|| world::World::new(seed, prints, &mut counts).run());
        catch_unwind(run)
            .unwrap_or_else(|_| Err("a panic".to_owned()))
            .map_err(|what| (seed, what))?;
    }
    Ok(counts)
}

/// The name of each mistake of moves, with the first of so many `seeds` that fails with it and holds without.
#[cfg(feature = "mistakes")]
pub fn museum(seeds: u64) -> Vec<(String, Option<(u64, String)>)> {
    use oarlock_shards::Mistake;
    let visit = |mistake: &Mistake| {
        Mistake::make(Some(*mistake));
        let found = run_seeds(1..seeds + 1, false).err();
        Mistake::make(None);
        (
            format!("{mistake:?}"),
            found.filter(|(seed, _)| run_seeds(*seed..seed + 1, false).is_ok()),
        )
    };
    Mistake::ALL.iter().map(visit).collect()
}

/// Without the feature `mistakes` there are none.
#[cfg(not(feature = "mistakes"))]
pub fn museum(_seeds: u64) -> Vec<(String, Option<(u64, String)>)> {
    Vec::new()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_invariant_of_moves_holds() {
        let counts = run_seeds(1..201, false).unwrap_or_else(|(seed, what)| {
            panic!("{what}; replay with `oarlock-sim shards --from {seed} --seeds 1 --show`")
        });
        // A simulation in which these never happen would prove nothing.
        for rare in [
            "writes repeated at another group",
            "releases with a backlog",
            "steps of deposed migrators",
            "results unknown after an eviction",
        ] {
            assert!(counts.0.contains_key(rare), "no {rare}:\n{counts}");
        }
    }

    #[test]
    fn a_seed_of_moves_is_the_same_run_each_time() {
        assert_eq!(run_seeds(1..6, false), run_seeds(1..6, false));
    }
}
