//! The glob language of `KEYS` and `SCAN … MATCH`: `*`, `?`, `[abc]`, `[^a-c]`, and `\` before a
//! character that is meant literally.
//!
//! Matching takes time proportional to the pattern times the text at worst: a failed attempt goes
//! back to the last `*` alone, since an earlier one could not help where the later one did not.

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
    /// A byte whose bit is set.
    Class(Box<[u64; 4]>),
}

impl Pattern {
    pub fn new(mut rest: &[u8]) -> Self {
        let mut elements = Vec::new();
        while let [first, behind @ ..] = rest {
            let (element, behind) = match (first, behind) {
                (b'*', _) => (Element::Star, behind),
                (b'?', _) => (Element::Any, behind),
                (b'\\', [literal, behind @ ..]) => (Element::Byte(*literal), behind),
                (b'[', _) => class(behind),
                _ => (Element::Byte(*first), behind),
            };
            elements.push(element);
            rest = behind;
        }
        Self(elements)
    }

    /// The most comparisons that it takes to match `text`.
    pub fn steps_max(&self, text: &[u8]) -> usize {
        self.0.len() * text.len()
    }

    /// Whether `text` matches as a whole.
    pub fn matches(&self, text: &[u8]) -> bool {
        let pattern = &self.0;
        let (mut p, mut t) = (0, 0);
        // Behind the last `*` seen, and how far into the text it reaches so far.
        let mut star: Option<(usize, usize)> = None;
        loop {
            if let Some(Element::Star) = pattern.get(p) {
                p += 1;
                star = Some((p, t));
                continue;
            }
            let Some(&byte) = text.get(t) else { return p == pattern.len() };
            if pattern.get(p).is_some_and(|element| element.takes(byte)) {
                (p, t) = (p + 1, t + 1);
            } else if let Some((behind, reach)) = star {
                (p, t) = (behind, reach + 1);
                star = Some((behind, t));
            } else {
                return false;
            }
        }
    }
}

impl Element {
    fn takes(&self, byte: u8) -> bool {
        match self {
            Self::Star => false,
            Self::Any => true,
            Self::Byte(literal) => *literal == byte,
            Self::Class(bits) => bits[usize::from(byte / 64)] >> (byte % 64) & 1 == 1,
        }
    }
}

/// The class that `rest` begins with, its `[` taken off, and what is behind its `]`; an unclosed one ends with the
/// pattern.
fn class(mut rest: &[u8]) -> (Element, &[u8]) {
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
