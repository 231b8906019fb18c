//! Runs one test once, in a process of its own with a time limit. The log is kept if the run fails.
//!
//! A helper thread waits for the process with `waitid`, without reaping it. Until it is reaped its
//! pid cannot be reused, so killing that pid is safe.

use std::fs::{self, File, OpenOptions};
use std::io::{BufReader, Write as _};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use crossbeam_channel::{Receiver, at, bounded, select};
use oarlock_sync::threads::Thread;
use rustix::io::retry_on_intr;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};

use super::choose::Test;
use super::output::Output;

/// The size limit for each file that a graded run writes, such as its log. A run that exceeds it is
/// killed.
#[cfg_attr(not(target_os = "linux"), allow(dead_code))]
const GRADED_FILE_BYTES_MAX: u64 = 64 << 20;

/// The storage for the servers' durable state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(crate) enum Persister {
    Disk,
    Memory,
}

impl Persister {
    /// The value of `OARLOCK_PERSISTER`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Disk => "disk",
            Self::Memory => "memory",
        }
    }
}

/// A test, with the persister and the planted bug that it runs with.
#[derive(Clone, Debug)]
pub(crate) struct Case {
    pub(crate) test: Test,
    pub(crate) persister: Persister,
    /// The bug planted in Raft for this case, if any.
    pub(crate) mistake: Option<&'static str>,
}

impl Case {
    /// A test of a student's crate, whose persister is always in memory.
    pub(crate) fn in_memory(test: Test) -> Self {
        Self { test, persister: Persister::Memory, mistake: None }
    }

    fn variables(&self) -> impl Iterator<Item = (&str, &str)> {
        let mistake = self.mistake.map(|mistake| ("OARLOCK_MISTAKE", mistake));
        [("OARLOCK_PERSISTER", self.persister.name())].into_iter().chain(mistake)
    }

    /// The stem of the names of this case's logs.
    fn file_name(&self) -> String {
        let mistake = self.mistake.map_or_default(|mistake| format!("{mistake}-"));
        format!("{mistake}{}-{}", self.test.short(), self.persister.name())
    }
}

/// The settings that all runs share.
pub(crate) struct RunSettings {
    /// The test binary.
    pub(crate) binary: PathBuf,
    /// Environment variables besides those of the case.
    pub(crate) variables: Vec<(&'static str, String)>,
    /// The folder for the logs of runs that failed.
    pub(crate) logs: PathBuf,
    /// A run that takes longer is killed.
    pub(crate) limit: Duration,
    /// Start no more runs once one has failed.
    pub(crate) fail_fast: bool,
    /// The seed of round 1. Each later round uses the previous round's seed plus one.
    pub(crate) first_seed: Option<u64>,
    /// The processor time after which a run is killed. It is set only for graded runs. Unlike
    /// wall-clock time, processor time does not depend on the machine's load. A graded run inherits
    /// no `OARLOCK_` variable.
    pub(crate) graded_cpu_limit: Option<Duration>,
}

/// A finished run.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) verdict: Verdict,
    /// From the start of the process to its end.
    pub(crate) took: Duration,
    pub(crate) output: Output,
}

impl Run {
    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.verdict, Verdict::Failed { .. })
    }
}

#[derive(Debug)]
pub(crate) enum Verdict {
    Passed,
    Failed {
        why: String,
        /// The file with the run's output.
        log: PathBuf,
    },
}

/// How the waiting for a process ended.
enum Waited {
    Exited,
    TimedOut,
    Stopped,
}

impl RunSettings {
    /// Settings without variables, with a fresh seed for each run.
    pub(crate) fn new(binary: PathBuf, logs: PathBuf, limit: Duration) -> Self {
        let variables = Vec::new();
        Self {
            binary,
            variables,
            logs,
            limit,
            fail_fast: false,
            first_seed: None,
            graded_cpu_limit: None,
        }
    }

    /// Settings for the tests of a student's crate, which write their HTML pages into the same
    /// folder as the logs.
    pub(crate) fn for_student(binary: PathBuf, logs: PathBuf, limit: Duration) -> Self {
        let variables = vec![("OARLOCK_PAGE_DIR", logs.display().to_string())];
        Self { variables, ..Self::new(binary, logs, limit) }
    }

    /// Runs `case` in round `round`. Returns `None` if the run was cancelled, which the caller does
    /// by dropping the sender of the channel `stop`.
    ///
    /// # Errors
    ///
    /// If the process cannot be started or its log cannot be written. Such an error is not a
    /// failure of the test.
    pub(crate) fn run(
        &self,
        case: &Case,
        round: u32,
        stop: &Receiver<()>,
    ) -> anyhow::Result<Option<Run>> {
        let runner_pid = std::process::id();
        let name = format!("{}-{round}", case.file_name());
        let log = self.logs.join(format!("{name}.{runner_pid}.running"));
        let scratch = Scratch::make(&format!("oarlock-lab-{runner_pid}-{name}"))?;
        let mut command = self.command(case, round);
        let out = create_log(&log, &self.shell_line(case, round))
            .with_context(|| format!("{} cannot be written", log.display()))?;

        let began = Instant::now();
        let mut child = command
            .env("TMPDIR", &scratch.0)
            .stdin(Stdio::null())
            .stdout(out.try_clone()?)
            .stderr(out)
            // In a process group of its own the test gets no Ctrl-C; the runner decides when to
            // kill it.
            .process_group(0)
            .spawn()
            .with_context(|| format!("{} does not start", self.binary.display()))?;
        if let Some(cpu_limit) = self.graded_cpu_limit {
            set_resource_limits(&child, cpu_limit);
        }
        let (waited, status) = wait(&mut child, self.limit, self.graded_cpu_limit.is_some(), stop)?;
        let took = began.elapsed();

        if matches!(waited, Waited::Stopped) {
            fs::remove_file(&log)?;
            return Ok(None);
        }

        let mut output = Output::read(BufReader::new(File::open(&log)?))?;
        output.seed = self.seed(round).or(output.seed);
        let Some(why) = self.why_failed(&waited, status, &output) else {
            fs::remove_file(&log)?;
            return Ok(Some(Run { verdict: Verdict::Passed, took, output }));
        };
        let kept = keep(&log, &self.logs, &name, output.seed)?;
        Ok(Some(Run { verdict: Verdict::Failed { why, log: kept }, took, output }))
    }

    fn seed(&self, round: u32) -> Option<u64> {
        self.first_seed.map(|first| first + u64::from(round - 1))
    }

    fn all_variables<'a>(&'a self, case: &'a Case, round: u32) -> Vec<(&'a str, String)> {
        let case_variables = case.variables().map(|(name, value)| (name, value.to_owned()));
        let seed = self.seed(round).map(|seed| ("OARLOCK_SEED", seed.to_string()));
        case_variables.chain(seed).chain(self.variables.iter().cloned()).collect()
    }

    fn command(&self, case: &Case, round: u32) -> Command {
        let mut command = Command::new(&self.binary);
        if self.graded_cpu_limit.is_some() {
            let names = std::env::vars_os().map(|(name, _)| name);
            for name in names.filter(|name| name.as_encoded_bytes().starts_with(b"OARLOCK_")) {
                command.env_remove(name);
            }
        }
        command
            .args(["--exact", &case.test.name, "--nocapture", "--test-threads=1"])
            .envs(self.all_variables(case, round));
        command
    }

    /// The command as a user would type it, for the first line of the log.
    fn shell_line(&self, case: &Case, round: u32) -> String {
        let variables = self
            .all_variables(case, round)
            .into_iter()
            .map(|(name, value)| format!("{name}={value} "));
        format!(
            "{}{} --exact {} --nocapture --test-threads=1",
            variables.collect::<String>(),
            self.binary.display(),
            case.test.name
        )
    }

    fn why_failed(&self, waited: &Waited, status: ExitStatus, output: &Output) -> Option<String> {
        if matches!(waited, Waited::TimedOut) {
            return Some(format!("timed out: killed after {:?}", self.limit));
        }
        if let Some(cpu_limit) = self.graded_cpu_limit {
            if status.signal() == Some(Signal::XCPU.as_raw()) {
                return Some(format!("timed out: killed after {cpu_limit:?} of processor time"));
            }
            if status.signal() == Some(Signal::XFSZ.as_raw()) {
                let mebibytes = GRADED_FILE_BYTES_MAX >> 20;
                return Some(format!("killed after {mebibytes} MiB of output; print less"));
            }
        }
        if !status.success() {
            return Some(output.why.clone().unwrap_or_else(|| status.to_string()));
        }
        (!output.passed).then(|| "the test binary ended well without running the test".to_owned())
    }
}

/// Makes the kernel kill `child` when it has computed for `cpu_limit`, or has written too large a
/// file. The child leaves no core file.
#[cfg(target_os = "linux")]
fn set_resource_limits(child: &Child, cpu_limit: Duration) {
    use rustix::process::{Resource, Rlimit, prlimit};

    let seconds = cpu_limit.as_secs();
    // The soft CPU limit sends SIGXCPU, which identifies the reason; the hard one sends SIGKILL.
    let limits = [
        (Resource::Cpu, seconds, seconds + 1),
        (Resource::Fsize, GRADED_FILE_BYTES_MAX, GRADED_FILE_BYTES_MAX),
        (Resource::Core, 0, 0),
    ];
    for (resource, soft, hard) in limits {
        let limit = Rlimit { current: Some(soft), maximum: Some(hard) };
        // This fails only if the child has inherited a lower hard limit. That lower limit then
        // stays in force.
        let _ = prlimit(Some(Pid::from_child(child)), resource, limit);
    }
}

/// Only Linux can set the limits of another process. Elsewhere, only the real-time limit stops
/// `child`.
#[cfg(not(target_os = "linux"))]
fn set_resource_limits(_child: &Child, _cpu_limit: Duration) {}

/// The time that process `pid` has spent waiting for a processor: the maximum over its threads.
/// Zero if the system does not report it; only Linux does.
fn time_without_processor(pid: Pid) -> Duration {
    let threads = fs::read_dir(format!("/proc/{}/task", pid.as_raw_nonzero()));
    let wait_of = |thread: fs::DirEntry| {
        // The second field of `schedstat` is the time that the thread has spent in a run queue, in
        // nanoseconds.
        let statistics = fs::read_to_string(thread.path().join("schedstat")).ok()?;
        statistics.split(' ').nth(1)?.parse().ok().map(Duration::from_nanos)
    };
    threads.into_iter().flatten().flatten().filter_map(wait_of).max().unwrap_or_default()
}

/// A folder for a run's temporary files. The runner removes it, since a killed run cannot.
struct Scratch(PathBuf);

impl Scratch {
    fn make(name: &str) -> anyhow::Result<Self> {
        let dir = std::env::temp_dir().join(name);
        fs::create_dir(&dir).with_context(|| format!("{} cannot be created", dir.display()))?;
        Ok(Self(dir))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // A folder that cannot be removed only wastes space.
        drop(fs::remove_dir_all(&self.0));
    }
}

fn create_log(log: &Path, headline: &str) -> std::io::Result<File> {
    let mut file = OpenOptions::new().append(true).create(true).open(log)?;
    file.set_len(0)?;
    writeln!(file, "{headline}")?;
    Ok(file)
}

/// Gives the log of a failed run its final name, without overwriting an earlier log.
fn keep(log: &Path, logs: &Path, name: &str, seed: Option<u64>) -> std::io::Result<PathBuf> {
    let seed = seed.map_or_default(|seed| format!("-seed-{seed}"));
    let names = (1..).map(|copy| match copy {
        1 => logs.join(format!("{name}{seed}.log")),
        _ => logs.join(format!("{name}{seed}-again-{copy}.log")),
    });
    for kept in names {
        // Unlike a rename, a link fails if the name exists.
        match fs::hard_link(log, &kept) {
            Ok(()) => {
                fs::remove_file(log)?;
                return Ok(kept);
            }
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
    }
    unreachable!("there is always another number")
}

/// Waits for the child to exit. Kills it after `limit`, or when the sender of `stop` is dropped. In
/// every case, the rest of the child's process group is killed too.
fn wait(
    child: &mut Child,
    limit: Duration,
    is_graded: bool,
    stop: &Receiver<()>,
) -> anyhow::Result<(Waited, ExitStatus)> {
    let pid = Pid::from_child(child);
    let (ended, exited) = bounded::<()>(0);
    let thread = Thread::optional("lab-wait").spawn(move || {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        // `waitid` does not fail for our own child. If it did, `child.wait()` below would still
        // wait.
        let _ = retry_on_intr(|| waitid(WaitId::Pid(pid), options));
        drop(ended);
    });
    let thread = thread?.detached_on_drop();

    let began = Instant::now();
    let mut deadline = began + limit;
    let waited = loop {
        select! {
            recv(exited) -> _ => break Waited::Exited,
            recv(stop) -> _ => break Waited::Stopped,
            recv(at(deadline)) -> _ => {}
        }

        // Extend the deadline by the time that the run has spent waiting for a processor. A grade
        // must not depend on the load of the grader's machine.
        if is_graded {
            deadline = began + limit + time_without_processor(pid);
        }
        if Instant::now() >= deadline {
            break Waited::TimedOut;
        }
    };
    // Kill the process group even if the child has exited, because it may have left processes
    // behind, such as the workers of lab 1. The child is not reaped yet, so its pid is still valid.
    kill_process_group(pid, Signal::KILL)?;
    thread.join().expect("the waiter does not panic");
    Ok((waited, child.wait()?))
}
