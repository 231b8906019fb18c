//! Quoting for suggested commands that the user pastes into a shell.

use std::ffi::OsStr;

/// Quotes `argument` so that a shell reads it as one word.
pub(crate) fn quoted(argument: impl AsRef<OsStr>) -> String {
    let argument = argument.as_ref().to_string_lossy();
    // An `=` within an argument needs no quotes, and `--peer 2=host` is easier to read without them.
    let parts =
        argument.split('=').map(|part| shlex::try_quote(part).expect("an argument has no NUL"));
    parts.collect::<Vec<_>>().join("=")
}
