//! The request metadata that marks a request as a batch of commands from independent clients.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::level::Level;
use crate::operation::{Answer, Op};

/// Says which operations of a request belong to which client.
///
/// A request that has this metadata as its last operation is not atomic as a whole. Each command or transaction has its
/// own limits, and the store may postpone it with [`Deferred`](crate::OpError::Deferred) or
/// [`NeedsSlowSlot`](crate::OpError::NeedsSlowSlot). The metadata itself has no result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Batch {
    /// In the order of the operations.
    parts: Vec<Part>,
    /// Whether the request asks for the *slow-command slot*: the leader's permission to run for a long time. The leader
    /// admits such requests one at a time.
    pub takes_slow_slot: bool,
    /// Whether pops outside transactions record leases, if the setting `redeliver-pops` covers that kind
    /// of pop. A lease keeps the popped elements until the client has received them.
    ///
    /// The sender must then [ack or nack](Op::UpdateLease) each lease, or its elements return to their key.
    pub takes_leases: bool,
}

/// Consecutive operations of one client: a transaction, or single commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Part {
    /// The number of operations. The bits from `FLAGS_SHIFT` upwards hold the client's flags.
    ops: u32,
    is_transaction: bool,
}

/// The lowest bit of a [`Part`]'s flags. A request has at most 2^26 operations.
const FLAGS_SHIFT: u32 = 27;

/// The bit of each of the [`ClientFlags`] in a [`Part`].
const MAY_REQUEUE: u32 = 1 << 27;
const IS_RESERVE_USER: u32 = 1 << 28;
const WANTS_TAKEN_ANSWERS: u32 = 1 << 29;
const IS_CONSUMER: u32 = 1 << 30;
const TOUCHES_NO_KEYS: u32 = 1 << 31;

/// Flags that the front end sets for one client of a batch.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct ClientFlags {
    /// Whether the client gets [`Answer::Taken`].
    pub wants_taken_answers: bool,
    /// Whether the client has recently removed, moved or claimed elements. It then counts as a queue consumer, whose
    /// writes may somewhat exceed the size limit of a full store.
    pub is_consumer: bool,
    /// Whether it has sent `CLIENT NO-TOUCH ON`.
    pub touches_no_keys: bool,
    /// Whether the client is on the same host as a queue consumer, and has not been refused recently. It may then add
    /// elements to a full store, as a worker does to retry a job.
    pub may_requeue: bool,
    /// Whether the setting `reserve-users` names the client's user.
    pub is_reserve_user: bool,
}

impl ClientFlags {
    fn to_bits(self) -> u32 {
        let bit = |is_set: bool, mask: u32| if is_set { mask } else { 0 };
        bit(self.wants_taken_answers, WANTS_TAKEN_ANSWERS)
            | bit(self.is_consumer, IS_CONSUMER)
            | bit(self.touches_no_keys, TOUCHES_NO_KEYS)
            | bit(self.may_requeue, MAY_REQUEUE)
            | bit(self.is_reserve_user, IS_RESERVE_USER)
    }

    fn from_bits(bits: u32) -> Self {
        let has = |mask: u32| bits & mask != 0;
        Self {
            wants_taken_answers: has(WANTS_TAKEN_ANSWERS),
            is_consumer: has(IS_CONSUMER),
            touches_no_keys: has(TOUCHES_NO_KEYS),
            may_requeue: has(MAY_REQUEUE),
            is_reserve_user: has(IS_RESERVE_USER),
        }
    }
}

/// A part, with the positions of its operations in the request.
pub(crate) struct LinkedPart {
    pub(crate) positions: Range<usize>,
    pub(crate) is_transaction: bool,
    /// Whether it belongs to the same client as the part before it.
    pub(crate) follows: bool,
    pub(crate) flags: ClientFlags,
}

/// A marker between two parts, which says that they belong to the same client.
const LINK: Part = Part { ops: 0, is_transaction: true };

impl Batch {
    /// The first level that knows batches.
    pub const LEVEL: Level = Level::TWO;

    /// The first level at which a client may have [several parts](Self::push_client).
    #[doc(hidden)]
    pub const LEVEL_OF_LINKS: Level = Level::THREE;

    /// The metadata for a fast attempt of an atomic request, such as one from the Rust client (the clerk). A
    /// fast attempt runs the request with a small budget.
    ///
    /// The store either executes the whole request within a few milliseconds, or postpones it. The client's session
    /// does not record a postponed attempt as executed. So the leader can submit the same request again, this time as a
    /// slow command (`takes_slow_slot`).
    pub fn fast_attempt() -> Self {
        Self::default()
    }

    /// Whether this is a [fast attempt](Self::fast_attempt), and its `answers` say that it was postponed.
    pub fn is_postponed_fast_attempt(&self, answers: &[Answer]) -> bool {
        *self == Self::fast_attempt() && answers.first().is_some_and(Answer::is_postponed)
    }

    /// Records that the next `ops` operations belong to one client, and are a transaction or a pipeline of commands.
    pub fn push(&mut self, ops: usize, is_transaction: bool) {
        self.push_flagged(ops, is_transaction, ClientFlags::default());
    }

    fn push_flagged(&mut self, ops: usize, is_transaction: bool, flags: ClientFlags) {
        assert!(ops >> FLAGS_SHIFT == 0, "a request has far fewer than {ops} operations");
        self.parts.push(Part { ops: ops as u32 | flags.to_bits(), is_transaction });
    }

    /// Records that the next `ops` operations belong to one client, with `transactions` at the given positions among
    /// them.
    ///
    /// If the store postpones one of that client's commands or transactions, it postpones the later ones too.
    #[doc(hidden)]
    pub fn push_client(&mut self, ops: usize, transactions: &[Range<usize>], flags: ClientFlags) {
        let mut end = 0;
        for transaction in transactions {
            self.push_linked(end..transaction.start, false, flags);
            self.push_linked(transaction.clone(), true, flags);
            end = transaction.end;
        }
        self.push_linked(end..ops, false, flags);
    }

    /// Adds the part at these `positions` among one client's operations, unless it is empty.
    fn push_linked(&mut self, positions: Range<usize>, is_transaction: bool, flags: ClientFlags) {
        if !positions.is_empty() {
            self.parts.extend((positions.start > 0).then_some(LINK));
            self.push_flagged(positions.len(), is_transaction, flags);
        }
    }

    /// Sets `is_reserve_user` for all clients of a batch from a gateway, because only a node can decide that.
    #[doc(hidden)]
    pub fn set_reserve_user(&mut self, is_reserve_user: bool) {
        for part in self.parts.iter_mut().filter(|part| **part != LINK) {
            let flags = ClientFlags { is_reserve_user, ..ClientFlags::from_bits(part.ops) };
            part.ops = (part.ops % (1 << FLAGS_SHIFT)) | flags.to_bits();
        }
    }

    /// The positions of each client's operations.
    #[doc(hidden)]
    pub fn clients(&self) -> impl Iterator<Item = Range<usize>> {
        let mut parts = self.linked_parts().peekable();
        std::iter::from_fn(move || {
            let mut positions = parts.next()?.positions;
            while let Some(more) = parts.next_if(|part| part.follows) {
                positions.end = more.positions.end;
            }
            Some(positions)
        })
    }

    /// Like [`parts`](Self::parts), but skips the link markers, and says for each part whether one preceded it.
    pub(crate) fn linked_parts(&self) -> impl Iterator<Item = LinkedPart> {
        let mut follows = false;
        self.parts().zip(&self.parts).filter_map(move |((positions, is_transaction), part)| {
            let follows = std::mem::replace(&mut follows, *part == LINK);
            let flags = ClientFlags::from_bits(part.ops);
            (*part != LINK).then_some(LinkedPart { positions, is_transaction, follows, flags })
        })
    }

    /// The positions of each part's operations, and whether they are a transaction.
    pub fn parts(&self) -> impl Iterator<Item = (Range<usize>, bool)> {
        self.parts.iter().scan(0, |end: &mut usize, part| {
            let start = *end;
            *end += (part.ops % (1 << FLAGS_SHIFT)) as usize;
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
        for LinkedPart { positions: part, is_transaction, follows, flags } in self.linked_parts() {
            let count = positions.iter().take_while(|position| **position < part.end).count();
            positions = &positions[count..];
            let start = if follows { end } else { 0 };
            end = start + count;
            selected.push_linked(start..end, is_transaction, flags);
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
