//! The items of a long reply, packed into one buffer.
//!
//! In a `Vec<Reply>`, a short element takes several times the memory that is charged to the command's budget for it. So
//! a command uses [`Items`] for each list in its reply whose length depends on the data.
//!
//! The buffer holds *tokens*, each of which is a tag and a number. For a text, the number is its length, and the text
//! follows. For a list, the number is its item count, and the items' tokens follow.

use crate::encoding::{put_varint, take_varint};

/// A finished list is shrunk if it has more spare capacity than this.
const SPARE_BYTES_MAX: usize = 1 << 20;

/// What kind of list some [`Items`] are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Shape {
    /// A list in a meaningful order.
    Array,
    /// An unordered list.
    Set,
    /// Alternating names and values.
    Map,
}

/// The kinds of token. Those from [`Tag::Bulk`] on have a text.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(super) enum Tag {
    Array,
    Set,
    Map,
    Integer,
    Boolean,
    Null,
    NullArray,
    Bulk,
    Status,
    Error,
    Double,
    BigNumber,
    Verbatim,
    Encoded,
}

impl Tag {
    /// In the order of their numbers.
    const ALL: [Self; 14] = [
        Self::Array,
        Self::Set,
        Self::Map,
        Self::Integer,
        Self::Boolean,
        Self::Null,
        Self::NullArray,
        Self::Bulk,
        Self::Status,
        Self::Error,
        Self::Double,
        Self::BigNumber,
        Self::Verbatim,
        Self::Encoded,
    ];
}

#[derive(Clone, Copy)]
pub(super) struct Token<'a> {
    pub(super) tag: Tag,
    pub(super) number: u64,
    pub(super) text: &'a [u8],
}

impl<'a> Token<'a> {
    pub(super) fn take(input: &mut &'a [u8]) -> Option<Self> {
        let tag = Tag::ALL[usize::from(*input.split_off_first()?)];
        let number = take_varint(input);
        let text = if tag >= Tag::Bulk { input.split_off(..number as usize)? } else { &[] };
        Some(Self { tag, number, text })
    }

    /// The shape and the number of items, if the token begins a list.
    pub(super) fn list(self) -> Option<(Shape, usize)> {
        let shape = match self.tag {
            Tag::Array => Shape::Array,
            Tag::Set => Shape::Set,
            Tag::Map => Shape::Map,
            _ => return None,
        };
        Some((shape, self.number as usize))
    }
}

/// The items of a list, packed into one buffer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Items {
    pub(super) len: usize,
    pub(super) token_count: usize,
    pub(super) tokens: Vec<u8>,
}

impl Items {
    /// How many items there are.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is no item.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Appends a byte string, without an allocation for it.
    pub fn push_bulk(&mut self, bytes: &[u8]) {
        self.len += 1;
        self.put_text(Tag::Bulk, bytes);
    }

    /// The byte strings among the items, and within them.
    pub fn bulks(&self) -> impl Iterator<Item = &[u8]> {
        let mut input = &self.tokens[..];
        let tokens = std::iter::from_fn(move || Token::take(&mut input));
        tokens.filter(|token| token.tag == Tag::Bulk).map(|token| token.text)
    }

    /// Takes the tokens of `len` items from `input`.
    pub(super) fn take(input: &mut &[u8], len: usize) -> Self {
        let all = *input;
        let mut token_count = len;
        let mut taken = 0;
        while taken < token_count {
            token_count += Token::take(input).and_then(Token::list).map_or(0, |(_, len)| len);
            taken += 1;
        }
        Self { len, token_count, tokens: all[..all.len() - input.len()].to_vec() }
    }

    pub(super) fn shrink(&mut self) {
        if self.tokens.capacity() - self.tokens.len() > SPARE_BYTES_MAX {
            self.tokens.shrink_to_fit();
        }
    }

    /// Begins a list. The caller puts its `len` items.
    pub(super) fn put_list(&mut self, shape: Shape, len: usize) {
        let tag = match shape {
            Shape::Array => Tag::Array,
            Shape::Set => Tag::Set,
            Shape::Map => Tag::Map,
        };
        self.put_token(tag, len as u64);
    }

    pub(super) fn put_text(&mut self, tag: Tag, text: &[u8]) {
        self.put_token(tag, text.len() as u64);
        self.tokens.extend_from_slice(text);
    }

    pub(super) fn put_token(&mut self, tag: Tag, number: u64) {
        self.token_count += 1;
        self.tokens.push(tag as u8);
        put_varint(&mut self.tokens, number);
    }
}
