//! The program as a process.

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};

/// `oarlock mr` with these arguments, in `folder`.
pub(crate) fn mr(folder: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_oarlock"));
    command.arg("mr").args(args).current_dir(folder).stdin(Stdio::null());
    command
}

/// Runs the program, which must succeed, and returns its output.
#[track_caller]
pub(crate) fn printed(folder: &Path, args: &[&str]) -> String {
    text_of(mr(folder, args).output().expect("the program starts"))
}

/// Like [`printed`], with `input` as standard input.
#[track_caller]
pub(crate) fn printed_of(input: &[u8], folder: &Path, args: &[&str]) -> String {
    let mut command = mr(folder, args);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut process = command.spawn().expect("the program starts");
    process.stdin.take().expect("it is piped").write_all(input).expect("it is read");
    text_of(process.wait_with_output().expect("it ends"))
}

#[track_caller]
fn text_of(output: Output) -> String {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && error.is_empty(), "{error}");
    String::from_utf8(output.stdout).expect("text")
}

/// Runs the program, which must fail with exit code 1 and print no result. Returns the error.
#[track_caller]
pub(crate) fn refused(folder: &Path, args: &[&str]) -> String {
    let output = mr(folder, args).output().expect("the program starts");
    assert_eq!((output.status.code(), output.stdout), (Some(1), Vec::new()), "{args:?}");
    String::from_utf8(output.stderr).expect("text")
}
