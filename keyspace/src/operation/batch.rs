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

/// The consecutive operations of one client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Part {
    ops: u32,
    is_transaction: bool,
}

impl Batch {
    /// The first level that knows batches.
    pub const LEVEL: Level = Level::TWO;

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

    /// The positions of each client's operations, and whether they are a transaction.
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
        for (part, is_transaction) in self.parts() {
            let count = positions.iter().take_while(|position| **position < part.end).count();
            positions = &positions[count..];
            if count > 0 {
                selected.push(count, is_transaction);
            }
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
