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
    /// Like [`AllKeys`](Self::AllKeys), but the command must be sent as a typed operation, such as `Op::DbSize`. Its
    /// results are then numbers or lists instead of encoded replies, so the router can add them up or concatenate them.
    AllKeysAsOperation,
    /// The command concerns the scripts that every group keeps.
    AllScripts(Merge),
    /// The command reads or changes the cluster-wide settings. It runs in the first Raft group, which holds the
    /// authoritative settings. The other groups copy them from there.
    Settings,
    /// The command refers to another database, so a sharded store rejects it.
    OneGroupOnly,
    /// [`OneGroupOnly`](Self::OneGroupOnly) if the client gives this option, and otherwise
    /// [`ByKeys`](Self::ByKeys).
    OneGroupOnlyWithOption(&'static str),
    /// Like [`ByKeys`](Self::ByKeys), but for `SORT`, whose `BY` and `GET` patterns generate additional key names.
    /// Every name that a pattern can generate must be in the same slot as the command's keys.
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
    /// The combined scope of two operations that must execute atomically. Fails with a cross-slot error if they need
    /// different slots, or if either needs all groups or the settings.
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

    /// Checks that every key name that a `SORT` pattern can generate is in this scope's slot. That is guaranteed only
    /// if the pattern has a complete hash tag for that slot before its `*`. A pattern without a `*` generates no key
    /// name, and is always accepted.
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
    /// `self` selects the rule only for replies that are already encoded in the Redis protocol. Results of typed
    /// operations are merged by their type: numbers are added, and lists are concatenated. An error result takes
    /// precedence over any other result.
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
                    // The encoded arrays differ only in the digits `0` and `1`, so their bytewise minimum is their
                    // logical AND.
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
