//! Runs a seed in a process of its own, because nodes leave threads and static variables behind.
//!
//! The child is `oarlock-sim seed-of-nodes`. The last line of its standard error is its result.

use std::path::{Path, PathBuf};
use std::process::{self, Command, Stdio};
use std::sync::LazyLock;
use std::{env, fs, panic};

use log::{LevelFilter, Log, Metadata, Record};
use oarlock_kernel::Host;
use oarlock_sync::random::SplitMix64;
use rustix::process::{Signal, set_parent_process_death_signal};
use serde::{Deserialize, Serialize};

use super::coverage::Cell;
use super::features::Features;
use super::phases;
use super::plan::Plan;
use super::world::{Phase, World, name_of};
use crate::engine::counters::{Counter, Counters};
use crate::engine::invariant::Checks;
use crate::mutant::Mutant;

const PROGRAM: &str = "oarlock-sim";

/// A shell script that runs the child with a limit on its CPU time. If a thread spins without making a system call, the
/// virtual clock stops, and no virtual timeout can fire. Only a limit on the real process can end such a run.
const WITH_CPU_LIMIT: &str = r#"ulimit -t 300; exec "$0" "$@""#;

/// Settings that make glibc's `malloc` faster for the simulation. One arena suffices, because only one thread runs at a
/// time. Freed memory is kept instead of returned to the system, which avoids page faults when large values are
/// allocated again.
const MALLOC_TUNABLES: &str = "glibc.malloc.arena_max=1:glibc.malloc.mmap_threshold=33554432:glibc.malloc.trim_threshold=1073741824";

/// The name of the run's folder, which contains the process id. The id is padded to a fixed length: messages between
/// nodes may contain the name, and their sizes must be the same in every run. The name is computed before the
/// simulation begins, so the id is the real one and not a simulated one.
static FOLDER_NAME: LazyLock<String> = LazyLock::new(|| format!("{PROGRAM}-{:010}", process::id()));

/// What the child reports.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Ending {
    /// The violations after which the run continued, followed by the location and message of the
    /// panic that ended it, if any.
    pub(crate) failures: Vec<String>,
    pub(crate) covered: Vec<Cell>,
    pub(crate) counters: Counters,
    pub(crate) checks: Checks,
    pub(crate) fingerprint: u64,
}

pub(crate) fn run_in_child(
    seed: u64,
    features: Features,
    mutant: Option<Mutant>,
    show: bool,
) -> Ending {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", WITH_CPU_LIMIT]).arg(program());
    // Clear the environment. Other variables, such as those for a proxy or for S3, would make the
    // run depend on the machine.
    command.env_clear().envs(env::var_os("TMPDIR").map(|dir| ("TMPDIR", dir)));
    command.env("GLIBC_TUNABLES", MALLOC_TUNABLES);
    command.args(["seed-of-nodes", &seed.to_string(), &format!("--features={features}")]);
    command.args(show.then_some("--show"));
    command.args(mutant.map(|mutant| format!("--mutant={mutant}")));
    let output = command.stdout(Stdio::inherit()).output().expect("cargo has built the program");

    let errors = String::from_utf8_lossy(&output.stderr);
    let ending = errors.lines().last().and_then(|line| serde_json::from_str(line).ok());
    ending.unwrap_or_else(|| {
        let failure = format!("the process has ended with {}: {errors}", output.status);
        Ending { failures: vec![failure.replace('\n', " ")], ..Ending::default() }
    })
}

/// The path of `oarlock-sim`. Cargo names it to a test; otherwise it is the current program.
fn program() -> PathBuf {
    env::var_os(format!("CARGO_BIN_EXE_{PROGRAM}"))
        .map_or_else(|| env::current_exe().expect("Linux names the program"), PathBuf::from)
}

/// The body of the child: runs `seed` of [`Subject::Nodes`](crate::Subject::Nodes), and ends the process.
#[doc(hidden)]
pub fn run_nodes_and_exit(seed: u64, features: Features, mutant: Option<Mutant>, show: bool) -> ! {
    // Make Linux kill this process when its parent dies, so that a killed campaign leaves no seeds running. Strictly,
    // the signal is sent when the parent's spawning thread ends. That is safe, because that thread waits for this
    // process.
    set_parent_process_death_signal(Some(Signal::KILL)).expect("the signal is valid");

    if let Some(mutant) = mutant {
        mutant.switch_on_for_nodes();
    }
    log::set_logger(if show { &Trace::Shown } else { &Trace::Hidden }).expect("no logger is set");
    log::set_max_level(LevelFilter::Info);

    let mut random = SplitMix64::new(seed);
    let plan = Plan::draw(features, &mut random);
    let kernel_seed = random.next_u64();
    let world: &'static World = Box::leak(Box::new(World::new(plan, new_folder(), random)));

    // A panic of any thread fails the run, even one that the node would survive.
    panic::set_hook(Box::new(|panic| exit(world, Some(panic.to_string().replace('\n', " ")))));

    oarlock_kernel::run(kernel_seed, || {
        phases::run(world);
        exit(world, None)
    })
}

/// Creates the run's directory, on an in-memory file system if possible.
fn new_folder() -> PathBuf {
    let parents = [PathBuf::from("/dev/shm"), env::temp_dir()];
    for parent in &parents {
        remove_abandoned_folders(parent);
    }

    let mut folders = parents.iter().map(|parent| parent.join(&*FOLDER_NAME));
    folders.find(|folder| fs::create_dir(folder).is_ok()).expect("a temporary folder can be made")
}

/// A run that was interrupted leaves its folder behind, which takes memory in `/dev/shm`.
fn remove_abandoned_folders(parent: &Path) {
    let owner_of = |name: &str| name.strip_prefix(PROGRAM)?.strip_prefix('-')?.parse::<u32>().ok();
    let has_exited =
        |owner| owner == process::id() || !Path::new(&format!("/proc/{owner}")).exists();

    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        if entry.file_name().to_str().and_then(owner_of).is_some_and(has_exited) {
            // Another run may be removing it too, or it may belong to another user.
            drop(fs::remove_dir_all(entry.path()));
        }
    }
}

fn exit(world: &World, panic: Option<String>) -> ! {
    // Taking these locks cannot block, because no simulated thread is suspended while it holds one. The exception is
    // `checks`: a failed check panics while it holds that lock, so that one is taken with `try_lock`.
    let mut ending = Ending {
        failures: world.violations.lock().values().cloned().chain(panic).collect(),
        // A run that ended early has not made its final checks, so it does not count towards the coverage.
        covered: if world.is_before(Phase::Healed) {
            Vec::new()
        } else {
            world.activity.covered_cells()
        },
        counters: world.counters.lock().clone(),
        checks: world.checks.try_lock().map_or_default(|checks| checks.clone()),
        fingerprint: 0,
    };
    ending.counters.add(Counter::Seeds, ending.failures.is_empty().into());

    // Do this only on a simulated thread. If the panic came from inside the simulated kernel, the thread is temporarily
    // treated as a real one, and has no host.
    if Host::current().is_some() {
        ending.fingerprint = oarlock_kernel::fingerprint();
        ending.counters.add(Counter::Events, oarlock_kernel::switches());
        ending.counters.add(Counter::SimulatedMillis, oarlock_kernel::elapsed().as_millis() as u64);
    }
    if let Err(error) = fs::remove_dir_all(&world.dir) {
        eprintln!("{} cannot be deleted: {error}", world.dir.display());
    }
    eprintln!("{}", serde_json::to_string(&ending).expect("it has only numbers and a text"));
    process::exit(0)
}

/// The logger for the output of all nodes, and for the simulation's own messages.
enum Trace {
    Shown,
    Hidden,
}

impl Log for Trace {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &Record<'_>) {
        // Formatting may read the clock, which advances virtual time. So format the message even if
        // it is not shown, to keep the run identical.
        let text = record.args().to_string();
        if let (Self::Shown, Some(host)) = (self, Host::current()) {
            let seconds = oarlock_kernel::elapsed().as_secs_f64();
            let group = oarlock_sync::log_scope::group().map(|group| format!("g{group}"));
            let group = group.unwrap_or_default();
            // Two replays of a seed must print the same text.
            let text = text.replace(&*FOLDER_NAME, PROGRAM);
            println!(
                "{seconds:>12.6} {:<4} {group:<3} {:<5} {text}",
                name_of(host),
                record.target()
            );
        }
    }

    fn flush(&self) {}
}
