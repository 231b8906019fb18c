//! The note that marks a request as the commands of independent clients.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::level::Level;
use crate::operation::{Answer, Op};

/// Says which operations of a request belong to which client.
///
/// A request with this note as its last operation is not one atomic step. Each command, and each
/// transaction, has limits of its own, and the store may postpone it with
/// [`Deferred`](crate::OpError::Deferred) or [`NeedsTurn`](crate::OpError::NeedsTurn). The note itself
/// gets no answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Batch {
    /// In the order of the operations.
    parts: Vec<Part>,
    /// Whether the request may work for long. The leader admits such requests one at a time.
    pub takes_turn: bool,
    /// Whether pops outside transactions note deliveries, as far as the setting `redeliver-pops` asks
    /// for them. The sender must then [settle](Op::Settle) each, or its elements return to their key.
    pub notes_deliveries: bool,
}

/// Consecutive operations of one client: a transaction, or single commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Part {
    ops: u32,
    is_transaction: bool,
}

/// Stands between two parts of the same client.
const LINK: Part = Part { ops: 0, is_transaction: true };

impl Batch {
    /// The first level that knows batches.
    pub const LEVEL: Level = Level::TWO;

    /// The first level at which a client may have [several parts](Self::push_client).
    #[doc(hidden)]
    pub const LEVEL_OF_LINKS: Level = Level::THREE;

    /// The note for a *trial* of a request that is one atomic step, such as a clerk's.
    ///
    /// The store executes the whole request within a few milliseconds, or postpones it. A postponed
    /// trial leaves no trace in the sessions, so the leader can execute the request in a turn.
    pub fn trial() -> Self {
        Self::default()
    }

    /// Whether this is a [trial](Self::trial), and its `answers` say that it was postponed.
    pub fn is_postponed_trial(&self, answers: &[Answer]) -> bool {
        *self == Self::trial() && answers.first().is_some_and(Answer::is_postponed)
    }

    /// Notes that the next `ops` operations are one client's: a transaction, or a pipeline of commands.
    pub fn push(&mut self, ops: usize, is_transaction: bool) {
        let ops = u32::try_from(ops).expect("a request has far fewer operations");
        self.parts.push(Part { ops, is_transaction });
    }

    /// Notes that the next `ops` operations are one client's, with `transactions` at these positions among
    /// them. If the store postpones one of its commands or transactions, it postpones the later ones too.
    #[doc(hidden)]
    pub fn push_client(&mut self, ops: usize, transactions: &[Range<usize>]) {
        let mut end = 0;
        for transaction in transactions {
            self.push_linked(end..transaction.start, false);
            self.push_linked(transaction.clone(), true);
            end = transaction.end;
        }
        self.push_linked(end..ops, false);
    }

    /// Adds the part at these `positions` among one client's operations, unless it is empty.
    fn push_linked(&mut self, positions: Range<usize>, is_transaction: bool) {
        if !positions.is_empty() {
            self.parts.extend((positions.start > 0).then_some(LINK));
            self.push(positions.len(), is_transaction);
        }
    }

    /// Whether any client has several parts.
    #[doc(hidden)]
    pub fn has_links(&self) -> bool {
        self.parts.contains(&LINK)
    }

    /// The positions of each client's operations.
    #[doc(hidden)]
    pub fn clients(&self) -> impl Iterator<Item = Range<usize>> {
        let mut parts = self.linked_parts().peekable();
        std::iter::from_fn(move || {
            let (mut positions, ..) = parts.next()?;
            while let Some((more, ..)) = parts.next_if(|(.., follows)| *follows) {
                positions.end = more.end;
            }
            Some(positions)
        })
    }

    /// Like [`parts`](Self::parts), and whether each is of the same client as the part before it.
    pub(crate) fn linked_parts(&self) -> impl Iterator<Item = (Range<usize>, bool, bool)> {
        let mut follows = false;
        self.parts().zip(&self.parts).filter_map(move |((positions, is_transaction), part)| {
            let follows = std::mem::replace(&mut follows, *part == LINK);
            (*part != LINK).then_some((positions, is_transaction, follows))
        })
    }

    /// The positions of each part's operations, and whether they are a transaction.
    pub fn parts(&self) -> impl Iterator<Item = (Range<usize>, bool)> {
        self.parts.iter().scan(0, |end: &mut usize, part| {
            let start = *end;
            *end += part.ops as usize;
            Some((start..*end, part.is_transaction))
        })
    }

    /// The positions of each transaction's operations.
    pub fn transactions(&self) -> impl Iterator<Item = Range<usize>> {
        self.parts().filter_map(|(positions, is_transaction)| is_transaction.then_some(positions))
    }

    /// The batch of the operations at `positions`, which ascend.
    #[must_use]
    pub fn select(&self, mut positions: &[usize]) -> Self {
        let mut selected = Self { parts: Vec::new(), ..*self };
        let mut end = 0;
        for (part, is_transaction, follows) in self.linked_parts() {
            let count = positions.iter().take_while(|position| **position < part.end).count();
            positions = &positions[count..];
            let start = if follows { end } else { 0 };
            end = start + count;
            selected.push_linked(start..end, is_transaction);
        }
        selected
    }

    /// Splits a request into its other operations and its batch, if it has one.
    pub fn split<B>(ops: &[Op<B>]) -> (&[Op<B>], Option<&Self>) {
        match ops {
            [others @ .., Op::Batch(batch)] => (others, Some(batch)),
            _ => (ops, None),
        }
    }
}
