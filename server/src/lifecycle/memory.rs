//! Checks how much memory the node has, and derives the limits for client buffers and RPC connections from it. The
//! memory budgets of the log and the state machine are defined in [`oarlock_raft::memory`].

use oarlock_raft::memory::{self, Limit, Source, Watch};
use parking_lot::Mutex;

use crate::error::Error;

const MIB: u64 = 1 << 20;

/// A node does not start with less memory.
pub const NODE_BYTES_MIN: u64 = 128 * MIB;

/// With less memory, the largest transactions and scripts may not fit in addition to everything else.
const NODE_BYTES_ADVISED: u64 = 512 * MIB;

/// The clients' buffers may use the memory limit divided by this number. The thread stacks of the RPC connections have
/// a separate budget of the same size.
const CLIENTS_FRACTION: u64 = 8;

/// The stack memory that is budgeted for each permitted RPC connection.
///
/// A connection has a reader thread with a 2 MiB stack, and sometimes a writer thread with a 256 KiB stack. The
/// remainder roughly covers the second connection that a gateway opens for bulk traffic, which does not count towards
/// the connection limit.
const RPC_CONNECTION_BYTES: u64 = 4 * MIB;

/// Fails if the process has too little memory for a node.
pub fn check_memory() -> Result<(), Error> {
    let limit = memory::limit();
    if limit.bytes < NODE_BYTES_MIN {
        return Err(Error::Unusable(format!(
            "this node has {}, but needs at least {} MiB and should have {} MiB: {}",
            describe(limit),
            NODE_BYTES_MIN / MIB,
            NODE_BYTES_ADVISED / MIB,
            remedy(limit.source)
        )));
    }
    Ok(())
}

/// Logs how much memory the node has, now and after each change, until the result is dropped.
pub(crate) fn log_limits() -> Watch {
    let logged = Mutex::new(None);
    memory::watch(move || {
        let bounds = Bounds { limit: memory::limit(), state_bytes_max: memory::state_bytes_max() };
        let earlier = logged.lock().replace(bounds);
        if earlier != Some(bounds) {
            log_bounds(bounds);
        }
    })
}

/// The memory limits that are logged.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Bounds {
    limit: Limit,
    state_bytes_max: Option<u64>,
}

fn log_bounds(Bounds { limit, state_bytes_max }: Bounds) {
    log::info!("this node has {}", describe(limit));
    if limit.bytes < NODE_BYTES_MIN {
        log::error!(
            "with less than {} MiB of memory this node may crash, and would not start again: {}",
            NODE_BYTES_MIN / MIB,
            remedy(limit.source)
        );
    } else if limit.bytes < NODE_BYTES_ADVISED {
        log::warn!(
            "with less than {} MiB of memory, the largest transactions and scripts can crash this node: {}",
            NODE_BYTES_ADVISED / MIB,
            remedy(limit.source)
        );
    }
    if let Some(bytes) = state_bytes_max {
        log::warn!(
            "ulimit -v counts mapped snapshots too, so this node can hold only {} MiB of data: use ulimit -d instead",
            bytes / MIB
        );
    }
}

/// The most bytes that the buffers of all clients may hold.
pub(crate) fn clients_bytes_max() -> usize {
    usize::try_from(memory::limit().bytes / CLIENTS_FRACTION).unwrap_or(usize::MAX)
}

/// The maximum number of RPC connections that memory allows.
///
/// There is a maximum only if the process runs under a memory `ulimit`. Such a limit counts the full size of each
/// thread's stack, whereas other memory limits count only the pages in use.
pub(crate) fn rpc_connections_max() -> usize {
    if memory::reservable().is_none() {
        return usize::MAX;
    }
    clients_bytes_max() / RPC_CONNECTION_BYTES as usize
}

fn describe(Limit { bytes, source, .. }: Limit) -> String {
    let source = if source == Source::Given { "--memory".to_owned() } else { source.to_string() };
    format!("{} MiB of memory ({source})", bytes / MIB)
}

fn remedy(source: Source) -> &'static str {
    match source {
        Source::Given => "raise --memory",
        Source::DataSize => "raise ulimit -d",
        Source::AddressSpace => "raise ulimit -v to three times that",
        Source::ControlGroup => "raise the memory limit of its container or service",
        _ => "use a larger machine",
    }
}
