//! Computes the union, the intersection or the difference of sorted sets.
#![expect(
    clippy::disallowed_types,
    reason = "the hash tables are only searched, never gone through"
)]

use std::collections::{HashMap, HashSet};

use super::score;
use super::value::{Scored, SortedSet};
use crate::budget::Budget;
use crate::commands::prelude::*;
use crate::commands::set::value::Set;
use crate::level::sizes;

/// The bytes that are charged for one member in a hash table or vector. The factor 2 allows for a container that has
/// just doubled its capacity.
const SLOT_BYTES: usize = 2 * sizes::SCORED_BYTES;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Union,
    Intersection,
    /// The members of the first input that no other one has.
    Difference,
}

/// How a member's scores from two inputs are combined.
#[derive(Clone, Copy)]
pub(super) enum Aggregate {
    Sum,
    Min,
    Max,
}

impl Aggregate {
    fn of(self, so_far: f64, next: f64) -> f64 {
        match self {
            Self::Sum => zero_if_nan(so_far + next),
            Self::Min if next < so_far => next,
            Self::Max if next > so_far => next,
            Self::Min | Self::Max => so_far,
        }
    }
}

/// One of the keys that are combined.
pub(super) struct Input<'a> {
    source: Source<'a>,
    /// The factor for its scores.
    pub(super) weight: f64,
}

enum Source<'a> {
    Missing,
    Sorted(SortedSet<'a>),
    /// Each member of a plain set has the score 1.
    Plain(Set<'a>),
}

impl<'a> Input<'a> {
    pub(super) fn open(data: &'a Database<'a>, key: &[u8]) -> Result<Self, OpError> {
        data.budget.charge(Work::NewElement { len: sizes::WEIGHTED_SET_BYTES })?;
        let source = match SortedSet::open(data, key) {
            Err(OpError::WrongType) => Set::open(data, key)?.map_or(Source::Missing, Source::Plain),
            sorted => sorted?.map_or(Source::Missing, Source::Sorted),
        };
        Ok(Self { source, weight: 1.0 })
    }

    fn len(&self) -> usize {
        match &self.source {
            Source::Missing => 0,
            Source::Sorted(set) => set.len(),
            Source::Plain(set) => set.len(),
        }
    }

    /// Its members, with their weighted scores.
    fn iter(&self) -> impl Iterator<Item = Result<Scored<'_>, OpError>> {
        let members: Box<dyn Iterator<Item = Result<Scored<'_>, OpError>>> = match &self.source {
            Source::Missing => Box::new(std::iter::empty()),
            Source::Sorted(set) => Box::new(set.iter()),
            Source::Plain(set) => {
                Box::new(set.members().map(|member| Ok(Scored { member: member?, score: 1.0 })))
            }
        };
        members.map(|scored| {
            scored.map(|scored| Scored { score: zero_if_nan(self.weight * scored.score), ..scored })
        })
    }

    /// The weighted score of `member`. It is NaN for infinity times zero.
    fn score(&self, member: &[u8]) -> Result<Option<f64>, OpError> {
        let score = match &self.source {
            Source::Missing => None,
            Source::Sorted(set) => set.score(member)?,
            Source::Plain(set) => set.contains(member)?.then_some(1.0),
        };
        Ok(score.map(|score| self.weight * score))
    }
}

/// An operation with its inputs, of which there is at least one.
pub(super) struct Combination<'a> {
    budget: &'a Budget,
    operation: Operation,
    inputs: Vec<Input<'a>>,
    aggregate: Aggregate,
}

impl<'a> Combination<'a> {
    pub(super) fn new(
        budget: &'a Budget,
        operation: Operation,
        mut inputs: Vec<Input<'a>>,
        aggregate: Aggregate,
    ) -> Self {
        // Sort the inputs by size, because an intersection iterates over the first one. The order also affects the
        // rounding of summed scores, and Redis uses the same order.
        if operation != Operation::Difference {
            budget.count(Work::Sort {
                count: inputs.len(),
                len: inputs.len() * sizes::WEIGHTED_SET_BYTES,
            });
            inputs.sort_by_key(Input::len);
        }
        Self { budget, operation, inputs, aggregate }
    }

    /// The members of the result, in the order of a sorted set.
    pub(super) fn sorted(&self) -> Result<Vec<Scored<'_>>, OpError> {
        let mut members = match self.operation {
            Operation::Union => self.union()?,
            Operation::Intersection => keep_all(self.budget, self.intersection())?,
            Operation::Difference => self.difference()?,
        };

        sort(self.budget, &mut members)?;
        Ok(members)
    }

    /// The members that all inputs have.
    pub(super) fn intersection(&self) -> impl Iterator<Item = Result<Scored<'_>, OpError>> {
        let in_all = |scored| {
            let Scored { member, mut score } = scored?;
            for input in &self.inputs[1..] {
                let Some(next) = input.score(member)? else { return Ok(None) };
                score = self.aggregate.of(score, next);
            }
            Ok(Some(Scored { member, score }))
        };
        self.inputs[0].iter().map(in_all).filter_map(Result::transpose)
    }

    fn union(&self) -> Result<Vec<Scored<'_>>, OpError> {
        let mut members: Vec<Scored<'_>> = Vec::new();
        let mut positions = HashMap::new();
        for scored in self.inputs.iter().flat_map(Input::iter) {
            let scored = scored?;
            self.budget.charge(Work::FindSeen { len: scored.member.len() })?;
            let position = *positions.entry(scored.member).or_insert(members.len());
            if let Some(so_far) = members.get_mut(position) {
                so_far.score = self.aggregate.of(so_far.score, scored.score);
            } else {
                self.budget.charge(Work::NewElement { len: 2 * SLOT_BYTES })?;
                members.push(scored);
            }
        }

        members.shrink_to_fit();
        self.budget.release(members.len() * (2 * SLOT_BYTES - sizes::SCORED_BYTES));
        Ok(members)
    }

    /// Computes the members of the first input that are in no other input.
    ///
    /// Inputs that are smaller than the first are collected in a hash set of excluded members. Larger inputs are not
    /// iterated: the members of the first input are looked up in them instead. The cost of each input is thus bounded
    /// by the smaller of its own length and the first input's length.
    fn difference(&self) -> Result<Vec<Scored<'_>>, OpError> {
        let first = &self.inputs[0];
        let (smaller, larger): (Vec<_>, Vec<_>) =
            self.inputs[1..].iter().partition(|input| input.len() < first.len());

        let mut excluded = HashSet::new();
        for scored in smaller.into_iter().flat_map(Input::iter) {
            let member = scored?.member;
            self.budget.charge(Work::FindSeen { len: member.len() })?;
            if excluded.insert(member) {
                self.budget.charge(Work::NewElement { len: SLOT_BYTES })?;
            }
        }

        let in_no_other = |scored| {
            let scored: Scored<'_> = scored?;
            self.budget.charge(Work::FindSeen { len: scored.member.len() })?;
            if excluded.contains(scored.member) {
                return Ok(None);
            }
            for input in &larger {
                if input.score(scored.member)?.is_some() {
                    return Ok(None);
                }
            }
            Ok(Some(scored))
        };
        keep_all(self.budget, first.iter().map(in_no_other).filter_map(Result::transpose))
    }
}

/// Collects `members`, and charges for the list.
pub(super) fn keep_all<'s>(
    budget: &Budget,
    members: impl Iterator<Item = Result<Scored<'s>, OpError>>,
) -> Result<Vec<Scored<'s>>, OpError> {
    let charge = || budget.charge(Work::NewElement { len: SLOT_BYTES });
    members.map(|scored| charge().and(scored)).collect()
}

/// Brings `members` into the order of a sorted set.
pub(super) fn sort(budget: &Budget, members: &mut [Scored<'_>]) -> Result<(), OpError> {
    let len = members.iter().map(|scored| scored.member.len()).sum();
    budget.charge(Work::Sort { count: members.len(), len })?;
    members.sort_unstable_by_key(|scored| (score::to_ordinal(scored.score), scored.member));
    Ok(())
}

/// Redis treats infinity times zero, and the sum of positive and negative infinity, as 0.
fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}
