//! Whole lines, without their ends.

use super::super::super::simd::{self, Scan, Vectors};

/// Finds the lines of `text`, which ends with a line end.
pub(super) fn find(text: &[u8], spans: &mut Vec<u32>) {
    simd::scan(text, &mut Lines { text, start: 0, spans });
}

/// `text` without the carriage return that Windows puts before a line end.
pub(super) fn without_return(text: &[u8], start: usize, end: usize) -> usize {
    end - usize::from(end > start && text[end - 1] == b'\r')
}

struct Lines<'a> {
    text: &'a [u8],
    start: usize,
    spans: &'a mut Vec<u32>,
}

impl Scan for Lines<'_> {
    #[inline(always)]
    fn look<V: Vectors>(&mut self, at: usize, bytes: &[u8; 64]) {
        let mut newlines = V::equal(bytes, b'\n');
        while newlines != 0 {
            let newline = at + newlines.trailing_zeros() as usize;
            let end = without_return(self.text, self.start, newline);
            self.spans.extend_from_slice(&[self.start as u32, end as u32]);
            self.start = newline + 1;
            newlines &= newlines - 1;
        }
    }
}
