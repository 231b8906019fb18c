//! Derives from the limit of open files how many connections a node accepts.

use rustix::process::{Resource, getrlimit};

/// Files reserved for the node itself: segments, snapshots and peer connections.
const RESERVED_FILES: u64 = 256;

/// The most RPC connections (of clerks and subcommands) of a node.
const RPC_CONNECTIONS_MAX: u64 = 1024;

/// The file descriptors budgeted for each RPC connection.
///
/// A connection uses two descriptors. When the node is at its connection limit, a new connection may replace an older
/// one that has not authenticated. Both are then open briefly, which makes four. A gateway's connection is never
/// replaced in that way, so its two spare descriptors cover the gateway's second connection, which carries bulk
/// traffic.
const FILES_PER_RPC_CONNECTION: u64 = 4;

/// How many connections a node accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConnectionLimits {
    /// Connections of Redis clients.
    pub(crate) clients: usize,
    /// RPC connections.
    pub(crate) rpc_connections: usize,
}

/// Computes how many connections the limit on open files allows, and warns if that is fewer than `clients`.
///
/// A node exits if it cannot open a file, so connections must never use up its file descriptors.
pub(crate) fn connection_limits(clients: usize) -> ConnectionLimits {
    let current = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let room = room_within(current, clients);
    if room.clients < clients {
        log::warn!(
            "only {current} files may be open, so {} of {clients} clients can connect; allow {} (ulimit -n)",
            room.clients,
            clients as u64 + RESERVED_FILES + FILES_PER_RPC_CONNECTION * RPC_CONNECTIONS_MAX
        );
    }
    room
}

/// Divides a limit of `files` among the connections. RPC connections get at most an eighth.
fn room_within(files: u64, clients: usize) -> ConnectionLimits {
    let rpc_connections = RPC_CONNECTIONS_MAX.min(files / 8 / FILES_PER_RPC_CONNECTION).max(1);
    let left =
        files.saturating_sub(RESERVED_FILES + FILES_PER_RPC_CONNECTION * rpc_connections).max(1);
    let usable = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
    ConnectionLimits {
        clients: usable(left).min(clients),
        rpc_connections: usable(rpc_connections),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_low_file_limit_lowers_both_connection_limits_but_not_to_zero() {
        let room = |files| room_within(files, 10_000);
        assert_eq!(room(u64::MAX), ConnectionLimits { clients: 10_000, rpc_connections: 1024 });
        assert_eq!(room(65_536), ConnectionLimits { clients: 10_000, rpc_connections: 1024 });
        assert_eq!(
            room(4096),
            ConnectionLimits { clients: 4096 - 256 - 512, rpc_connections: 128 }
        );
        assert_eq!(room(1024), ConnectionLimits { clients: 1024 - 256 - 128, rpc_connections: 32 });
        assert_eq!(room(256), ConnectionLimits { clients: 1, rpc_connections: 8 });
    }
}
