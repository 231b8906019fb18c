//! The point-in-time recovery commands that `oarlock log dump --find` suggests.
//!
//! Each command that matches the search gets its own suggestion, which restores the data to just before that command.
//! Only the operator knows which of the matches was the mistake.

use std::fmt::Write as _;

use super::search::Line;

/// The maximum number of suggestions. With more matches, the oldest one and the most recent ones are kept.
const SUGGESTIONS_MAX: usize = 10;

struct Suggestion {
    time: Option<i64>,
    /// A description of the match for the user.
    label: String,
    /// The flags for `oarlock restore` that stop the replay just before the matching log entry.
    flags: String,
}

/// The suggestions for one kind of match, oldest first, and the number that were omitted.
#[derive(Default)]
struct Hits {
    suggestions: Vec<Suggestion>,
    left_out: u64,
}

#[derive(Default)]
pub(super) struct Suggestions {
    /// The matches on a command's name.
    named: Hits,
    /// The matches that have the text only in a key, a value or a script.
    others: Hits,
}

impl Suggestions {
    /// Records the matching `lines` of one log entry.
    pub(super) fn add(&mut self, time: Option<i64>, lines: &[Line], flags: String) {
        let named = lines.iter().find(|line| line.is_named);
        let Some(line) = named.or(lines.first()) else { return };
        let name = line.command.split(' ').next().unwrap_or_default();
        let label = format!("{name} at {}", line.time.as_deref().unwrap_or("an unknown time"));

        let hits = if named.is_some() { &mut self.named } else { &mut self.others };
        let at = hits.suggestions.partition_point(|suggestion| suggestion.time <= time);
        hits.suggestions.insert(at, Suggestion { time, label, flags });
        if hits.suggestions.len() > SUGGESTIONS_MAX {
            hits.suggestions.remove(1);
            hits.left_out += 1;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.named.suggestions.is_empty() && self.others.suggestions.is_empty()
    }

    /// Formats the suggestions, with `restore` as the start of each command line.
    pub(super) fn text(&self, restore: &str) -> Option<String> {
        let hits =
            [&self.named, &self.others].into_iter().find(|hits| !hits.suggestions.is_empty())?;
        let mut lines: Vec<_> = hits
            .suggestions
            .iter()
            .map(|Suggestion { label, flags, .. }| {
                format!(
                    "To go back to just before the {label}: {restore} {flags} --dir NEW_DIRECTORY"
                )
            })
            .collect();
        if hits.left_out > 0 {
            lines.insert(
                1,
                format!("({} more; narrow the search with --since and --until)", hits.left_out),
            );
        }

        let mut text = lines.join("\n");
        if !self.named.suggestions.is_empty() && !self.others.suggestions.is_empty() {
            _ = write!(text, "\nThe other lines have the text only in a key, a value or a script.");
        }
        Some(text)
    }
}
