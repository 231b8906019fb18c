//! Why an exactly-once command returned no output, and how to retry it.

use oarlock_raft::SubmitError;
use oarlock_rpc::codec::Wire;
use oarlock_sessions::Numbered;
use serde::{Deserialize, Serialize};

/// The error of [`Node::execute`](crate::Node::execute) and [`Node::repeat`](crate::Node::repeat), for a command of
/// the type `C`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ExecuteError<C> {
    /// The command did not take effect, for this reason. It is safe to execute it again.
    #[error(transparent)]
    NotExecuted(SubmitError),
    /// The command may have taken effect, or may still do so.
    #[error(
        "the command may or may not take effect; pass it to `repeat`, because `execute` could apply it twice"
    )]
    InDoubt(InDoubt<C>),
    /// The command may have taken effect, but its result is no longer available. It will not take effect later.
    #[error(
        "the command may have taken effect, but its result is no longer stored; read the state to find out"
    )]
    Forgotten,
}

/// A command whose result is unknown, together with the sequence number by which the cluster recognises a retry of it.
///
/// It can be passed to [`repeat`](crate::Node::repeat) any number of times, at any node of the cluster. It can be
/// serialised, so it can outlive its process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InDoubt<C>(pub(crate) Numbered<C>);

impl<C> InDoubt<C> {
    /// The command.
    pub fn command(&self) -> &C {
        self.0.command()
    }
}

impl<C: Wire> Wire for InDoubt<C> {
    const SCHEMA: u8 = Numbered::<C>::SCHEMA;
    const MAX_BYTES: usize = Numbered::<C>::MAX_BYTES;
}
