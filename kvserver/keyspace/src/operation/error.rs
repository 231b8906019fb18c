//! The errors that an operation can return. They are encoded in results, so the order of the variants must not change.

use serde::{Deserialize, Serialize};

use crate::operation::limits::{
    ANSWER_BYTES_MAX, ELEMENT_BYTES_MAX, KEY_BYTES_MAX, PATTERN_BYTES_MAX, UNIT_WORK_BYTES_MAX,
    UNIT_WORK_STEPS_MAX, VALUE_BYTES_MAX,
};

/// Why an operation had no effect. It displays as Redis's message, without the code in front.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum OpError {
    /// The value is not a decimal number of 64 bits.
    #[error("value is not an integer or out of range")]
    NotAnInteger,
    /// The sum does not fit in 64 bits.
    #[error("increment or decrement would overflow")]
    Overflow,
    /// The key would be longer than [`KEY_BYTES_MAX`].
    #[error("key exceeds maximum allowed size ({KEY_BYTES_MAX} bytes)")]
    KeyTooLong,
    /// The value would be longer than [`VALUE_BYTES_MAX`].
    #[error("string exceeds maximum allowed size (proto-max-bulk-len) of {VALUE_BYTES_MAX} bytes")]
    ValueTooLong,
    /// The answers would be larger than [`ANSWER_BYTES_MAX`]. At level 1 this is also the error for
    /// too much work.
    #[error(
        "the reply would exceed {ANSWER_BYTES_MAX} bytes, or too many keys are gone through; ask for less at a time"
    )]
    AnswerTooLarge,
    /// The pattern is longer than [`PATTERN_BYTES_MAX`].
    #[error("pattern exceeds maximum allowed size ({PATTERN_BYTES_MAX} bytes)")]
    PatternTooLong,
    /// The database is not one of the [`DATABASES`](crate::DATABASES).
    #[error("DB index is out of range")]
    NoSuchDatabase,
    /// The cluster has several groups, and the keys of one atomic unit are in different hash slots.
    #[error("Keys in request don't hash to the same slot; give them the same {{tag}}")]
    CrossSlot,
    /// The cluster has several groups, and therefore supports only database 0.
    #[error("a cluster of several groups has database 0 only")]
    NeedsOneGroup,
    /// The group that was asked does not own the keys. The node then asks another group, so clients
    /// do not see this error.
    #[error("the request has not reached the group that owns its keys")]
    NotRouted,
    /// Other operations have used up the time, the working memory or the reply space of the [`Batch`](crate::Batch).
    ///
    /// The front end sends the operation again, so clients do not see this error.
    #[error("the batch was full")]
    Deferred,
    /// The operation is too slow for an ordinary batch. It needs a batch that has the leader's [permission to run for a
    /// long time](crate::Batch::takes_slow_slot), the slow-command slot.
    ///
    /// The front end sends it again in a batch that has the slot, so clients do not see this error.
    #[error("the command needs a turn of its own")]
    NeedsSlowSlot,
    /// The operations of a transaction together would write or copy too much. None had an effect.
    #[error(
        "its commands together would write or copy more than {UNIT_WORK_BYTES_MAX} bytes; nothing was done. Split it up"
    )]
    TransactionTooManyBytes,
    /// The command or script would write or copy too much.
    #[error(
        "one command or script may write or copy {UNIT_WORK_BYTES_MAX} bytes; nothing was done. Work on fewer keys or elements at a time"
    )]
    TooManyBytes,
    /// The command would take too long.
    #[error(
        "one command may take {UNIT_WORK_STEPS_MAX} steps of work; nothing was done. Work on fewer keys or elements at a time"
    )]
    TooManySteps,
    /// The keys and values exceed the setting `maxmemory`, and this operation, or another in its transaction, may add
    /// data.
    #[error("command not allowed when used memory > 'maxmemory'.")]
    OutOfMemory,
    /// The request has an [`Op::RaiseLevel`](crate::Op::RaiseLevel), so none of it was executed.
    #[error("only the leader raises the level, once all nodes agree; see `oarlock status`")]
    LeaderOnly,
    /// The key holds a value of the wrong type for this operation.
    #[error("Operation against a key holding the wrong kind of value")]
    WrongType,
    /// An element of a collection would be longer than [`ELEMENT_BYTES_MAX`].
    #[error("element exceeds maximum allowed size ({ELEMENT_BYTES_MAX} bytes)")]
    ElementTooLong,
    /// The pop would have to record a lease, which keeps its elements until the client has received them. But too many
    /// leases are still unacknowledged.
    #[error(
        "too many popped elements have not reached their clients yet; nothing was done. Send it again in a second"
    )]
    TooManyLeases,
    /// There are several groups, and a pattern of `SORT` could name keys of other slots.
    #[error(
        "BY and GET options of SORT denied in Cluster mode, unless the pattern has the {{tag}} of the \
         key before its *"
    )]
    PatternLeavesSlot,
    /// A collection would have to be copied, and has more bytes than one command may copy.
    #[error(
        "one command may copy {UNIT_WORK_BYTES_MAX} bytes, and the collection is too large; nothing was done. RENAME copies nothing if both names have the same {{tag}}"
    )]
    CollectionTooLarge,
    /// The commands of a transaction together would take too long. None had an effect.
    #[error(
        "its commands together would take more than {UNIT_WORK_STEPS_MAX} steps of work; nothing was done. Split it up"
    )]
    TransactionTooManySteps,
    /// The scripts of a transaction together exceed the steps of one script. None had an effect.
    #[error(
        "its scripts together would take more steps than the setting script-max-steps allows; nothing was done. Split it up, or raise the setting"
    )]
    TransactionTooManyScriptSteps,
    /// The answers to a transaction would be too large. None of its operations had an effect.
    #[error(
        "its replies together would exceed {ANSWER_BYTES_MAX} bytes; nothing was done. Split it up"
    )]
    TransactionAnswersTooLarge,
    /// A node allowed the operation according to its copy of the ACL, but the user has since lost the permission for
    /// it.
    #[error("the user has lost the right to this command, or to its keys or channels")]
    RightIsGone,
    /// A node allowed the operation according to its copy of the ACL, but the user has since been deleted or no longer
    /// accepts this login.
    #[error("Authentication required.")]
    LoginIsGone,
    /// The node assumed a lower feature level than the group has, and therefore left something out of its request that
    /// the lower level does not support. The node sends the complete request again, so clients do not see this error.
    #[doc(hidden)]
    #[error("the request was made for a lower level")]
    LevelIsHigher,
    /// Like [`OutOfMemory`](Self::OutOfMemory), for the members' disk space.
    #[error(
        "no room on the disks of a majority of the nodes for more data: reads, pops and deletions go on; delete keys, or free some space"
    )]
    DisksAreFull,
}

impl OpError {
    /// Whether the operation was only postponed, and is to be sent again.
    pub fn is_postponement(self) -> bool {
        matches!(self, Self::Deferred | Self::NeedsSlowSlot)
    }

    /// Whether the store denied the operation because it has a newer ACL than the node that admitted it.
    pub fn is_denial(self) -> bool {
        matches!(self, Self::RightIsGone | Self::LoginIsGone)
    }

    /// Whether a transaction as a whole has exceeded a limit. All its operations then get this error.
    pub fn is_limit_of_transaction(self) -> bool {
        matches!(
            self,
            Self::TransactionTooManyBytes
                | Self::TransactionTooManySteps
                | Self::TransactionTooManyScriptSteps
                | Self::TransactionAnswersTooLarge
        )
    }

    /// Whether the operation has exceeded a limit of its budget.
    pub(crate) fn is_over_budget(self) -> bool {
        matches!(
            self,
            Self::AnswerTooLarge
                | Self::TooManyBytes
                | Self::TooManySteps
                | Self::CollectionTooLarge
        )
    }

    /// The first word of the error in the Redis protocol.
    pub fn code(self) -> &'static str {
        match self {
            Self::CrossSlot => "CROSSSLOT",
            Self::LoginIsGone => "NOAUTH",
            Self::RightIsGone => "NOPERM",
            Self::OutOfMemory => "OOM",
            Self::DisksAreFull => "MISCONF",
            Self::TooManyLeases => "TRYAGAIN",
            Self::WrongType => "WRONGTYPE",
            _ => "ERR",
        }
    }
}

impl From<OpError> for String {
    /// The whole text of the error in the Redis protocol.
    fn from(error: OpError) -> Self {
        format!("{} {error}", error.code())
    }
}
