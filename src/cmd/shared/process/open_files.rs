//! How many files and sockets this process may have open.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// What a node has open besides its clients: segments, snapshots, connections of its peers.
const OWN: u64 = 256;

/// The most connections of clerks, commands and other programs that speak the protocol of nodes, in each of two servers.
const OTHERS_MAX: u64 = 1024;

/// How many files each of them takes, in both.
const FILES_OF_OTHER: u64 = 4;

/// How many may connect to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Room {
    /// Clients that speak Redis's protocol.
    pub(crate) clients: usize,
    /// Programs that speak the protocol of nodes.
    pub(crate) others: usize,
}

/// Allows as many open files as the system lets us, and says so if that is too few for `clients`. A node that can open no
/// file any more ends, so it takes no more connections than there is room for.
pub(crate) fn make_room_for_node(clients: usize) -> Room {
    let current = raise();
    let room = room_within(current, clients);
    if room.clients < clients {
        log::warn!(
            "only {current} files may be open, so {} of {clients} clients can connect; allow {} (ulimit -n)",
            room.clients,
            clients as u64 + OWN + FILES_OF_OTHER * OTHERS_MAX
        );
    }
    room
}

/// Allows as many open files as the system lets us, and says so if that is too few for as many connections.
pub(crate) fn make_room_for(connections: usize) {
    let (current, wanted) = (raise(), connections as u64 + OWN);
    if current < wanted {
        log::warn!("only {current} files may be open; allow {wanted} (ulimit -n)");
    }
}

/// Returns how many files may be open now.
fn raise() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    let current = match setrlimit(Resource::Nofile, raised) {
        Ok(()) => limit.maximum,
        Err(error) => {
            log::warn!("the limit of open files cannot be raised: {error}");
            limit.current
        }
    };
    current.unwrap_or(u64::MAX)
}

/// How many connections there is room for where so many files may be open. Of few files, an eighth goes to programs that
/// speak the protocol of nodes.
fn room_within(files: u64, clients: usize) -> Room {
    let others = OTHERS_MAX.min(files / 8 / FILES_OF_OTHER).max(1);
    let left = files.saturating_sub(OWN + FILES_OF_OTHER * others).max(1);
    let usable = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
    Room { clients: usable(left).min(clients), others: usable(others) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn where_few_files_may_be_open_fewer_connect_and_none_is_left_out() {
        let room = |files| room_within(files, 10_000);
        assert_eq!(room(u64::MAX), Room { clients: 10_000, others: 1024 });
        assert_eq!(room(65_536), Room { clients: 10_000, others: 1024 });
        assert_eq!(room(4096), Room { clients: 4096 - 256 - 512, others: 128 });
        assert_eq!(room(1024), Room { clients: 1024 - 256 - 128, others: 32 });
        assert_eq!(room(256), Room { clients: 1, others: 8 });
    }
}
