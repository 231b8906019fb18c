//! A job scheduler with leases, as a state machine with optional bugs. The tester can detect these bugs only with a
//! fake clock or a large state.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use oarlock_raft::{EntryId, RestoreError, StateMachine};
use oarlock_rpc::codec::{self, Wire};
use oarlock_tester::{Problem, Rng, Tester};
use serde::{Deserialize, Serialize};

const LEASE_MS: u64 = 300_000;
const FINISHED_MAX: usize = 100;

/// A process-wide metric that all copies of the scheduler update. If a fake clock made one copy panic while it holds
/// this lock, the lock would be poisoned for all copies.
static IDLE: Mutex<Duration> = Mutex::new(Duration::ZERO);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Mistake {
    #[default]
    None,
    ComparesLeaseWithWallClock,
    RestoresOnlyLiveLeases,
    SweepsForFiveMilliseconds,
    EndsLeasesAfterIdleTime,
    SavesFirstSliceOnly,
    RoundsDeadlines,
    SavesLeasesInHashOrder,
}

#[derive(Debug, Serialize, Deserialize)]
enum Order {
    Claim { job: u8, now_ms: u64 },
    Finish { job: u8 },
    Sweep { now_ms: u64 },
}

impl Wire for Order {}

#[derive(Serialize, Deserialize)]
struct Saved {
    deadlines_ms: Vec<(u8, u64)>,
    finished: Vec<u8>,
}

impl Wire for Saved {}

/// Not part of the replicated state. It differs between correct copies, so no failure message may show it.
#[derive(Debug)]
struct Statistics {
    label: &'static str,
    applied: u64,
    #[expect(dead_code, reason = "only `Debug` shows it")]
    opened_at: SystemTime,
    applied_at: SystemTime,
    busy: Duration,
}

#[derive(Debug)]
struct Scheduler {
    statistics: Statistics,
    deadlines_ms: BTreeMap<u8, u64>,
    finished: VecDeque<u8>,
    mistake: Mistake,
    ordered_at: Option<Instant>,
}

fn wall_clock_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
}

/// The commands carry times from `start_ms` on.
fn tester(mistake: Mistake, start_ms: u64) -> Tester<Scheduler> {
    let new = move || Scheduler {
        statistics: Statistics {
            label: "a \"label\", with {",
            applied: 0,
            opened_at: SystemTime::now(),
            applied_at: SystemTime::now(),
            busy: Duration::ZERO,
        },
        deadlines_ms: BTreeMap::new(),
        finished: VecDeque::new(),
        mistake,
        ordered_at: None,
    };
    Tester::new(new, move |random: &mut Rng| {
        let job = random.u8(..6);
        let now_ms = start_ms + random.u64(..2 * LEASE_MS);
        match random.u8(..5) {
            0..2 => Order::Claim { job, now_ms },
            2..4 => Order::Finish { job },
            _ => Order::Sweep { now_ms },
        }
    })
}

impl Scheduler {
    fn carry_out(&mut self, order: Order) -> bool {
        if self.mistake == Mistake::EndsLeasesAfterIdleTime
            && self
                .ordered_at
                .replace(Instant::now())
                .is_some_and(|at| at.elapsed() > Duration::from_millis(LEASE_MS))
        {
            self.deadlines_ms.clear();
        }

        match order {
            Order::Claim { job, now_ms } => {
                let compared_ms = match self.mistake {
                    Mistake::ComparesLeaseWithWallClock => wall_clock_ms(),
                    _ => now_ms,
                };
                let is_free = self.deadlines_ms.get(&job).is_none_or(|due| *due <= compared_ms);
                if is_free {
                    self.deadlines_ms.insert(job, now_ms + LEASE_MS);
                }
                is_free
            }
            Order::Finish { job } => {
                if self.finished.len() == FINISHED_MAX {
                    self.finished.pop_front();
                }
                self.finished.push_back(job);
                self.deadlines_ms.remove(&job).is_some()
            }
            Order::Sweep { now_ms } => {
                let began = Instant::now();
                let is_limited = self.mistake == Mistake::SweepsForFiveMilliseconds;
                let is_late = || is_limited && began.elapsed() > Duration::from_millis(5);
                self.deadlines_ms.retain(|_, due| *due > now_ms || is_late());
                true
            }
        }
    }
}

impl StateMachine for Scheduler {
    type Command = Order;
    type Output = bool;

    fn apply(&mut self, _: EntryId, order: Order) -> bool {
        let began = Instant::now();
        let output = self.carry_out(order);

        self.statistics.applied += 1;
        self.statistics.busy += began.elapsed();
        if self.mistake == Mistake::None {
            let mut idle = IDLE.lock().unwrap();
            *idle += self.statistics.applied_at.elapsed().unwrap();
            drop(idle);

            self.statistics.applied_at = SystemTime::now();
            assert!(wall_clock_ms() > LEASE_MS, "the clock is not set: {}", self.statistics.label);
        }
        output
    }

    fn snapshot(&self) -> Vec<u8> {
        let deadlines = self.deadlines_ms.iter().map(|(job, due)| (*job, *due));
        let deadlines_ms = match self.mistake {
            Mistake::RoundsDeadlines => {
                deadlines.map(|(job, due)| (job, due - due % 1000)).collect()
            }
            Mistake::SavesLeasesInHashOrder => {
                deadlines.collect::<HashMap<_, _>>().into_iter().collect()
            }
            _ => deadlines.collect(),
        };
        let finished = match self.mistake {
            Mistake::SavesFirstSliceOnly => self.finished.as_slices().0.to_vec(),
            _ => self.finished.iter().copied().collect(),
        };
        codec::encode(&Saved { deadlines_ms, finished }).unwrap()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let saved: Saved = codec::decode(snapshot)?;
        self.deadlines_ms = saved.deadlines_ms.into_iter().collect();
        if self.mistake == Mistake::RestoresOnlyLiveLeases {
            self.deadlines_ms.retain(|_, due| *due > wall_clock_ms());
        }
        self.finished = VecDeque::with_capacity(FINISHED_MAX);
        self.finished.extend(saved.finished);
        Ok(())
    }
}

#[track_caller]
fn assert_found(tester: Tester<Scheduler>, problem: Problem, words: &str) {
    let began = Instant::now();
    let failure = tester.check().expect_err(words);
    let text = failure.to_string();
    println!("after {:?}: {text}\n", began.elapsed());
    assert!(failure.problem() == problem && text.contains(words), "{text}");
    assert!(!text.to_lowercase().contains("statistics"), "{text}");
}

#[test]
fn a_scheduler_that_only_measures_itself_passes() {
    let runs = std::env::var("OARLOCK_RUNS").map_or(5, |runs| runs.parse().unwrap());
    let tester = tester(Mistake::None, wall_clock_ms()).query(|it| it.deadlines_ms.clone());
    tester.seeds(1..=runs).run();
}

#[test]
#[cfg(all(target_os = "linux", target_env = "gnu", target_pointer_width = "64"))]
fn a_state_machine_that_reads_a_clock_is_detected() {
    let now_ms = wall_clock_ms();
    for (mistake, start_ms, words) in [
        (Mistake::ComparesLeaseWithWallClock, now_ms, "ten years ahead"),
        (Mistake::ComparesLeaseWithWallClock, 0, "shows 1970"),
        (Mistake::RestoresOnlyLiveLeases, now_ms, "field: deadlines_ms"),
        (Mistake::EndsLeasesAfterIdleTime, now_ms, "a day passes"),
        // A real stall may come first, and has another headline.
        (Mistake::SweepsForFiveMilliseconds, now_ms, "The replicas differ"),
    ] {
        assert_found(tester(mistake, start_ms), Problem::ReplicasDiffer, words);
    }
}

#[test]
#[cfg(all(target_os = "linux", target_env = "gnu", target_pointer_width = "64"))]
fn an_immutable_static_keeps_the_real_clock_function() {
    type ClockGettime = unsafe extern "C" fn(libc::clockid_t, *mut libc::timespec) -> libc::c_int;
    static KEPT: ClockGettime = libc::clock_gettime;

    let summary = tester(Mistake::None, 0).seeds(1..=1).check().unwrap();
    assert!(summary.has_false_clocks);

    // Get the address through a closure, so that the global offset table is read now, after the tester has patched it.
    // The compiler could otherwise read the table earlier.
    let redirected: fn() -> ClockGettime = std::hint::black_box(|| libc::clock_gettime);
    assert_ne!(*std::hint::black_box(&KEPT) as usize, redirected() as usize);
}

#[test]
fn a_snapshot_that_loses_a_part_of_a_large_state_is_found() {
    let tester = tester(Mistake::SavesFirstSliceOnly, 0).seeds(1..=1);
    assert_found(tester, Problem::WrongSnapshot, "field: finished");
}

#[test]
fn a_snapshot_that_rounds_is_blamed_for_the_wrong_read() {
    let tester = tester(Mistake::RoundsDeadlines, 0).query(|it| it.deadlines_ms.clone());
    assert_found(tester, Problem::WrongSnapshot, "000}\n  expected: {");
}

#[test]
fn bytes_are_shown_if_no_field_explains_the_difference() {
    let tester = tester(Mistake::SavesLeasesInHashOrder, 0);
    assert_found(tester, Problem::ReplicasDiffer, "The bytes of the snapshots");
}
