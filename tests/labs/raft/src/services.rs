//! Forwards the tests of the key-value service, the shards and MapReduce to the executable of `tests/labs/services`.
//!
//! Cargo builds all dependencies of a test target before it applies a filter. If this executable linked those
//! services, `cargo test --test labs 2a` would compile the whole store first. So the first forwarded test asks cargo
//! for the second executable, and a run that selects no such test never builds it.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use oarlock_lab::course_filters::tests_in;
use oarlock_lab::run::Test;
use oarlock_lab_harness::run_in_executable;
use serde_json::Value;
use virtual_time::process::this_executable;

const TARGET: &str = "service_labs";

/// `None` if the build has failed.
static EXECUTABLE: LazyLock<Option<PathBuf>> =
    LazyLock::new(|| env::var_os("OARLOCK_SERVICE_LABS").map(PathBuf::from).or_else(build));

/// Runs the test of the same name in the second executable.
pub(crate) fn forward<S>(test: Test<S>) {
    run_in_executable(executable(), test.runs_alone);
}

/// Like [`forward`], but never makes the test run alone. This is for a suite that measures only the
/// memory of its own process, which tests in other processes do not affect.
pub(crate) fn forward_concurrently<S>(test: Test<S>) {
    forward(Test { runs_alone: false, ..test });
}

/// Declares forwarding tests for those tests of the `service_labs` executable that are not part of
/// a suite.
macro_rules! forwarded_tests {
    ($($name:ident,)*) => {$(
        #[test]
        fn $name() {
            oarlock_lab_harness::run_in_executable($crate::services::executable(), false);
        }
    )*};
}
pub(crate) use forwarded_tests;

pub(crate) fn executable() -> &'static Path {
    EXECUTABLE.as_deref().unwrap_or_else(|| {
        panic!("the suites do not build; `cargo test --test {TARGET} --no-run` shows why")
    })
}

/// Builds the `service_labs` executable with the same profile, features and target directory as
/// this executable. Cargo's progress goes to standard error.
fn build() -> Option<PathBuf> {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let target_dir = Path::new(env!("CARGO_TARGET_TMPDIR")).parent()?;

    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["test", "--no-run", "--test", TARGET, "--message-format=json-render-diagnostics"]);
    cargo.args(["--profile", &profile()]).arg("--target-dir").arg(target_dir);
    if cfg!(feature = "mistakes") {
        cargo.args(["--features", "mistakes"]);
    }

    // Remove the variables in which cargo describes this package to the test. The build script of
    // `ring` reruns when they change, so passing them on would rebuild `ring` and every crate that
    // depends on it.
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&name);
        }
    }

    let output = cargo.current_dir(workspace).stderr(Stdio::inherit()).output().ok()?;
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .filter(|message| message["target"]["name"] == TARGET)
        .find_map(|message| message["executable"].as_str().map(PathBuf::from))
}

/// The cargo profile of this executable, derived from its directory `PROFILE/build/PACKAGE/HASH/out`. For the profile
/// `test`, `PROFILE` is `debug`.
fn profile() -> String {
    let executable = this_executable();
    let build = executable.ancestors().nth(4).filter(|folder| folder.ends_with("build"));
    let folder = build.and_then(|build| build.parent()?.file_name()?.to_str());
    folder.filter(|name| *name != "debug").unwrap_or("test").to_owned()
}

#[test]
fn every_test_of_the_second_executable_is_forwarded() {
    let forwarded = tests_in(&this_executable());
    let mut missing = tests_in(executable());
    assert!(!missing.is_empty());

    missing.retain(|test| !forwarded.contains(test));
    assert!(missing.is_empty(), "declare these tests in tests/labs/raft/src/labs.rs: {missing:?}");
}
