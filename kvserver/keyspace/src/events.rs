//! The pub/sub messages that a log entry publishes: those of `PUBLISH`, and keyspace notifications.
//!
//! Every replica produces the same messages when it applies an entry, and passes them to its own subscribers. They are
//! not part of the replicated state. Rolling back a script or a transaction also discards its messages.

use serde::{Deserialize, Serialize};

use crate::bytes::Bytes;
use crate::key::Kind;

/// The letters of the setting `notify-keyspace-events`, in the order in which Redis shows them. Each
/// is one bit of the setting's value, the lowest first.
const LETTERS: &[u8] = b"g$lshzxetdnKEm";

/// The letter `A` stands for these.
const ALL_CLASSES: &[u8] = b"g$lshzxetd";

/// A message for the subscribers of a channel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Message {
    /// The channel.
    pub channel: Bytes,
    /// The text.
    pub payload: Bytes,
    /// Whether it is for `SSUBSCRIBE`, whose channels are a separate namespace.
    pub is_sharded: bool,
}

impl Message {
    /// A message for `SUBSCRIBE` and `PSUBSCRIBE` that a node makes itself.
    pub fn new(channel: Bytes, payload: Bytes) -> Self {
        Self { channel, payload, is_sharded: false }
    }
}

/// The class of a keyspace notification. Each is enabled by one letter of `notify-keyspace-events`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EventClass {
    /// From a command on keys of any type.
    Generic,
    /// From a command on this type.
    Of(Kind),
    /// A key has expired.
    Expired,
    /// A key was evicted.
    Evicted,
    /// A write has created a key.
    New,
}

impl EventClass {
    pub(crate) const STRING: Self = Self::Of(Kind::String);

    fn letter(self) -> u8 {
        match self {
            Self::Generic => b'g',
            Self::Expired => b'x',
            Self::Evicted => b'e',
            Self::New => b'n',
            Self::Of(Kind::String) => b'$',
            Self::Of(Kind::List) => b'l',
            Self::Of(Kind::Set) => b's',
            Self::Of(Kind::Hash) => b'h',
            Self::Of(Kind::SortedSet) => b'z',
            Self::Of(Kind::Stream) => b't',
        }
    }
}

/// The value of the setting `notify-keyspace-events`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Notifications(pub(crate) u64);

impl Notifications {
    /// The notifications that `letters` switch on; `None` if a letter is unknown.
    pub(crate) fn parse(letters: &[u8]) -> Option<Self> {
        let bits_of = |letter: &u8| match letter {
            b'A' => Some(Self::parse(ALL_CLASSES)?.0),
            _ => Some(1 << LETTERS.iter().position(|known| known == letter)?),
        };
        letters.iter().try_fold(0, |bits, letter| Some(bits | bits_of(letter)?)).map(Self)
    }

    /// Whether any letter is set.
    pub(crate) fn is_on(self) -> bool {
        self.0 != 0
    }

    pub(crate) fn is_valid(self) -> bool {
        self.0 >> LETTERS.len() == 0
    }

    /// The letters, as `CONFIG GET` shows them.
    pub(crate) fn show(self) -> String {
        let letters = LETTERS.iter().filter(|letter| self.has(**letter));
        let letters: Vec<u8> = letters.copied().collect();
        let (all, others) = match letters.strip_prefix(ALL_CLASSES) {
            Some(others) => ("A", others),
            None => ("", &*letters),
        };
        format!("{all}{}", others.escape_ascii())
    }

    fn has(self, letter: u8) -> bool {
        LETTERS.iter().position(|known| *known == letter).is_some_and(|bit| self.0 >> bit & 1 == 1)
    }

    /// The messages which say that `event` has happened to `key` of database `db`.
    pub(crate) fn messages(
        self,
        class: EventClass,
        event: &str,
        db: u8,
        key: &[u8],
    ) -> Vec<Message> {
        if !self.has(class.letter()) {
            return Vec::new();
        }
        let forms =
            [(b'K', "keyspace", key, event.as_bytes()), (b'E', "keyevent", event.as_bytes(), key)];
        let wanted = forms.into_iter().filter(|(letter, ..)| self.has(*letter));
        wanted
            .map(|(_, prefix, subject, payload)| Message {
                channel: [format!("__{prefix}@{db}__:").as_bytes(), subject].concat().into(),
                payload: payload.into(),
                is_sharded: false,
            })
            .collect()
    }
}

#[cfg(test)]
mod tests;
