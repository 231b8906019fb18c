//! Runs the current test in a process of its own.
//!
//! A simulation must be alone in its process. Otherwise it would share the standard library's locks and all static
//! variables with the threads of other tests. So the test that cargo runs does not execute the body itself. It starts
//! the test executable again, with the test's name as the filter, waits for that process, and prints its output.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, thread};

/// The options with which a test executable runs only the named test. `oarlock lab run` uses them too.
const EXACTLY: [&str; 2] = ["--exact", "--test-threads=1"];

/// The full name of the current test. The test framework gives that name to the test's thread.
pub fn test_name() -> String {
    thread::current().name().expect("this is the thread of a test").to_owned()
}

/// The path of the running test executable.
pub fn this_executable() -> PathBuf {
    env::current_exe().expect("the system names the running executable")
}

/// Whether this process was started for the current test alone.
pub fn is_own_process() -> bool {
    let (options, filters): (Vec<_>, Vec<_>) =
        env::args().skip(1).partition(|argument| argument.starts_with('-'));
    let is_given = |wanted: &&str| options.iter().any(|option| option == wanted);
    EXACTLY.iter().all(is_given) && filters == [test_name()]
}

/// Builds the command that runs the current test, selected by its name, in `executable`.
pub fn command_for(executable: &Path) -> Command {
    let mut command = Command::new(executable);
    command.args(EXACTLY).args(["--include-ignored", "--nocapture"]).arg(test_name());
    command
}

/// Runs a command from [`command_for`], and prints its output. Panics unless the test passes there.
pub fn run(mut command: Command) {
    // Simulations with the same seed generate the same names for temporary files, so each process
    // gets a private directory. Deleting that directory also removes the files of threads that were
    // still running when the test ended.
    let temporary = tempfile::TempDir::with_prefix("oarlock-");
    let temporary = temporary.expect("a temporary directory can be created");
    let output = command.env("TMPDIR", temporary.path()).output().expect("the executable starts");

    let stdout = String::from_utf8_lossy(&output.stdout);
    print!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
    let test = test_name();
    assert!(output.status.success(), "{test} failed in its own process ({})", output.status);
    let executable = command.get_program().display();
    assert!(stdout.contains("ok. 1 passed"), "{executable} has no test {test}");
}
