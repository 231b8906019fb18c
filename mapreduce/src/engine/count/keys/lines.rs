//! Finds whole lines, without their line ends.

use crate::engine::input::line_ends::without_last_returns;
use crate::engine::simd::{self, Scan, Vectors};

/// The delimiters that are detected in tables.
pub(super) const DELIMITERS: [u8; 4] = *b",;\t|";

/// Where the last whole line of `text` ends.
pub(super) fn last_end(text: &[u8]) -> Option<usize> {
    memchr::memrchr(b'\n', text).map(|at| at + 1)
}

/// Appends the span of each line of `text`, which ends with a line feed.
pub(super) fn find(text: &[u8], spans: &mut Vec<u32>) {
    simd::scan(text, &mut Lines { text, start: 0, spans });
}

/// Returns the end offset of the line `text[start..line_feed]`, excluding any trailing carriage returns, as in Windows
/// line ends.
#[inline(always)]
pub(super) fn without_return(text: &[u8], start: usize, line_feed: usize) -> usize {
    if line_feed > start && text[line_feed - 1] == b'\r' {
        start + without_last_returns(&text[start..line_feed]).len()
    } else {
        line_feed
    }
}

/// The beginning of `line`, fit for a message.
pub(super) fn excerpt(line: &[u8]) -> String {
    const CHARACTERS_MAX: usize = 120;

    let line = line.trim_ascii();
    let start = String::from_utf8_lossy(&line[..line.len().min(4 * CHARACTERS_MAX + 4)]);
    let mut characters = start.chars().map(|c| if c.is_control() && c != '\t' { ' ' } else { c });
    let mut excerpt: String = characters.by_ref().take(CHARACTERS_MAX).collect();
    if characters.next().is_some() {
        excerpt.push('…');
    }
    excerpt
}

/// The option that names `delimiter`, as it is typed in a shell.
pub(super) fn delimiter_option(delimiter: u8) -> String {
    format!("--delimiter '{}'", delimiter.escape_ascii())
}

struct Lines<'a> {
    text: &'a [u8],
    /// The beginning of the current line.
    start: usize,
    spans: &'a mut Vec<u32>,
}

impl Scan for Lines<'_> {
    #[inline(always)]
    fn look<V: Vectors>(&mut self, at: usize, bytes: &[u8; 64]) {
        let mut line_feeds = V::equal(bytes, b'\n');
        while line_feeds != 0 {
            let line_feed = at + line_feeds.trailing_zeros() as usize;
            let end = without_return(self.text, self.start, line_feed);
            self.spans.extend_from_slice(&[self.start as u32, end as u32]);
            self.start = line_feed + 1;
            line_feeds &= line_feeds - 1;
        }
    }
}
