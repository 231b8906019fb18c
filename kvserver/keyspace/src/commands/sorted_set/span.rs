//! The three ways to specify a range of members: by index, by score and lexicographically.
//!
//! Each form is converted to a range of *ranks*, which are positions in the set's sort order. The tree can find a rank
//! in logarithmic time, so counting or skipping members does not iterate over them.

use std::ops::Range;

use super::score;
use super::value::{Scored, SortedSet};
use crate::budget::Budget;
use crate::commands::elements::{parse_double, ranks_between};
use crate::commands::prelude::*;

/// The type of a span's bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum By {
    Rank,
    Score,
    Lex,
}

/// The members between two bounds.
pub(super) enum Span<'a> {
    /// The indexes of the first and of the last member.
    Indexes(i64, i64),
    /// The members after the first boundary and before the second.
    Between(Boundary<'a>, Boundary<'a>),
}

/// A boundary between two adjacent members, or at an end of the set.
#[derive(Clone, Copy)]
pub(super) enum Boundary<'a> {
    Start,
    End,
    /// Before the members whose score has at least this [ordinal](score::to_ordinal).
    BeforeOrdinal(u64),
    BeforeMember(&'a [u8]),
    AfterMember(&'a [u8]),
}

impl<'a> Span<'a> {
    pub(super) fn parse(
        budget: &Budget,
        by: By,
        min: &'a [u8],
        max: &'a [u8],
    ) -> CommandResult<Self> {
        let (cuts, message) = match by {
            By::Rank => return Ok(Self::Indexes(integer(min)?, integer(max)?)),
            By::Score => {
                budget.charge(Work::ParseDouble { len: min.len() })?;
                budget.charge(Work::ParseDouble { len: max.len() })?;
                (
                    Boundary::at_score(min, false).zip(Boundary::at_score(max, true)),
                    "min or max is not a float",
                )
            }
            By::Lex => (
                Boundary::at_member(min, false).zip(Boundary::at_member(max, true)),
                "min or max not valid string range item",
            ),
        };
        cuts.map(|(min, max)| Self::Between(min, max)).ok_or_else(|| CommandError::new(message))
    }

    /// The ranks of its members in `set`.
    pub(super) fn ranks(&self, set: &SortedSet<'_>) -> Result<Range<usize>, OpError> {
        match *self {
            Self::Indexes(first, last) => Ok(ranks_between(first, last, set.len())),
            Self::Between(min, max) => {
                let end = max.rank(set)?;
                Ok(min.rank(set)?.min(end)..end)
            }
        }
    }
}

impl<'a> Boundary<'a> {
    /// Parses a score bound, which is inclusive unless it begins with `(`.
    fn at_score(argument: &[u8], is_max: bool) -> Option<Self> {
        let excluded = argument.strip_prefix(b"(");
        let score = parse_bound(excluded.unwrap_or(argument))?;
        let is_after = is_max == excluded.is_none();
        Some(match (score, is_after) {
            (f64::NEG_INFINITY, false) => Self::Start,
            (f64::INFINITY, true) => Self::End,
            _ => Self::BeforeOrdinal(score::to_ordinal(score) + u64::from(is_after)),
        })
    }

    /// Parses `-`, `+`, `[included` or `(excluded`.
    fn at_member(argument: &'a [u8], is_max: bool) -> Option<Self> {
        match (argument, is_max) {
            (b"-", _) => Some(Self::Start),
            (b"+", _) => Some(Self::End),
            ([b'[', member @ ..], false) | ([b'(', member @ ..], true) => {
                Some(Self::BeforeMember(member))
            }
            ([b'[' | b'(', member @ ..], _) => Some(Self::AfterMember(member)),
            _ => None,
        }
    }

    /// How many members of `set` come before it.
    fn rank(self, set: &SortedSet<'_>) -> Result<usize, OpError> {
        match self {
            Self::Start => Ok(0),
            Self::End => Ok(set.len()),
            Self::BeforeOrdinal(ordinal) => set.count_below(&ordinal.to_be_bytes()),
            Self::BeforeMember(member) => count_members_below(set, member),
            // The member followed by a zero byte is its immediate successor in byte order.
            Self::AfterMember(member) => count_members_below(set, &[member, &[0]].concat()),
        }
    }
}

/// Parses a score that bounds a range. Redis is more lenient here than in `ZADD`: it treats an empty text as 0, skips
/// leading spaces, and rounds a number that is out of range.
fn parse_bound(argument: &[u8]) -> Option<f64> {
    if argument.is_empty() {
        return Some(0.0);
    }
    let text = argument.trim_ascii_start();
    let rounded = str::from_utf8(text).ok()?.parse().ok();
    rounded.filter(|score: &f64| !score.is_nan()).or_else(|| parse_double(text))
}

/// How many members are less than `member`, assuming that the set is also in lexicographic order. As in Redis, the
/// result is unspecified otherwise.
fn count_members_below(set: &SortedSet<'_>, member: &[u8]) -> Result<usize, OpError> {
    let score = set.at(0)?.score;
    if set.at(set.len() - 1)?.score <= score {
        return set.count_below(&Scored { member, score }.key());
    }

    // The members have different scores. The tree is ordered by score first, so it cannot be searched by member alone.
    // Use a binary search over the ranks instead.
    let mut candidates = 0..set.len();
    while !candidates.is_empty() {
        let middle = candidates.start.midpoint(candidates.end);
        set.chunks.budget().charge(Work::Compare { len: member.len() })?;
        if set.at(middle)?.member < member {
            candidates.start = middle + 1;
        } else {
            candidates.end = middle;
        }
    }
    Ok(candidates.start)
}
