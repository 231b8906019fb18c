//! `oarlock get`, `put`, `append`: through the clerk, exactly once.

use std::ffi::{OsStr, OsString};
use std::io::Read as _;
use std::os::unix::ffi::OsStrExt as _;

use anyhow::Context as _;

use super::shared::process::output;
use super::shared::servers::Servers;

/// Print the value of a key. The exit code is 1 if there is no such key, and 4 if no node answers.
#[derive(clap::Args)]
pub(crate) struct GetArgs {
    key: OsString,
    /// Print the value as it is, without a newline behind it.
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

/// Append to the value of a key; one that does not exist counts as empty.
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
    /// The value, also if it begins with a dash. Leave it out with --stdin.
    value: OsString,
    /// Read the value from standard input, to its end.
    #[arg(long)]
    stdin: bool,
}

impl Pair {
    fn value(&self) -> anyhow::Result<Vec<u8>> {
        if !self.stdin {
            return Ok(self.value.as_bytes().to_vec());
        }
        let mut value = Vec::new();
        // More than any node takes is not read to its end: it may have none.
        let read = std::io::stdin().lock().take(STDIN_BYTES_MAX).read_to_end(&mut value);
        read.context("cannot read the value from standard input")?;
        Ok(value)
    }
}

/// Longer than any value that a node takes.
const STDIN_BYTES_MAX: u64 = 64 << 20;

pub(crate) fn get(args: &GetArgs) -> anyhow::Result<()> {
    let key = args.key.as_bytes();
    let value = args.servers.with_clerk(|clerk, deadline| clerk.get_until(key, deadline))?;
    let mut value = value.with_context(|| format!("there is no key \"{}\"", args.key.display()))?;
    if !args.no_newline {
        value.push(b'\n');
    }
    Ok(output::write(&value)?)
}

pub(crate) fn put(args: &PutArgs) -> anyhow::Result<()> {
    let (key, value) = (args.pair.key.as_bytes(), args.pair.value()?);
    args.servers.with_clerk(|clerk, deadline| clerk.put_until(key, &value, deadline))
}

pub(crate) fn append(args: &AppendArgs) -> anyhow::Result<()> {
    let (key, value) = (args.pair.key.as_bytes(), args.pair.value()?);
    args.servers.with_clerk(|clerk, deadline| clerk.append_until(key, &value, deadline))?;
    Ok(())
}

/// The command line `words` with the keys and values of `get`, `put` and `append` behind a `--`, so that clap takes none
/// of them for a flag: `put k -h` and `put k -5` set a value. Flags of the subcommand stay flags wherever they stand, but
/// for `-h` and `--help` behind a key.
pub(crate) fn values_as_they_are(cli: &clap::Command, words: Vec<OsString>) -> Vec<OsString> {
    let subcommand = words.get(1).and_then(|name| name.to_str()).unwrap_or_default();
    let (Some(command), "get" | "put" | "append") = (cli.find_subcommand(subcommand), subcommand)
    else {
        return words;
    };
    let wanted = command.get_positionals().count();
    let (mut flags, mut values) = (words[..2].to_vec(), Vec::new());
    let mut rest = words[2..].iter();
    while let Some(word) = rest.next() {
        if word == "--" {
            values.extend(rest.by_ref().cloned());
        } else if let Some(takes_value) = flag_of(command, word) {
            flags.push(word.clone());
            flags.extend(takes_value.then(|| rest.next().cloned()).flatten());
        } else if (word == "-h" || word == "--help")
            && (values.is_empty() || values.len() >= wanted)
        {
            return vec![words[0].clone(), words[1].clone(), "--help".into()];
        } else {
            values.push(word.clone());
        }
    }
    if flags.iter().any(|flag| flag == "--stdin") && values.len() + 1 == wanted {
        values.push(OsString::new());
    }
    flags.push("--".into());
    flags.extend(values);
    flags
}

/// Whether `word` is a flag of `command`, and if so, whether its value is the next word.
fn flag_of(command: &clap::Command, word: &OsStr) -> Option<bool> {
    let name = word.to_str()?.strip_prefix("--")?;
    let (name, has_value) = name.split_once('=').map_or((name, false), |(name, _)| (name, true));
    let flag = command.get_arguments().find(|argument| argument.get_long() == Some(name))?;
    Some(!has_value && flag.get_action().takes_values())
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, Command};

    use super::*;

    /// What clap gets for `oarlock LINE`.
    fn line(line: &str) -> String {
        let cli = Command::new("oarlock")
            .subcommand(PutArgs::augment_args(Command::new("put")))
            .subcommand(GetArgs::augment_args(Command::new("get")))
            .subcommand(Command::new("status"));
        let words = format!("oarlock {line}").split(' ').map(OsString::from).collect();
        let words = values_as_they_are(&cli, words);
        words[1..].join(OsStr::new(" ")).into_string().unwrap()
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
