//! Represents the values (*states*) of one key during the search. Only a prefix of a value that some get returned needs
//! a state of its own.
//!
//! If the key's value is not a prefix of any returned value, no sequence of appends can turn it into one. No get can
//! then take effect until a put replaces the value. All such values behave alike, and are represented by the single
//! state [`State::UNOBSERVED`].
//!
//! Only the *roots* are stored. A root is a returned value that is not a prefix of another returned value. The roots
//! are sorted lexicographically, so those that share a prefix are adjacent.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::ops::Range;

/// A value of the key. Equal values have equal numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct State(u32);

impl State {
    /// Any value that is not a prefix of a value that a get returned.
    pub(crate) const UNOBSERVED: Self = Self(u32::MAX);
}

/// Identifies a prefix of the returned values. It is `len` bytes long, and the roots with the indexes `first..end` are
/// exactly those that begin with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Prefix {
    first: usize,
    end: usize,
    len: usize,
}

pub(crate) struct Prefixes<'a> {
    roots: Vec<&'a [u8]>,
    /// For each root, the length of the prefix that it shares with the previous root.
    shared: Vec<usize>,
    /// The root of each text.
    root_of: Vec<usize>,
    places: Vec<Prefix>,
    /// Indexed by first root and length, which identify a prefix.
    numbers: HashMap<(usize, usize), State>,
}

impl<'a> Prefixes<'a> {
    pub(crate) fn new(texts: &[&'a [u8]]) -> Self {
        let mut order: Vec<usize> = (0..texts.len()).collect();
        order.sort_by_key(|&text| Reverse(texts[text]));
        // In sorted order, a text comes right before the texts that it is a prefix of.
        let mut roots: Vec<&[u8]> = Vec::new();
        let mut root_of = vec![0; texts.len()];
        for text in order {
            if roots.last().is_none_or(|root| !root.starts_with(texts[text])) {
                roots.push(texts[text]);
            }
            root_of[text] = roots.len() - 1;
        }
        roots.reverse();
        let last = roots.len().saturating_sub(1);
        let root_of = root_of.into_iter().map(|root| last - root).collect();
        let shared_by = |a: &[u8], b: &[u8]| a.iter().zip(b).take_while(|(a, b)| a == b).count();
        let shared = (0..roots.len())
            .map(|i| i.checked_sub(1).map_or(0, |before| shared_by(roots[before], roots[i])))
            .collect();
        Self { roots, shared, root_of, places: Vec::new(), numbers: HashMap::new() }
    }

    pub(crate) fn roots(&self) -> &[&'a [u8]] {
        &self.roots
    }

    pub(crate) fn root_of(&self, text: usize) -> usize {
        self.root_of[text]
    }

    /// The initial state, the empty string.
    pub(crate) fn empty(&mut self) -> State {
        match self.roots.len() {
            0 => State::UNOBSERVED,
            end => self.number(Prefix { first: 0, end, len: 0 }),
        }
    }

    /// The state that is the first `len` bytes of `root`.
    pub(crate) fn prefix(&mut self, root: usize, len: usize) -> State {
        let mut first = root;
        let mut end = root + 1;
        while first > 0 && self.shared[first] >= len {
            first -= 1;
        }
        while end < self.roots.len() && self.shared[end] >= len {
            end += 1;
        }
        self.number(Prefix { first, end, len })
    }

    /// The state after `piece` was appended.
    pub(crate) fn append(&mut self, state: State, piece: &[u8]) -> State {
        if state == State::UNOBSERVED {
            return State::UNOBSERVED;
        }
        let Prefix { first, end, len } = self.places[state.0 as usize];
        let roots = &self.roots[first..end];
        let skipped = roots.partition_point(|root| &root[len..] < piece);
        let kept = roots[skipped..].partition_point(|root| root[len..].starts_with(piece));
        if kept == 0 {
            return State::UNOBSERVED;
        }
        let first = first + skipped;
        self.number(Prefix { first, end: first + kept, len: len + piece.len() })
    }

    /// Returns a sort key that orders states lexicographically. In that order, a state is directly followed by all
    /// states that begin with it. `state` must not be [`State::UNOBSERVED`].
    pub(crate) fn rank(&self, state: State) -> (usize, usize) {
        let Prefix { first, len, .. } = self.places[state.0 as usize];
        (first, len)
    }

    /// The positions in `row`, which is sorted by [`rank`](Self::rank), of the states that have
    /// `state` as a prefix.
    pub(crate) fn extensions(&self, state: State, row: &[(usize, usize)]) -> Range<usize> {
        if state == State::UNOBSERVED {
            return 0..0;
        }
        let Prefix { first, end, len } = self.places[state.0 as usize];
        row.partition_point(|&rank| rank < (first, len))..row.partition_point(|rank| rank.0 < end)
    }

    fn number(&mut self, place: Prefix) -> State {
        let next = State(
            u32::try_from(self.places.len()).expect("fewer than 2^32 states fit into memory"),
        );
        let state = *self.numbers.entry((place.first, place.len)).or_insert(next);
        if state == next {
            self.places.push(place);
        }
        state
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_states_have_equal_numbers_and_unobserved_ones_are_merged() {
        let found: [&[u8]; 5] = [b"ab", b"abx", b"a", b"aby", b"c"];
        let mut texts = Prefixes::new(&found);
        assert_eq!(texts.roots(), [b"abx".as_slice(), b"aby", b"c"]);
        let empty = texts.empty();
        let a = texts.append(empty, b"a");
        let ab = texts.append(a, b"b");
        assert_eq!(ab, texts.append(empty, b"ab"));
        for (text, len) in [(0, 2), (1, 2), (3, 2)] {
            let root = texts.root_of(text);
            assert_eq!(texts.prefix(root, len), ab);
        }
        assert_ne!(texts.append(ab, b"x"), texts.append(ab, b"y"));
        assert_eq!(texts.append(ab, b"z"), State::UNOBSERVED);
        assert_eq!(texts.append(ab, b"xx"), State::UNOBSERVED);
    }

    #[test]
    fn the_extensions_of_a_state_are_adjacent() {
        let found: [&[u8]; 6] = [b"", b"a", b"ab", b"abx", b"aby", b"c"];
        let mut texts = Prefixes::new(&found);
        let mut row: Vec<_> = (0..found.len())
            .map(|text| {
                let state = texts.prefix(texts.root_of(text), found[text].len());
                texts.rank(state)
            })
            .collect();
        row.sort_unstable();
        let empty = texts.empty();
        assert_eq!(texts.extensions(empty, &row), 0..6);
        for (start, longer) in [(b"a".as_slice(), 1..5), (b"ab", 2..5), (b"aby", 4..5)] {
            let state = texts.append(empty, start);
            assert_eq!(texts.extensions(state, &row), longer);
        }
    }
}
