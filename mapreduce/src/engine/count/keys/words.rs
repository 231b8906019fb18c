//! Finds words. `mr count` and `mr index` both use this rule.
//!
//! A word begins with a letter of any alphabet. It continues with letters, combining marks
//! (accents, viramas, tone marks), and the invisible characters that stand inside words: the
//! joiners of Persian and the Indic scripts, and the soft hyphen. Bytes that are not UTF-8 separate
//! words.

use unicode_properties::{GeneralCategoryGroup, UnicodeGeneralCategory as _};

use crate::engine::simd::{self, Scan, Vectors};

/// Text is scanned in parts of this length. The output vector must have space for one word boundary per scanned byte,
/// so scanning a very long record at once would need a lot of memory.
const PART_BYTES: usize = 1 << 20;

/// Returns an offset at which `text` can be cut without splitting a word: just after the last ASCII character that is
/// not a letter.
pub(crate) fn last_end(text: &[u8]) -> Option<usize> {
    let is_separator = |byte: &u8| byte.is_ascii() && !byte.is_ascii_alphabetic();
    text.iter().rposition(is_separator).map(|at| at + 1)
}

/// Writes the beginning and the end of each word of `text` to the front of `edges`, and returns how
/// many numbers it wrote.
pub(crate) fn find(text: &[u8], edges: &mut Vec<u32>) -> usize {
    let mut count = 0;
    let mut in_word = 0;
    let mut non_ascii = NonAscii::default();

    for (number, part) in text.chunks(PART_BYTES).enumerate() {
        // Reserve space for the worst case: a word boundary at every byte, and one at the end. The scan may also write
        // up to 64 unused entries after the last boundary.
        let room = count + part.len() + 1 + 64;
        if edges.len() < room {
            edges.resize(room, 0);
        }

        let part_start = number * PART_BYTES;
        let mut words = Words { text, part_start, edges, count, in_word, non_ascii };
        simd::scan(part, &mut words);
        Words { count, in_word, non_ascii, .. } = words;
    }

    // The zero padding of the last 64-byte chunk normally ends the last word. If the text is a
    // multiple of 64 bytes long, there is no padding.
    if in_word == 1 {
        edges[count] = text.len() as u32;
        count += 1;
    }
    count
}

struct Words<'a> {
    text: &'a [u8],
    /// The offset in `text` of the part that is being scanned.
    part_start: usize,
    edges: &'a mut [u32],
    /// The number of edges found.
    count: usize,
    /// 1 if the previous byte belongs to a word.
    in_word: u64,
    non_ascii: NonAscii,
}

impl Scan for Words<'_> {
    #[inline(always)]
    fn look<V: Vectors>(&mut self, at: usize, bytes: &[u8; 64]) {
        let at = self.part_start + at;
        let beyond_ascii = V::beyond_ascii(bytes);
        let mut in_words = V::letters(bytes);
        if beyond_ascii != 0 {
            let text = &self.text[at..];
            in_words = self.non_ascii.add_to_words(text, beyond_ascii, in_words, self.in_word);
        }

        let mut edges = in_words ^ (in_words << 1 | self.in_word);
        self.in_word = in_words >> 63;

        // Write the boundaries in fixed groups of eight, even though the entries after the last real boundary are
        // garbage. That is faster than stopping exactly, because the processor cannot predict such a loop's exit
        // branch.
        let count = edges.count_ones() as usize;
        let room: &mut [u32; 64] = (&mut self.edges[self.count..][..64]).try_into().expect("64");
        for (group, places) in room.as_chunks_mut::<8>().0.iter_mut().enumerate() {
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

/// Classifies non-ASCII characters. They take several bytes, and may continue in the next 64-byte
/// chunk.
#[derive(Clone, Copy, Default)]
struct NonAscii {
    /// The number of bytes at the start of the next 64-byte chunk that belong to the last character of the previous
    /// chunk. That character has already been classified.
    carried_bytes: u32,
}

impl NonAscii {
    /// Classifies the non-ASCII characters in the first 64 bytes of `text`, and returns `in_words` with the bits of the
    /// word characters added.
    ///
    /// Both masks have one bit per byte. `beyond_ascii` marks the non-ASCII bytes, and `in_words` marks the bytes known
    /// to be in a word. `in_word` is 1 if the byte before `text` is in a word.
    #[cold]
    fn add_to_words(
        &mut self,
        text: &[u8],
        mut beyond_ascii: u64,
        mut in_words: u64,
        in_word: u64,
    ) -> u64 {
        let carried = (1 << std::mem::take(&mut self.carried_bytes)) - 1;
        in_words |= carried * in_word;
        beyond_ascii &= !carried;

        while beyond_ascii != 0 {
            let first = beyond_ascii.trailing_zeros();
            let character = first_character(&text[first as usize..]);
            let length = character.map_or(1, char::len_utf8) as u32;
            let its_bytes = ((1 << length) - 1) << first;

            let follows_word = || (in_words << 1 | in_word) >> first & 1 == 1;
            if character.is_some_and(|c| c.is_alphabetic() || (follows_word() && continues_word(c)))
            {
                in_words |= its_bytes;
            }
            beyond_ascii &= !its_bytes;
            self.carried_bytes = (first + length).saturating_sub(64);
        }
        in_words
    }
}

/// The character beyond ASCII at the beginning of `text`, or `None` if the bytes are not UTF-8.
#[inline(always)]
fn first_character(text: &[u8]) -> Option<char> {
    let length = text[0].leading_ones() as usize;
    str::from_utf8(text.get(..length)?).ok()?.chars().next()
}

/// Whether `character`, which is no letter, belongs to the word before it.
fn continues_word(character: char) -> bool {
    const SOFT_HYPHEN: char = '\u{ad}';
    const NON_JOINER: char = '\u{200c}';
    const JOINER: char = '\u{200d}';

    match character {
        SOFT_HYPHEN | NON_JOINER | JOINER | '\u{300}'..='\u{36f}' => true,
        // Quotes, dashes and Chinese punctuation are frequent, and need no look-up.
        ..'\u{300}'
        | '\u{2000}'..='\u{206f}'
        | '\u{3000}'..='\u{3020}'
        | '\u{ff00}'..='\u{ffff}' => false,
        _ => character.general_category_group() == GeneralCategoryGroup::Mark,
    }
}
