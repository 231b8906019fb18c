//! Reads the cluster's secret and the clients' password from files.

use std::path::Path;

use anyhow::{Context as _, bail};
use oarlock_rpc::tcp::Secret;

pub fn read_secret(file: &Path) -> anyhow::Result<Secret> {
    let line = first_line_of(file, "secret")?;
    line.trim()
        .parse()
        .with_context(|| format!("{} has no secret in its first line", file.display()))
}

pub fn read_password(file: &Path) -> anyhow::Result<String> {
    match first_line_of(file, "password")? {
        line if line.is_empty() => bail!("{} has no password in its first line", file.display()),
        password => Ok(password),
    }
}

/// The file's first line. `what` names the file's content in the error.
pub fn first_line_of(file: &Path, what: &str) -> anyhow::Result<String> {
    let text = std::fs::read_to_string(file)
        .with_context(|| format!("cannot read the {what} in {}", file.display()))?;
    let text = text.strip_prefix('\u{feff}').unwrap_or(&text);
    Ok(text.lines().next().unwrap_or_default().to_owned())
}
