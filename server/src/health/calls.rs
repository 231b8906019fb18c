//! The call by which tools ask a node for the health.
//!
//! The reply is JSON, so that a later version can add fields and findings.

use std::time::{Duration, Instant};

use oarlock_rpc::{Denial, End, Method};

use super::assessment::Health;

/// Asks a node for the [`Health`]. The node first asks all other nodes anew.
pub const HEALTH: Method = Method::urgent("Node.Health");

/// A node finishes the round of questions that is under way, and then makes another. Each takes less
/// than a second.
pub const HEALTH_TIMEOUT: Duration = Duration::from_secs(4);

/// Asks the node at `end` for the health of its cluster. `None` if no valid answer comes in time.
pub fn ask_health(end: &dyn End) -> Result<Option<Health>, Denial> {
    let reply = end.call(HEALTH, Vec::new()).reply_until(Instant::now() + HEALTH_TIMEOUT)?;
    Ok(reply.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
}
