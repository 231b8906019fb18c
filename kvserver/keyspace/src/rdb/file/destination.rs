//! The server for which an RDB file is exported, which determines how each value is encoded.

use std::str::FromStr;

use crate::commands::stream::value::Stream;
use crate::operation::OpError;
use crate::rdb::dialect::{BackLength, Dialect, ExpiringFields};
use crate::rdb::listpack;

/// A version of Redis or Valkey, parsed from a text such as `redis-7.0` or `valkey-9.1.0`.
#[derive(Clone, Copy, Debug)]
pub struct Destination(pub(super) Dialect);

/// The text does not name a server that can load an export.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[error("name Redis 7.0 or later, or Valkey, with its version, such as redis-7.0 or valkey-9.1")]
pub struct UnknownDestination;

impl Destination {
    /// Whether a file for this server uses Valkey's own types, and therefore needs Valkey's header.
    pub fn has_valkey_types(self) -> bool {
        self.0.expiring_fields == ExpiringFields::OfValkey
    }
}

impl FromStr for Destination {
    type Err = UnknownDestination;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (server, version) = text.split_once(['-', ' ']).ok_or(UnknownDestination)?;
        let numbers: Result<Vec<u32>, _> = version.split('.').map(str::parse).collect();
        let Ok(&[major @ (7..), minor, ..]) = numbers.as_deref() else {
            return Err(UnknownDestination);
        };
        let shortest_since = match server.to_ascii_lowercase().as_str() {
            "redis" => (8, 8),
            "valkey" => (9, 1),
            _ => return Err(UnknownDestination),
        };

        let version = (major, minor);
        let back_length =
            if version >= shortest_since { BackLength::Shortest } else { BackLength::Padded };
        let expiring_fields = match server.eq_ignore_ascii_case("valkey") {
            true if major >= 9 => ExpiringFields::OfValkey,
            false if version >= (7, 4) => ExpiringFields::OfRedis,
            _ => ExpiringFields::Unknown,
        };
        Ok(Self(Dialect { has_active_times: version >= (7, 2), back_length, expiring_fields }))
    }
}

/// The servers that refuse, or crash on, a file that was exported without a [`Destination`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct IncompatibleServers {
    /// Redis 7.0 refuses the file, because a consumer has an active time that differs from its seen time.
    pub redis_7_0: bool,
    /// Redis 8.8, Valkey 9.1 and later ones crash on a stream of the file.
    pub newest: bool,
    /// Valkey, and Redis before 7.4, refuse the file, because it contains a hash with expiring fields.
    pub all_but_redis_7_4: bool,
}

impl IncompatibleServers {
    /// Chooses the oldest RDB encoding that represents `stream` without loss. Also records in `self` which servers
    /// cannot load the stream in that encoding.
    pub(super) fn choose_dialect(&mut self, stream: &Stream<'_>) -> Result<Dialect, OpError> {
        for entry in stream.entries(0..stream.len()) {
            self.newest |= entry?.items().any(listpack::differs_by_version);
        }

        let mut has_active_times = false;
        for group in stream.groups()? {
            for consumer in stream.consumers(&group?)? {
                let consumer = consumer?;
                has_active_times |= consumer.active_millis != Some(consumer.seen_millis);
            }
        }
        self.redis_7_0 |= has_active_times;
        Ok(Dialect { has_active_times, ..Dialect::FOR_DUMP })
    }
}
