//! How much memory this process has, and how its peers share it.
//!
//! One number, the [`limit()`], bounds what all [`Replicated`](crate::Replicated) peers of a process hold
//! together. Each running peer gets an equal share of these fractions of it:
//!
//! | fraction | for |
//! |---|---|
//! | 1/4 | applied entries, and changes of the state, that are not in a snapshot yet |
//! | 1/16 | entries that are not applied yet |
//! | 1/16 | at a leader, older entries for a follower that is lagging or down |
//! | 1/8 | the commands that are being applied |
//!
//! The rest is for the program's threads and clients, and for one command that needs more than its
//! peer's share. The key-value store runs such commands one at a time, under the process's single
//! *permit for large work*. If the command's writes exceed the peer's share, the applier keeps the
//! permit while it waits for a snapshot to free that memory.
//!
//! Each peer measures its own use of these shares. They determine when it takes snapshots and
//! applies back-pressure, but never the result of an applied command, so peers may have different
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
pub use limit::{Watch, watch};
use oarlock_sync::simulated_process::ProcessLocal;
use system::Quota;

/// The minimum share of a peer, however many peers there are.
const SHARE_BYTES_MIN: u64 = 16 << 20;

/// The stacks of the threads that each peer adds. Only a resource limit counts their unused part.
const PEER_STACKS_BYTES: u64 = 24 << 20;

/// What a resource limit must allow for each peer: its stacks, its buffers and its share.
const PEER_RESERVED_BYTES: u64 = 64 << 20;

/// The error message for a file that [`can_map`] rejects.
pub(crate) const NO_ROOM_TO_MAP: &str =
    "ulimit -v leaves no room to map it; raise that, or use ulimit -d instead";

static PEERS: ProcessLocal<AtomicU64> = ProcessLocal::new(AtomicU64::default);

/// The memory that this process shares with the processes that it starts: the least of the machine's
/// and that of its control groups.
pub fn shared_bytes() -> Option<u64> {
    system::machine().into_iter().chain(system::control_groups()).map(|quota| quota.limit).min()
}

/// The bytes that the system would still give this process now; `None` if it does not tell.
pub fn available() -> Option<u64> {
    let quotas = system::machine().into_iter().chain(system::control_groups());
    quotas.map(Quota::left).chain(reservable()).min()
}

/// The bytes that the resource limits leave now, if there is such a limit. These limits count memory
/// that is only reserved, too, and an allocation beyond them aborts the process.
pub fn reservable() -> Option<u64> {
    system::data().into_iter().chain(system::address_space()).map(Quota::left).min()
}

/// How many peers this process has memory for. Under a resource limit each needs much more, because
/// its threads' stacks count in full.
pub fn peers_max() -> u64 {
    let Limit { bytes, source } = limit();
    let is_reserved = matches!(source, Source::DataSize | Source::AddressSpace);
    (bytes / if is_reserved { PEER_RESERVED_BYTES } else { SHARE_BYTES_MIN }).max(1)
}

/// Whether `ulimit -v` is set, so that mapped files are limited too.
pub fn has_address_limit() -> bool {
    address_bytes().is_some()
}

/// The largest size of all states together, if `ulimit -v` limits it. The current snapshots and the
/// next ones are mapped at the same time, and take up to two and a half times that size.
pub fn state_bytes_max() -> Option<u64> {
    address_bytes().map(|bytes| bytes / 4)
}

/// Whether a file of `len` bytes can be mapped, and the process can still grow to its [`limit()`].
pub(crate) fn can_map(len: u64) -> bool {
    let Some(space) = address_bytes().and_then(|_| system::address_space()) else { return true };
    let to_grow = limit().bytes.saturating_sub(system::data_bytes());
    space.left() >= len.saturating_add(to_grow)
}

/// The [`limit()`], divided by the number of running peers.
pub(crate) fn bytes_per_peer() -> u64 {
    limit().bytes / running_peers()
}

/// The number of peers that share this process, and mostly its disk too. It is at least 1.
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

    /// The memory limit for a command that does not hold the permit for large work.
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
