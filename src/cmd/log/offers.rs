//! The point-in-time recovery commands that `oarlock log dump --find` suggests (*offers*).
//!
//! There is one for each match, because only the operator knows which command was the mistake.

use std::fmt::Write as _;

use super::search::Line;

/// The maximum number of suggestions. With more matches, the oldest one and the most recent ones are kept.
const OFFERS_MAX: usize = 10;

struct Offer {
    time: Option<i64>,
    /// A description of the match for the user.
    label: String,
    /// The flags that restore up to the entry before it.
    flags: String,
}

/// Some hits, the oldest first.
#[derive(Default)]
struct Hits {
    offers: Vec<Offer>,
    left_out: u64,
}

#[derive(Default)]
pub(super) struct Offers {
    /// The matches on a command's name.
    named: Hits,
    /// The matches that have the text only in a key, a value or a script.
    others: Hits,
}

impl Offers {
    /// Records the matching `lines` of one log entry.
    pub(super) fn add(&mut self, time: Option<i64>, lines: &[Line], flags: String) {
        let named = lines.iter().find(|line| line.is_named);
        let Some(line) = named.or(lines.first()) else { return };
        let name = line.command.split(' ').next().unwrap_or_default();
        let label = format!("{name} at {}", line.time.as_deref().unwrap_or("an unknown time"));

        let hits = if named.is_some() { &mut self.named } else { &mut self.others };
        let at = hits.offers.partition_point(|offer| offer.time <= time);
        hits.offers.insert(at, Offer { time, label, flags });
        if hits.offers.len() > OFFERS_MAX {
            hits.offers.remove(1);
            hits.left_out += 1;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.named.offers.is_empty() && self.others.offers.is_empty()
    }

    /// Formats the suggestions, with `restore` as the start of each command line.
    pub(super) fn text(&self, restore: &str) -> Option<String> {
        let hits = [&self.named, &self.others].into_iter().find(|hits| !hits.offers.is_empty())?;
        let mut lines: Vec<_> = hits
            .offers
            .iter()
            .map(|Offer { label, flags, .. }| {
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
        if !self.named.offers.is_empty() && !self.others.offers.is_empty() {
            _ = write!(text, "\nThe other lines have the text only in a key, a value or a script.");
        }
        Some(text)
    }
}
