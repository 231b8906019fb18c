//! The calls that tools use to request a node's health, and permission to stop the node.
//!
//! The health is sent as JSON, so that a later version can add fields and findings. Permission to stop is requested
//! over HTTP instead of RPC, because the HTTP address also responds while the node is starting, and even if its TLS
//! certificate has expired.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use oarlock_rpc::{Denial, End, Method};

use super::assessment::Health;

/// Asks a node for the [`Health`]. The node first polls all other nodes again.
pub const HEALTH: Method = Method::urgent("Node.Health");

/// The timeout for a health request. The node finishes its current round of reports, and then runs a new one. Each
/// round takes less than a second.
pub const HEALTH_TIMEOUT: Duration = Duration::from_secs(4);

/// Asks the node at `end` for the health of its cluster. `None` if no valid answer comes in time.
pub fn ask_health(end: &dyn End) -> Result<Option<Health>, Denial> {
    let reply = end.call(HEALTH, Vec::new()).reply_until(Instant::now() + HEALTH_TIMEOUT)?;
    Ok(reply.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
}

/// A `PUT` of this path asks for a node's turn to stop.
pub(crate) const STOP_TURN_PATH: &str = "/stop-turn";

const RESPONSE_BYTES_MAX: u64 = 64 << 10;

/// A node's answer to [`ask_stop_turn`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StopAnswer {
    pub may_stop: bool,
    pub sentence: String,
}

/// Asks the node at `http_addr` for permission to stop it.
///
/// Repeat the call until the node may stop. If the node rejects the request itself, the error has the kind
/// [`ErrorKind::InvalidInput`].
pub fn ask_stop_turn(http_addr: &str) -> io::Result<StopAnswer> {
    let mut socket = TcpStream::connect(http_addr)?;
    socket.set_read_timeout(Some(HEALTH_TIMEOUT))?;
    let request = format!("PUT {STOP_TURN_PATH} HTTP/1.1\r\nHost: {http_addr}\r\n\r\n");
    socket.write_all(request.as_bytes())?;

    let mut response = String::new();
    socket.take(RESPONSE_BYTES_MAX).read_to_string(&mut response)?;
    let (head, body) = response.split_once("\r\n\r\n").ok_or(ErrorKind::InvalidData)?;
    let sentence = body.trim().to_owned();
    match head.split(' ').nth(1) {
        Some("200") => Ok(StopAnswer { may_stop: true, sentence }),
        Some("503") => Ok(StopAnswer { may_stop: false, sentence }),
        _ => Err(io::Error::new(ErrorKind::InvalidInput, sentence)),
    }
}
