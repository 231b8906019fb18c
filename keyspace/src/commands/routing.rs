//! Where a command is executed in a store of several groups, and how the replies of several groups
//! become one.
//!
//! The rules are those of Redis Cluster: there is database 0 only, and the keys of a command must
//! share a slot.

use crate::key::{SLOTS, hash_tag, key_slot};
use crate::operation::{ANSWER_BYTES_MAX, Answer, OpError};

/// The rule by which a command finds its groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Routing {
    /// The group that owns the slot of the command's keys; any group, if it names no key.
    ByKeys,
    /// The command concerns the keys of every group.
    AllKeys(Merge),
    /// Like [`AllKeys`](Self::AllKeys), but the command must travel as a typed operation, whose
    /// answers the router can add up or concatenate.
    AllKeysAsOperation,
    /// The command concerns the scripts that every group keeps.
    AllScripts(Merge),
    /// The command concerns the settings. The first group keeps them, and the others copy them.
    Settings,
    /// The command names another database, so a store of several groups refuses it.
    OneGroupOnly,
    /// [`OneGroupOnly`](Self::OneGroupOnly) if the client gives this option, and otherwise
    /// [`ByKeys`](Self::ByKeys).
    OneGroupOnlyWithOption(&'static str),
    /// Like [`ByKeys`](Self::ByKeys), for `SORT`. The keys that its patterns name must be in the same
    /// slot, whatever takes the place of their `*`.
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
    /// The scope of two operations that are one atomic step. Such a step needs a single group.
    pub fn with(self, other: Self) -> Result<Self, OpError> {
        match (self, other) {
            (Self::Any, Self::Any | Self::Slot(_)) => Ok(other),
            (Self::Slot(_), Self::Any) => Ok(self),
            (Self::Slot(slot), Self::Slot(other_slot)) if slot == other_slot => Ok(self),
            _ => Err(OpError::CrossSlot),
        }
    }

    /// The scope of an operation on these keys.
    pub(crate) fn of_keys(
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Self, OpError> {
        let mut scopes = keys.into_iter().map(|key| Self::Slot(key_slot(key.as_ref())));
        scopes.try_fold(Self::Any, Self::with)
    }

    /// Fails unless all keys that a pattern of `SORT` can name are in this scope. Without a `*` it
    /// names none.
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
    /// All groups reply the same, so the first reply stands for all.
    First,
    /// The first reply that is not null.
    FirstNotNull,
    /// The replies are arrays of 0 and 1. An item of the result is 1 if it is 1 in every reply.
    LogicalAnd,
}

impl Merge {
    /// Merges the answer of one more group into the answer of the groups before it.
    ///
    /// The rule applies to replies in the Redis protocol. The answers to typed operations merge by
    /// their type: an error wins, numbers add up, and lists are concatenated.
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

/// The slot with the number `text`, if there is one.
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
