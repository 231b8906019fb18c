//! The results of operations. Client sessions store results for deduplication, so results are part of snapshots. The
//! order of the variants must therefore not change.

use std::sync::Arc;

use oarlock_codec::Wire;
use serde::{Deserialize, Serialize};

use crate::bytes::Bytes;
use crate::operation::error::OpError;
use crate::operation::receipt::Leased;

/// The answer to one operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Answer {
    /// No such key, or a condition that did not hold.
    Nil,
    /// The operation succeeded.
    Ok,
    /// A number.
    Integer(i64),
    /// A value.
    Bytes(Bytes),
    /// Several values, or keys; `None` where there is no such key.
    List(Vec<Option<Bytes>>),
    /// One page of a scan.
    Page {
        /// Where the next page begins; 0 after the last.
        cursor: u64,
        /// The keys of this page.
        keys: Vec<Bytes>,
    },
    /// The operation failed and had no effect. The other operations of its request are not affected.
    Error(OpError),
    /// The reply to a command, in the Redis protocol.
    Reply(Bytes),
    /// The reply to a pop in a batch that [records leases](crate::Batch::takes_leases).
    Leased(Box<Leased>),
    /// Like [`Reply`](Self::Reply), but also says that the command or transaction has taken elements out of a store
    /// with a size limit. The front end then treats the client as a queue consumer. A client gets this variant only if
    /// its [flags](crate::ClientFlags) ask for it.
    #[doc(hidden)]
    Taken(Bytes),
}

impl Answer {
    /// The answer for a value that may not be there.
    pub fn from_value(value: Option<Vec<u8>>) -> Self {
        value.map_or(Self::Nil, |value| Self::Bytes(value.into()))
    }

    /// Whether the operation was [postponed](OpError::is_postponement).
    pub fn is_postponed(&self) -> bool {
        matches!(self, Self::Error(error) if error.is_postponement())
    }

    /// About how much memory this answer takes, in bytes.
    ///
    /// Client sessions keep answers for deduplication up to a size limit, so this number decides which answers are
    /// kept. It must therefore be the same on every replica, and cannot depend on the sizes of types in this build.
    #[doc(hidden)]
    #[inline]
    pub fn cost_bytes(&self) -> usize {
        const OVERHEAD: usize = 32;
        OVERHEAD
            + match self {
                Self::Nil | Self::Ok | Self::Integer(_) | Self::Error(_) => 0,
                Self::Bytes(bytes) | Self::Reply(bytes) | Self::Taken(bytes) => bytes.len(),
                Self::Leased(leased) => OVERHEAD + leased.reply.len(),
                Self::List(items) => {
                    items.iter().map(|item| OVERHEAD + item.as_deref().map_or(0, <[u8]>::len)).sum()
                }
                Self::Page { keys, .. } => keys.iter().map(|key| OVERHEAD + key.len()).sum(),
            }
    }
}

impl From<Option<Bytes>> for Answer {
    /// A value as [`Answer::Bytes`], and a missing value as [`Answer::Nil`].
    fn from(value: Option<Bytes>) -> Self {
        value.map_or(Self::Nil, Self::Bytes)
    }
}

/// The answers to one request, one for each of its operations. Cloning shares them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answers(pub Arc<[Answer]>);

impl Wire for Answers {
    const MAX_BYTES: usize = 64 << 20;

    /// Estimates the encoded length. Without this hint, the encoding buffer would grow by doubling, and could take
    /// twice as much memory as long answers need.
    fn len_hint(&self) -> usize {
        self.iter().map(Answer::cost_bytes).sum()
    }
}

impl From<Vec<Answer>> for Answers {
    fn from(answers: Vec<Answer>) -> Self {
        Self(answers.into())
    }
}

impl std::ops::Deref for Answers {
    type Target = [Answer];
    fn deref(&self) -> &[Answer] {
        &self.0
    }
}
