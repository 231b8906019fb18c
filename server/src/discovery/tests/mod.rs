//! Tests of the rules: scenes that chance seldom brings about, and a seeded model.

mod model;

use std::collections::{BTreeMap, BTreeSet};

use self::model::{REMOVE_AFTER, address, seat};
use super::leader::{Decision, Seat, Situation};
use super::report::{Answers, Place, Plan, Report, Rulings, Standing};
use super::rules::{Circumstances, Obstacle, Step, Verdict, stays_out, step_of_empty, verdict_on};

/// A plan of these machines, each with the directory of its number.
fn plan(ballot: u64, machines: &[usize]) -> Plan {
    Plan { ballot, founders: machines.iter().map(|&at| (address(at), at as u64)).collect() }
}

/// The report of a machine that lists the first three.
fn report(at: usize, agreed: &[&Plan], founded: Option<&Plan>) -> Report {
    let directory = at as u64;
    let agreed = agreed.iter().copied().cloned().collect();
    let place = founded.and_then(|plan| plan.place_of(directory));
    let standing = Standing { directory, agreed, place, ..Standing::default() };
    let listed = Some((0..3).map(address).collect());
    Report { standing, address: address(at), listed, expect: 3, ..Report::default() }
}

fn answers(reports: &[Report]) -> Answers {
    reports.iter().map(|report| (report.address.clone(), report.clone())).collect()
}

/// The step of the first of `reports`.
fn step(reports: &[Report]) -> Step {
    let circumstances = Circumstances { may_bootstrap: true, is_plan_overdue: true };
    step_of_empty(&reports[0], &answers(reports), circumstances)
}

#[test]
fn a_directory_never_goes_back_to_an_earlier_ballot() {
    let [first, second] = [plan(1, &[0, 1, 2]), plan(2, &[0, 1, 3])];
    let [one, two] = [1, 2].map(|at| report(at, &[&first], None));
    assert_eq!(
        step(&[report(0, &[&first, &second], None), one, two]),
        Step::Agree(plan(3, &[0, 1, 2]))
    );
}

#[test]
fn an_earlier_plan_is_founded_only_behind_a_witness() {
    let [first, with, without] = [plan(1, &[0, 1, 2]), plan(2, &[0, 1, 2, 3]), plan(2, &[0, 1, 3])];
    let founder = report(2, &[&first], Some(&first));
    let follower = report(2, &[&first, &with], Some(&first));

    let place = first.place_of(0).unwrap();
    assert_eq!(step(&[report(0, &[&first, &with], None), founder.clone()]), Step::Take(place));
    assert_eq!(step(&[report(0, &[&first, &with], None), follower]), Step::Want(place.cluster));
    assert_eq!(step(&[report(0, &[&first, &without], None), founder]), Step::Want(place.cluster));
}

#[test]
fn only_the_founder_of_the_earlier_plan_gives_up() {
    let [first, second] = [plan(1, &[0, 1, 2]), plan(2, &[0, 1, 3])];
    let both = [report(2, &[&first], Some(&first)), report(0, &[&first, &second], Some(&second))];
    assert_eq!(verdict_on(&both[0], &answers(&both)), Some(Verdict::Void));
    assert_eq!(verdict_on(&both[1], &answers(&both)), None);
}

#[test]
fn a_node_that_has_seen_a_cluster_ends_the_bootstrap() {
    let mut reports = [0, 1, 2].map(|at| report(at, &[], None));
    assert_eq!(step(&reports), Step::Agree(plan(1, &[0, 1, 2])));
    reports[2].standing.wants = Some(7);
    assert_eq!(step(&reports), Step::Wait(Obstacle::KnowsCluster(address(2))));

    let agreed = plan(1, &[0, 1, 2]);
    let mut reports = [0, 1, 2].map(|at| report(at, &[&agreed], None));
    assert_eq!(step(&reports), Step::Take(agreed.place_of(0).unwrap()));
    reports[2].standing.wants = Some(7);
    assert_eq!(step(&reports), Step::Wait(Obstacle::KnowsCluster(address(2))));
}

#[test]
fn a_silent_voter_stays_while_it_is_listed_or_a_look_up_fails() {
    let silent = Seat { silence: REMOVE_AFTER, ..seat(&address(3), true) };
    let mut seats: BTreeMap<_, _> = (1..).zip((0..3).map(|at| seat(&address(at), true))).collect();
    seats.insert(4, silent);

    let decide = |follower_lists: Option<usize>, expect, have_all_groups_leaders| {
        let report = |at: usize, size: Option<usize>| {
            let place = Some(Place { cluster: 7, node: at as u64 + 1 });
            let standing = Standing { place, ..Standing::default() };
            let listed = size.map(|size| (0..size).map(address).collect());
            (
                address(at),
                Report { standing, address: address(at), listed, expect, ..Report::default() },
            )
        };
        let situation = Situation {
            cluster: 7,
            seats: &seats,
            retired: &BTreeSet::new(),
            numbers: &BTreeMap::new(),
            answers: &Answers::from([report(0, Some(1)), report(1, follower_lists)]),
            level: 0,
            have_all_groups_leaders,
            remove_after: REMOVE_AFTER,
        };
        situation.decide()
    };
    assert_eq!(decide(Some(3), 3, true), Some(Decision::Remove { voter: 4 }));
    assert_eq!(decide(Some(4), 3, true), None, "one member lists it");
    assert_eq!(decide(None, 3, true), None, "a look-up has failed");
    assert_eq!(decide(Some(3), 4, true), None, "four are expected");
    assert_eq!(decide(Some(3), 3, false), None, "another group may need it");
}

#[test]
fn a_node_stops_if_most_listed_nodes_are_of_other_clusters_even_of_different_ones() {
    // Machine 0 is judged. Each listed machine is of the given cluster, and 0 means empty.
    let stops = |clusters: &[u64], expect| {
        let of_cluster = |(at, &cluster): (usize, &u64)| {
            let mut report = report(at, &[], None);
            report.standing.place = (cluster > 0).then_some(Place { cluster, node: at as u64 + 1 });
            Report { listed: Some((0..clusters.len()).map(address).collect()), expect, ..report }
        };
        let reports: Vec<_> = clusters.iter().enumerate().map(of_cluster).collect();
        matches!(verdict_on(&reports[0], &answers(&reports)), Some(Verdict::Foreign { .. }))
    };
    assert!(stops(&[7, 8, 8], 3) && stops(&[7, 8, 9], 3) && stops(&[7, 7, 8, 8, 9], 5));
    assert!(!stops(&[7, 8, 0], 3) && !stops(&[7, 7, 8], 3));
    assert!(!stops(&[7, 7, 8, 8, 8], 3), "a name has come to stand for a second cluster too");
}

#[test]
fn an_unlisted_node_takes_no_number_even_if_a_leader_has_chosen_one() {
    let place = Place { cluster: 7, node: 5 };
    let mut leader = report(0, &[], None);
    leader.standing.place = Some(Place { node: 1, ..place });
    leader.rulings = Some(Rulings { numbers: [(3, 5)].into(), ..Rulings::default() });
    let mut empty = report(3, &[], None);
    empty.standing.wants = Some(7);
    let outcome = |empty: &Report, leader: &Report| {
        let reports = [empty.clone(), leader.clone()];
        (step(&reports), stays_out(empty, &answers(&reports)))
    };
    assert_eq!(outcome(&empty, &leader), (Step::Wait(Obstacle::NotListed), true));

    empty.listed = Some((0..4).map(address).collect());
    assert_eq!(outcome(&empty, &leader), (Step::Take(place), false), "a longer fixed list");
    empty.standing.was_removed_by_hand = true;
    assert_eq!(outcome(&empty, &leader), (Step::Wait(Obstacle::Removed), true));
    leader.listed.clone_from(&empty.listed);
    assert_eq!(outcome(&empty, &leader), (Step::Take(place), false));
}

#[test]
fn a_learner_that_an_operator_has_removed_joins_again_only_if_a_member_lists_it() {
    let seats = BTreeMap::from([(1, seat(&address(0), true))]);
    let decide = |leader_lists: usize, wants| {
        let [mut leader, mut learner] = [0, 1].map(|at| report(at, &[], None));
        leader.standing.place = Some(Place { cluster: 7, node: 1 });
        leader.listed = Some((0..leader_lists).map(address).collect());
        learner.standing.place = Some(Place { cluster: 7, node: 2 });
        learner.standing.wants = wants;
        let situation = Situation {
            cluster: 7,
            seats: &seats,
            retired: &BTreeSet::new(),
            numbers: &BTreeMap::new(),
            answers: &answers(&[leader, learner]),
            level: 0,
            have_all_groups_leaders: true,
            remove_after: REMOVE_AFTER,
        };
        situation.decide()
    };
    let admit = Some(Decision::Admit { node: 2, directory: 1, address: address(1) });
    assert_eq!(decide(1, Some(7)), None, "only its own list has it");
    assert_eq!(decide(2, Some(7)), admit);
    assert_eq!(decide(1, None), admit, "an operator has made the directory with --join");
}

#[test]
fn a_new_leader_retires_no_learner_whose_number_an_empty_node_may_still_take() {
    let place = |node| Some(Place { cluster: 7, node });
    // An earlier leader has added learner 2 for the directory on machine 1.
    let decide = |learners: &[u64], numbers: &[(u64, u64)], taken: Option<Place>, silence| {
        let [mut leader, mut joiner] = [0, 1].map(|at| report(at, &[], None));
        leader.standing.place = place(1);
        joiner.standing.wants = Some(7);
        joiner.standing.place = taken;
        let learner = |&node: &u64| (node, Seat { silence, ..seat(&address(1), false) });
        let mut seats: BTreeMap<_, _> = learners.iter().map(learner).collect();
        seats.insert(1, seat(&address(0), true));
        let situation = Situation {
            cluster: 7,
            seats: &seats,
            retired: &BTreeSet::new(),
            numbers: &numbers.iter().copied().collect(),
            answers: &answers(&[leader, joiner]),
            level: 0,
            have_all_groups_leaders: true,
            remove_after: REMOVE_AFTER,
        };
        situation.decide()
    };
    let briefly = REMOVE_AFTER / 2;
    let retire = |learner| Some(Decision::Retire { learner });

    let admit = Decision::Admit { node: 3, directory: 1, address: address(1) };
    assert_eq!(decide(&[2], &[], None, briefly), Some(admit));
    assert_eq!(decide(&[2, 3], &[(1, 3)], None, briefly), None, "it may take either number");
    assert_eq!(decide(&[2, 3], &[(1, 3)], place(2), briefly), retire(3));
    assert_eq!(decide(&[2, 3], &[(1, 3)], place(3), briefly), retire(2));
    assert_eq!(decide(&[2], &[], None, REMOVE_AFTER), retire(2), "it never takes a number");
}

#[test]
fn of_three_restored_copies_the_one_that_starts_gives_way_whichever_asks_first() {
    let stopping = |starting: &[usize]| {
        let reports = [0, 1, 2].map(|at| {
            let mut report = report(at, &[], None);
            report.standing.place = Some(Place { cluster: 7 + at as u64, node: 1 });
            Report { is_starting: starting.contains(&at), ..report }
        });
        reports.each_ref().map(|own| verdict_on(own, &answers(&reports)).is_some())
    };
    assert_eq!(stopping(&[2]), [false, false, true]);
    assert_eq!(stopping(&[0, 1, 2]), [true; 3]);
}
