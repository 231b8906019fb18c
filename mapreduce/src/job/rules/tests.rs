//! Tests of the rules in virtual time: scripted scenarios, and a seeded simulation in which workers are
//! slow, die, and lose files and replies.

use std::collections::{BTreeMap, BTreeSet};

use oarlock_rpc::codec;

use super::TaskId::{Map, Reduce};
use super::*;

const DEADLINE: Millis = 10_000;

fn plan(maps: u32, reduces: u32) -> Plan {
    Plan { maps, reduces, deadline: DEADLINE, failures_max: 3, fingerprint: 0 }
}

fn worker(process: u64) -> WorkerId {
    WorkerId { process, slot: 0 }
}

/// A job whose workers 1 and 2 serve their own files.
fn job(maps: u32, reduces: u32) -> Job {
    let mut job = Job::new(plan(maps, reduces));
    for process in [1, 2] {
        let name = format!("m{process}");
        let address = Some(format!("m{process}:1"));
        job.step(Event::Joined { process, name, address }, 0);
    }
    job
}

#[test]
fn a_slow_task_gets_a_backup_attempt_and_counts_once() {
    let mut job = job(1, 1);
    assert_eq!(job.step(Event::Asks(worker(1)), 0), Order::Do(Map(0), 0));
    assert_eq!(job.step(Event::Asks(worker(2)), DEADLINE - 1), Order::Wait);
    assert_eq!((job.startable(DEADLINE - 1), job.next_due()), (0, Some(DEADLINE)));
    assert_eq!(job.startable(DEADLINE), 1);
    assert_eq!(job.step(Event::Asks(worker(2)), DEADLINE), Order::Do(Map(0), 1));
    job.step(Event::Done(worker(1), Map(0), 0), DEADLINE + 1);
    job.step(Event::Done(worker(2), Map(0), 1), DEADLINE + 2);
    assert_eq!(job.maps()[0].done(), Some(0));
    assert_eq!(job.maps()[0].attempts[1].outcome, AttemptState::Late);
}

#[test]
fn a_lost_assignment_is_repeated() {
    let mut job = job(2, 1);
    assert_eq!(job.step(Event::Asks(worker(1)), 0), Order::Do(Map(0), 0));
    assert_eq!(job.step(Event::Asks(worker(1)), 5), Order::Do(Map(0), 0));
    assert_eq!(job.maps()[0].attempts.len(), 1);
}

#[test]
fn only_the_tasks_of_a_lost_worker_run_again() {
    let mut job = job(3, 2);
    for (process, nth) in [(1, 0), (2, 1), (1, 2)] {
        job.step(Event::Asks(worker(process)), 0);
        job.step(Event::Done(worker(process), Map(nth), 0), 1);
    }
    assert_eq!(job.step(Event::Asks(worker(1)), 2), Order::Do(Reduce(0), 0));
    assert_eq!(job.step(Event::Asks(worker(2)), 2), Order::Do(Reduce(1), 0));
    job.step(Event::Gone(1), 3);
    job.step(Event::Missed(worker(2), Reduce(1), 0, 1), 4);
    let done = |job: &Job| job.maps().iter().map(Task::done).collect::<Vec<_>>();
    assert_eq!(done(&job), [None, Some(0), None]);
    assert_eq!(job.reduces()[1].failures(), 0, "a lost worker is no failure of the task");
    assert_eq!(job.step(Event::Asks(worker(2)), 5), Order::Do(Map(0), 1));
}

#[test]
fn workers_that_cannot_reach_each_other_fail_the_job_and_are_named() {
    let mut job = job(1, 1);
    for nth in 0..3 {
        assert_eq!(job.step(Event::Asks(worker(1)), 0), Order::Do(Map(0), nth));
        job.step(Event::Done(worker(1), Map(0), nth), 0);
        assert_eq!(job.step(Event::Asks(worker(2)), 0), Order::Do(Reduce(0), nth));
        job.step(Event::Missed(worker(2), Reduce(0), nth, 1), 0);
    }
    let Some(End::Failed { task: Reduce(0), reason }) = job.end() else { panic!("{job:?}") };
    assert!(reason.contains("m2 cannot fetch files from the one on m1 (m1:1)"), "{reason}");
}

#[test]
fn the_third_failure_of_one_task_ends_the_job() {
    let mut job = job(2, 1);
    for nth in 0..3 {
        assert_eq!(job.end(), None);
        assert_eq!(job.step(Event::Asks(worker(1)), 0), Order::Do(Map(0), nth));
        job.step(Event::Failed(worker(1), Map(0), nth, format!("bad {nth}")), 0);
    }
    let end = End::Failed { task: Map(0), reason: "bad 2".to_owned() };
    assert_eq!(job.step(Event::Asks(worker(2)), 0), Order::Leave(end));
}

/// A worker of the simulation.
#[derive(Default)]
struct SimulatedWorker {
    /// The task and attempt that the worker runs, and when it will finish.
    busy: Option<(TaskId, u32, Millis)>,
}

/// Runs one job to its end, under the schedule that `seed` determines.
fn play(seed: u64) {
    let mut random = fastrand::Rng::with_seed(seed);
    let maps = random.u32(1..12);
    let reduces = random.u32(1..6);
    let mut job = Job::new(plan(maps, reduces));
    let mut workers: BTreeMap<u64, SimulatedWorker> = BTreeMap::new();
    let mut next_process = 1;
    // The processes whose files can be fetched.
    let mut alive = BTreeSet::new();
    let mut now = 0;
    while job.end().is_none() {
        assert!(now < 3_600_000, "seed {seed}: no end after an hour: {job:#?}");
        now += random.u64(1..200);
        while workers.len() < 3 {
            let process = next_process;
            let address = Some(format!("m{process}:1"));
            job.step(Event::Joined { process, name: String::new(), address }, now);
            workers.insert(process, SimulatedWorker::default());
            alive.insert(process);
            next_process += 1;
        }
        if random.u32(0..20) == 0 {
            // A new leader restores the state from a snapshot.
            job = codec::decode(&codec::encode(&job).unwrap()).unwrap();
        }
        let process = *random.choice(workers.keys().collect::<Vec<_>>()).unwrap();
        if now < 600_000 && random.u32(0..60) == 0 {
            workers.remove(&process);
            alive.remove(&process);
            job.step(Event::Gone(process), now);
            continue;
        }
        step(&mut job, workers.get_mut(&process).unwrap(), process, &alive, now, &mut random);
        if job.is_worked_off() {
            let done = job.reduces().iter();
            let places = done.map(|task| task.attempts[task.done().unwrap() as usize].worker);
            match places.map(|worker| worker.process).find(|process| !alive.contains(process)) {
                Some(missed) => _ = job.step(Event::OutputMissed(missed), now),
                None => _ = job.step(Event::Collected { by: 1 }, now),
            }
        }
    }
    assert_eq!(job.end(), Some(&End::Done { by: 1 }), "seed {seed}");
    check_attempts(&job, seed);
}

/// Lets one worker ask for a task, or report on the one that it has finished.
fn step(
    job: &mut Job,
    simulated: &mut SimulatedWorker,
    process: u64,
    alive: &BTreeSet<u64>,
    now: Millis,
    random: &mut fastrand::Rng,
) {
    let me = worker(process);
    let Some((task, nth, until)) = simulated.busy else {
        let expected = job.startable(now) > 0 || job.is_busy(me);
        match job.step(Event::Asks(me), now) {
            Order::Do(task, nth) => {
                assert!(expected, "`startable` did not foresee this assignment");
                // One assignment in ten is lost on its way.
                if random.u32(0..10) > 0 {
                    let took = if random.u32(0..8) == 0 { 60_000 } else { random.u64(100..3000) };
                    simulated.busy = Some((task, nth, now + took));
                }
            }
            Order::Wait | Order::Leave(_) => {}
        }
        return;
    };
    if now < until {
        return;
    }
    simulated.busy = None;
    if let Reduce(_) = task {
        let places = job
            .maps()
            .iter()
            .filter_map(|map| Some(map.attempts[map.done()? as usize].worker.process));
        let missed = places.into_iter().find(|place| !alive.contains(place));
        if let Some(missed) = missed {
            job.step(Event::Missed(me, task, nth, missed), now);
            return;
        }
    }
    job.step(Event::Done(me, task, nth), now);
}

/// Checks that at most one attempt at each task counts, and that a task ran again only because the
/// previous attempt was slow or had been given up.
fn check_attempts(job: &Job, seed: u64) {
    for (id, task) in job.tasks() {
        let done = task.attempts.iter().filter(|a| a.outcome == AttemptState::Done).count();
        assert!(done <= 1, "seed {seed}: {id} counts {done} times");
        for [before, after] in task.attempts.array_windows() {
            let is_overdue = after.began >= before.began + DEADLINE;
            let had_ended = before.ended.is_some_and(|ended| ended <= after.began);
            let was_given_up = had_ended && before.outcome != AttemptState::Done;
            assert!(is_overdue || was_given_up, "seed {seed}: {id}: {before:?} {after:?}");
        }
    }
}

#[test]
fn jobs_finish_although_workers_are_slow_and_die() {
    for seed in 0..500 {
        play(seed);
    }
}
