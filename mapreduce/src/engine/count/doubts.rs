//! Looks for signs that the result is not what the user intended, such as keys that differ only in case, or a header
//! that was counted as data.
//!
//! The search examines only the distinct keys, not the input, so it adds almost nothing to the time
//! of a count.

use std::io;

use super::counts::{Counts, KeyRange, Run};
use super::keys::Keys;
use super::rewrite::CELL_SEPARATOR;
use crate::engine::spelling::{Difference, KeySample};

/// If no thread has found more distinct keys than this, all keys are checked for spelling variants. Otherwise only a
/// sample is checked.
const COMPARED_KEYS_MAX: usize = 50_000;

/// The sample of a larger result consists of a few windows, each with this many consecutive keys.
const WINDOW_KEYS: usize = 1000;

impl Counts {
    /// Returns warnings about keys that differ only in their spelling, about repeated headers, and
    /// about blank lines.
    ///
    /// `keys` is what was counted. Only a sample of the keys is compared if a thread has found more
    /// than 50,000 distinct keys, or has spilled keys to a file.
    pub fn doubts(&self, keys: &Keys) -> io::Result<Vec<String>> {
        use Difference::{Case, FinalDot, Form, Spaces};
        // Capitals and full stops are ordinary in running text.
        let differences: &[Difference] = match keys {
            Keys::Words => &[Form],
            Keys::Lines | Keys::Field { .. } => &[Form, Spaces, Case],
            Keys::Csv { .. } | Keys::Json { .. } => &[Form, Spaces, FinalDot, Case],
        };
        let mut doubts = Vec::new();
        for column in 0..self.columns {
            doubts.extend(self.sample(differences, column)?.into_warnings());
        }
        doubts.extend(self.repeated_header()?);

        let cause = match keys {
            Keys::Lines => "blank lines",
            Keys::Field { .. } => "lines in which the field is missing or blank",
            // An empty cell is an ordinary value.
            _ => return Ok(doubts),
        };
        let blanks = self.blank_keys()?;
        if blanks > 0 {
            doubts.push(format!(
                "{cause} were counted ({blanks}); --skip-empty leaves them out, and --exact \
                 confirms that they count"
            ));
        }
        Ok(doubts)
    }

    /// Extracts the value of `column` from `key`, which joins the values of all counted columns with tabs. If only one
    /// column is counted, the key is returned whole, even if it contains a tab.
    fn cell<'a>(&self, key: &'a [u8], column: usize) -> &'a [u8] {
        key.splitn(self.columns, |&byte| byte == CELL_SEPARATOR).nth(column).unwrap_or_default()
    }

    fn sample(&self, differences: &'static [Difference], column: usize) -> io::Result<KeySample> {
        let mut sample = KeySample::new(differences);
        let is_small =
            |run: &Run| matches!(run, Run::Memory(keys) if keys.len() <= COMPARED_KEYS_MAX);

        if self.runs.iter().all(is_small) {
            let sample_of = |range: &mut KeyRange| {
                let mut sample = KeySample::new(differences);
                while let Some((key, _)) = range.next()? {
                    sample.add(self.cell(key, column));
                }
                Ok(sample)
            };
            self.each_range(sample_of, |part| {
                sample.append(part);
                Ok(())
            })?;
            return Ok(sample);
        }

        // Spelling variants of a key sort far apart, so a single window of consecutive keys would miss them. Instead,
        // take a key from the middle of the result, and start a window at each of its variants (with a leading blank,
        // in lower case, and so on). These windows are likely to contain variants of the same keys.
        let mut bounds = self.bounds();
        let middle = bounds.drain(bounds.len() / 2..).next().unwrap_or_default();
        let middle = middle.trim_ascii_start();
        let lower = middle.to_ascii_lowercase();
        let upper = middle.to_ascii_uppercase();
        let capitalized = upper.iter().take(1).chain(lower.iter().skip(1)).copied().collect();
        for start in [middle.to_vec(), [b" ", middle].concat(), lower, upper, capitalized] {
            self.each_in_window(&start, |key, _| sample.add(self.cell(key, column)))?;
        }
        Ok(sample)
    }

    /// The warning if the name of the counted column is among the keys.
    fn repeated_header(&self) -> io::Result<Option<String>> {
        for name in &self.column_names {
            // If CSV files were concatenated with `cat`, a repeated header may start with a byte-order mark. Quotes
            // after the mark are not at the start of the field, so they remain part of the key.
            let marked = |quote: &[u8]| ["\u{feff}".as_bytes(), quote, name, quote].concat();
            for key in [name.clone(), marked(b""), marked(b"\"")] {
                let mut range = KeyRange::new(&self.runs, &key, None)?;
                if let Some((_, count)) = range.next()?.filter(|(first, _)| *first == key) {
                    return Ok(Some(format!(
                        "the column's name, `{}`, is also among its values ({count}); --data-only \
                         leaves out rows that repeat the header, and --exact confirms the value",
                        String::from_utf8_lossy(name)
                    )));
                }
            }
        }
        Ok(None)
    }

    /// How often keys of white space alone occur. They sort before all visible characters.
    fn blank_keys(&self) -> io::Result<u64> {
        let mut blanks = 0;
        self.each_in_window(b"", |key, count| {
            if key.trim_ascii().is_empty() {
                blanks += count;
            }
        })?;
        Ok(blanks)
    }

    fn each_in_window(&self, start: &[u8], mut take: impl FnMut(&[u8], u64)) -> io::Result<()> {
        let mut range = KeyRange::new(&self.runs, start, None)?;
        for _ in 0..WINDOW_KEYS {
            let Some((key, count)) = range.next()? else { break };
            take(key, count);
        }
        Ok(())
    }
}
