//! Raises the process's limit of open files.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The file descriptors that a tool needs in addition to its connections.
const RESERVED_FILES: u64 = 256;

/// Raises the limit of open files as far as allowed, and warns if it is too low for `connections`.
pub fn make_room_for(connections: usize) {
    let current = raise();
    let wanted = connections as u64 + RESERVED_FILES;
    if current < wanted {
        log::warn!("only {current} files may be open; allow {wanted} (ulimit -n)");
    }
}

/// Raises the soft limit to the hard limit, and returns the limit now in force.
pub fn raise() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    let current = match setrlimit(Resource::Nofile, raised) {
        Ok(()) => limit.maximum,
        Err(error) => {
            log::warn!("the open file limit cannot be raised: {error}");
            limit.current
        }
    };
    current.unwrap_or(u64::MAX)
}
