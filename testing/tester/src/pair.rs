//! Applies the same commands to two copies of the state machine, without a cluster. The second copy restores snapshots,
//! and may have a fake clock.
//!
//! A pair is much faster than a cluster, so it can also reach large states.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fastrand::Rng;
use oarlock_raft::EntryId;

use crate::clock::{self, Clock, FALSE_CLOCKS};
use crate::difference::{contrast, excerpt};
use crate::finding::{DETERMINISM, Finding, Problem, WHOLE_SNAPSHOT, found, watch};
use crate::state::State;
use crate::subject::{Command, Machine, Subject, new_machine, restored_machine, stored_snapshot};

/// The minimum and maximum number of commands in the *long run*, which tests large states on a pair. Once it has
/// reached the minimum, the run also ends when it has taken `LONG_RUN_MAX`.
const LONG_RUN_COMMANDS: Range<usize> = 500..10_000;
const LONG_RUN_MAX: Duration = Duration::from_secs(1);

/// The long run also ends at a snapshot of this size.
const SNAPSHOT_BYTES_MAX: usize = 4 << 20;

/// Sets how often the two states are compared. After a comparison at `n` commands, the next one comes about
/// `n / GROWTH_DIVISOR` commands later.
const GROWTH_DIVISOR: u64 = 8;

/// Before the tester blames snapshots or a clock for a difference, it repeats the commands this many times without
/// them. If any repetition also differs, the state machine is simply not deterministic.
const REPLAYS: usize = 6;

const NO_CLOCK: &str = "The state, its snapshot and the answers must not depend on `SystemTime` or `Instant`. Put the \
    time into the command, and limit work by a count.";

struct Pair<'a> {
    subject: &'a Arc<dyn Subject>,
    /// It has the real clock, and never restores a snapshot.
    first: Box<dyn Machine>,
    second: Box<dyn Machine>,
    treatment: Treatment,
    last: EntryId,
    /// The index after which the states are compared next.
    comparison_index: u64,
    /// The size of the snapshot at the latest comparison.
    snapshot_bytes: usize,
}

/// How the second copy differs from the first.
#[derive(Clone, Copy)]
struct Treatment {
    clock: Clock,
    /// Whether the second copy is replaced after each comparison by a new copy that is restored from its snapshot.
    restores: bool,
}

const NONE: Treatment = Treatment { clock: Clock::Real, restores: false };
const RESTORES: Treatment = Treatment { clock: Clock::Real, restores: true };

/// Performs the *long run*: applies thousands of random commands to a pair, and compares the two copies. The state
/// grows far larger than it does in a run on the simulated cluster.
pub(crate) fn check_long_run(subject: &Arc<dyn Subject>, seed: u64) {
    let deadline = Instant::now() + LONG_RUN_MAX;
    let mut random = Rng::with_seed(seed);
    let mut commands = Vec::new();
    let mut pair = Pair::new(subject, RESTORES);

    while commands.len() < LONG_RUN_COMMANDS.end
        && pair.snapshot_bytes < SNAPSHOT_BYTES_MAX
        && (commands.len() < LONG_RUN_COMMANDS.start || Instant::now() < deadline)
    {
        let command = Arc::new(subject.draw(&mut random.fork()));
        let applied = pair.apply(&command);
        commands.push(command);
        if let Err(difference) = applied {
            blame(subject, &commands, Clock::Real, &difference);
        }
    }

    drop(pair);
    check_clocks(subject, &commands);
}

/// Checks that the state machine does not depend on the time, by applying `commands` to a pair once for each kind of
/// fake clock. The check is skipped if the state machine has not read a clock since the last check.
pub(crate) fn check_clocks(subject: &Arc<dyn Subject>, commands: &[Arc<Command>]) {
    if !clock::take_was_read() {
        return;
    }
    for clock in FALSE_CLOCKS {
        // Ignore panics: a state machine may legitimately fail when a clock jumps, for example while timing itself.
        let treatment = Treatment { clock, restores: true };
        if let Ok(Err(difference)) = watch(|| replay(subject, commands, treatment)) {
            blame(subject, commands, clock, &difference);
        }
    }
}

/// Finds out why the two copies of a pair differ, and aborts the run with that finding. It tests the simplest cause
/// first: nondeterminism, then a faulty snapshot, and then a dependence on the clock.
///
/// `difference` describes what was observed. In that pair, the second copy restored snapshots and saw the clock
/// `clock`.
fn blame(
    subject: &Arc<dyn Subject>,
    commands: &[Arc<Command>],
    clock: Clock,
    difference: &str,
) -> ! {
    let repeated =
        |treatment| (0..REPLAYS).find_map(|_| replay(subject, commands, treatment).err());
    let replicas_differ = |clock: Clock, difference: &str, advice: &str| Finding {
        problem: Problem::ReplicasDiffer,
        text: format!("The replicas differ: a copy {clock} {difference}\n{advice}"),
    };
    let wrong_snapshot = |difference: &str| Finding {
        problem: Problem::WrongSnapshot,
        text: format!(
            "A snapshot does not restore to the same state: a copy has restored one, and {difference}\n{WHOLE_SNAPSHOT}"
        ),
    };

    let Finding { problem, text } = if let Some(difference) = repeated(NONE) {
        replicas_differ(Clock::Real, &difference, DETERMINISM)
    } else if clock == Clock::Real {
        wrong_snapshot(difference)
    } else if let Some(difference) = repeated(RESTORES) {
        wrong_snapshot(&difference)
    } else {
        replicas_differ(clock, difference, NO_CLOCK)
    };
    found(problem, text)
}

/// Applies `commands` to a new pair. If the two copies differ, the error describes the first difference, worded as the
/// end of a sentence.
fn replay(
    subject: &Arc<dyn Subject>,
    commands: &[Arc<Command>],
    treatment: Treatment,
) -> Result<(), String> {
    let mut pair = Pair::new(subject, treatment);
    commands.iter().try_for_each(|command| pair.apply(command))?;
    commands.last().map_or(Ok(()), |last| pair.compare(last))
}

impl<'a> Pair<'a> {
    fn new(subject: &'a Arc<dyn Subject>, treatment: Treatment) -> Self {
        clock::reset();
        Self {
            subject,
            first: new_machine(subject),
            second: Arc::clone(subject).open(subject.new_dir(), treatment.clock),
            treatment,
            last: EntryId::default(),
            comparison_index: 1,
            snapshot_bytes: 0,
        }
    }

    fn apply(&mut self, command: &Command) -> Result<(), String> {
        self.last = EntryId::new(self.last.index + 1, 1);
        let index = self.last.index;

        let expected = self.first.apply(self.last, command);
        let answer = self.second.apply(self.last, command);
        if answer != expected {
            let values = contrast(&answer, &expected);
            return Err(format!("gives another answer to command {index}, {command}.{values}"));
        }

        if index < self.comparison_index {
            return Ok(());
        }
        self.comparison_index = index + 1 + index / GROWTH_DIVISOR;
        self.compare(command)
    }

    /// Compares the states of the two copies after the command `last`. If the second copy restores snapshots, compares
    /// them again after the restore.
    fn compare(&mut self, last: &Command) -> Result<(), String> {
        let moment = format!("after command {}, {last}", self.last.index);
        let expected = State::of(&mut *self.first);
        self.snapshot_bytes = expected.fingerprint.snapshot.len();
        if let Err(why) = self.first.invariant() {
            let state = excerpt(&expected.description, 0);
            found(
                Problem::BrokenInvariant,
                format!("The invariant is broken {moment}: {why}\n  state: {state}"),
            );
        }

        self.compare_second(&expected, &moment)?;
        if self.treatment.restores {
            let snapshot = stored_snapshot(&mut *self.second);
            self.second = restored_machine(self.subject, self.treatment.clock, self.last, snapshot);
            self.compare_second(&expected, &moment)?;
        }
        Ok(())
    }

    fn compare_second(&mut self, expected: &State, moment: &str) -> Result<(), String> {
        let state = State::of(&mut *self.second);
        if state.differs_from(expected) {
            return Err(state.difference(expected, moment, self.subject));
        }
        self.second.invariant().map_err(|why| format!("breaks the invariant {moment}: {why}"))
    }
}
