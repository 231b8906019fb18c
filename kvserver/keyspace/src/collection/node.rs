//! The encoding of a tree node, which is the concatenation of its elements.
//!
//! ```text
//! var  twice the length of the value, plus 1 if there is a key
//! var  the length of the key, if there is one
//!      the key, the value
//! ```
//!
//! Each element of a branch refers to a child. The element's key is the child's *separator*: the lower bound of the
//! keys in that child. The element's value is two `u64`: the number of the chunk (record) that stores the child, and
//! the number of elements below the child.
//!
//! A node has no offset table, so a short list element has only one byte of overhead. Nodes are small enough for a
//! linear search.

use std::ops::Range;

use crate::encoding::{Varints, put_varint, take_varint};

/// The length beyond which a leaf is split, if the leaf is the root or its elements have no keys (as in a list). Only a
/// leaf with a single element may be longer.
pub(super) const LEAF_BYTES_MAX: usize = 4096;

/// The length beyond which a leaf of a sorted tree is split, unless it is the root.
///
/// This is less than `LEAF_BYTES_MAX` because writes by key are scattered over the tree. Each such write tends to add a
/// whole leaf to the next snapshot.
const SORTED_LEAF_BYTES_MAX: usize = 1024;

/// A branch is split beyond this length. Branches are shorter, since each change copies several.
const BRANCH_BYTES_MAX: usize = 2048;

/// The maximum length of a separator, which is a prefix of the child's lowest key at the time the child was created.
///
/// A separator is truncated to this length even if it then cannot distinguish the child from the previous one.
pub(super) const SEPARATOR_BYTES_MAX: usize = 64;

/// The minimum length to which a separator is shortened. A search compares this many bytes at once, so a shorter
/// separator would not be faster.
const SEPARATOR_BYTES_MIN: usize = 8;

const CHILD_BYTES: usize = 16;

/// The encoded length prefixes and total sizes of the two most common forms of a branch element. A *bare* child has no
/// separator. A *usual* child has a separator of `SEPARATOR_BYTES_MIN` bytes.
const BARE_CHILD: u8 = 2 * CHILD_BYTES as u8;
const BARE_CHILD_BYTES: usize = 1 + CHILD_BYTES;
const USUAL_CHILD: [u8; 2] = [BARE_CHILD + 1, SEPARATOR_BYTES_MIN as u8];
const USUAL_CHILD_BYTES: usize = USUAL_CHILD.len() + SEPARATOR_BYTES_MIN + CHILD_BYTES;

/// One element of a tree. Either part may be empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Element<'a> {
    /// In a sorted tree, the bytes by which it is sorted.
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
}

impl Element<'_> {
    /// The length of its key and its value together.
    pub(super) fn len(self) -> usize {
        self.key.len() + self.value.len()
    }

    /// How many bytes it takes in a node.
    pub(super) fn node_bytes(self) -> usize {
        self.lengths().bytes().len() + self.len()
    }

    fn lengths(self) -> Varints {
        let has_key = !self.key.is_empty();
        let mut lengths = Varints::default();
        put_varint(&mut lengths, 2 * self.value.len() as u64 + u64::from(has_key));
        if has_key {
            put_varint(&mut lengths, self.key.len() as u64);
        }
        lengths
    }

    /// Appends the element to `node`.
    pub(super) fn write(self, node: &mut Vec<u8>) {
        self.replace(node, node.len()..node.len());
    }

    /// Puts the element in the place of the bytes `span` of `node`.
    pub(super) fn replace(self, node: &mut Vec<u8>, span: Range<usize>) {
        splice(node, span, &[self.lengths().bytes(), self.key, self.value]);
    }
}

/// An element, and where it is in its node.
#[derive(Clone, Debug)]
pub(super) struct Located<'a> {
    pub(super) element: Element<'a>,
    pub(super) span: Range<usize>,
}

impl Located<'_> {
    /// The child that this element of a branch stands for.
    #[inline]
    pub(super) fn child(&self) -> Child {
        let ([chunk, len], []) = self.element.value.as_chunks() else {
            unreachable!("the elements of a branch have {CHILD_BYTES} bytes")
        };
        Child { chunk: u64::from_le_bytes(*chunk), len: u64::from_le_bytes(*len) as usize }
    }
}

/// A branch's reference to a child node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Child {
    pub(super) chunk: u64,
    /// How many elements the leaves below it have.
    pub(super) len: usize,
}

impl Child {
    fn encode(self) -> [[u8; 8]; 2] {
        [self.chunk, self.len as u64].map(u64::to_le_bytes)
    }

    /// Appends the child to `branch`. `lowest_key` becomes its separator.
    pub(super) fn write(self, lowest_key: &[u8], branch: &mut Vec<u8>) {
        let separator = &lowest_key[..lowest_key.len().min(SEPARATOR_BYTES_MAX)];
        Element { key: separator, value: self.encode().as_flattened() }.write(branch);
    }

    /// Writes the child over the one at `span` of `branch`. The separator stays.
    pub(super) fn overwrite(self, branch: &mut [u8], span: &Range<usize>) {
        branch[span.end - CHILD_BYTES..span.end].copy_from_slice(self.encode().as_flattened());
    }
}

/// A run of adjacent children of a branch that a search has skipped.
#[derive(Clone, Copy, Default)]
pub(super) struct Skipped {
    pub(super) children: usize,
    /// How many elements the leaves below them have.
    pub(super) len: usize,
    bytes: usize,
}

impl Skipped {
    fn and<const N: usize>(self, child: &[u8; N]) -> Self {
        Self { children: self.children + 1, len: self.len + len_in(child), bytes: self.bytes + N }
    }
}

/// The [`Child::len`] at the end of a branch's `element`.
fn len_in<const N: usize>(element: &[u8; N]) -> usize {
    element.last_chunk().copied().map_or(0, u64::from_le_bytes) as usize
}

/// The *head* of a key: its first eight bytes, as a number that sorts as they do. Nearly all keys begin with a hash,
/// a score or a time, so their heads decide a comparison.
#[inline]
pub(super) fn head_of(key: &[u8]) -> Option<u64> {
    key.first_chunk().copied().map(u64::from_be_bytes)
}

/// The elements of a node, from some offset on.
#[derive(Clone, Debug, Default)]
pub(super) struct Elements<'a> {
    rest: &'a [u8],
    offset: usize,
}

impl<'a> Elements<'a> {
    pub(super) fn of(node: &'a [u8]) -> Self {
        Self::at(node, 0)
    }

    pub(super) fn at(node: &'a [u8], offset: usize) -> Self {
        Self { rest: &node[offset..], offset }
    }

    /// Skips children of a branch, as long as the skipped children have at most `len_max` elements below them in total.
    /// It never skips the last child. It stops at a child that has neither of the two fixed-size forms, `BARE_CHILD`
    /// and `USUAL_CHILD`.
    ///
    /// Like `skip_children_before` and `skip_keys_below`, this is only a fast path, and the caller finishes the search
    /// with [`next`](Self::next). It is fast because the CPU can load the next fixed-size child without waiting for the
    /// lengths of the current one.
    pub(super) fn skip_children_within(&mut self, len_max: usize) -> Skipped {
        let mut skipped = Skipped::default();
        loop {
            let rest = &self.rest[skipped.bytes..];
            let further = match rest {
                [BARE_CHILD, ..] => {
                    rest.first_chunk::<BARE_CHILD_BYTES>().map(|it| skipped.and(it))
                }
                _ if rest.starts_with(&USUAL_CHILD) => {
                    rest.first_chunk::<USUAL_CHILD_BYTES>().map(|it| skipped.and(it))
                }
                _ => None,
            };
            match further {
                Some(further) if further.len <= len_max && further.bytes < self.rest.len() => {
                    skipped = further;
                }
                _ => break,
            }
        }
        self.advance(skipped.bytes);
        skipped
    }

    /// Skips the children of a branch that lie entirely before a key whose first eight bytes are `head`.
    ///
    /// A child is skipped if the separator of the next child is not greater than `head`, so the first child's separator
    /// is ignored. Both children must have the fixed-size form `USUAL_CHILD`; any other form ends the skipping.
    pub(super) fn skip_children_before(&mut self, head: u64) -> Skipped {
        let is_usual = |child: &[u8; USUAL_CHILD_BYTES]| child.starts_with(&USUAL_CHILD);
        let mut skipped = Skipped::default();
        let [first, later @ ..] = self.rest.as_chunks().0 else { return skipped };
        if !is_usual(first) {
            return skipped;
        }

        let mut child = first;
        for next in later {
            if !is_usual(next) || head_of(&next[USUAL_CHILD.len()..]) > Some(head) {
                break;
            }
            skipped = skipped.and(child);
            child = next;
        }
        self.advance(skipped.bytes);
        skipped
    }

    /// Skips the elements whose keys have a [head](head_of) below `head`, and returns their number.
    pub(super) fn skip_keys_below(&mut self, head: u64) -> usize {
        let mut count = 0;
        let mut rest = self.rest;
        while let [lengths, ..] = rest
            && lengths % 2 == 1
        {
            let mut input = rest;
            let value_len = take_varint(&mut input) as usize / 2;
            let key_len = take_varint(&mut input) as usize;
            if key_len < size_of::<u64>() || head_of(input) >= Some(head) {
                break;
            }
            rest = &input[key_len + value_len..];
            count += 1;
        }
        self.advance(self.rest.len() - rest.len());
        count
    }

    fn advance(&mut self, bytes: usize) {
        *self = Self { rest: &self.rest[bytes..], offset: self.offset + bytes };
    }

    /// Passes the next element, whose key and value are at the beginning of `input`.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "every search is a loop over this function")]
    fn pass(&mut self, input: &'a [u8], key_len: usize, value_len: usize) -> Located<'a> {
        let (bytes, rest) = input.split_at(key_len + value_len);
        let (key, value) = bytes.split_at(key_len);

        let span = self.offset..self.offset + self.rest.len() - rest.len();
        *self = Self { rest, offset: span.end };
        Located { element: Element { key, value }, span }
    }
}

impl<'a> Iterator for Elements<'a> {
    type Item = Located<'a>;

    #[inline(always)]
    #[expect(clippy::inline_always, reason = "every search is a loop over this function")]
    fn next(&mut self) -> Option<Located<'a>> {
        let mut input = self.rest;
        if input.is_empty() {
            return None;
        }

        let lengths = take_varint(&mut input) as usize;
        let key_len = if lengths % 2 == 1 { take_varint(&mut input) as usize } else { 0 };
        Some(self.pass(input, key_len, lengths / 2))
    }
}

/// The element that begins at `offset` of `node`.
pub(super) fn element_at(node: &[u8], offset: usize) -> Located<'_> {
    Elements::at(node, offset).next().expect("an element begins at this offset")
}

/// The length beyond which `node` is split, unless it is a root. A leaf has the height 0.
pub(super) fn bytes_max(node: &[u8], height: usize) -> usize {
    let has_keys = node.first().is_some_and(|lengths| lengths % 2 == 1);
    if height == 0 && has_keys { SORTED_LEAF_BYTES_MAX } else { root_bytes_max(height) }
}

/// The length beyond which a root is split.
pub(super) fn root_bytes_max(height: usize) -> usize {
    if height == 0 { LEAF_BYTES_MAX } else { BRANCH_BYTES_MAX }
}

/// Returns the separator for two adjacent leaves. That is the shortest prefix of the lowest key in `right` that is
/// greater than all keys in `left`, within the minimum and maximum length of a separator.
pub(super) fn separator_between<'a>(left: &[u8], right: &'a [u8]) -> &'a [u8] {
    let highest = Elements::of(left).last().map_or(&[][..], |located| located.element.key);
    let lowest = element_at(right, 0).element.key;
    let pairs = lowest.iter().zip(highest).take(SEPARATOR_BYTES_MAX);
    let common = pairs.take_while(|(right, left)| right == left).count();
    &lowest[..(common + 1).max(SEPARATOR_BYTES_MIN).min(lowest.len())]
}

/// How many elements the leaves at or below `node` have.
pub(super) fn count(node: &[u8], height: usize) -> usize {
    Elements::of(node).map(|located| if height == 0 { 1 } else { located.child().len }).sum()
}

/// Splits `node` in the middle, recursively, until each piece is short enough or has a single element.
pub(super) fn split<'a>(node: &'a [u8], height: usize, pieces: &mut Vec<&'a [u8]>) {
    let is_too_long = node.len() > bytes_max(node, height);
    match is_too_long.then(|| middle_of(node)).flatten() {
        Some(middle) => {
            split(&node[..middle], height, pieces);
            split(&node[middle..], height, pieces);
        }
        None => pieces.push(node),
    }
}

/// The boundary between two elements that is nearest to the middle of `node`.
fn middle_of(node: &[u8]) -> Option<usize> {
    let half = node.len() / 2;
    let Range { start, end } = Elements::of(node).find(|located| located.span.end > half)?.span;
    let boundaries = [start, end].into_iter().filter(|at| (1..node.len()).contains(at));
    boundaries.min_by_key(|at| at.abs_diff(half))
}

/// Replaces the bytes `span` of `node` with `parts`. It reserves the exact capacity, where normal growth would double
/// it.
pub(super) fn splice(node: &mut Vec<u8>, span: Range<usize>, parts: &[&[u8]]) {
    let old_len = node.len();
    let inserted: usize = parts.iter().map(|part| part.len()).sum();
    let new_len = old_len - span.len() + inserted;
    if new_len > old_len {
        node.reserve_exact(new_len - old_len);
        node.resize(new_len, 0);
    }
    node.copy_within(span.end..old_len, span.start + inserted);
    node.truncate(new_len);

    let mut offset = span.start;
    for part in parts {
        node[offset..offset + part.len()].copy_from_slice(part);
        offset += part.len();
    }
}
