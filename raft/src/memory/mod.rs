//! How much memory this process has, and how its peers share it.
//!
//! A process may run several [`Replicated`](crate::Replicated) peers, and one number, the [`limit()`], bounds their
//! combined memory use. The following fractions of the limit are set aside, and each fraction is divided equally among
//! the running peers:
//!
//! | fraction | for |
//! |---|---|
//! | 1/4 | applied entries, and changes of the state, that are not in a snapshot yet |
//! | 1/16 | entries that are not applied yet |
//! | 1/16 | at a leader, older entries for a follower that is lagging or down |
//! | 1/8 | the commands that are being applied |
//!
//! The rest of the limit is for the program's threads and clients, and for one command that needs more memory than its
//! peer's share. The key-value store runs only one such command at a time: the command must hold the *permit for large
//! work*, of which the process has only one. If the command's writes exceed the peer's share, the applier keeps the
//! permit until a snapshot has freed that memory.
//!
//! Each peer measures its own memory use against its shares. The measurements determine when the peer takes snapshots
//! and applies back-pressure. They never affect the result of a command, so the peers of a cluster may have different
//! limits.
//!
//! The limit can change at run time, for example when a container is resized. The shares follow it.
//!
//! ```
//! use oarlock_raft::memory;
//!
//! // This program needs most of its memory for other things.
//! memory::set_limit(256 << 20);
//! assert!(memory::limit().bytes <= 256 << 20);
//! ```

mod limit;
pub(crate) mod spill;
mod system;

use std::sync::atomic::{AtomicU64, Ordering};

use limit::address_bytes;
pub use limit::{Limit, Source, limit, set_limit};
#[doc(hidden)]
pub use limit::{Watch, last_limit, watch};
use oarlock_sync::simulated_process::ProcessLocal;
use system::Quota;

/// The minimum share of a peer, however many peers there are.
const SHARE_BYTES_MIN: u64 = 16 << 20;

/// The combined size of the thread stacks that each peer adds. Most of that size is never used, and the unused part
/// counts only against a resource limit (`ulimit -d` or `ulimit -v`).
const PEER_STACKS_BYTES: u64 = 24 << 20;

/// The memory that each peer needs under a resource limit (`ulimit -d` or `ulimit -v`): its thread stacks, its buffers,
/// and its share of the memory limit.
const PEER_RESERVED_BYTES: u64 = 64 << 20;

/// The error message for a file that [`can_map`] rejects.
pub(crate) const NO_ROOM_TO_MAP: &str =
    "ulimit -v leaves no room to map it; raise that, or use ulimit -d instead";

static PEERS: ProcessLocal<AtomicU64> = ProcessLocal::new(AtomicU64::default);

/// The memory limit that applies to this process and its child processes together. It is the lowest of the machine's
/// memory and the limits of the process's control groups.
pub fn shared_bytes() -> Option<u64> {
    system::machine().into_iter().chain(system::control_groups()).map(|quota| quota.limit).min()
}

/// How many more bytes this process could allocate now; `None` if the system does not report that.
pub fn available() -> Option<u64> {
    let quotas = system::machine().into_iter().chain(system::control_groups());
    quotas.map(Quota::left).chain(reservable()).min()
}

/// How many more bytes this process may allocate under its resource limits (`ulimit -d` and `ulimit -v`); `None` if
/// neither is set. These limits also count memory that is reserved but never used. An allocation that exceeds them
/// aborts the process.
pub fn reservable() -> Option<u64> {
    system::data().into_iter().chain(system::address_space()).map(Quota::left).min()
}

/// How many peers fit into this process's memory limit. If the limit comes from `ulimit`, each peer needs much more
/// memory, because the full size of its thread stacks counts.
pub fn peers_max() -> u64 {
    let Limit { bytes, source } = limit();
    let is_reserved = matches!(source, Source::DataSize | Source::AddressSpace);
    (bytes / if is_reserved { PEER_RESERVED_BYTES } else { SHARE_BYTES_MIN }).max(1)
}

/// Whether `ulimit -v` is set, so that mapped files are limited too.
pub fn has_address_limit() -> bool {
    address_bytes().is_some()
}

/// The maximum combined size of all state machines in this process under `ulimit -v`; `None` if that limit is not set.
///
/// Snapshots are memory-mapped, so they use address space. A peer's current snapshot and its next one are mapped at the
/// same time, and together take up to 2.5 times the size of its state.
pub fn state_bytes_max() -> Option<u64> {
    address_bytes().map(|bytes| bytes / 4)
}

/// Whether `ulimit -v` leaves enough address space to map a file of `len` bytes.
pub(crate) fn can_map(len: u64) -> bool {
    len <= mappable_bytes()
}

/// The address space that `ulimit -v` leaves for mapping more files; `u64::MAX` without that limit. The address space
/// that the process needs to grow to its memory [`limit()`] does not count as free.
pub(crate) fn mappable_bytes() -> u64 {
    let Some(space) = address_bytes().and_then(|_| system::address_space()) else {
        return u64::MAX;
    };
    let to_grow = limit().bytes.saturating_sub(system::data_bytes());
    space.left().saturating_sub(to_grow)
}

/// The [`limit()`], divided by the number of running peers.
pub(crate) fn bytes_per_peer() -> u64 {
    limit().bytes / running_peers()
}

/// The number of peers that run in this process, but at least 1. These peers share the process's memory, and usually
/// one disk.
pub(crate) fn running_peers() -> u64 {
    PEERS.load(Ordering::Relaxed).max(1)
}

/// One peer's share of the [`limit()`]. It shrinks when another peer starts, and grows when one ends.
#[derive(Debug)]
pub(crate) struct Share {
    /// A size that does not depend on the process, for tests.
    fixed_bytes: Option<u64>,
}

impl Share {
    pub(crate) fn new(fixed_bytes: Option<u64>) -> Self {
        PEERS.fetch_add(1, Ordering::Relaxed);
        Self { fixed_bytes }
    }

    /// The memory limit for applied entries and state changes that are not in a snapshot yet.
    pub(crate) fn unsaved_bytes_max(&self) -> u64 {
        self.bytes() / 4
    }

    /// The memory limit for entries that are not applied yet.
    pub(crate) fn unapplied_bytes_max(&self) -> u64 {
        self.bytes() / 16
    }

    /// The most memory that a command may use without taking the process-wide permit for large work.
    pub(crate) fn command_bytes_max(&self) -> u64 {
        self.bytes() / 8
    }

    fn bytes(&self) -> u64 {
        let Limit { bytes, source } = limit();
        let counts_stacks = matches!(source, Source::DataSize | Source::AddressSpace);
        let stacks_bytes = if counts_stacks { PEER_STACKS_BYTES } else { 0 };

        let equal_share = (bytes / PEERS.load(Ordering::Relaxed)).saturating_sub(stacks_bytes);
        self.fixed_bytes.unwrap_or(equal_share.max(SHARE_BYTES_MIN))
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        PEERS.fetch_sub(1, Ordering::Relaxed);
    }
}
