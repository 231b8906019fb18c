//! The log entries that a leader appends on its own initiative, apart from clock ticks and raises of the feature level.
//!
//! These entries pause key expiry during a slow command, and extend the leases of popped elements for that time. They
//! also carry the pieces of a request above 8 MiB, record the limits that are derived from the members' memory and
//! disks, and evict keys. Their first byte differs from the first byte of a request, so no client can forge one.

use oarlock_keyspace::clock::Timestamp;
use oarlock_keyspace::eviction::Choice;
use oarlock_keyspace::{Bytes, Level};
use oarlock_rpc::codec::Wire;
use serde::{Deserialize, Serialize};

use super::messages::REQUEST_BYTES_MAX;

/// A maintenance entry. `B` is the type of the bytes in a `Piece`, which may be owned or borrowed. The order of the
/// variants is part of the log format, and must not change.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[doc(hidden)]
pub enum Maintenance<B = Bytes> {
    /// The smallest member has this many bytes of memory.
    MemberMemory(u64),
    /// Sets the disk limit: the largest state, in bytes, that fits on the disks of a majority. `None` removes the
    /// limit, because there is plenty of free space.
    DiskLimit(Option<u64>),
    /// At the time of this timestamp, writes were still blocked behind one slow command. Clients could therefore
    /// neither acknowledge popped elements nor renew locks. Applying the entry extends the leases of those elements,
    /// and pauses key expiry.
    Stall(Timestamp),
    /// Resumes key expiry after a `Stall`. The writes that were blocked behind the slow command, such as lock renewals,
    /// precede this entry in the log.
    Resume,
    /// A piece of a request that is too long for one entry. The last piece executes the request.
    Piece { upload: u64, nth: u32, is_last: bool, bytes: B },
    /// Discards the pieces of a request that will never be completed.
    DropPieces,
    /// The data exceeds `maxmemory`, and the leader has chosen these keys for eviction.
    Evict(Choice),
}

impl Maintenance {
    /// The first level whose log has such entries.
    pub(crate) const LEVEL: Level = Level::THREE;

    /// Whether the data of a log entry is a `Maintenance`.
    #[doc(hidden)]
    pub fn is_in(entry: &[u8]) -> bool {
        entry.first() == Some(&Self::SCHEMA)
    }
}

impl Wire for Maintenance {
    const SCHEMA: u8 = b'U';
    const MAX_BYTES: usize = REQUEST_BYTES_MAX;
}
