//! Reads the cluster's secret and the clients' password from files.

use std::path::Path;

use anyhow::{Context as _, ensure};
use oarlock_rpc::tcp::Secret;
use oarlock_sync::text_file;

use crate::output::remark;

pub fn read_secret(file: &Path) -> anyhow::Result<Secret> {
    ensure!(
        file.try_exists().unwrap_or(true),
        "cannot read the secret in {}: there is no such file. Copy it from another node; for a new \
         cluster, `oarlock init` writes it",
        file.display()
    );
    let line = first_line_of(file, "secret")?;
    line.trim()
        .parse()
        .with_context(|| format!("{} has no secret in its first line", file.display()))
}

/// Reads the password from the first line of `file`.
///
/// Surrounding whitespace causes a warning but is kept, because clients may have been configured with it.
pub fn read_password(file: &Path) -> anyhow::Result<String> {
    let password = first_line_of(file, "password")?;
    ensure!(!password.is_empty(), "{} has no password in its first line", file.display());
    if password.trim() != password || password.contains(char::is_control) {
        remark(format_args!(
            "warning: the first line of {} begins or ends with a space, or has an invisible \
             character such as a carriage return. That is part of the password; if it should not \
             be, save the file without it",
            file.display()
        ));
    }
    Ok(password)
}

/// The file's first line. `what` names the file's content in the error.
fn first_line_of(file: &Path, what: &str) -> anyhow::Result<String> {
    let text = text_file::read(file)
        .with_context(|| format!("cannot read the {what} in {}", file.display()))?;
    Ok(text.lines().next().unwrap_or_default().to_owned())
}
