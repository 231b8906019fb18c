//! Runs a sample of seeds of each simulation. The tests check that all invariants are exercised and
//! hold, and that runs are reproducible.

use std::ops::Range;
use std::path::PathBuf;
use std::process::Command;

use oarlock_simulation::{
    Campaign, Counter, Counters, FailedRun, Invariant, KnownBug, Mutant, RunOptions, ServiceMutant,
    Subject, run_seed, run_seeds,
};

const THREADS: usize = 2;

/// The number of seeds that `OARLOCK_SIM_SEEDS` asks for, or else `default`.
fn seed_count(default: u64) -> u64 {
    std::env::var("OARLOCK_SIM_SEEDS")
        .map_or(default, |count| count.parse().expect("OARLOCK_SIM_SEEDS is a number"))
}

fn with_features(names: &str) -> RunOptions {
    RunOptions { features: Some(names.parse().unwrap()), ..RunOptions::new(Subject::Nodes) }
}

/// Runs `seeds`. None may fail, except because of a known bug.
fn run_passing_seeds(seeds: Range<u64>, options: RunOptions) -> Campaign {
    let flags = match (options.subject, options.features) {
        (Subject::Cluster, _) => String::new(),
        (Subject::Upgrade, _) => " --upgrade".to_owned(),
        (Subject::Placement, _) => " --placement".to_owned(),
        (Subject::Nodes, None) => " --nodes".to_owned(),
        (Subject::Nodes, Some(features)) => format!(" --nodes --features={features}"),
    };
    let campaign = run_seeds(seeds, options, THREADS, |campaign, _| campaign.failures.len() < 5);

    let describe = |failed: &FailedRun| {
        let replay = format!("cargo run -p oarlock-simulation -- replay {}{flags}", failed.seed);
        format!("{:?}\nreplay with `{replay}`", failed.violations)
    };
    let failures: Vec<String> = campaign.failures.iter().map(describe).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    campaign
}

/// Runs [`seed_count`] seeds. All must pass, and every invariant that is specific to `subject` must
/// have been checked.
fn run_clean_seeds(subject: Subject, default_count: u64) -> Counters {
    run_clean_seeds_until(subject, default_count, &[])
}

/// Like [`run_clean_seeds`], and each of the `rare` events must happen too.
fn run_clean_seeds_until(subject: Subject, default_count: u64, rare: &[Counter]) -> Counters {
    let count = seed_count(default_count);
    let run = |seeds| run_passing_seeds(seeds, RunOptions::new(subject));
    let campaign = run(1..count + 1);

    // The upgrade simulation also checks the cluster's invariants, but runs too few seeds to reach
    // the rare ones. The cluster's own test covers those.
    let shared = if subject == Subject::Upgrade { Subject::Cluster.invariants() } else { &[] };
    let mut unchecked = subject.invariants().to_vec();
    unchecked.retain(|it| !shared.contains(it) && campaign.checks.of(*it) == 0);

    let mut unseen = rare.to_vec();
    unseen.retain(|it| campaign.counters.get(*it) == 0);

    // Run additional seeds while an invariant or event has not been reached. Any code change alters what each seed
    // does, so a rare case may move beyond the default number of seeds.
    let mut further = (count + 1..8 * count).step_by(THREADS);
    while !unchecked.is_empty() || !unseen.is_empty() {
        let first =
            further.next().unwrap_or_else(|| panic!("never seen: {unchecked:?}, {unseen:?}"));
        let later = run(first..first + THREADS as u64);
        unchecked.retain(|it| later.checks.of(*it) == 0);
        unseen.retain(|it| later.counters.get(*it) == 0);
    }
    println!("{}", campaign.counters);
    campaign.counters
}

fn simulator() -> PathBuf {
    std::env::var_os("CARGO_BIN_EXE_oarlock-sim").expect("cargo runs this test").into()
}

/// Asserts that each of `events` has happened more than `limit` times. A simulation in which the rare events never
/// happen would prove nothing.
#[track_caller]
fn assert_more_than(limit: u64, counters: &Counters, events: &[Counter]) {
    for &event in events {
        assert!(counters.get(event) > limit, "at most {limit} of {event:?}:\n{counters}");
    }
}

#[test]
fn every_invariant_of_a_cluster_holds_under_faults() {
    let counters = run_clean_seeds(Subject::Cluster, 100);
    let seeds = counters.get(Counter::Seeds);

    let rare = [
        Counter::PowerCuts,
        Counter::TornWrites,
        Counter::DiskErrors,
        Counter::Duplicates,
        Counter::SnapshotsInstalled,
        Counter::SnapshotsPublished,
        Counter::LocksExpired,
        Counter::LocksReleased,
        Counter::ClockJumps,
        Counter::FollowerReads,
    ];
    assert_more_than(0, &counters, &rare);

    let changes = [
        Counter::Changes,
        Counter::ChangesRefused,
        Counter::ChangesAbandoned,
        Counter::PeersRemoved,
    ];
    assert_more_than(seeds / 10, &counters, &changes);
    assert_more_than(seeds, &counters, &[Counter::Elections]);

    // Some snapshots are superseded before they are published.
    let published = counters.get(Counter::SnapshotsPublished);
    assert_more_than(published, &counters, &[Counter::SnapshotsFrozen]);
}

#[test]
fn every_invariant_holds_during_an_upgrade() {
    let counters = run_clean_seeds(Subject::Upgrade, 20);
    let events = [
        Counter::NodesUpgraded,
        Counter::NodesSetBack,
        Counter::ProbesAtLevelOne,
        Counter::ProbesAbove,
        Counter::Batches,
        Counter::JobsConfirmed,
        Counter::JobsReturned,
        Counter::CollectionsExpired,
        Counter::WaitersWoken,
        Counter::WaitersServed,
    ];
    assert_more_than(0, &counters, &events);
}

#[test]
fn every_change_completes_and_no_data_is_lost_while_nodes_join_and_leave() {
    let counters = run_clean_seeds_until(
        Subject::Placement,
        60,
        &[Counter::ForcedReleases, Counter::DeposedMigratorSteps],
    );
    let events = [
        Counter::FoldersLost,
        Counter::DirectoriesLost,
        Counter::NodesVanished,
        Counter::NodesDrained,
        Counter::BootstrapsRepeated,
        Counter::ReplicasAdded,
        Counter::SlotsReturned,
        Counter::MajoritiesLost,
        Counter::WritesRepeatedElsewhere,
        Counter::MigratorsRestarted,
        Counter::ResultsUnknown,
    ];
    assert_more_than(0, &counters, &events);

    let for_queues = [
        Counter::QueuesMoved,
        Counter::JobsConfirmed,
        Counter::JobsReturned,
        Counter::CollectionsExpired,
    ];
    assert_more_than(10, &counters, &for_queues);

    // Most runs must keep their majorities, so that they reach the liveness checks.
    let lost = counters.get(Counter::MajoritiesLost);
    assert_more_than(4 * lost, &counters, &[Counter::Seeds]);
}

#[test]
fn every_invariant_of_whole_nodes_holds_with_random_features() {
    let campaign = run_passing_seeds(1..seed_count(10) + 1, RunOptions::new(Subject::Nodes));
    assert_more_than(0, &campaign.counters, &[Counter::Seeds]);
}

/// This test uses chosen combinations of features. Some invariants are checked only when a specific workload meets a
/// specific fault, and random seeds would need minutes to reach those.
#[test]
fn every_invariant_of_whole_nodes_is_checked_and_holds() {
    const SEEDS_MAX: u64 = 20;
    let runs = [
        (Invariant::GroupsFailAlone, "registers,transactions,groups,cut-link"),
        (Invariant::SlotsMovePastOneCutLink, "streams,list-moves,lock-renewal,cut-link-under-move"),
        (Invariant::StalledNodesTurnClientsAway, "probes,ballast,jobs,users,full-disk"),
        (Invariant::PausedNodesDropWrites, "late-writes,client-kills,pause"),
        (Invariant::NoWriteLandsLate, "late-writes,locks,isolation"),
        (Invariant::LongRepliesOutlastLeaders, "long-replies,stop"),
        (Invariant::GatewaysHideFaults, "caches,counters,messages,idle-waiters,gateways,isolation"),
        (Invariant::RestoresAreOfTheirMoment, "backups,restores,bucket-outage"),
        (Invariant::SettingsHoldEverywhere, "eviction,expiry,full-store,settings,large-reads"),
    ];

    let mut unchecked = Subject::Nodes.invariants().to_vec();
    for (invariant, features) in runs {
        let checks = (1..=SEEDS_MAX)
            .map(|seed| run_passing_seeds(seed..seed + 1, with_features(features)).checks)
            .find(|checks| checks.of(invariant) > 0)
            .unwrap_or_else(|| panic!("{features} never checks {invariant:?}"));
        unchecked.retain(|&other| checks.of(other) == 0);
    }
    assert_eq!(unchecked, []);
}

#[test]
fn every_invariant_of_the_disaster_recovery_drills_is_checked_and_holds() {
    let runs = [
        "promotion,bucket-outage,kill",
        "wiped-cluster,lagging-listings",
        "clocks-ahead,groups,cut-link",
    ];

    let mut unchecked = Invariant::OF_DRILLS.to_vec();
    for features in runs {
        let checks = run_passing_seeds(1..2, with_features(features)).checks;
        unchecked.retain(|&invariant| checks.of(invariant) == 0);
    }
    assert_eq!(unchecked, []);
}

/// Regression tests. Each run has a combination of features with which the simulation has found a
/// bug.
#[test]
fn the_runs_that_have_found_bugs_pass() {
    let runs = [
        (5, "counters,large-messages,gateways,slow-client-links"),
        (1, "late-writes,long-scripts"),
        (1, "caches,permissions,gateways"),
        (16, "large-reads,many-gateways,slow-client-links,small-memory"),
        (17, "large-writes,pause,many-gateways"),
        (2, "large-writes,slow-node-links"),
        (2, "users,cut-link,gateways,groups"),
        (1, "settings,cut-link,gateways,groups"),
        (10, "large-messages,messages,slow-node-links"),
        (
            20672,
            "large-messages,messages,new-channels,caches,idle-waiters,gateways,groups,limited-replicas,member-list,\
             more-nodes,slow-node-links,small-memory",
        ),
        (
            324_285_933,
            "ballast,caches,expiry,large-reads,large-writes,long-scripts,restores,settings,transactions,bucket-outage,\
             cut-link,empty-directory,full-disk,isolation,bucket,gateways,member-list,only-gateways,slow-node-links,\
             small-memory,small-socket-buffers,wrong-clock-at-start",
        ),
        (
            507_254_678,
            "ballast,full-store,large-messages,large-writes,lock-renewal,registers,streams,cut-link,empty-directory,\
             gateways,groups,many-gateways,member-list,slow-client-links",
        ),
        (
            319_529_243,
            "caches,full-store,jobs,lock-renewal,long-scripts,new-channels,permissions,registers,restores,streams,\
             transactions,users,gateways,groups,limited-replicas,more-nodes,small-memory",
        ),
        (
            916_557_539,
            "ballast,long-scripts,transactions,users,gateways,groups,limited-replicas,member-list,more-nodes,\
             slow-client-links",
        ),
        (
            423_058_168,
            "ballast,caches,large-reads,list-moves,locks,long-replies,restores,transactions,users,bucket-outage,cut-link,\
             cut-link-under-removal,empty-directory,isolation,removed-guest,slow-disk,stop,bucket,gateways,groups,\
             many-gateways,member-list,small-socket-buffers",
        ),
        (
            592_389_459,
            "ballast,group-changes,large-messages,large-reads,large-writes,lock-renewal,locks,messages,new-channels,\
             permissions,restores,transactions,gateways,groups,limited-replicas,more-nodes,only-gateways,\
             overlapping-faults,slow-client-links",
        ),
        (
            515_146_905,
            "full-store,group-changes,idle-waiters,jobs,large-messages,late-writes,lock-renewal,long-scripts,messages,\
             new-channels,restores,users,confirm-by-next-command,groups,overlapping-faults,small-socket-buffers,\
             wrong-clock-at-start",
        ),
    ];
    for (seed, features) in runs {
        run_passing_seeds(seed..seed + 1, with_features(features));
    }
}

/// Checks that each bug in the list of known bugs still occurs. A fixed bug must be removed from the list, because its
/// entry would hide other bugs.
#[test]
fn each_known_bug_is_found() {
    // The number of seeds to try for each known bug. Any code change alters what a seed does, so the seed in the bug's
    // example may no longer hit the bug.
    const SEEDS_MAX: u64 = 40;

    for bug in KnownBug::ALL {
        let (first_seed, features) = bug.example;
        let options = with_features(features);
        let has_bug = |seed| {
            let violations = run_seed(seed, options).err().map(|failed| failed.violations);
            violations.into_iter().flatten().any(|violation| violation.known_bug == Some(bug))
        };
        assert!(
            (first_seed..first_seed + SEEDS_MAX).any(has_bug),
            "if it is fixed, remove {bug:?}"
        );
    }
}

#[test]
fn a_seed_produces_the_same_run_in_every_process() {
    let seeds = [1, 2, 3, 4, 5, 60, 700];
    let features = "caches,jobs,large-writes,restores,kill,bucket,gateways";
    let runs = [
        (RunOptions::new(Subject::Cluster), &[][..], &seeds[..]),
        (RunOptions::new(Subject::Placement), &["--placement"], &seeds[..2]),
        (RunOptions::new(Subject::Placement), &["--shards"], &seeds[2..3]),
        (with_features(features), &["--nodes", "--features", features], &seeds[..1]),
    ];
    for (options, flags, seeds) in runs {
        let subject = options.subject;
        for &seed in seeds {
            // Earlier runs on the same thread must make no difference either.
            let first = run_seed(seed, options).unwrap();
            let second = run_seed(seed, options).unwrap();
            assert_eq!(first, second, "{subject:?}, seed {seed}");

            let replay = Command::new(simulator())
                .args(["replay", &seed.to_string()])
                .args(flags)
                .output()
                .unwrap();
            let output = String::from_utf8(replay.stdout).unwrap();
            let expected = format!("trace {:016x}", first.fingerprint);
            assert_eq!(output.lines().last(), Some(&*expected), "{subject:?}, seed {seed}");
        }
    }
}

#[test]
fn a_rollback_check_may_end_in_the_step_that_handles_a_pre_vote() {
    run_seed(101_107, RunOptions::new(Subject::Cluster)).unwrap();
}

#[test]
fn a_seed_that_fails_fails_again_in_the_same_way() {
    let options = RunOptions::with_mutant(Mutant::Service(ServiceMutant::AppliesDuplicates));
    let failure_of = |seed| run_seed(seed, options).err();
    let failure = (1..100).find_map(failure_of).expect("a seed finds the mutant");
    assert_eq!(failure_of(failure.seed), Some(failure));
}

#[test]
fn the_mutants_of_storage_and_the_service_are_found() {
    for mutant in ServiceMutant::ALL {
        let options = RunOptions::with_mutant(Mutant::Service(mutant));
        let campaign = run_seeds(1..301, options, THREADS, |_, failed| failed.is_none());
        assert!(!campaign.failures.is_empty(), "{mutant:?} is not found");
    }
}
