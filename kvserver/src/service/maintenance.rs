//! The log entries that a leader appends on its own initiative, apart from clock ticks and raises of the feature level.
//!
//! They pause key expiry and extend the leases of blocking pops during a slow command, carry a request above 8 MiB in
//! pieces, record the limits that follow from the members' memory and disks, and evict keys. Their first byte differs
//! from that of a request, so no client can forge one. They exist from feature level 3 on.

use oarlock_keyspace::clock::Stamp;
use oarlock_keyspace::eviction::Choice;
use oarlock_keyspace::{Bytes, Level};
use oarlock_rpc::codec::Wire;
use serde::{Deserialize, Serialize};

use super::messages::REQUEST_BYTES_MAX;

/// One such entry. `B` is the type of its bytes. The order of the variants must not change.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[doc(hidden)]
pub enum Maintenance<B = Bytes> {
    /// The smallest member has this many bytes of memory.
    MemberMemory(u64),
    /// The disks have room for a state of this many bytes, or for far more than there is.
    DiskLimit(Option<u64>),
    /// At this time the leader was still busy with one command, so clients could neither acknowledge popped elements
    /// nor renew locks. The leases of those elements are extended, and key expiry pauses.
    Stall(Stamp),
    /// The writes that waited for that command precede this entry, so key expiry resumes.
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

    pub(crate) fn is_in(entry: &[u8]) -> bool {
        entry.first() == Some(&Self::SCHEMA)
    }
}

impl Wire for Maintenance {
    const SCHEMA: u8 = b'U';
    const MAX_BYTES: usize = REQUEST_BYTES_MAX;
}
