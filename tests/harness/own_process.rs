//! A process of its own for each lab test.
//!
//! A lab test counts the threads and the processor time of its process, and keeps the last events of
//! all peers. So each runs in a process of its own, and many run side by side: most of their time is
//! waiting. The test process that cargo starts waits for them and passes on what they print.

use std::env;
use std::process::Command;

use oarlock_lab::run::Test;
use parking_lot::RwLock;

/// The arguments that make a test binary run exactly the named tests, one after another.
/// `oarlock lab run` uses them too.
const EXACTLY: [&str; 2] = ["--exact", "--test-threads=1"];

/// Every running test holds this lock: exclusively if it measures latency, and otherwise shared.
static MACHINE: RwLock<()> = RwLock::new(());

/// Whether other tests may run at the same time.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Company {
    Welcome,
    /// The test measures latency, so it must run alone.
    Disturbs,
}

/// Runs the rest of the test in a process of its own. This is the first line of every lab test that
/// is not the library's.
macro_rules! own_process {
    () => {{
        fn here() {}
        if !$crate::harness::is_own_process() {
            let here = std::any::type_name_of_val(&here);
            $crate::harness::run_again(here);
            return;
        }
    }};
}
pub(crate) use own_process;

/// Whether this process was started for one test at a time.
pub(crate) fn is_own_process() -> bool {
    EXACTLY.iter().all(|wanted| env::args().any(|arg| arg == *wanted))
}

/// Starts this test binary again for the test that contains the function `here`. Fails if that
/// process fails.
pub(crate) fn run_again(here: &str) {
    let test = here.strip_suffix("::here").and_then(|path| path.split_once("::"));
    let (_, test) = test.expect("a function in a module of this program");
    run_by_name(test, Company::Welcome);
}

/// Runs a test of the library's suites on `subject`, in a process of its own.
pub(crate) fn in_own_process<S>(test: Test<S>, subject: impl FnOnce() -> S) {
    if is_own_process() {
        return (test.body)(subject());
    }
    run_by_name(test.name, if test.runs_alone { Company::Disturbs } else { Company::Welcome });
}

fn run_by_name(test: &str, company: Company) {
    if let Some(raft) = env::var("OARLOCK_RAFT").ok().filter(|raft| raft != "oarlock") {
        panic!("OARLOCK_RAFT={raft}: only 2A to 2D use that Raft, and {test} does not; unset it");
    }

    // A test that waits to be alone does not keep others from starting: it runs when they are done.
    let _turns = match company {
        Company::Welcome => (Some(MACHINE.read_recursive()), None),
        Company::Disturbs => (None, Some(MACHINE.write())),
    };
    let output = Command::new(env::current_exe().expect("a test program knows where it is"))
        .args(EXACTLY)
        .args([test, "--nocapture"])
        .output()
        .expect("the program that runs can be started again");
    let [printed, errors] =
        [&output.stdout, &output.stderr].map(|out| String::from_utf8_lossy(out));
    print!("{printed}{errors}");
    assert!(output.status.success(), "{test} failed in a process of its own ({})", output.status);
    assert!(printed.contains("1 passed"), "there is no test {test}");
}
