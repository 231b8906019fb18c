//! The front end's special cases for particular client libraries.
//!
//! The behaviour in other modules is correct for an unknown client. Each entry of the tables here
//! preserves a behaviour that the users of one library rely on, and says why that library needs it.
//! Other modules of the front end, such as `processor::failover`, consult these tables, and do not
//! name a library in their own code.
//!
//! The state machine knows about libraries too: it has a list of the keys that job queue workers
//! may still write when the store is full. That list is part of a feature level. See
//! `kvserver/keyspace/src/reserve_keys.rs` and `kvserver/keyspace/src/level/three/bookkeeping.rs`.

use oarlock_keyspace::Bytes;
use oarlock_keyspace::commands::{Group, Spec};

use self::NamePrefix::{Connection, Library};

/// A way in which some libraries are served differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    /// The client is disconnected instead of getting `CLUSTERDOWN`, if it may have found this node
    /// through a Sentinel.
    HangUpInPlaceOfError,
    /// The client's writes are delayed just before the Sentinels switch to another master.
    WritesWithheldAtSwitch,
    /// A master that is shutting down keeps serving for five more seconds.
    LongDeparture,
    /// The client is disconnected when its node becomes the master.
    HangUpAtPromotion,
    /// `CLUSTER NODES` fails.
    NoClusterNodes,
    /// `PUBSUB` counts the subscribers of one node.
    CountsOfOneNode,
    /// The client's subscriptions are counted only at its own node, if the cluster shows several
    /// masters.
    NotAnnouncedToMasters,
    /// The client's subscriptions are always counted only at its own node.
    NotAnnounced,
}

/// How a connection's library is recognised: by the prefix of a name.
enum NamePrefix {
    /// The name in `CLIENT SETINFO LIB-NAME`.
    Library(&'static str),
    /// The name in `CLIENT SETNAME`.
    Connection(&'static str),
}

const NEEDS: &[(Need, &[NamePrefix])] = &[
    // After a disconnection, these libraries ask the Sentinels again and repeat the command. An
    // error would be passed on to the application instead.
    (
        Need::HangUpInPlaceOfError,
        &[
            Library("redis-py"),
            Library("valkey-py"),
            Library("ioredis"),
            Library("iovalkey"),
            Library("node-redis"),
            Library("go-redis"),
            Library("rueidis"),
            Library("Lettuce"),
            Library("SE.Redis"),
        ],
    ),
    // go-redis closes its connections when a switch is announced, and resends the commands that had
    // no reply.
    (Need::WritesWithheldAtSwitch, &[Library("go-redis")]),
    // Lettuce follows the announcement of a new master only after five seconds.
    (Need::LongDeparture, &[Library("Lettuce")]),
    // StackExchange.Redis remembers a node's role for a minute, unless its connection closes.
    (Need::HangUpAtPromotion, &[Library("SE.Redis")]),
    // If `CLUSTER NODES` succeeds, StackExchange.Redis switches to its cluster mode, and then
    // refuses commands whose keys are in several slots.
    (Need::NoClusterNodes, &[Library("SE.Redis")]),
    // The cluster clients of these libraries query every node and add up the replies. Their
    // standalone clients report the same library name, so both kinds get the counts of one node.
    (Need::CountsOfOneNode, &[Library("Glide"), Library("redis-rs")]),
    // Socket.IO adds up the counts of all masters when it uses node-redis, and of all nodes when it
    // uses ioredis.
    (Need::NotAnnouncedToMasters, &[Library("node-redis")]),
    (Need::NotAnnounced, &[Connection("ioredis-cluster(")]),
];

/// A message on this channel makes StackExchange.Redis ask all nodes for their roles.
pub(super) const ROLE_CHANGE_CHANNEL: &[u8] = b"__Booksleeve_MasterChanged";

impl Need {
    /// Whether this special case applies to a client with this `library` name and `connection`
    /// name.
    pub(super) fn is_of(self, library: &str, connection: &str) -> bool {
        let mut prefixes =
            NEEDS.iter().filter(|(need, _)| *need == self).flat_map(|(_, prefixes)| *prefixes);
        prefixes.any(|prefix| match prefix {
            Library(name) => library.starts_with(name),
            Connection(name) => connection.starts_with(name),
        })
    }
}

/// Whether `command`, even if it only reads, identifies its client as a worker that exits on an
/// error.
pub(super) fn names_key_of_worker<H>(command: &Spec<H>, arguments: &[Bytes]) -> bool {
    is_rq_key(identifying_key(command, arguments))
}

/// Whether `command` is one of the writes by which RQ and Celery workers are recognised. These workers exit when they
/// get an error reply, so the node disconnects them instead.
///
/// After reconnecting, a worker repeats the command. That is acceptable for these commands: none of them enqueues a job
/// twice, and a worker that got an error instead would go on to fetch the next job too.
pub(super) fn is_write_of_worker<H>(command: &Spec<H>, arguments: &[Bytes]) -> bool {
    let key = identifying_key(command, arguments);
    is_write_of_rq(command.name, key) || is_write_of_celery(command.name, key)
}

fn is_write_of_rq(command: &str, key: &[u8]) -> bool {
    match command {
        // RQ fetches a job.
        "blmove" | "lmove" | "lpop" => key.starts_with(b"rq:queue:"),
        // RQ records the states of jobs and workers.
        "del" | "expire" | "hdel" | "hmset" | "hset" | "lrem" | "persist" | "sadd" | "set"
        | "srem" | "zrem" | "zremrangebyscore" => is_rq_key(key),
        "zadd" => is_rq_key(key) && !key.starts_with(b"rq:scheduled:"),
        "hincrby" | "hincrbyfloat" => key.starts_with(b"rq:worker:"),
        "xadd" => key.starts_with(b"rq:results:"),
        "evalsha" => key.starts_with(b"rq:scheduler-lock:"),
        _ => false,
    }
}

fn is_write_of_celery(command: &str, key: &[u8]) -> bool {
    match command {
        // Celery fetches a job. These two bytes stand between the name of a queue and a priority.
        "brpop" => contains(key, b"\x06\x16"),
        // Celery records the jobs in progress, its queues and its events. It may put a prefix before these names.
        "hset" | "hdel" => key.ends_with(b"unacked"),
        "zadd" | "zrem" => key.ends_with(b"unacked_index"),
        "set" | "evalsha" => key.ends_with(b"unacked_mutex"),
        "sadd" | "srem" => contains(key, b"_kombu.binding."),
        "publish" => contains(key, b".celeryev/"),
        _ => false,
    }
}

/// The key or channel by which a command is recognised as a worker's.
fn identifying_key<'a, H>(command: &Spec<H>, arguments: &'a [Bytes]) -> &'a [u8] {
    let position = match command.name {
        "brpop" => arguments.len() - 2,
        _ if command.group == Group::Scripting => 3,
        _ => 1,
    };
    arguments.get(position).map_or(&[], |key| key)
}

fn is_rq_key(key: &[u8]) -> bool {
    key.starts_with(b"rq:")
}

fn contains(key: &[u8], part: &[u8]) -> bool {
    key.windows(part.len()).any(|window| window == part)
}
