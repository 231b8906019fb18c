//! Non-blocking commands and reads at any node. Each makes one attempt at the current leader.

use std::sync::Arc;

use oarlock_raft::{ReadError, StateMachine, SubmitError};
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::{Completion, End};

use super::Node;
use super::anywhere::{Leader, decode_read_index, read_index_args, result_of, submit_method};
use super::leading::READ_INDEX;

/// # Callers that cannot wait
impl<M: StateMachine<Output: Wire>> Node<M> {
    /// Like [`submit`](Self::submit), but returns at once, and fails with [`SubmitError::NotLeader`] if no leader can
    /// be reached now. Commands that are in flight together may be applied in any order.
    ///
    /// `done` is called exactly once: on a thread of the node or of the transport, or before this call returns. It
    /// must not block or panic, and must not retry at once.
    pub fn submit_anywhere_with(
        &self,
        command: &M::Command,
        done: impl FnOnce(Result<M::Output, SubmitError>) + Send + 'static,
    ) {
        let Some(leader) = self.end_to_leader() else {
            return self.replicated.submit_with(command, done);
        };
        match codec::encode(command) {
            Ok(args) => {
                let done = Completion::new(|answer| done(result_of::<M>(answer)));
                leader.start(submit_method(&args), args, done);
            }
            Err(error) => done(Err(SubmitError::Encode(error))),
        }
    }

    /// Like [`read`](Self::read), but returns at once, and fails with [`ReadError::NotLeader`] if no leader answers.
    /// `done` is called as in [`submit_anywhere_with`](Self::submit_anywhere_with), once this node has caught up.
    pub fn read_anywhere_with(&self, done: impl FnOnce(Result<&M, ReadError>) + Send + 'static) {
        if self.replicated.is_quarantined() {
            return done(Err(ReadError::NotLeader { leader: self.replicated.leader().1 }));
        }
        let Some(leader) = self.end_to_leader() else { return self.replicated.read_with(done) };

        let replicated = self.replicated.clone();
        let read =
            Completion::new(move |answer| match answer.as_deref().and_then(decode_read_index) {
                Some(read_index) => replicated.read_from_with(read_index, done),
                None => done(Err(ReadError::NotLeader { leader: None })),
            });
        leader.start(READ_INDEX, read_index_args(), read);
    }

    /// Returns the connection to the leader, if the leader is another node and is reachable. If this returns `None`,
    /// the caller passes the request to the local replica, which serves or refuses it.
    fn end_to_leader(&self) -> Option<Arc<dyn End>> {
        match self.reach(self.replicated.leader().1?)? {
            Leader::Remote(end) => Some(end),
            Leader::Local => None,
        }
    }
}
