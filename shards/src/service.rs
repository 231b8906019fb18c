//! Answers calls to a replicated state machine, a group's or the controller's. Nothing here waits: the applier replies.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crossbeam_channel::Sender;
use oarlock_raft::{Replicated, StateMachine, SubmitError};
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::{ReplySlot, Service, UnknownMethod};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// A state machine whose commands come as calls.
pub trait Served: StateMachine<Command: Clone + Sync, Output: Wire> {
    /// The name of the method.
    const METHOD: &'static str;

    /// The command that, as the first entry of a log, makes any new machine like this new one. Later it has no effect. So
    /// the state depends on the log alone, whatever a member is started with.
    fn founding(&self) -> Self::Command;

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
    /// Goes before each command, until one has been applied.
    founding: M::Command,
    is_founded: Arc<AtomicBool>,
    /// Gets a notice, if it has room, when a command that came as a call has been applied.
    applied: Option<Sender<()>>,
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
            Ok(command) => self.submit(command, slot),
            Err(error) => send::<M>(slot, Reply::Invalid(format!("{method}: {error}"))),
        }
        Ok(())
    }

    fn is_prompt(&self) -> bool {
        true
    }
}

impl<M: Served> Handler<M> {
    pub(crate) fn new(
        replicated: Replicated<M>,
        founding: M::Command,
        applied: Option<Sender<()>>,
    ) -> Arc<Self> {
        Arc::new(Self { replicated, founding, is_founded: Arc::default(), applied })
    }

    fn submit(&self, command: M::Command, slot: ReplySlot) {
        let (is_founded, applied) = (Arc::clone(&self.is_founded), self.applied.clone());
        let founding = (!is_founded.load(Ordering::SeqCst)).then(|| self.founding.clone());
        let commands: Vec<_> = founding.into_iter().chain([command]).collect();
        let (last, slot) = (commands.len() - 1, Mutex::new(Some(slot)));
        self.replicated.submit_all_with(&commands, move |nth, outcome| {
            let Some(slot) = slot.lock().take_if(|_| nth == last) else { return };
            match outcome {
                Ok(output) => {
                    is_founded.store(true, Ordering::SeqCst);
                    if let Some(applied) = &applied {
                        _ = applied.try_send(());
                    }
                    send::<M>(slot, Reply::Done(output));
                }
                Err(error) if error.may_have_taken_effect() => drop(slot),
                Err(error @ (SubmitError::TooLarge { .. } | SubmitError::Encode(_))) => {
                    send::<M>(slot, Reply::Invalid(error.to_string()));
                }
                Err(_) => send::<M>(slot, Reply::NotTaken),
            }
        });
    }
}

fn send<M: Served>(slot: ReplySlot, reply: Reply<M::Output>) {
    match codec::encode(&reply) {
        Ok(bytes) => slot.reply(bytes),
        Err(error) => log::error!(target: "CLNT", "a reply cannot be encoded: {error}"),
    }
}
