//! Finds the environment variables and glob patterns in a command, and their current values.
//!
//! A command's results can depend on these values even if its text is unchanged. Before a stopped job is resumed, they
//! are therefore compared with the values that the job started with.

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::shell::Script;

const WILDCARDS: [char; 3] = ['*', '?', '['];

/// Returns the values that `command` gets from its environment when it runs in `folder`.
///
/// These are the values of the environment variables that `command` mentions, and the names of the files that its glob
/// patterns match. Each key in the map is a description for the user, such as `$TAG`.
pub fn surroundings_of(command: &str, folder: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut values = BTreeMap::new();

    // Treat every word as a possible variable name, even without a `$`, to cover cases such as awk's `ENVIRON["TAG"]`.
    // The variable `_` is excluded, because shells set it unpredictably.
    let names = command.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    for name in names.filter(|name| !["", "_"].contains(name)) {
        if let Some(value) = env::var_os(name) {
            values.insert(format!("${name}"), value.into_encoded_bytes());
        }
    }

    for pattern in expandable_words(command).iter().filter(|word| word.contains(WILDCARDS)) {
        let files = expand(pattern, folder);
        let names: Vec<_> = files.iter().map(|file| file.as_os_str().as_bytes()).collect();
        values.insert(format!("the list of the files {pattern}"), names.join(&0));
    }
    values
}

/// The existing files that `command` names by a pattern, a variable or `~`.
pub(super) fn expanded_files(command: &str, folder: &Path) -> BTreeSet<PathBuf> {
    expandable_words(command).iter().flat_map(|word| expand(word, folder)).collect()
}

/// Returns the words of `command` that the shell may expand to file names. The caller has a shell expand them, so words
/// with a command substitution are left out: expanding those would run a program.
fn expandable_words(command: &str) -> BTreeSet<String> {
    let words = Script::parse(command).unwrap_or_default().words;
    let expanded = words.into_iter().filter(|word| word.literal.is_none());
    let texts = expanded.map(|word| &command[word.span]);
    let mut found: BTreeSet<_> =
        texts.filter(|text| !text.contains(['(', '`'])).map(str::to_owned).collect();

    // The parser does not look inside `for … in`, `$(…)` and `sh -c '…'`, so also scan the raw text. Accept only words
    // that look like paths here. Otherwise a `*` in an awk program would be taken as a pattern that matches all files.
    let is_path_character = |c: char| c.is_alphanumeric() || "._-/+*?[]~${}".contains(c);
    let unquoted = command.replace('"', "");
    let mut offset = 0;
    for piece in unquoted.split_inclusive(|c| !is_path_character(c)) {
        let text = piece.trim_end_matches(|c| !is_path_character(c));
        let is_written = unquoted[..offset].trim_end().ends_with('>');
        offset += piece.len();

        let is_path = text.contains(['.', '/']) && text.contains(char::is_alphanumeric);
        let is_expanded = text.contains(WILDCARDS) || text.contains(['$', '~']);
        if is_path && is_expanded && !is_written {
            found.insert(text.to_owned());
        }
    }
    found
}

/// The existing files that the shell expands `word` to.
fn expand(word: &str, folder: &Path) -> BTreeSet<PathBuf> {
    let mut shell = Command::new("/bin/sh");
    shell.arg("-c").arg(format!(r"printf '%s\0' {word}")).current_dir(folder);
    let output = shell.output().map_or_default(|output| output.stdout);

    let names = output.split(|&byte| byte == 0).map(|name| PathBuf::from(OsStr::from_bytes(name)));
    names.filter(|name| folder.join(name).is_file()).collect()
}
