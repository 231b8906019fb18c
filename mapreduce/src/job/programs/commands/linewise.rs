//! Recognises map commands that are known to process each line independently.
//!
//! Such a command produces the same lines whether it reads several files in one process or each file in its own. A test
//! run cannot prove that property, so this module uses a short allowlist of programs and options. Any other command
//! might count lines, stop early or read a header.

use std::path::Path;

use super::definition::Commands;
use super::shell::{Script, Stage};

/// The options of `grep` that neither count lines nor look at neighbouring lines.
const GREP_FLAGS: &str = "aEFGhiovwx";

/// The options of `cut` that take a value.
const CUT_OPTIONS: [&str; 4] = ["-b", "-c", "-d", "-f"];

impl Commands {
    /// Whether the map command, run in `folder`, is known to process each line independently: it is
    /// one pipeline of simple uses of `cat`, `cut`, `grep` and `tr`.
    pub fn maps_each_line_alone(&self, folder: &Path) -> bool {
        let text = self.map.as_str();
        let Some(script) = Script::parse(text) else { return false };
        let [pipeline] = &script.pipelines[..] else { return false };

        // Apart from its words, the command may contain only pipes and white space. Anything else is a redirection, an
        // assignment or another operator.
        let mut punctuation = text.to_owned();
        for word in pipeline.stages.iter().flat_map(|stage| &stage.words).rev() {
            punctuation.replace_range(word.span.clone(), "");
        }
        let is_plain = punctuation.chars().all(|c| c == '|' || c.is_ascii_whitespace());

        is_plain && !folder.join(text).is_file() && pipeline.stages.iter().all(is_linewise)
    }
}

fn is_linewise(stage: &Stage) -> bool {
    let literals = stage.words.iter().map(|word| word.literal.as_deref());
    let Some(words) = literals.collect::<Option<Vec<_>>>() else { return false };
    if words.iter().any(|word| word.contains('\n')) {
        return false;
    }

    match &words[..] {
        ["cat"] => true,
        ["cut", options @ ..] => are_cut_options(options),
        ["grep", flags @ .., pattern] => {
            !pattern.starts_with('-') && flags.iter().copied().all(is_grep_flag)
        }
        ["tr", from, to] => is_printable_set(from) && is_printable_set(to),
        _ => false,
    }
}

fn are_cut_options(words: &[&str]) -> bool {
    match words {
        [] => true,
        ["-s", rest @ ..] => are_cut_options(rest),
        [option, _value, rest @ ..] if CUT_OPTIONS.contains(option) => are_cut_options(rest),
        [joined, rest @ ..] => {
            CUT_OPTIONS.iter().any(|option| joined.starts_with(option)) && are_cut_options(rest)
        }
    }
}

fn is_grep_flag(word: &str) -> bool {
    let letters = word.strip_prefix('-').unwrap_or_default();
    !letters.is_empty() && letters.chars().all(|letter| GREP_FLAGS.contains(letter))
}

/// Whether `set` is an operand of `tr` that contains no line feed.
///
/// When files share a process, a line feed is added after each file that lacks a final one. That
/// could change the output of a `tr` that translates from or to line feeds.
fn is_printable_set(set: &str) -> bool {
    let is_plain = |c: char| !c.is_control() && c != '\\' && c != '[';
    ["[:lower:]", "[:upper:]"].contains(&set)
        || (!set.starts_with('-') && set.chars().all(is_plain))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_known(map: &str) -> bool {
        let commands = Commands { map: map.to_owned(), ..Commands::default() };
        commands.maps_each_line_alone(Path::new("/nowhere"))
    }

    #[test]
    fn plain_filters_are_recognised_as_linewise() {
        for map in ["cat", "grep -oE -i 'a|[0-9]*' | tr A-Z a-z", "cut -d ' ' -f1,3 -s|cat"] {
            assert!(is_known(map), "{map}");
        }
    }

    #[test]
    fn commands_that_may_depend_on_file_boundaries_are_not_treated_as_linewise() {
        let options = ["grep -n a", "grep -m1 a", "grep a -c", "grep -A 1 a", "cat -n", "cut -zf1"];
        let operands = ["grep a file", "grep -i a file", "cut -f1 file", "cat - file", "grep $X"];
        let line_ends = [r"tr '\n' ' '", "tr -d a", "tr -cs a-z x", "tr '[:space:]' x"];
        let syntax = ["cat <f", "cat; cat", "cat &", "(cat)", "! grep a", "PATH=. cat", ""];
        let programs = ["awk 1", "./cat", "cat | uniq"];
        for map in [&options[..], &operands, &line_ends, &syntax, &programs].concat() {
            assert!(!is_known(map), "{map}");
        }
    }
}
