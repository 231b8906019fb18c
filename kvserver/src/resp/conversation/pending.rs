//! The commands that a conversation has parsed and cannot finish yet: they wait for earlier replies,
//! for data, or for the node to catch up.

use std::time::Instant;

use oarlock_keyspace::commands::{
    Arguments, Attempt, CommandError, CommandId, Planned, WaitingCall,
};

use crate::listeners::Waiter;
use crate::resp::commands::context::Command;
use crate::resp::pipeline::{Sharing, StoreRequest};

/// About how much memory a waiter's place in the line of one key takes.
const LINE_BYTES: usize = 512;

/// The next thing that the client has sent.
pub(super) enum Input {
    /// A command for the store, which takes about `bytes` of memory.
    Data { command: &'static Command, planned: Planned, bytes: usize },
    /// A command on data that waits if it finds nothing.
    Waits { command: &'static Command, call: Box<WaitingCall>, bytes: usize },
    /// A command that the front end answers itself, or that is queued for `EXEC`.
    Local(&'static Command, Arguments),
    /// A command that cannot be judged before the users have been read from the leader.
    NeedsUsers(&'static Command, Arguments),
    /// That command, once the read has begun.
    Unchecked(&'static Command, Arguments),
    /// A command on data that fails without reaching the store.
    Failed(&'static Command, CommandError),
    /// Bytes that are no command, or a command that this client may not give.
    Rejected { command: Option<&'static Command>, error: CommandError, closes: bool },
}

/// The command that a conversation waits in.
pub(super) struct Blocked {
    pub(super) id: CommandId,
    pub(super) call: WaitingCall,
    /// About how much memory the arguments take.
    pub(super) bytes: usize,
    pub(super) waiter: Waiter,
    /// The attempt to send next. `None` during an attempt, and during sleep.
    pub(super) next: Option<Attempt>,
    /// Whether `next` is made even after the time-out: it is the first attempt, or follows a probe
    /// that has found data.
    pub(super) is_next_owed: bool,
    pub(super) deadline: Option<Instant>,
    pub(super) has_slept: bool,
    /// Whether the client is evicted, so that the attempt in flight is the last.
    pub(super) is_abandoned: bool,
}

impl Blocked {
    /// The request for an attempt.
    pub(super) fn request(&self, attempt: Attempt) -> StoreRequest {
        let planned = self.call.plan(attempt);
        StoreRequest {
            sharing: if planned.op.is_read() { Sharing::Reads } else { Sharing::Writes },
            ops: [planned.op].into(),
            bytes: self.bytes,
            answer_bytes_max: planned.answer_bytes_max,
            is_transaction: false,
        }
    }

    /// About how much memory the wait takes, in bytes.
    pub(super) fn kept_bytes(&self) -> usize {
        2 * self.bytes + LINE_BYTES * self.call.keys().len()
    }
}

/// What a conversation keeps for the sake of subscriptions.
#[derive(Default)]
pub(super) struct Subscribing {
    /// Present while the held command waits for the node to catch up.
    pub(super) catch_up: Option<CatchUp>,
    /// The commands that end at this offset in the input, or before it, need not wait again.
    pub(super) caught_up_to: u64,
    /// Messages that came while a request was in flight. Its replies go first, as in Redis.
    pub(super) held_messages: Vec<u8>,
}

pub(super) struct CatchUp {
    pub(super) deadline: Instant,
    /// How many bytes had arrived when the wait began.
    pub(super) fed: u64,
}

/// What a conversation keeps in order to judge commands by current users.
#[derive(Default)]
pub(super) struct Admission {
    /// The commands that end at this offset in the input, or before it, need no further read of the users.
    pub(super) read_up_to: u64,
    /// Why that read has failed, if it has.
    pub(super) read_error: Option<CommandError>,
    /// Whether the client has given a command that changes users, and the store has not answered it.
    pub(super) changes_users: bool,
}
