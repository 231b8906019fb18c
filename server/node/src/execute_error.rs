//! Why a command that is executed once has no output, and the means to ask for it again.

use oarlock_raft::SubmitError;
use oarlock_rpc::codec::Wire;
use oarlock_sessions::Numbered;
use serde::{Deserialize, Serialize};

/// The error of [`Node::execute`](crate::Node::execute) and [`Node::repeat`](crate::Node::repeat), for a command of
/// the type `C`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ExecuteError<C> {
    /// The command has no effect, for this reason. It is safe to execute it anew.
    #[error(transparent)]
    NotExecuted(SubmitError),
    /// The command may have taken effect, or may still do so.
    #[error(
        "the command may or may not take effect; pass it to `repeat`, because `execute` could apply it twice"
    )]
    InDoubt(InDoubt<C>),
    /// The command may have taken effect, and its answer cannot be had any more. It will not take effect later.
    #[error(
        "the command may have taken effect, but its answer is not kept; read the state to find out"
    )]
    Forgotten,
}

/// A command whose result is unknown, with the number under which it was submitted.
///
/// [`repeat`](crate::Node::repeat) takes it any number of times, and at any node of the cluster. It can be encoded, and
/// so outlive its process.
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
