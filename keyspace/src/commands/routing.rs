//! Which Raft groups execute a command in a sharded store, and how their replies are merged into one.
//!
//! The rules are those of Redis Cluster: only database 0 exists, and all keys of a command must hash to the same slot.

use crate::key::{SLOTS, hash_tag, key_slot};
use crate::operation::{ANSWER_BYTES_MAX, Answer, OpError};

/// The rule that selects the Raft groups which execute a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Routing {
    /// The group that owns the slot of the command's keys; any group, if it names no key.
    ByKeys,
    /// The command concerns the keys of every group.
    AllKeys(Merge),
    /// Like [`AllKeys`](Self::AllKeys), but the command must be sent as a typed operation, so that the router can add
    /// up or concatenate the results.
    AllKeysAsOperation,
    /// The command concerns the scripts that every group keeps.
    AllScripts(Merge),
    /// The command concerns the settings. The first group keeps them, and the others copy them.
    Settings,
    /// The command refers to another database, so a sharded store rejects it.
    OneGroupOnly,
    /// [`OneGroupOnly`](Self::OneGroupOnly) if the client gives this option, and otherwise
    /// [`ByKeys`](Self::ByKeys).
    OneGroupOnlyWithOption(&'static str),
    /// Like [`ByKeys`](Self::ByKeys), for `SORT`. Every key that its patterns can produce must be in the same slot,
    /// whatever is substituted for the `*`.
    ByKeysAndPatterns,
    /// The group that owns the slot whose number is the first argument of the subcommand.
    BySlot,
}

/// The groups that an operation needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Any one group.
    Any,
    /// The owner of this slot.
    Slot(u16),
    /// Every group, for its keys.
    AllKeys,
    /// Every group, for its scripts.
    AllScripts,
    /// The first group, for the settings.
    Settings,
}

impl Scope {
    /// The combined scope of two operations that must execute atomically. Fails unless they fit into a single slot.
    pub fn with(self, other: Self) -> Result<Self, OpError> {
        match (self, other) {
            (Self::Any, Self::Any | Self::Slot(_)) => Ok(other),
            (Self::Slot(_), Self::Any) => Ok(self),
            (Self::Slot(slot), Self::Slot(other_slot)) if slot == other_slot => Ok(self),
            _ => Err(OpError::CrossSlot),
        }
    }

    /// The scope of an operation on these keys.
    pub(crate) fn from_keys(
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Self, OpError> {
        let mut scopes = keys.into_iter().map(|key| Self::Slot(key_slot(key.as_ref())));
        scopes.try_fold(Self::Any, Self::with)
    }

    /// Fails unless every key that a `SORT` pattern can produce is in this scope, which requires a complete hash tag
    /// before the `*`. A pattern without a `*` refers to no key.
    pub(crate) fn check_pattern(self, pattern: &[u8]) -> Result<(), OpError> {
        let Some(star) = pattern.iter().position(|byte| *byte == b'*') else { return Ok(()) };
        let prefix = &pattern[..star];
        let stays = hash_tag(prefix).is_some() && self == Self::Slot(key_slot(prefix));
        if stays { Ok(()) } else { Err(OpError::PatternLeavesSlot) }
    }
}

/// How the replies of all groups to one command become the reply for the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Merge {
    /// All groups send the same reply, so the first one is used.
    First,
    /// The first reply that is not null.
    FirstNotNull,
    /// The replies are arrays of 0 and 1. An item of the result is 1 if it is 1 in every reply.
    LogicalAnd,
}

impl Merge {
    /// Merges the result of one more group into the combined result of the previous groups.
    ///
    /// The merge rule applies only to replies in the Redis protocol. Results of typed operations are merged by their
    /// type: an error takes precedence, numbers are added, and lists are concatenated.
    pub fn combine(self, merged: Answer, next: Answer) -> Answer {
        match (merged, next) {
            (error @ Answer::Error(_), _) | (_, error @ Answer::Error(_)) => error,
            (Answer::Integer(sum), Answer::Integer(more)) => Answer::Integer(sum + more),
            (Answer::List(mut keys), Answer::List(more)) => {
                keys.extend(more);
                let bytes: usize = keys.iter().flatten().map(|key| key.len()).sum();
                if bytes > ANSWER_BYTES_MAX {
                    return Answer::Error(OpError::AnswerTooLarge);
                }
                Answer::List(keys)
            }
            (Answer::Reply(merged), Answer::Reply(next)) => Answer::Reply(match self {
                Self::FirstNotNull if is_null(&merged) => next,
                Self::LogicalAnd if is_array(&merged) && is_array(&next) => {
                    // The encoded arrays differ only in the digits `0` and `1`.
                    let lower =
                        merged.iter().zip(next.iter()).map(|(left, right)| *left.min(right));
                    lower.collect::<Vec<u8>>().into()
                }
                _ => merged,
            }),
            (merged, _) => merged,
        }
    }
}

/// Parses a slot number. Returns `None` if `text` is not a valid one.
pub(crate) fn parse_slot(text: &[u8]) -> Option<u16> {
    str::from_utf8(text).ok()?.parse().ok().filter(|slot| *slot < SLOTS)
}

/// Whether an encoded reply is null, or the null array.
pub(crate) fn is_null(reply: &[u8]) -> bool {
    matches!(reply, b"$-1\r\n" | b"*-1\r\n" | b"_\r\n")
}

fn is_array(reply: &[u8]) -> bool {
    reply.starts_with(b"*")
}
