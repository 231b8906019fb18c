//! The tester's options, and its loop over the seeds.

use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use fastrand::Rng;
use oarlock_raft::StateMachine;
use oarlock_rpc::codec::Wire;
use parking_lot::Mutex;

use crate::clock;
use crate::cluster::{self, Summary};
use crate::failure::Failure;
use crate::finding::{DETERMINISM, Finding, Problem, watch};
use crate::history::History;
use crate::pair;
use crate::plan::{Plan, Reads, Retries, draw_steps};
use crate::progress::Progress;
use crate::recording;
use crate::subject::{Functions, Machine, Subject, encode_output, new_machine};

/// The limits on shrinking, which simplifies a failing plan by running it with fewer steps. Shrinking ends after this
/// many runs, or after `SHRINKING_MAX` if the state machine is slow.
const SHRINKING_RUNS_MAX: u32 = 400;
const SHRINKING_MAX: Duration = Duration::from_secs(60);

/// Removing steps from a failing plan changes its timing, so the original seed may no longer fail. This many seeds are
/// tried for each simplified plan.
const SHRINKING_SEEDS: usize = 3;

/// The real time that must pass before the first run's log is applied again. After this time, even a clock with a
/// resolution of one second has advanced.
const CLOCK_TICK: Duration = Duration::from_secs(1);

/// Tests the state machine `M`. The [front page](crate) has an example.
#[must_use = "a tester does nothing until `run`, `check` or `assert_recorded` is called"]
pub struct Tester<M: StateMachine> {
    functions: Functions<M>,
    seeds: RangeInclusive<u64>,
    commands_per_run: usize,
    retries: Retries,
    reads: Reads,
}

impl<M: StateMachine<Command: Debug, Output: Debug> + Debug> Tester<M> {
    /// Creates a tester for the state machines that `new` returns in their initial state.
    ///
    /// `commands` generates one random command. It should choose among few keys and small numbers, so that commands
    /// interact.
    pub fn new(
        new: impl Fn() -> M + Send + Sync + 'static,
        commands: impl Fn(&mut Rng) -> M::Command + Send + Sync + 'static,
    ) -> Self {
        let mut tester = Self::on_disk(move |_| new(), commands);
        tester.functions.is_on_disk = false;
        tester
    }

    /// Like [`new`](Self::new), for a state machine that keeps its own files.
    ///
    /// `open` gets a temporary directory for each node, and the same one after a restart. A simulated crash occurs
    /// between two commands, and leaves the files as they are at that moment.
    pub fn on_disk(
        open: impl Fn(&Path) -> M + Send + Sync + 'static,
        commands: impl Fn(&mut Rng) -> M::Command + Send + Sync + 'static,
    ) -> Self {
        Self {
            functions: Functions {
                open: Arc::new(open),
                is_on_disk: true,
                draw: Arc::new(commands),
                encode_output: |_| Vec::new(),
                query: None,
                invariants: Vec::new(),
            },
            seeds: 1..=100,
            commands_per_run: 40,
            retries: Retries::default(),
            reads: Reads::default(),
        }
    }

    /// Adds a condition that every state must meet. Its error says what is wrong.
    pub fn invariant(
        mut self,
        holds: impl Fn(&M) -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        self.functions.invariants.push(Arc::new(holds));
        self
    }

    /// Adds a read-only query that the simulated clients run on the state machine. Its results must be linearizable.
    /// They are compared by their `Debug` output.
    pub fn query<R: Debug>(mut self, query: impl Fn(&M) -> R + Send + Sync + 'static) -> Self {
        let earlier = self.functions.query.take();
        self.functions.query = Some(Arc::new(move |machine| match &earlier {
            Some(earlier) => format!("{}; {:?}", earlier(machine), query(machine)),
            None => format!("{:?}", query(machine)),
        }));
        self
    }

    /// Also checks and records the encoded bytes of outputs. They matter because a `Node` sends them to other nodes,
    /// and `Once` stores them in snapshots.
    pub fn encoded_outputs(mut self) -> Self
    where
        M::Output: Wire,
    {
        self.functions.encode_output = encode_output;
        self
    }

    /// Sets whether and how the simulated clients retry a command whose result is unknown. Choose the behaviour that
    /// your own program has.
    pub fn retries(self, retries: Retries) -> Self {
        Self { retries, ..self }
    }

    /// Sets how the clients read.
    pub fn reads(self, reads: Reads) -> Self {
        Self { reads, ..self }
    }

    /// Makes one run for each of `seeds`, which must not be empty. Default: `1..=100`.
    #[track_caller]
    pub fn seeds(self, seeds: RangeInclusive<u64>) -> Self {
        assert!(!seeds.is_empty(), "the seeds {seeds:?} are none, so nothing would be tested");
        Self { seeds, ..self }
    }

    /// Sets the length of a run, which must not be 0. Default: 40.
    #[track_caller]
    pub fn commands_per_run(self, commands_per_run: usize) -> Self {
        assert!(commands_per_run > 0, "without commands nothing would be tested");
        Self { commands_per_run, ..self }
    }

    /// Makes the runs, and panics with the first failure.
    #[track_caller]
    pub fn run(&self) {
        match self.check() {
            Ok(summary) => println!("{summary:?}"),
            Err(failure) => panic!("{failure}"),
        }
    }

    /// Runs the test, and returns the first failure. It performs one run on a simulated cluster for each seed. It also
    /// performs one *long run* without a cluster, which applies many commands in order to reach a large state.
    ///
    /// A successful check takes at least a second, because the first run's log is applied again after the real clock
    /// has advanced.
    pub fn check(&self) -> Result<Summary, Failure> {
        let subject = self.subject();
        let mut summary = Summary { has_false_clocks: clock::take_over(), ..Summary::default() };
        let mut first_run = None;
        let progress = Progress::start();
        for seed in self.seeds.clone() {
            progress.begin(format!("runs seed {seed} of {}", self.seeds.end()));
            let plan = self.plan(seed)?;
            match play(&subject, &plan, &mut summary) {
                Ok(history) => {
                    _ = first_run.get_or_insert_with(|| LateReplica {
                        history,
                        machine: watch(|| new_machine(&subject)),
                        opened_at: Instant::now(),
                    });
                }
                Err(finding) => {
                    // Before shrinking the plan, check whether the state machine depends on the real clock. If the
                    // failure occurred only because the clock advanced during this run, no shorter run would reproduce
                    // it.
                    first_run.map_or(Ok(()), LateReplica::replay)?;
                    return Err(shrink(&subject, Failure { seed, finding, plan }, &progress));
                }
            }
        }

        progress.begin("makes the long run".to_owned());
        let seed = *self.seeds.start();
        if let Err(finding) = watch(|| pair::check_long_run(&subject, seed)) {
            let plan = Plan { steps: Vec::new(), ..self.plan(seed)? };
            return Err(Failure { seed, finding, plan });
        }

        let late = first_run.expect("there is a seed");
        thread::sleep(CLOCK_TICK.saturating_sub(late.opened_at.elapsed()));
        late.replay()?;
        Ok(summary)
    }

    /// Checks backward compatibility: panics unless the commands and snapshots in the file at `path` still give the
    /// recorded results.
    ///
    /// If the file does not exist, this records it, and panics to say so. Commit the file, and keep it as long as any
    /// node may have a log or a snapshot from that build. For new commands, record an additional file.
    #[track_caller]
    pub fn assert_recorded(&self, path: impl AsRef<Path>) {
        let path = path.as_ref();
        let checked = watch(|| recording::check(&self.subject(), path, self.commands_per_run));
        if let Err(Finding { text, .. }) | Ok(Err(text)) = checked {
            panic!("{}: {text}", path.display());
        }
    }

    fn subject(&self) -> Arc<dyn Subject> {
        Arc::new(self.functions.clone())
    }

    fn plan(&self, seed: u64) -> Result<Plan, Failure> {
        let mut random = Rng::with_seed(seed);
        let plan = Plan {
            seed,
            retries: self.retries,
            reads: self.reads,
            is_network_faulty: random.bool(),
            steps: Vec::new(),
        };
        match watch(|| draw_steps(&self.functions, self.commands_per_run, &mut random)) {
            Ok(steps) => Ok(Plan { steps, ..plan }),
            Err(finding) => Err(Failure { seed, finding, plan }),
        }
    }
}

/// Executes `plan` on the simulated cluster. Then applies the same commands to copies of the state machine that see
/// fake clocks.
fn play(
    subject: &Arc<dyn Subject>,
    plan: &Plan,
    summary: &mut Summary,
) -> Result<Arc<Mutex<History>>, Finding> {
    let history = cluster::play(subject, plan, summary)?;
    watch(|| pair::check_clocks(subject, &plan.commands()))?;
    Ok(history)
}

fn shrink(
    subject: &Arc<dyn Subject>,
    Failure { seed, mut finding, plan }: Failure,
    progress: &Progress,
) -> Failure {
    let deadline = Instant::now() + SHRINKING_MAX;
    let mut runs = (0..SHRINKING_RUNS_MAX).take_while(|_| Instant::now() < deadline);
    let plan = plan.shrunk(|plan| {
        progress.begin(format!(
            "shrinks the failure of seed {seed}, now of {} steps",
            plan.steps.len()
        ));
        for _ in runs.by_ref().take(SHRINKING_SEEDS) {
            match play(subject, plan, &mut Summary::default()) {
                Err(found) if found.problem == finding.problem => {
                    finding = found;
                    return true;
                }
                _ => plan.seed = plan.seed.wrapping_add(1),
            }
        }
        false
    });
    Failure { seed, finding, plan }
}

/// A replica that applies the first run's log later in real time, to detect a dependence on the clock.
///
/// Within a run, all replicas apply a command at almost the same real time. In production, a restarted or slow node
/// does not.
struct LateReplica {
    history: Arc<Mutex<History>>,
    machine: Result<Box<dyn Machine>, Finding>,
    opened_at: Instant,
}

impl LateReplica {
    fn replay(self) -> Result<(), Failure> {
        let history = self.history.lock();
        let mut plan = history.plan.clone();
        let finding = match self
            .machine
            .and_then(|machine| watch(|| history.replay_on(machine).or_else(|| history.replay())))
        {
            Ok(None) => return Ok(()),
            Ok(Some((difference, steps))) => {
                plan.steps = steps.into_iter().map(|step| plan.steps[step].clone()).collect();
                plan.is_network_faulty = false;
                let text = format!(
                    "The replicas differ: one that applies the log later {difference}\n{DETERMINISM}"
                );
                Finding { problem: Problem::ReplicasDiffer, text }
            }
            Err(finding) => finding,
        };
        Err(Failure { seed: plan.seed, finding, plan })
    }
}
