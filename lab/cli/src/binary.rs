//! Builds the labs' test binary with cargo, and lists its tests.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;

use super::choose::Test;
use super::student::files::current_crate;

/// The test target of the suites. The library of a student's crate has the same name.
const TARGET: &str = "labs";
/// A second test target, which exists only in a checkout of Oarlock. It has the tests of the
/// services (MapReduce, and the key-value and sharded stores), and [`TARGET`] forwards those tests
/// to it.
const SERVICES_TARGET: &str = "service_labs";
/// A glob for `cargo test --test` that matches `labs` and `service_labs`. Unlike two explicit
/// names, it also works in a checkout that has only `labs`.
const TARGETS_OF_A_CHECKOUT: &str = "*labs";
/// The environment variable that holds the path of the executable of [`SERVICES_TARGET`]. Without
/// it, each run would ask cargo for that executable, and would rebuild it if the sources changed in
/// the meantime.
const SERVICES_VARIABLE: &str = "OARLOCK_SERVICE_LABS";
/// The feature that puts known mistakes into Raft.
const MISTAKES: &str = "mistakes";

/// The test binary, and the environment variables that its runs need.
pub(crate) struct Suites {
    pub(crate) binary: PathBuf,
    pub(crate) variables: Vec<(&'static str, String)>,
}

/// Returns the suites in `binary`, or [builds](build) them if no binary is given.
pub(crate) fn given_or_built(binary: Option<&Path>, mistakes: bool) -> anyhow::Result<Suites> {
    match binary {
        Some(binary) => Ok(Suites { binary: binary.to_owned(), variables: Vec::new() }),
        None => build(mistakes),
    }
}

/// Builds the suites in the current directory. With `mistakes`, the binary contains planted bugs
/// that an environment variable switches on.
///
/// Cargo's messages go to standard error.
pub(crate) fn build(mistakes: bool) -> anyhow::Result<Suites> {
    let mut command =
        cargo_test(if current_crate().is_some() { TARGET } else { TARGETS_OF_A_CHECKOUT });
    command.arg("--message-format=json-render-diagnostics");
    if mistakes {
        command.args(["--features", MISTAKES]);
    }

    let output = command
        .stderr(Stdio::inherit())
        .output()
        .context("cannot run cargo; name a test binary with --binary")?;
    if !output.status.success() {
        ensure!(current_crate().is_none(), "cargo cannot build your crate; its messages are above");
        bail!(
            "cargo cannot build the suites here: run this in a checkout of Oarlock or in a crate \
             that `oarlock lab new` wrote, or name a test binary with --binary"
        );
    }

    let messages = String::from_utf8_lossy(&output.stdout);
    let binary = executable(&messages, TARGET)
        .context("cargo built the suites but did not report a test binary")?;
    let services = executable(&messages, SERVICES_TARGET);
    let variable = services.map(|path| (SERVICES_VARIABLE, path.display().to_string()));
    Ok(Suites { binary, variables: variable.into_iter().collect() })
}

/// The result of building a student's crate.
pub(crate) enum Built {
    Binary(PathBuf),
    /// The compiler's errors in the student's code.
    CompileErrors(String),
}

/// Builds the student's crate in `folder`, with its own `target`. Cargo's progress goes to standard
/// error.
///
/// # Errors
///
/// If the build fails for a reason other than the student's code, such as a missing network.
pub(crate) fn build_isolated(folder: &Path) -> anyhow::Result<Built> {
    let output = cargo_test(TARGET)
        .args(["--message-format=json", "--target-dir", "target"])
        .current_dir(folder)
        .env("CARGO_BUILD_BUILD_DIR", "target")
        .env("CARGO_INCREMENTAL", "0")
        .stderr(Stdio::inherit())
        .output()
        .context("cannot run cargo; install Rust, and put cargo on the PATH")?;
    let messages = String::from_utf8_lossy(&output.stdout);
    if output.status.success() {
        return executable(&messages, TARGET)
            .map(Built::Binary)
            .context("cargo did not report a test binary");
    }

    let errors = errors_in(&messages, |target| target == TARGET);
    let others = errors_in(&messages, |_| true);
    ensure!(!errors.is_empty(), "{others}cargo did not build the suites ({})", output.status);
    Ok(Built::CompileErrors(errors))
}

fn cargo_test(targets: &str) -> Command {
    // Cargo sets `CARGO` for the programs that it starts.
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(["test", "--test", targets, "--no-run"]);

    // Remove the variables in which `cargo run` describes this package. The build script of `ring`
    // reruns when they change, so passing them on would rebuild `ring` and every crate that depends
    // on it.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command
}

/// The compiler's errors in cargo's output, for the targets whose names are wanted.
fn errors_in(messages: &str, is_wanted: impl Fn(&str) -> bool) -> String {
    messages
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .filter(|message| message["target"]["name"].as_str().is_some_and(&is_wanted))
        .filter(|message| message["message"]["level"] == "error")
        .filter_map(|message| message["message"]["rendered"].as_str().map(str::to_owned))
        .collect()
}

/// Finds a test target's executable in cargo's output, which has one JSON object on each line.
fn executable(messages: &str, target: &str) -> Option<PathBuf> {
    messages
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .filter(|message| message["reason"] == "compiler-artifact")
        .filter(|artifact| artifact["target"]["name"] == target)
        .filter(|artifact| artifact["target"]["kind"][0] == "test")
        .find_map(|artifact| artifact["executable"].as_str().map(PathBuf::from))
}

/// The tests in `binary`.
pub(crate) fn tests(binary: &Path) -> anyhow::Result<Vec<Test>> {
    let shown = binary.display();
    let output = Command::new(binary)
        .args(["--list", "--format", "terse"])
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("{shown} does not start"))?;
    if !output.status.success() {
        let why = String::from_utf8_lossy(&output.stderr);
        bail!("{shown} does not list its tests ({}): {}", output.status, why.trim());
    }
    let tests = listed(&String::from_utf8_lossy(&output.stdout));
    ensure!(!tests.is_empty(), "{shown} has no tests");
    Ok(tests)
}

/// The tests in a terse list of libtest: `name: test`.
fn listed(list: &str) -> Vec<Test> {
    list.lines().filter_map(|line| line.strip_suffix(": test")).map(Test::new).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_binary_of_the_right_target_is_taken() {
        let messages = r#"
{"reason":"compiler-artifact","target":{"kind":["lib"],"name":"oarlock"},"executable":null}
{"reason":"compiler-artifact","target":{"kind":["bin"],"name":"labs"},"executable":"/t/bin"}
no JSON
{"reason":"compiler-artifact","target":{"kind":["test"],"name":"labs"},"executable":"/t/labs-1"}
{"reason":"build-finished","success":true}
"#;
        assert_eq!(executable(messages, TARGET), Some(PathBuf::from("/t/labs-1")));
        assert_eq!(executable("", TARGET), None);
    }

    #[test]
    fn benchmarks_and_other_lines_are_not_listed_as_tests() {
        let list = "raft_2a::re_election_2a: test\nfast: benchmark\n\n1 test, 1 benchmark\n";
        assert_eq!(listed(list), [Test::new("raft_2a::re_election_2a")]);
    }
}
