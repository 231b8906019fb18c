//! The RPC service that the leader offers to the other nodes. It replicates the commands that they forward, returns the
//! read index for their linearizable reads, and executes their membership changes.

use std::time::Duration;

use oarlock_raft::{
    COMMAND_ADVICE, Change, ChangeError, ChangeState, EntryId, Index, PeerId, Raft, Replicated,
    StateMachine, SubmitError, Term,
};
use oarlock_rpc::codec::{self, CodecError, Wire};
use oarlock_rpc::{Completion, Method, Service, UnknownMethod};
use oarlock_sync::threads::Thread;
use serde::{Deserialize, Serialize};

/// Takes an encoded command, and replies with a [`Submitted`].
pub(super) const SUBMIT: Method = Method::urgent("Machine.Submit");

/// Takes an [`AskReadIndex`], and replies with a [`ReadIndex`].
pub(super) const READ_INDEX: Method = Method::urgent("Machine.ReadIndex");

/// Takes a [`ChangeMembers`], and replies with a [`Changed`].
pub(super) const CHANGE_MEMBERS: Method = Method::urgent("Machine.ChangeMembers");

/// Takes an [`AddLearner`], and replies with a [`Changed`].
pub(super) const ADD_LEARNER: Method = Method::urgent("Machine.AddLearner");

/// The output of the leader's state machine, or the reason why there is none.
pub(super) type Submitted<M> = Result<<M as StateMachine>::Output, LeaderError>;

/// A [`SubmitError`] of the leader, in the form that is sent to the forwarding node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum LeaderError {
    NotLeader,
    Busy,
    NoSpace,
    TooLarge { len: u64, limit: u64 },
    Unreadable { reason: String },
    Superseded,
    Unknown { id: Option<EntryId> },
}

/// The request for the read index. Its fields are reserved: they are sent as zeros, and ignored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AskReadIndex {
    peer: PeerId,
    term: Term,
    applied: Index,
}

/// The read index, or `None` if the node that was asked does not lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReadIndex(pub(super) Option<EntryId>);

/// Asks for a membership change. The leader replies with the change's state when the change is
/// done, or after `wait_millis`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ChangeMembers {
    pub(super) change: Change,
    pub(super) wait_millis: u64,
    /// Whether this is the caller's last request for this change. If so, the leader abandons a change that does not
    /// finish within `wait_millis`, and removes the new members that have not caught up.
    pub(super) is_last: bool,
}

/// Asks to add a non-voting member (learner). The leader replies when it is added, or after `wait_millis`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AddLearner {
    pub(super) id: PeerId,
    pub(super) address: String,
    pub(super) wait_millis: u64,
}

pub(super) type Changed = Result<ChangeState, ChangeError>;

impl Wire for AddLearner {}
impl Wire for ChangeMembers {}
impl Wire for LeaderError {}
impl Wire for AskReadIndex {}
impl Wire for ReadIndex {}

impl From<SubmitError> for LeaderError {
    fn from(error: SubmitError) -> Self {
        match error {
            SubmitError::NotLeader { .. } | SubmitError::Stopped { id: None, .. } => {
                Self::NotLeader
            }
            SubmitError::Busy => Self::Busy,
            SubmitError::NoSpace => Self::NoSpace,
            SubmitError::TooLarge { len, limit } => {
                Self::TooLarge { len: len as u64, limit: limit as u64 }
            }
            SubmitError::Encode(error) => Self::Unreadable { reason: error.to_string() },
            SubmitError::Superseded => Self::Superseded,
            SubmitError::Unknown { id } | SubmitError::Stopped { id, .. } => Self::Unknown { id },
        }
    }
}

impl LeaderError {
    /// Converts the leader's error for the caller at the forwarding node. `C` is the command's
    /// type.
    pub(super) fn error<C>(self) -> SubmitError {
        match self {
            Self::NotLeader => SubmitError::NotLeader { leader: None },
            Self::Superseded => SubmitError::Superseded,
            Self::Busy => SubmitError::Busy,
            Self::NoSpace => SubmitError::NoSpace,
            Self::TooLarge { len, limit } => {
                SubmitError::TooLarge { len: len as usize, limit: limit as usize }
            }
            Self::Unreadable { reason } => {
                let reason = format!("the leader cannot read it: {reason}; {COMMAND_ADVICE}");
                let type_name = std::any::type_name::<C>();
                SubmitError::Encode(CodecError::Malformed { type_name, reason })
            }
            Self::Unknown { id } => SubmitError::Unknown { id },
        }
    }
}

/// Serves the methods above. A node that is not the leader rejects the call instead of forwarding it again.
pub(super) struct LeaderService<M: StateMachine>(pub(super) Replicated<M>);

impl<M: StateMachine<Output: Wire>> Service for LeaderService<M> {
    fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        if method == SUBMIT.name {
            self.submit(args, reply);
        } else if method == READ_INDEX.name {
            match codec::decode(args) {
                Ok(AskReadIndex { .. }) => self.0.ask_read_index(move |index| {
                    answer(reply, ReadIndex(index.ok()));
                }),
                Err(error) => {
                    log::warn!(target: "CLNT", "ignored the call {method}, which cannot be read: {error}");
                }
            }
        } else if method == CHANGE_MEMBERS.name {
            self.start_change(args, reply, change_members);
        } else if method == ADD_LEARNER.name {
            self.start_change(args, reply, add_learner);
        } else {
            return Err(UnknownMethod(method.to_owned()));
        }
        Ok(())
    }
}

impl<M: StateMachine<Output: Wire>> LeaderService<M> {
    /// Replicates a forwarded command, and replies when it has been applied.
    fn submit(&self, args: &[u8], reply: Completion) {
        let command = match codec::decode::<M::Command>(args) {
            Ok(command) => command,
            Err(error) => {
                let reason = error.to_string();
                return answer::<Submitted<M>>(reply, Err(LeaderError::Unreadable { reason }));
            }
        };

        self.0.submit_with(&command, move |output| {
            let submitted = output.map_err(LeaderError::from);
            match encode_answer::<Submitted<M>>(&submitted) {
                Ok(bytes) => reply.reply(bytes),
                // The command was executed, but its output cannot be sent.
                Err(error) => {
                    log::error!(target: "CLNT", "cannot send a reply: {error}");
                    answer::<Submitted<M>>(reply, Err(LeaderError::Unknown { id: None }));
                }
            }
        });
    }

    /// Runs a membership change on a new thread, which waits for the result and replies, because the change can take a
    /// long time.
    fn start_change<R: Wire + Send + 'static>(
        &self,
        args: &[u8],
        reply: Completion,
        change: fn(&Raft, R) -> Changed,
    ) {
        let request = match codec::decode(args) {
            Ok(request) => request,
            Err(error) => {
                return log::warn!(target: "CONF", "ignored a membership change request that cannot be decoded: \
                     {error}");
            }
        };
        let raft = self.0.raft().clone();
        let change = move || answer(reply, change(&raft, request));
        if let Err(error) = Thread::optional("members-change").spawn_detached(change) {
            log::error!(target: "CONF", "cannot start a thread for the membership change: {error}");
        }
    }
}

fn change_members(raft: &Raft, request: ChangeMembers) -> Changed {
    let ChangeMembers { change, wait_millis, is_last } = request;
    let wait = Duration::from_millis(wait_millis);
    if is_last {
        raft.change_membership(&change, wait).map(ChangeState::Done)
    } else {
        raft.pursue_change_for(&change, wait)
    }
}

fn add_learner(raft: &Raft, AddLearner { id, address, wait_millis }: AddLearner) -> Changed {
    raft.add_learner(id, &address, Duration::from_millis(wait_millis)).map(ChangeState::Done)
}

/// Encodes a reply that contains a state machine's output. The reply may exceed the type's own limit
/// (`Wire::MAX_BYTES`), as long as it fits into one message (`codec::MAX_BYTES`).
fn encode_answer<T: Wire>(answer: &T) -> Result<Vec<u8>, CodecError> {
    let encoded = match codec::encode(answer) {
        Err(CodecError::TooLarge { .. }) => codec::of_state(|| codec::encode(answer)),
        encoded => encoded,
    }?;
    if encoded.len() > codec::MAX_BYTES {
        let type_name = std::any::type_name::<T>();
        let len = encoded.len();
        return Err(CodecError::TooLarge { type_name, len, limit: codec::MAX_BYTES });
    }
    Ok(encoded)
}

fn answer<T: Wire>(reply: Completion, value: T) {
    match codec::encode(&value) {
        Ok(bytes) => reply.reply(bytes),
        Err(error) => log::error!(target: "CLNT", "cannot send a reply: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use oarlock_rpc::codec::assert_encoded;

    use super::*;

    /// Nodes of other releases must be able to read these messages.
    #[test]
    fn messages_keep_their_released_encoding() {
        let ask = AskReadIndex { peer: PeerId(1), term: 2, applied: 3 };
        assert_encoded(&ask, "0101(7)02(7)03(7)");
        assert_encoded(&ReadIndex(None), "0100");
        let change = Change::default().adding(PeerId(1), "a").removing(PeerId(2));
        let change = ChangeMembers { change, wait_millis: 9, is_last: true };
        assert_encoded(&change, "0101(7)01(7)01(7)6101(7)02(15)09(7)01");
        let learner = AddLearner { id: PeerId(4), address: "a".to_owned(), wait_millis: 9 };
        assert_encoded(&learner, "0104(7)01(7)6109(7)");
        let id = Some(EntryId::new(4, 5));
        assert_encoded(&ReadIndex(id), "010104(7)05(7)");
        for (error, always) in [
            (LeaderError::NotLeader, "01(4)"),
            (LeaderError::Busy, "0101(3)"),
            (LeaderError::NoSpace, "0102(3)"),
            (LeaderError::TooLarge { len: 7, limit: 6 }, "0103(3)07(7)06(7)"),
            (LeaderError::Unreadable { reason: "no".to_owned() }, "0104(3)02(7)6e6f"),
            (LeaderError::Superseded, "0105(3)"),
            (LeaderError::Unknown { id }, "0106(3)0104(7)05(7)"),
        ] {
            assert_encoded(&error, always);
        }
    }
}
