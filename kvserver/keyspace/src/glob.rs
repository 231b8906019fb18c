//! The glob language of `KEYS` and `SCAN … MATCH`: `*`, `?`, `[abc]`, `[^a-c]`, and `\` before a
//! character that is meant literally.
//!
//! At worst, matching takes time proportional to the pattern's length times the text's length. After a
//! mismatch it backtracks to the last `*` only: an earlier `*` cannot succeed where a later one failed.

use crate::level::costs::Work;

/// A pattern, parsed once for many texts.
#[derive(Debug)]
pub struct Pattern(Vec<Element>);

#[derive(Clone, Debug)]
enum Element {
    /// Any bytes, or none.
    Star,
    /// Any byte.
    Any,
    Byte(u8),
    /// Any byte of a set, which has one bit for each of the 256 bytes.
    Class(Box<[u64; 4]>),
}

impl Pattern {
    /// Parses a pattern. Any bytes are a valid pattern.
    pub fn new(mut rest: &[u8]) -> Self {
        let mut elements = Vec::new();
        while let [first, behind @ ..] = rest {
            let (element, behind) = match (first, behind) {
                (b'*', _) => (Element::Star, behind),
                (b'?', _) => (Element::Any, behind),
                (b'\\', [literal, behind @ ..]) => (Element::Byte(*literal), behind),
                (b'[', _) => parse_class(behind),
                _ => (Element::Byte(*first), behind),
            };
            elements.push(element);
            rest = behind;
        }
        Self(elements)
    }

    /// Whether `text` matches `pattern`, and the work of scanning it. Without a pattern all texts match.
    pub(crate) fn scan(pattern: Option<&Self>, text: &[u8]) -> (bool, Work) {
        let (is_match, comparisons) = pattern.map_or((true, 0), |pattern| pattern.compare(text));
        let comparisons_max = pattern.map_or(0, |pattern| pattern.comparisons_max(text));
        (is_match, Work::ScanKey { len: text.len(), comparisons, comparisons_max })
    }

    /// The most comparisons that it takes to match `text`.
    pub(crate) fn comparisons_max(&self, text: &[u8]) -> usize {
        self.0.len() * text.len()
    }

    /// Whether `text` matches as a whole.
    pub fn matches(&self, text: &[u8]) -> bool {
        self.compare(text).0
    }

    /// Whether `text` matches as a whole, and how many comparisons it took to find out.
    pub fn compare(&self, text: &[u8]) -> (bool, usize) {
        let pattern = &self.0;
        let mut comparisons = 0;
        let mut in_pattern = 0;
        let mut in_text = 0;
        // The element after the last `*`, and the end of the text that this `*` covers so far.
        let mut last_star: Option<(usize, usize)> = None;
        loop {
            comparisons += 1;
            if let Some(Element::Star) = pattern.get(in_pattern) {
                in_pattern += 1;
                last_star = Some((in_pattern, in_text));
                continue;
            }

            let Some(&byte) = text.get(in_text) else {
                return (in_pattern == pattern.len(), comparisons);
            };
            if pattern.get(in_pattern).is_some_and(|element| element.matches(byte)) {
                in_pattern += 1;
                in_text += 1;
            } else if let Some((behind_star, covered_end)) = &mut last_star {
                // Let the `*` cover one byte more, and try again.
                *covered_end += 1;
                in_pattern = *behind_star;
                in_text = *covered_end;
            } else {
                return (false, comparisons);
            }
        }
    }
}

impl Element {
    fn matches(&self, byte: u8) -> bool {
        match self {
            Self::Star => false,
            Self::Any => true,
            Self::Byte(literal) => *literal == byte,
            Self::Class(bits) => bits[usize::from(byte / 64)] >> (byte % 64) & 1 == 1,
        }
    }
}

/// Parses a class from the bytes after its `[`. Returns the class, and the bytes after its `]`. A
/// class without a `]` ends with the pattern.
fn parse_class(mut rest: &[u8]) -> (Element, &[u8]) {
    let mut bits = [0; 4];
    let mut add = |low: u8, high: u8| {
        for byte in low.min(high)..=low.max(high) {
            bits[usize::from(byte / 64)] |= 1 << (byte % 64);
        }
    };
    let is_negated = rest.first() == Some(&b'^');
    rest = &rest[usize::from(is_negated)..];
    loop {
        rest = match rest {
            [] => break,
            [b']', behind @ ..] => {
                rest = behind;
                break;
            }
            [b'\\', literal, behind @ ..] => {
                add(*literal, *literal);
                behind
            }
            [low, b'-', high, behind @ ..] => {
                add(*low, *high);
                behind
            }
            [literal, behind @ ..] => {
                add(*literal, *literal);
                behind
            }
        };
    }
    if is_negated {
        bits = bits.map(|word: u64| !word);
    }
    (Element::Class(Box::new(bits)), rest)
}

#[cfg(test)]
mod tests;
