//! Lets any node accept commands and reads. A follower forwards a command to the leader. For a read, the follower asks
//! the leader for the read index, which is the log index that it must have applied before it serves the read.

use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_raft::{EntryId, PeerId, ReadError, StateMachine, Stopped, SubmitError, Term};
use oarlock_rpc::codec::{self, CodecError, Wire};
use oarlock_rpc::{Call, End, Method};
use oarlock_sync::Mutex;

use super::Node;
use super::leading::{AskReadIndex, LeaderError, READ_INDEX, ReadIndex, SUBMIT, Submitted};

/// The pause before the leader is asked again. It ends early if a new leader becomes known.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// How often a node checks for a leader change while it waits for the reply to a request that is safe to retry.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The size limit for forwarding a command as an urgent call. Larger commands are sent as bulk calls, so that they do
/// not delay Raft's heartbeats.
const URGENT_BYTES_MAX: usize = 64 << 10;

/// The current leader, as seen from this node.
pub(super) enum Leader {
    /// This node.
    Local,
    /// Another node, to which this node is connected.
    Remote(Arc<dyn End>),
}

/// Why no leader accepted a request.
pub(super) enum NotAccepted {
    /// The deadline passed. Holds the leader, if this node knows one and reaches it.
    NoLeader(Option<PeerId>),
    Stopped(Stopped),
}

impl<M: StateMachine<Output: Wire>> Node<M> {
    /// Sends `command` to the leader at most once, and returns its output.
    ///
    /// Use this instead of [`execute`](Self::execute) for a state machine without [`Once`](crate::Once), such as one
    /// with its own database.
    ///
    /// Waits for a leader for up to the options' time-out (5 s by default), and then returns
    /// [`SubmitError::NotLeader`]: the command has no effect. After some other errors the command
    /// may still take effect, so check [`SubmitError::may_have_taken_effect`] before you submit it
    /// again.
    pub fn submit(&self, command: &M::Command) -> Result<M::Output, SubmitError> {
        self.submit_until(command, oarlock_sync::deadline_in(self.timeout))
    }

    /// Like [`submit`](Self::submit), with a deadline. If the leader is another node and does not
    /// answer within two seconds, this returns [`SubmitError::Unknown`].
    ///
    /// The deadline limits only the wait. Even if it has already passed, the command is sent if a leader is reachable.
    pub fn submit_until(
        &self,
        command: &M::Command,
        deadline: Instant,
    ) -> Result<M::Output, SubmitError> {
        let answer = self.ask_leader(deadline, |leader, _| {
            let answer = match leader {
                Leader::Local => self.replicated.submit_until(command, deadline),
                Leader::Remote(end) => submit_to::<M>(end, command, deadline),
            };
            (!has_no_effect(&answer)).then_some(answer)
        });
        answer.unwrap_or_else(|not_accepted| Err(not_accepted.into()))
    }
}

impl From<NotAccepted> for SubmitError {
    fn from(not_accepted: NotAccepted) -> Self {
        match not_accepted {
            NotAccepted::NoLeader(leader) => Self::NotLeader { leader },
            NotAccepted::Stopped(stopped) => Self::Stopped { stopped, id: None },
        }
    }
}

/// Whether the command certainly had no effect, and should be sent to the current leader.
pub(super) fn has_no_effect<T>(answer: &Result<T, SubmitError>) -> bool {
    matches!(answer, Err(SubmitError::NotLeader { .. } | SubmitError::Superseded))
}

impl<M: StateMachine> Node<M> {
    /// Runs `f` on this node's state as a linearizable read: `f` sees every command that any node acknowledged before
    /// this call.
    ///
    /// A follower asks the leader for the read index, and waits until it has applied that index.
    ///
    /// No command is applied while `f` runs, so `f` should be short and must not wait for other
    /// threads. If `f` panics, this call panics. The whole read, including any wait for a leader,
    /// takes at most the options' time-out.
    ///
    /// A node whose state has [diverged](oarlock_raft::Consistency::is_diverged) fails with
    /// [`ReadError::NotLeader`].
    ///
    /// ```
    #[doc = include_str!("example_setup.txt")]
    /// node.execute(Add(2))?;
    /// assert_eq!(node.read(|counter| counter.0)?, 2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn read<R: Send + 'static>(
        &self,
        f: impl FnOnce(&M) -> R + Send + 'static,
    ) -> Result<R, ReadError> {
        self.read_until(f, oarlock_sync::deadline_in(self.timeout))
    }

    /// Runs `f` on this node's state as it is. That needs no majority, and is **not linearizable**: `f` may miss any
    /// number of the latest commands, and after a restart it may see an older state than before.
    ///
    /// `f` runs on the calling thread, and no command is applied meanwhile. Neither `f` nor a callback may call this.
    pub fn read_stale<R>(&self, f: impl FnOnce(&M) -> R) -> Result<R, ReadError> {
        self.replicated.read_stale(f)
    }

    /// Like [`read`](Self::read), but waits until `deadline` instead of for the options' time-out.
    ///
    /// ```
    #[doc = include_str!("example_setup.txt")]
    /// let deadline = Instant::now() + Duration::from_secs(30);
    /// assert_eq!(node.read_until(|counter| counter.0, deadline)?, 0);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn read_until<R: Send + 'static>(
        &self,
        f: impl FnOnce(&M) -> R + Send + 'static,
        deadline: Instant,
    ) -> Result<R, ReadError> {
        if self.replicated.is_quarantined() {
            return Err(ReadError::NotLeader { leader: self.replicated.leader().1 });
        }

        // Each attempt needs its own closure, but `f` can be called only once. The attempts can share `f`, because an
        // attempt that fails has not called it.
        let f = Arc::new(Mutex::new(Some(f)));
        let answer = self.ask_leader(deadline, |leader, term| {
            let f = Arc::clone(&f);
            let read = move |machine: &M| {
                let f = f.lock().take().expect("only one attempt runs the read");
                f(machine)
            };
            let found = match leader {
                Leader::Local => self.replicated.read_until(read, deadline),
                Leader::Remote(end) => {
                    let read_index = self.read_index_of(end, term, deadline)?;
                    self.replicated.read_from_until(read_index, read, deadline)
                }
            };
            (!matches!(found, Err(ReadError::NotLeader { .. }))).then_some(found)
        });
        answer.unwrap_or_else(|not_accepted| {
            Err(match not_accepted {
                NotAccepted::NoLeader(_) => ReadError::TimedOut,
                NotAccepted::Stopped(stopped) => stopped.into(),
            })
        })
    }

    /// Asks the leader at `end` for the read index. `None` if that node does not lead, or if the
    /// leader may have changed. Asking again is harmless.
    fn read_index_of(&self, end: Arc<dyn End>, term: Term, deadline: Instant) -> Option<EntryId> {
        let asked = call(end, READ_INDEX, read_index_args());
        decode_read_index(&self.wait_while_led(term, deadline, asked, Call::wait_until).flatten()?)
    }

    /// The route to `leader`, or `None` if there is no connection. Nothing is sent in that case, so the caller knows
    /// that the request had no effect.
    pub(super) fn reach(&self, leader: PeerId) -> Option<Leader> {
        if leader == self.id {
            return Some(Leader::Local);
        }
        let end = self.replicated.raft().end_to(leader)?;
        end.is_connected().then_some(Leader::Remote(end))
    }

    /// Waits for `pending`, which is the outstanding reply from the leader of `term`. Returns `None` at the deadline,
    /// or earlier if this node's term changes or it no longer knows a leader.
    pub(super) fn wait_while_led<W, T>(
        &self,
        term: Term,
        deadline: Instant,
        mut pending: W,
        wait_until: impl Fn(W, Instant) -> Result<T, W>,
    ) -> Option<T> {
        loop {
            let next_check = deadline.min(oarlock_sync::now() + LEADER_CHECK_INTERVAL);
            match wait_until(pending, next_check) {
                Ok(outcome) => return Some(outcome),
                Err(still_pending) => pending = still_pending,
            }

            let (current_term, leader) = self.replicated.leader();
            if next_check == deadline || leader.is_none() || current_term != term {
                return None;
            }
        }
    }

    /// Calls `ask` with the current leader and term, again and again, until `ask` returns an answer
    /// or the deadline passes.
    pub(super) fn ask_leader<T>(
        &self,
        deadline: Instant,
        mut ask: impl FnMut(Leader, Term) -> Option<T>,
    ) -> Result<T, NotAccepted> {
        loop {
            let (term, leader) = self.replicated.leader();
            let reached = leader.and_then(|leader| self.reach(leader));
            let is_reached = reached.is_some();
            if let Some(answer) = reached.and_then(|leader| ask(leader, term)) {
                return Ok(answer);
            }

            if let Some(stopped) = self.replicated.raft().stopped() {
                return Err(NotAccepted::Stopped(stopped));
            }

            let now = oarlock_sync::now();
            if now >= deadline {
                // The error names a leader only if the caller could retry there. That excludes this node, which has
                // just refused the request, and a leader that is unreachable.
                let leader = leader.filter(|leader| is_reached && *leader != self.id);
                return Err(NotAccepted::NoLeader(leader));
            }
            self.replicated.wait_for_leader((term, leader), deadline.min(now + RETRY_PAUSE));
        }
    }
}

/// Forwards `command` to the leader at `end`, and waits for the result.
fn submit_to<M: StateMachine<Output: Wire>>(
    end: Arc<dyn End>,
    command: &M::Command,
    deadline: Instant,
) -> Result<M::Output, SubmitError> {
    result_of::<M>(forward(end, command)?.wait_until(deadline).ok().flatten())
}

/// The result of a forwarded command whose call has ended with this `answer`.
pub(super) fn result_of<M: StateMachine<Output: Wire>>(
    answer: Option<Vec<u8>>,
) -> Result<M::Output, SubmitError> {
    let submitted = answer.and_then(|answer| decode_submitted::<M>(&answer));
    submitted.unwrap_or(Err(SubmitError::Unknown { id: None }))
}

/// Sends `command` to the leader at `end`, without waiting.
pub(super) fn forward(end: Arc<dyn End>, command: &impl Wire) -> Result<Call, SubmitError> {
    let args = codec::encode(command).map_err(SubmitError::Encode)?;
    Ok(call(end, submit_method(&args), args))
}

pub(super) fn submit_method(command: &[u8]) -> Method {
    if command.len() > URGENT_BYTES_MAX { Method::bulk(SUBMIT.name) } else { SUBMIT }
}

pub(super) fn read_index_args() -> Vec<u8> {
    codec::encode(&AskReadIndex::default()).expect("it is short")
}

/// `None` if the node that was asked does not lead.
pub(super) fn decode_read_index(answer: &[u8]) -> Option<EntryId> {
    codec::decode::<ReadIndex>(answer).inspect_err(log_malformed_reply).ok()?.0
}

/// Decodes the leader's reply to a forwarded command. Returns `None` if the reply is malformed, which a retry would not
/// fix.
pub(super) fn decode_submitted<M: StateMachine<Output: Wire>>(
    answer: &[u8],
) -> Option<Result<M::Output, SubmitError>> {
    let submitted = codec::of_state(|| codec::decode::<Submitted<M>>(answer));
    let submitted = submitted.inspect_err(log_malformed_reply).ok()?;
    Some(submitted.map_err(LeaderError::error::<M::Command>))
}

pub(super) fn log_malformed_reply(error: &CodecError) {
    log::warn!(target: "CLNT", "the leader's answer cannot be read: {error}");
}

/// Starts a call, and drops the caller's reference to the connection `end`. If the waiting thread kept that reference,
/// the connection would stay open. Without it, the call ends as soon as this node stops or the other node leaves the
/// cluster.
pub(super) fn call(end: Arc<dyn End>, method: Method, args: Vec<u8>) -> Call {
    end.call(method, args)
}
