//! Counts lines, and finds carriage returns that end a line on their own, as in files from classic
//! Mac OS and in Excel's "CSV (Macintosh)".
//!
//! A carriage return is *lone* unless a line feed follows it. Several carriage returns before a
//! line feed all belong to that line end.

use std::fs::File;
use std::io::Read as _;

use super::file::Piece;
use crate::engine::Error;
use crate::engine::simd::{self, Scan, Vectors};

/// Counts the line ends of a text, so that a message can name a line.
#[derive(Clone, Copy, Default)]
pub(in crate::engine) struct LineCounter {
    line_feeds: usize,
    returns: usize,
}

impl LineCounter {
    /// Counts the lines that precede `piece` in its file.
    pub(in crate::engine) fn before(piece: &Piece) -> Result<Self, Error> {
        let failed = |error| Error::Input { path: piece.path.clone(), error };
        let mut earlier_pieces = File::open(&piece.path).map_err(failed)?.take(piece.start);

        let mut counter = Self::default();
        let mut buffer = vec![0; 64 << 10];
        while let read @ 1.. = earlier_pieces.read(&mut buffer).map_err(failed)? {
            counter.add(&buffer[..read]);
        }
        Ok(counter)
    }

    pub(in crate::engine) fn add(&mut self, text: &[u8]) {
        self.line_feeds += memchr::memchr_iter(b'\n', text).count();
        self.returns += memchr::memchr_iter(b'\r', text).count();
    }

    /// The number of the line in which the text so far ends. The text may use either kind of line end, so the larger
    /// count decides.
    pub(in crate::engine) fn current_line(self) -> usize {
        1 + self.line_feeds.max(self.returns)
    }
}

/// Whether `text` has a lone carriage return. One at the very end does not count, because the next
/// byte may be a line feed.
pub(in crate::engine) fn has_lone_return(text: &[u8]) -> bool {
    let text = without_last_returns(text);
    let Some(first) = memchr::memchr(b'\r', text) else { return false };

    let mut scan = LoneReturns { follows_return: 0, found: 0 };
    simd::scan(&text[first..], &mut scan);
    scan.found != 0
}

/// Whether a file that begins with `head` uses lone carriage returns as line ends. That is assumed
/// if they outnumber the line feeds.
pub(in crate::engine) fn mostly_returns(head: &[u8]) -> bool {
    let head = head.trim_ascii_end();
    if !has_lone_return(head) {
        return false;
    }
    let is_lone = |&at: &usize| !matches!(head.get(at + 1), Some(b'\r' | b'\n'));
    let lone_returns = memchr::memchr_iter(b'\r', head).filter(is_lone).count();
    lone_returns > memchr::memchr_iter(b'\n', head).count()
}

/// Turns the lone carriage returns of `text` into line feeds, except for those at the very end.
pub(in crate::engine) fn replace_lone_returns(text: &mut [u8]) {
    let end = without_last_returns(text).len();
    let mut from = 0;
    while let Some(distance) = memchr::memchr(b'\r', &text[from..end]) {
        let first = from + distance;
        from = first + text[first..].iter().take_while(|&&byte| byte == b'\r').count();
        if text[from] != b'\n' {
            text[first..from].fill(b'\n');
        }
    }
}

/// `text` without the carriage returns at its end.
#[inline(always)]
pub(in crate::engine) fn without_last_returns(mut text: &[u8]) -> &[u8] {
    while let [rest @ .., b'\r'] = text {
        text = rest;
    }
    text
}

struct LoneReturns {
    /// 1 if the previous 64 bytes ended with a carriage return.
    follows_return: u64,
    /// Not 0 once a lone carriage return was found.
    found: u64,
}

impl Scan for LoneReturns {
    #[inline(always)]
    fn look<V: Vectors>(&mut self, _: usize, bytes: &[u8; 64]) {
        let returns = V::equal(bytes, b'\r');
        let line_feeds = V::equal(bytes, b'\n');
        self.found |= (returns << 1 | self.follows_return) & !(returns | line_feeds);
        self.follows_return = returns >> 63;
    }
}
