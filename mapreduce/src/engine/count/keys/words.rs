//! Words: runs of letters of any alphabet, as the labs' word count takes them, with accents that are characters of their own.

use super::super::super::simd::{self, Scan, Vectors};

/// Where the last word of `text` has certainly ended: behind an ASCII character that is no letter.
pub(super) fn last_end(text: &[u8]) -> Option<usize> {
    let is_end = |byte: &u8| byte.is_ascii() && !byte.is_ascii_alphabetic();
    text.iter().rposition(is_end).map(|at| at + 1)
}

/// Finds the words of `text` and writes their beginnings and ends, by turns, to the front of `edges`. Gives back how many
/// numbers these are. Bytes that are not UTF-8 separate words.
pub(super) fn find(text: &[u8], edges: &mut Vec<u32>) -> usize {
    // A number more than bytes, and room to write 64 where fewer are needed.
    let room = text.len() + 1 + 64;
    if edges.len() < room {
        edges.resize(room, 0);
    }
    let mut words = Words { text, edges, count: 0, in_word: 0, wide: Wide::default() };
    simd::scan(text, &mut words);
    if words.in_word == 1 && text.len().is_multiple_of(64) {
        words.edges[words.count] = text.len() as u32;
        words.count += 1;
    }
    words.count
}

struct Words<'a> {
    text: &'a [u8],
    edges: &'a mut [u32],
    count: usize,
    /// 1 if the last byte is a letter.
    in_word: u64,
    wide: Wide,
}

impl Scan for Words<'_> {
    #[inline(always)]
    fn look<V: Vectors>(&mut self, at: usize, bytes: &[u8; 64]) {
        let beyond = V::beyond_ascii(bytes);
        let mut letters = V::letters(bytes);
        if beyond | self.wide.bytes != 0 {
            letters |= self.wide.letters(self.text, at, beyond);
        }
        let mut edges = letters ^ (letters << 1 | self.in_word);
        self.in_word = letters >> 63;
        let count = edges.count_ones() as usize;
        let room: &mut [u32; 64] = (&mut self.edges[self.count..][..64]).try_into().expect("64");
        // Whole groups, whatever they hold at the end, are faster than to stop at the last edge.
        for (group, places) in room.chunks_exact_mut(8).enumerate() {
            if group >= 2 && count <= group * 8 {
                break;
            }
            for place in places {
                *place = at as u32 + edges.trailing_zeros();
                edges &= edges.wrapping_sub(1);
            }
        }
        self.count += count;
    }
}

/// Characters beyond ASCII take several bytes, and may reach into the next 64.
#[derive(Default)]
struct Wide {
    /// How many of the next bytes belong to a character that was looked at.
    bytes: u64,
    /// Whether that is a letter.
    is_letter: bool,
}

impl Wide {
    /// The letters among `beyond`, the bytes from `at` on that are not ASCII.
    #[cold]
    fn letters(&mut self, text: &[u8], at: usize, mut beyond: u64) -> u64 {
        let begun = (1 << self.bytes) - 1;
        let mut letters = if self.is_letter { begun } else { 0 };
        beyond &= !begun;
        *self = Self::default();
        while beyond != 0 {
            let first = beyond.trailing_zeros();
            let (bytes, is_letter) = character(&text[at + first as usize..]);
            let taken = ((1_u128 << bytes) - 1) << first;
            if is_letter {
                letters |= taken as u64;
            }
            beyond &= !(taken as u64);
            self.bytes = u64::from((first + bytes).saturating_sub(64));
            self.is_letter = is_letter;
        }
        letters
    }
}

/// The length of the character at the beginning of `text`, which is not ASCII, and whether it is a letter. A byte that is not
/// UTF-8 is none.
fn character(text: &[u8]) -> (u32, bool) {
    let bytes = text[0].leading_ones();
    let character = text.get(..bytes as usize).and_then(|bytes| str::from_utf8(bytes).ok());
    match character.and_then(|character| character.chars().next()) {
        Some(accent @ '\u{300}'..='\u{36f}') => (accent.len_utf8() as u32, true),
        Some(character) => (bytes, character.is_alphabetic()),
        None => (1, false),
    }
}
