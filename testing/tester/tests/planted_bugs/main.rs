//! The tester detects and explains common mistakes, and lets a correct state machine pass.

mod bank;
mod on_disk;
mod recordings;
mod scheduler;

use std::time::Instant;

use bank::{Mistake, tester};
use oarlock_tester::{Problem, Reads, Retries};

#[test]
fn the_correct_bank_passes_and_is_exercised_by_faults() {
    let runs = std::env::var("OARLOCK_RUNS").map_or(100, |runs| runs.parse().unwrap());
    for (mistake, retries) in
        [(Mistake::None, Retries::Plain), (Mistake::IgnoresRequestIds, Retries::Once)]
    {
        let began = Instant::now();
        let summary = tester(mistake).retries(retries).seeds(1..=runs).check().unwrap();
        println!("{summary:?} in {:?}", began.elapsed());
        assert_eq!(summary.answers, 40 * runs);
        let counts = [summary.reads, summary.unknown_results, summary.crashes, summary.restores];
        assert!(counts.iter().all(|count| *count > runs), "{summary:?}");
    }
}

/// Covers a rare interleaving. With this seed, a new leader commits an entry while the former leader has paused
/// applying entries.
#[test]
fn a_leader_that_steps_down_applies_the_next_entry() {
    tester(Mistake::None).retries(Retries::Plain).seeds(1145..=1145).run();
}

#[test]
fn a_seed_gives_the_same_run() {
    let summary = || tester(Mistake::None).retries(Retries::Once).seeds(7..=27).check().unwrap();
    assert_eq!(summary(), summary());
}

#[test]
fn each_mistake_is_found_and_named() {
    for (mistake, problem, words) in [
        (Mistake::ChargesInHashOrder, Problem::ReplicasDiffer, "Charge)"),
        (Mistake::DatesReceiptsByTheClock, Problem::ReplicasDiffer, "gives another answer"),
        (Mistake::DatesReceiptsByItsAge, Problem::ReplicasDiffer, "gives another answer"),
        (Mistake::DrawsRandomReceipts, Problem::ReplicasDiffer, "gives another answer"),
        (Mistake::CountsReceiptsInAStatic, Problem::ReplicasDiffer, "gives another answer"),
        (Mistake::SavesNoReceiptCount, Problem::WrongSnapshot, "gives another answer"),
        (Mistake::RestoresIntoOldAccounts, Problem::WrongSnapshot, "has another state"),
        (Mistake::RestoresNoTotal, Problem::WrongSnapshot, "breaks the invariant"),
        (Mistake::RefusesEmptySnapshots, Problem::WrongSnapshot, "no accounts"),
        (Mistake::FreezesSharedState, Problem::WrongSnapshot, "has restored one"),
        (Mistake::KeepsCacheAtRestore, Problem::WrongSnapshot, "another answer to the query"),
        (Mistake::ExpectsAccountToExist, Problem::Panic, "bank.rs"),
        (Mistake::MintsByTransferToSelf, Problem::BrokenInvariant, "the accounts have"),
        (Mistake::IgnoresRequestIds, Problem::AppliedTwice, "submitted it again"),
    ] {
        let began = Instant::now();
        let failure = tester(mistake).retries(Retries::Plain).check().expect_err(words);
        println!("{mistake:?} after {:?}: {failure}\n", began.elapsed());
        assert!(failure.problem() == problem && failure.to_string().contains(words), "{mistake:?}");
    }
}

#[test]
fn a_failure_is_shrunk_and_its_seed_repeats_it() {
    let failure = tester(Mistake::MintsByTransferToSelf).check().unwrap_err();
    assert_eq!(failure.steps(), 2, "{failure}");
    let again =
        tester(Mistake::MintsByTransferToSelf).seeds(failure.seed()..=failure.seed()).check();
    assert_eq!(again.unwrap_err().to_string(), failure.to_string());
}

#[test]
fn stale_reads_are_not_linearizable() {
    let failure = tester(Mistake::None).reads(Reads::Stale).check().unwrap_err();
    assert_eq!(failure.problem(), Problem::NotLinearizable, "{failure}");
}
