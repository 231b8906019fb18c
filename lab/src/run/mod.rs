//! Runs one test with each seed that the environment asks for, and reports a failure.
//!
//! A run that fails is repeated with the same seed. If the second run differs, the code under test
//! has a source of nondeterminism that the seed does not control, and the report says so. If a run
//! passes, only its beginning is repeated, and a difference causes a warning.

mod choices;
mod files;

use std::io::{self, Write as _};
use std::sync::{Once, PoisonError, RwLock};

use self::choices::{Choices, Page};
pub(crate) use self::files::page_folder;
use self::files::write_files;
use crate::causes::explain;
use crate::mapreduce::{LabMapReduce, Programs};
use crate::record::Record;
use crate::rt::supervisor::{Outcome, supervise};
use crate::rt::world::Settings;

const DOES_NOT_REPEAT: &str = "A second run with the same seed behaved differently. The code depends on something that the \
     seed does not control: the order of a `HashMap` or `HashSet`, the standard library's clock, \
     random numbers that are not from `rt::random`, or a `static` that keeps its value.";

/// How many failing seeds a report lists.
const SEEDS_LISTED_MAX: usize = 20;

/// A lock that every test holds while it runs. A test that must run alone holds it exclusively, and
/// all other tests share it.
static PROCESS: RwLock<()> = RwLock::new(());

/// One test of a suite. `S` is what it tests, such as [`Rafts`](crate::harness::Rafts).
pub struct Test<S> {
    /// The full name: `raft_2b::rejoin_2b`.
    pub name: &'static str,
    /// The test measures real time or memory, so no other test may run at the same time.
    pub runs_alone: bool,
    /// The test's code.
    pub body: fn(S),
}

impl<S: 'static> Test<S> {
    /// Runs the test as the environment asks. `subject` creates the system under test from a seed.
    ///
    /// # Panics
    /// If a run fails. The first line of the message is the cause.
    #[track_caller]
    pub fn run(&self, subject: fn(u64) -> S) {
        let _guard = self.lock_process();
        self.run_as(&choices(), subject);
    }

    /// Like [`run`](Self::run), but in virtual time whatever the environment asks.
    #[track_caller]
    pub fn run_in_virtual_time(&self, subject: fn(u64) -> S) {
        let _guard = self.lock_process();
        self.run_as(&Choices { is_real_time: false, ..choices() }, subject);
    }

    /// Makes one run in virtual time, without any output, and returns its record.
    pub fn record(&self, subject: fn(u64) -> S, seed: u64) -> Record {
        let _guard = self.lock_process();
        let outcome = self.once(subject, Settings { seed, is_quiet: true, ..Settings::default() });
        self.record_of(seed, outcome)
    }

    /// Takes [`PROCESS`], exclusively if the test runs alone. The test must keep the returned guard
    /// while it runs.
    fn lock_process(&self) -> impl Sized + use<S> {
        let shared =
            (!self.runs_alone).then(|| PROCESS.read().unwrap_or_else(PoisonError::into_inner));
        (shared, self.runs_alone.then(|| PROCESS.write().unwrap_or_else(PoisonError::into_inner)))
    }

    #[track_caller]
    fn run_as(&self, choices: &Choices, subject: fn(u64) -> S) {
        let is_one_seed = choices.seeds.start() == choices.seeds.end();
        let mut failed_seeds = Vec::new();
        let mut shortest: Option<(u64, Outcome)> = None;
        for seed in choices.seeds.clone() {
            let outcome = self.run_and_compare(choices, subject, seed, !is_one_seed);
            let Some(failed_at) = outcome.failure.as_ref().map(|failure| failure.t) else {
                if seed == *choices.seeds.start()
                    && !self.start_is_repeatable(subject, seed, &outcome)
                {
                    self.warn_once(seed);
                }
                if choices.page == Page::Always {
                    println!("{}", write_page(&self.record_of(seed, outcome)));
                }
                continue;
            };
            failed_seeds.push(seed);
            let earliest = shortest.as_ref().and_then(|(_, outcome)| outcome.failure.as_ref());
            if earliest.is_none_or(|earliest| failed_at < earliest.t) {
                shortest = Some((seed, outcome));
            }
        }

        let Some((seed, outcome)) = shortest else {
            if !is_one_seed {
                println!("{}: all seeds of {:?} passed", self.name, choices.seeds);
            }
            return;
        };
        let record = self.record_of(seed, outcome);
        let mut lines: Vec<_> =
            record.failure.iter().map(|failure| failure.message.clone()).collect();
        if !is_one_seed {
            let count = failed_seeds.len();
            failed_seeds.truncate(SEEDS_LISTED_MAX);
            lines.push(format!(
                "{count} of the seeds {:?} failed, first {failed_seeds:?}; {seed} failed soonest",
                choices.seeds
            ));
        }
        if choices.page != Page::Never {
            lines.push(write_page(&record));
        }
        let time = if choices.is_real_time { "OARLOCK_TIME=real " } else { "" };
        lines.push(format!(
            "repeat it: {time}OARLOCK_SEED={seed} cargo test {} -- --nocapture",
            self.name
        ));
        panic!("{}", lines.join("\n"));
    }

    /// Runs the test with `seed`. If it fails, or if `OARLOCK_TWICE` is set, runs it again and
    /// compares the fingerprints of the two runs, which are hashes of their scheduling decisions.
    fn run_and_compare(
        &self,
        choices: &Choices,
        subject: fn(u64) -> S,
        seed: u64,
        is_quiet: bool,
    ) -> Outcome {
        let Choices { is_real_time, ref topics, .. } = *choices;
        let mut outcome = self.once(
            subject,
            Settings { seed, is_real_time, topics: topics.clone(), is_quiet, ends_early: false },
        );
        if outcome.fingerprint.is_some() && (outcome.failure.is_some() || choices.runs_twice) {
            let again =
                self.once(subject, Settings { seed, is_quiet: true, ..Settings::default() });
            if again.fingerprint != outcome.fingerprint {
                let message = &mut outcome.failure.get_or_insert_default().message;
                let gap = if message.is_empty() { "" } else { "\n" };
                *message = format!("{message}{gap}{DOES_NOT_REPEAT}");
            }
        }
        outcome
    }

    /// Repeats the beginning of the run with the same `seed`. Returns whether the scheduler makes
    /// the same decisions as at the beginning of the run that produced `outcome`.
    fn start_is_repeatable(&self, subject: fn(u64) -> S, seed: u64, outcome: &Outcome) -> bool {
        let settings = Settings { seed, is_quiet: true, ends_early: true, ..Settings::default() };
        outcome.early_fingerprint.is_none()
            || self.once(subject, settings).early_fingerprint == outcome.early_fingerprint
    }

    fn warn_once(&self, seed: u64) {
        static WARNED: Once = Once::new();
        // Write to standard error directly. The test framework captures the output of `eprintln!`,
        // and hides it if the test passes.
        WARNED.call_once(|| {
            let line = format!(
                "warning: {} does not repeat with seed {seed}. {DOES_NOT_REPEAT}\n",
                self.name
            );
            _ = io::stderr().write_all(line.as_bytes());
        });
    }

    fn once(&self, subject: fn(u64) -> S, settings: Settings) -> Outcome {
        let body = self.body;
        let seed = settings.seed;
        supervise(settings, move || body(subject(seed)))
    }

    fn record_of(&self, seed: u64, outcome: Outcome) -> Record {
        let events = outcome.recorder.into_events();
        let mut record =
            Record { test: self.name.to_owned(), seed, failure: outcome.failure, events };
        explain(&mut record);
        record
    }
}

/// Writes the run's record and its HTML page, and returns a line that tells the user where they
/// are.
fn write_page(record: &Record) -> String {
    match write_files(record) {
        Ok(path) => format!("page: {}", path.display()),
        Err(error) => format!(
            "no page, because {} cannot be written ({error}); choose another folder with \
                 OARLOCK_PAGE_DIR",
            page_folder().display()
        ),
    }
}

impl Test<Programs> {
    /// Runs a test of lab 1 on `M`, once and in real time.
    pub fn run_in_processes<M: LabMapReduce>(&self) {
        let _guard = self.lock_process();
        (self.body)(Programs::of::<M>(self.name));
    }
}

/// The name that the test framework has for the function at `path`.
#[doc(hidden)]
pub fn without_crate(path: &'static str) -> &'static str {
    path.split_once("::").map_or(path, |(_, name)| name)
}

#[track_caller]
fn choices() -> Choices {
    match Choices::from_env() {
        Ok(choices) => choices,
        Err(why) => panic!("{why}"),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    use super::*;
    use crate::rt::sleep;

    fn message_of(body: fn(())) -> String {
        let choices = Choices {
            seeds: 1..=1,
            is_real_time: false,
            runs_twice: false,
            topics: Vec::new(),
            page: Page::Never,
        };
        let test = Test { name: "a::b", runs_alone: false, body };
        test.run_and_compare(&choices, |_| (), 1, true).failure.unwrap().message
    }

    #[test]
    fn nondeterminism_in_a_passing_run_is_detected_by_repeating_its_beginning() {
        static RUNS: AtomicU64 = AtomicU64::new(1);
        fn idle(micros: u64) {
            (0..10_000).for_each(|_| sleep(Duration::from_micros(micros)));
        }
        let repeats = |body: fn(())| {
            let test = Test { name: "a::b", runs_alone: false, body };
            test.start_is_repeatable(|_| (), 0, &test.once(|_| (), Settings::default()))
        };
        assert!(repeats(|()| ()));
        assert!(repeats(|()| idle(1)));
        assert!(!repeats(|()| idle(RUNS.fetch_add(1, Ordering::SeqCst))));
    }

    #[test]
    fn a_failure_that_does_not_repeat_says_so() {
        static RUNS: AtomicU64 = AtomicU64::new(1);
        let differs = message_of(|()| {
            sleep(Duration::from_secs(RUNS.fetch_add(1, Ordering::SeqCst)));
            panic!("wrong");
        });
        assert!(differs.starts_with("wrong") && differs.ends_with(DOES_NOT_REPEAT), "{differs}");
        assert!(!message_of(|()| panic!("wrong")).contains(DOES_NOT_REPEAT));
    }
}
