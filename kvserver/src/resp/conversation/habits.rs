//! What a connection's own commands tell of its client: whether it connects again after a hang-up, and
//! whether it would then send a write twice.
//!
//! Most Sentinel clients leave a master only when their connection closes, and Celery and RQ exit at an error
//! reply. But after a hang-up many libraries repeat their whole *burst*: all that they have sent without
//! waiting for a reply.

use oarlock_keyspace::Bytes;
use oarlock_keyspace::commands::{Flag, Group};

use crate::error::ExecuteError;
use crate::resp::commands::context::{Command, Handler};

/// How the names in `CLIENT SETINFO` begin of libraries that connect again by themselves. Those of Python
/// pass the error of a subscription on to the program. The others may subscribe again unasked, and ignore it.
const PYTHON_LIBRARIES: [&str; 2] = ["redis-py", "valkey-py"];
const OTHER_LIBRARIES: [&str; 7] =
    ["ioredis", "iovalkey", "node-redis", "go-redis", "rueidis", "Lettuce", "SE.Redis"];

/// Libraries send a long pipeline in pieces, of which only the last is shorter than this.
const PIECE_BYTES_MIN: usize = 4 << 10;

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct Habits {
    /// Whether the client has given a command that is typical of Sentinel clients.
    follows_master: bool,
    /// Whether it has named a key of Celery or RQ.
    pub(super) exits_at_errors: bool,
    has_used_data: bool,
    /// Whether the client abandons its commands when another master is announced, and sends them there.
    pub(super) resends_at_switch: bool,
    writes: Writes,
    /// The bytes that have arrived since the connection was idle. One piece may take several reads.
    piece_bytes: usize,
    /// Whether the last bytes were so many that more of their burst may follow.
    may_go_on: bool,
    has_written_since_idle: bool,
}

/// How far the writes of the present burst have got that must not be repeated.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Writes {
    #[default]
    None,
    Unexecuted,
    PerhapsExecuted,
}

impl Habits {
    /// Returns whether `command` is the first write that must not be repeated since the connection was idle.
    pub(super) fn on_command(&mut self, command: &Command, arguments: &[Bytes]) -> bool {
        self.exits_at_errors |= first_key(command, arguments).starts_with(b"rq:");
        if !matches!(command.handler, Handler::Data(_)) {
            // A Sentinel client checks the role before it uses a connection.
            let checks_role = !self.has_used_data && matches!(command.name, "role" | "info");
            self.follows_master |=
                command.group == Group::Sentinel || (checks_role && arguments.len() == 1);
            self.resends_at_switch |=
                command.name == "client|setinfo" && arguments[3].starts_with(b"go-redis");
            return false;
        }

        self.has_used_data = true;
        if self.has_written_since_idle {
            return false;
        }
        if is_of_queue_worker(command, arguments) {
            self.exits_at_errors = true;
        } else if !command.has(Flag::ReadOnly) && !returns_unless_received(command.name) {
            self.writes = self.writes.max(Writes::Unexecuted);
            self.has_written_since_idle = true;
        }
        self.has_written_since_idle
    }

    /// Takes the result of a request with commands: its error, if it has failed.
    pub(super) fn on_result(&mut self, error: Option<&ExecuteError>) {
        // A request fails after seconds, in which the rest of its burst has arrived.
        if error.is_some() {
            self.piece_bytes = 0;
            self.may_go_on = false;
        }
        if self.writes == Writes::Unexecuted
            && error.is_none_or(ExecuteError::may_have_taken_effect)
        {
            self.writes = Writes::PerhapsExecuted;
        }
    }

    pub(super) fn on_bytes(&mut self, len: usize) {
        self.piece_bytes = self.piece_bytes.saturating_add(len);
        self.may_go_on = self.piece_bytes >= PIECE_BYTES_MIN;
    }

    /// Notes that all which has arrived is answered. Returns whether that ends the burst.
    pub(super) fn on_idle(&mut self) -> bool {
        self.has_written_since_idle = false;
        self.piece_bytes = 0;
        if !self.may_go_on {
            self.writes = Writes::None;
        }
        !self.may_go_on
    }

    pub(super) fn may_repeat_burst(&self) -> bool {
        self.writes != Writes::PerhapsExecuted
    }

    /// Whether the client, which has named this `library` or none, connects again after a hang-up.
    pub(super) fn reconnects(&self, library: &str) -> bool {
        self.follows_master || resubscribes_unasked(library) || is_of_python(library)
    }
}

pub(super) fn is_of_python(library: &str) -> bool {
    PYTHON_LIBRARIES.iter().any(|name| library.starts_with(name))
}

pub(super) fn resubscribes_unasked(library: &str) -> bool {
    OTHER_LIBRARIES.iter().any(|name| library.starts_with(name))
}

/// Whether what `command` takes is a delivery.
fn returns_unless_received(command: &str) -> bool {
    matches!(command, "blpop" | "brpop" | "blmpop" | "bzpopmin" | "bzpopmax" | "bzmpop")
}

/// The argument that is the first key or channel in the commands of Celery and RQ.
fn first_key<'a>(command: &Command, arguments: &'a [Bytes]) -> &'a [u8] {
    arguments.get(if command.group == Group::Scripting { 3 } else { 1 }).map_or(&[], |key| key)
}

/// Whether a worker of Celery or RQ fetches a job with this command, or keeps its books. A repetition enqueues
/// no job twice, and a worker that got an error would fetch the next job just the same.
fn is_of_queue_worker(command: &Command, arguments: &[Bytes]) -> bool {
    let has = |key: &[u8], part: &[u8]| key.windows(part.len()).any(|it| it == part);
    let key = first_key(command, arguments);
    if let Some(name) = key.strip_prefix(b"rq:") {
        return match command.name {
            "del" | "expire" | "hdel" | "hmset" | "hset" | "lrem" | "persist" | "sadd" | "set"
            | "srem" | "zrem" | "zremrangebyscore" => true,
            "hincrby" | "hincrbyfloat" => name.starts_with(b"worker:"),
            "zadd" => !name.starts_with(b"scheduled:"),
            "xadd" => name.starts_with(b"results:"),
            "evalsha" => name.starts_with(b"scheduler-lock:"),
            "blmove" | "lmove" | "lpop" => name.starts_with(b"queue:"),
            _ => false,
        };
    }

    // Celery may put a prefix before its names.
    match command.name {
        "hset" | "hdel" => key.ends_with(b"unacked"),
        "zadd" | "zrem" => key.ends_with(b"unacked_index"),
        "set" | "evalsha" => key.ends_with(b"unacked_mutex"),
        "sadd" | "srem" => has(key, b"_kombu.binding."),
        "publish" => has(key, b".celeryev/"),
        // These two bytes stand between the name of a queue and a priority.
        "brpop" => has(&arguments[arguments.len() - 2], b"\x06\x16"),
        _ => false,
    }
}
