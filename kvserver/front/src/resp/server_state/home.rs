//! The commands that a gateway cannot answer itself, because they are about the whole cluster. Its *home*, one of the
//! nodes, executes them as the gateway's user.

use oarlock_keyspace::{Bytes, Protocol};
use oarlock_rpc::codec::Wire;
use serde::{Deserialize, Serialize};

/// Each of these may be repeated, since a gateway sends it again when its home fails.
const COMMANDS: [&str; 15] = [
    "acl|dryrun",
    "acl|getuser",
    "acl|list",
    "acl|users",
    "bgrewriteaof",
    "bgsave",
    "client|pause",
    "client|unpause",
    "lastsave",
    "pubsub|channels",
    "pubsub|numpat",
    "pubsub|numsub",
    "pubsub|shardchannels",
    "pubsub|shardnumsub",
    "save",
];

/// One such command, with the protocol of its reply.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HomeCommand {
    pub(crate) words: Vec<Bytes>,
    pub(crate) protocol: Protocol,
}

impl Wire for HomeCommand {
    const MAX_BYTES: usize = 2 << 20;
}

/// Whether the command with this `name` is one for a gateway's home.
pub(crate) fn is_for_home(name: &str) -> bool {
    COMMANDS.contains(&name)
}
