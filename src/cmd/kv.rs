//! `oarlock get`, `put` and `append`. They use a clerk (the store's Rust client), whose retries are deduplicated, so a
//! write takes effect exactly once.

use std::ffi::{OsStr, OsString};
use std::io::Read as _;
use std::os::unix::ffi::OsStrExt as _;

use anyhow::Context as _;
use oarlock_cli::output;
use oarlock_cli::servers::Servers;

use crate::cmd::shared::clerk::with_clerk;

/// Print the value of a key. The exit code is 1 if the key does not exist or is not a string, and 4
/// if no node responds.
#[derive(clap::Args)]
pub(crate) struct GetArgs {
    key: OsString,
    /// Print the value without a trailing newline.
    #[arg(long)]
    no_newline: bool,
    #[command(flatten)]
    servers: Servers,
}

/// Set a key to a value.
#[derive(clap::Args)]
pub(crate) struct PutArgs {
    #[command(flatten)]
    pair: Pair,
    #[command(flatten)]
    servers: Servers,
}

/// Append to the value of a key; a missing key counts as empty.
#[derive(clap::Args)]
pub(crate) struct AppendArgs {
    #[command(flatten)]
    pair: Pair,
    #[command(flatten)]
    servers: Servers,
}

#[derive(clap::Args)]
struct Pair {
    key: OsString,
    /// The value, which may begin with a dash. Leave it out with --stdin.
    value: OsString,
    /// Read the value from standard input, up to its end.
    #[arg(long)]
    stdin: bool,
}

impl Pair {
    fn value(&self) -> anyhow::Result<Vec<u8>> {
        if !self.stdin {
            return Ok(self.value.as_bytes().to_vec());
        }
        let mut value = Vec::new();
        // The input may be endless, so stop after `STDIN_BYTES_MAX` bytes, which is more than any node accepts.
        let read = std::io::stdin().lock().take(STDIN_BYTES_MAX).read_to_end(&mut value);
        read.context("cannot read the value from standard input")?;
        Ok(value)
    }
}

/// More than the longest value that a node accepts.
const STDIN_BYTES_MAX: u64 = 64 << 20;

pub(crate) fn get(args: &GetArgs) -> anyhow::Result<()> {
    let key = args.key.as_bytes();
    let value = with_clerk(&args.servers, |clerk, deadline| clerk.get_until(key, deadline))?;
    let mut value = value.with_context(|| format!("there is no key \"{}\"", args.key.display()))?;
    if !args.no_newline {
        value.push(b'\n');
    }
    Ok(output::write(&value)?)
}

pub(crate) fn put(args: &PutArgs) -> anyhow::Result<()> {
    let key = args.pair.key.as_bytes();
    let value = args.pair.value()?;
    with_clerk(&args.servers, |clerk, deadline| clerk.put_until(key, &value, deadline))
}

pub(crate) fn append(args: &AppendArgs) -> anyhow::Result<()> {
    let key = args.pair.key.as_bytes();
    let value = args.pair.value()?;
    with_clerk(&args.servers, |clerk, deadline| clerk.append_until(key, &value, deadline))?;
    Ok(())
}

/// Reorders the command line of `get`, `put` and `append` so that key and value follow a `--`.
/// Otherwise clap would take the values in `put k -h` and `put k -5` for flags.
///
/// The subcommand's own flags are recognised at any position. `-h` and `--help` still print the help, unless they are
/// in the position of the value.
pub(crate) fn escape_values(cli: &clap::Command, arguments: Vec<OsString>) -> Vec<OsString> {
    let subcommand = arguments.get(1).and_then(|name| name.to_str()).unwrap_or_default();
    let takes_keys = matches!(subcommand, "get" | "put" | "append");
    let Some(command) = cli.find_subcommand(subcommand).filter(|_| takes_keys) else {
        return arguments;
    };

    let Some((flags, values)) = split(command, &arguments[2..]) else {
        return vec![arguments[0].clone(), arguments[1].clone(), "--help".into()];
    };
    [&arguments[..2], &flags, &["--".into()], &values].concat()
}

/// Splits `arguments` into flags and positional values. Returns `None` if the arguments ask for help.
fn split(
    command: &clap::Command,
    arguments: &[OsString],
) -> Option<(Vec<OsString>, Vec<OsString>)> {
    let positional_count = command.get_positionals().count();
    let mut flags = Vec::new();
    let mut values = Vec::new();
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        if argument == "--" {
            values.extend(rest.by_ref().cloned());
        } else if let Some(takes_value) = flag_takes_next(command, argument) {
            flags.push(argument.clone());
            flags.extend(takes_value.then(|| rest.next().cloned()).flatten());
        } else if (argument == "-h" || argument == "--help")
            && (values.is_empty() || values.len() >= positional_count)
        {
            return None;
        } else {
            values.push(argument.clone());
        }
    }

    // With --stdin, an empty argument stands in for the value that clap requires.
    if flags.iter().any(|flag| flag == "--stdin") && values.len() + 1 == positional_count {
        values.push(OsString::new());
    }
    Some((flags, values))
}

/// If `argument` is a flag of `command`, returns whether the next argument is the flag's value.
fn flag_takes_next(command: &clap::Command, argument: &OsStr) -> Option<bool> {
    let name = argument.to_str()?.strip_prefix("--")?;
    let (name, has_value) = name.split_once('=').map_or((name, false), |(name, _)| (name, true));
    let flag = command.get_arguments().find(|flag| flag.get_long() == Some(name))?;
    Some(!has_value && flag.get_action().takes_values())
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, Command};

    use super::*;

    /// The arguments that clap gets for `oarlock LINE`.
    fn line(line: &str) -> String {
        let cli = Command::new("oarlock")
            .subcommand(PutArgs::augment_args(Command::new("put")))
            .subcommand(GetArgs::augment_args(Command::new("get")))
            .subcommand(Command::new("status"));
        let arguments = format!("oarlock {line}").split(' ').map(OsString::from).collect();
        let arguments = escape_values(&cli, arguments);
        arguments[1..].join(OsStr::new(" ")).into_string().unwrap()
    }

    #[test]
    fn values_that_look_like_flags_stay_values() {
        for (typed, parsed) in [
            ("put k v", "put -- k v"),
            ("put k -h", "put -- k -h"),
            ("put k --help", "put -- k --help"),
            ("put k -5 --addr a:1", "put --addr a:1 -- k -5"),
            ("put --addr=a:1 k --x", "put --addr=a:1 -- k --x"),
            ("put k -- --addr", "put -- k --addr"),
            ("put k --stdin", "put --stdin -- k "),
            ("put k --addr a:1 -- --user", "put --addr a:1 -- k --user"),
            ("put k v --tls", "put --tls -- k v"),
            ("get -5", "get -- -5"),
            ("put -h", "put --help"),
            ("put k v --help", "put --help"),
            ("put k", "put -- k"),
            ("status -h", "status -h"),
        ] {
            assert_eq!(line(typed), parsed, "{typed}");
        }
    }
}
