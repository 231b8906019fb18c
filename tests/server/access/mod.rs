//! Passwords and TLS, for Redis clients and for the program's own commands.

mod console;
mod denials;
mod files;
mod first_start;
mod init;
mod passwords;
mod secrets;
mod secured;
mod tls;
mod users;
mod warnings;

use std::process::Output;

/// Checks that a command has failed at once, with exit code 1, and that its error contains `words`.
/// A command that had retried until its time-out would have a different exit code.
#[track_caller]
fn assert_denied(output: &Output, words: &str) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains(words), "expected {words:?} in: {error}");
    assert_eq!(output.status.code(), Some(1), "{error}");
}

#[track_caller]
fn assert_done(output: &Output) {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
