//! Serves the clients that are blocked on a key before the producer's next command on that key, as Redis does.
//!
//! A blocked client pops its element with a separate request. Without this module, a
//! producer that sends `RPUSH` and then `DEL` would always be faster than that request. So when a
//! connection adds elements to a key that has blocked clients, it remembers that key. Such an addition is
//! called a *feed* in this module. A later command that could remove or see the new elements waits
//! at a [`Barrier`] until the blocked clients at all nodes have made their attempts. Commands that only add
//! more elements do not wait.
//!
//! Redis executes a pipeline without interruption, and so serves only the clients that were blocked
//! when it began. To match that, the number of barriers that one pipeline waits at for a key is
//! limited to the number of blocked clients that the key had.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::{Arc, OnceLock};
use std::task::Waker;

use oarlock_keyspace::commands::Group;
use oarlock_keyspace::key::Key;
use oarlock_keyspace::{Bytes, parse_integer};

use crate::resp::commands::context::{ClientState, Command};
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::awaited::{Barrier, PeerCall};

/// A connection remembers at most this many keys.
const KEYS_MAX: usize = 128;

#[derive(Default)]
pub(super) struct Precedence {
    /// The keys to which this connection has added elements since their last barrier. They are
    /// identified by their positions (hashes).
    fed: BTreeMap<u64, Fed>,
    /// Like `fed`, for the commands of the transaction that is being queued.
    queued: BTreeMap<u64, Fed>,
    /// The number of the current pipeline.
    pipeline: u64,
    /// For each key that has had a barrier in the current pipeline: how many more barriers the
    /// pipeline may wait at for that key.
    barriers_left: BTreeMap<u64, usize>,
    /// The barrier that is due or in progress: the positions of its keys, and a cell for its
    /// result. The result is the number of blocked clients that are still blocked after the barrier.
    barrier: Option<(Vec<u64>, Arc<OnceLock<usize>>)>,
}

#[derive(Clone, Copy, Default)]
struct Fed {
    count: usize,
    /// False if only scripts have named the key, which may not have added anything.
    is_sure: bool,
    /// The number of the pipeline that had the last feed.
    pipeline: u64,
}

impl Precedence {
    /// Takes the client's next command. A barrier may then [be due](Self::is_barrier_due).
    pub(super) fn on_command(
        &mut self,
        command: &Command,
        arguments: &[Bytes],
        state: &ClientState,
        front: &FrontEnd,
    ) {
        if !self.queued.is_empty() && state.transaction.is_none() {
            for (position, fed) in mem::take(&mut self.queued) {
                add_feed(&mut self.fed, position, fed);
            }
        }
        let is_feed = front.has_blocked_clients() && may_feed(command) && state.is_authenticated();
        if self.fed.is_empty() && !is_feed {
            return;
        }

        let db = state.transaction.as_ref().map_or(state.db, |transaction| transaction.db);
        let named: Vec<u64> = match command.name {
            "flushall" | "flushdb" | "swapdb" => self.fed.keys().copied().collect(),
            _ => command.keys_in(arguments).map(|key| Key::new(db, key, None).position()).collect(),
        };
        let due: Vec<u64> =
            named.iter().copied().filter(|it| self.take_due(*it, command, arguments)).collect();
        self.barrier = (!due.is_empty()).then(|| (due, Arc::default()));

        // The first key of a move is its source.
        let sources = usize::from(is_move(command));
        let feed =
            Fed { count: 1, is_sure: command.group != Group::Scripting, pipeline: self.pipeline };
        let feeds = if state.transaction.is_some() { &mut self.queued } else { &mut self.fed };
        for position in
            named.into_iter().skip(sources).filter(|it| is_feed && front.is_awaited(*it))
        {
            add_feed(feeds, position, feed);
        }
    }

    /// Whether the last command must wait for a barrier.
    pub(super) fn is_barrier_due(&self) -> bool {
        self.barrier.is_some()
    }

    /// Whether `command` must wait at a barrier for the key at `position`. If so, the additions
    /// that were recorded for that key are cleared, because the barrier covers them.
    fn take_due(&mut self, position: u64, command: &Command, arguments: &[Bytes]) -> bool {
        let Some(&fed) = self.fed.get(&position) else { return false };
        if !overtakes(command, arguments, fed) || self.barriers_left.get(&position) == Some(&0) {
            return false;
        }

        self.fed.remove(&position);
        if fed.pipeline == self.pipeline && self.barriers_left.len() < KEYS_MAX {
            self.barriers_left.entry(position).or_insert(usize::MAX);
        }
        true
    }

    /// Starts the barrier that is due. Call this once the commands that added the elements have
    /// their results. `waker` is woken when the barrier has passed.
    pub(super) fn begin_barrier(&self, front: &FrontEnd, waker: Waker) {
        let Some((positions, sleepers)) = self.barrier.clone() else { return };
        let nodes: BTreeSet<_> =
            positions.iter().flat_map(|it| front.awaited.nodes_awaiting(*it)).collect();
        let barrier = Barrier::new(positions, move |count| {
            sleepers.get_or_init(|| count);
            waker.wake();
        });
        for node in nodes {
            front.awaited.send(PeerCall::Pass(node, Arc::clone(&barrier)));
        }
        front.pass_to_blocked_clients(barrier);
    }

    pub(super) fn has_passed_barrier(&self) -> bool {
        self.barrier.as_ref().is_none_or(|(_, sleepers)| sleepers.get().is_some())
    }

    pub(super) fn end_barrier(&mut self) {
        let Some((positions, sleepers)) = self.barrier.take() else { return };
        let sleepers = sleepers.get().copied().unwrap_or(0);
        for position in positions {
            self.barriers_left.entry(position).and_modify(|left| *left = sleepers.min(*left - 1));
        }
    }

    /// Records that all commands which have arrived are answered.
    pub(super) fn on_idle(&mut self) {
        self.pipeline += 1;
        if !self.barriers_left.is_empty() {
            self.barriers_left.clear();
        }
    }
}

fn add_feed(feeds: &mut BTreeMap<u64, Fed>, position: u64, feed: Fed) {
    if feeds.len() >= KEYS_MAX && !feeds.contains_key(&position) {
        feeds.pop_first();
    }
    let sum = feeds.entry(position).or_default();
    *sum = Fed { count: sum.count + feed.count, is_sure: sum.is_sure || feed.is_sure, ..feed };
}

fn only_adds(command: &Command) -> bool {
    matches!(command.name, "lpush" | "rpush" | "zadd" | "zincrby" | "geoadd")
}

fn is_move(command: &Command) -> bool {
    matches!(
        command.name,
        "lmove" | "blmove" | "rpoplpush" | "brpoplpush" | "rename" | "renamenx" | "copy"
    )
}

/// Whether `command` may end a wait for one of its keys.
fn may_feed(command: &Command) -> bool {
    command.group != Group::String
        && (only_adds(command)
            || is_move(command)
            || command.name.ends_with("store")
            || matches!(
                command.name,
                "xadd" | "eval" | "evalsha" | "fcall" | "sort" | "georadius" | "georadiusbymember"
            ))
}

/// Whether `command` could get ahead of the blocked clients of a key, given the additions (`fed`)
/// that this connection has made to it. That is so if it could remove the new elements, or see an
/// element that a blocked client should already have popped.
fn overtakes(command: &Command, arguments: &[Bytes], fed: Fed) -> bool {
    match (command.group, command.name) {
        // A script does not wait if only other scripts have touched the key. All scripts of a job
        // queue name the key on which its workers block, so a barrier between any two of them would
        // halve their throughput.
        (Group::Scripting, _) => fed.is_sure,
        (_, "xadd") => length_kept(arguments).is_some_and(|kept| fed.count >= kept),
        (Group::Stream, name) => matches!(
            name,
            "xackdel" | "xdel" | "xdelex" | "xtrim" | "xreadgroup" | "xgroup|destroy"
        ),
        (_, "expire") => parse_integer(&arguments[2]).is_some_and(|seconds| seconds <= 0),
        _ => !only_adds(command),
    }
}

/// How many entries an `XADD` with these `arguments` keeps, if it has the option `MAXLEN`.
fn length_kept(arguments: &[Bytes]) -> Option<usize> {
    const FLAGS: [&str; 4] = ["nomkstream", "keepref", "delref", "acked"];

    let is_flag = |word: &Bytes| FLAGS.iter().any(|it| word.eq_ignore_ascii_case(it.as_bytes()));
    let mut options = arguments[2..].iter().skip_while(|word| is_flag(word));
    options.next().filter(|option| option.eq_ignore_ascii_case(b"maxlen"))?;
    options.take(2).find_map(|word| parse_integer(word))?.try_into().ok()
}
