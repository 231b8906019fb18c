//! Answers calls to a replicated state machine, a group's or the controller's. Nothing here waits: the applier replies.

use crossbeam_channel::Sender;
use oarlock_raft::{Replicated, StateMachine, SubmitError};
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::{ReplySlot, Service, UnknownMethod};
use serde::{Deserialize, Serialize};

/// A state machine whose commands come as calls.
pub trait Served: StateMachine<Output: Wire> {
    /// The name of the method.
    const METHOD: &'static str;

    /// Whether `command` changes nothing, so that it need not go through the log.
    fn is_read(command: &Self::Command) -> bool;

    /// Answers a command that [`is_read`](Self::is_read).
    fn read(&self, command: &Self::Command) -> Self::Output;
}

/// What a server replies. A server that does not know whether the command takes effect does not reply.
#[derive(Serialize, Deserialize)]
pub(crate) enum Reply<T> {
    Done(T),
    /// This try has no effect: ask another server, or later.
    NotTaken,
    /// No server will take the command, for this reason.
    Invalid(String),
}

impl<T: Wire> Wire for Reply<T> {
    const MAX_BYTES: usize = T::MAX_BYTES;
}

pub(crate) struct Handler<M: Served> {
    pub(crate) replicated: Replicated<M>,
    /// Gets a notice, if it has room, when a command that came as a call has been applied.
    pub(crate) applied: Option<Sender<()>>,
}

impl<M: Served> Service for Handler<M> {
    fn handle(&self, method: &str, args: &[u8], slot: ReplySlot) -> Result<(), UnknownMethod> {
        if method != M::METHOD {
            return Err(UnknownMethod(method.to_owned()));
        }
        match codec::decode(args) {
            Ok(command) if M::is_read(&command) => self.replicated.read_with(move |machine| {
                send::<M>(slot, machine.map_or(Reply::NotTaken, |m| Reply::Done(m.read(&command))));
            }),
            Ok(command) => self.submit(&command, slot),
            Err(error) => send::<M>(slot, Reply::Invalid(format!("{method}: {error}"))),
        }
        Ok(())
    }

    fn is_prompt(&self) -> bool {
        true
    }
}

impl<M: Served> Handler<M> {
    fn submit(&self, command: &M::Command, slot: ReplySlot) {
        let applied = self.applied.clone();
        self.replicated.submit_with(command, move |outcome| match outcome {
            Ok(output) => {
                if let Some(applied) = applied {
                    _ = applied.try_send(());
                }
                send::<M>(slot, Reply::Done(output));
            }
            Err(error) if error.may_have_taken_effect() => drop(slot),
            Err(error @ (SubmitError::TooLarge { .. } | SubmitError::Encode(_))) => {
                send::<M>(slot, Reply::Invalid(error.to_string()));
            }
            Err(_) => send::<M>(slot, Reply::NotTaken),
        });
    }
}

fn send<M: Served>(slot: ReplySlot, reply: Reply<M::Output>) {
    match codec::encode(&reply) {
        Ok(bytes) => slot.reply(bytes),
        Err(error) => log::error!(target: "CLNT", "a reply cannot be encoded: {error}"),
    }
}
