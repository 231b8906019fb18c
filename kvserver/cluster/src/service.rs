//! The server side of calls to a group or to the controller.
//!
//! The handler never blocks: it submits a command to Raft, and the applier thread sends the reply.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crossbeam_channel::Sender;
use oarlock_raft::{Replicated, StateMachine, SubmitError};
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::{Completion, Service, UnknownMethod};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// A state machine that takes its commands as remote calls.
pub trait Served: StateMachine<Command: Clone + Sync, Output: Wire> {
    /// The name of the RPC method.
    const METHOD: &'static str;

    /// The bootstrap command, which records the arguments that this machine was created with.
    ///
    /// If this command is the first entry of a log, every replica adopts those arguments when it applies the command.
    /// Anywhere else in the log, the command has no effect. So the state depends on the log alone, even if replicas are
    /// started with different arguments.
    fn founding(&self) -> Self::Command;

    /// Whether `command` changes nothing, and so needs no log entry.
    fn is_read(command: &Self::Command) -> bool;

    /// Answers a command for which [`is_read`](Self::is_read) is true.
    fn read(&self, command: &Self::Command) -> Self::Output;
}

/// A server's reply. A server that does not know whether a command took effect sends no reply.
#[derive(Serialize, Deserialize)]
pub(crate) enum Reply<T> {
    /// The command was executed, with this output.
    Done(T),
    /// This attempt has no effect. The client should try another server, or try again later.
    NotTaken,
    /// No server will accept the command, for the given reason.
    Invalid(String),
}

impl<T: Wire> Wire for Reply<T> {
    const MAX_BYTES: usize = T::MAX_BYTES;
}

/// The RPC service of one replica of the state machine `M`.
pub(crate) struct Handler<M: Served> {
    pub(crate) replicated: Replicated<M>,
    /// The command from `Served::founding`, which must be the first in the log. The handler cannot tell whether it is
    /// there yet, so it submits this ahead of every command until it has seen a command applied.
    bootstrap: M::Command,
    is_bootstrapped: Arc<AtomicBool>,
    /// Notified when a command from this handler has been applied, unless the channel is full.
    on_applied: Option<Sender<()>>,
}

impl<M: Served> Service for Handler<M> {
    fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        if method != M::METHOD {
            return Err(UnknownMethod(method.to_owned()));
        }
        match codec::decode(args) {
            Ok(command) if M::is_read(&command) => self.read(command, reply),
            Ok(command) => self.submit(command, reply),
            Err(error) => send::<M>(reply, Reply::Invalid(format!("{method}: {error}"))),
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
        bootstrap: M::Command,
        on_applied: Option<Sender<()>>,
    ) -> Arc<Self> {
        Arc::new(Self { replicated, bootstrap, is_bootstrapped: Arc::default(), on_applied })
    }

    /// Answers `command` by a linearizable read.
    fn read(&self, command: M::Command, reply: Completion) {
        self.replicated.read_with(move |machine| match machine {
            Ok(machine) => send::<M>(reply, Reply::Done(machine.read(&command))),
            Err(_) => send::<M>(reply, Reply::NotTaken),
        });
    }

    /// Appends `command` to the log, and replies once it has been applied.
    fn submit(&self, command: M::Command, reply: Completion) {
        let mut commands = Vec::new();
        if !self.is_bootstrapped.load(Ordering::SeqCst) {
            commands.push(self.bootstrap.clone());
        }
        commands.push(command);

        let last_position = commands.len() - 1;
        let is_bootstrapped = Arc::clone(&self.is_bootstrapped);
        let on_applied = self.on_applied.clone();
        let reply = Mutex::new(Some(reply));

        // The callback runs once for each command. Only the last command is the client's.
        self.replicated.submit_all_with(&commands, move |position, result| {
            let Some(reply) = reply.lock().take_if(|_| position == last_position) else { return };
            match result {
                Ok(output) => {
                    is_bootstrapped.store(true, Ordering::SeqCst);
                    if let Some(on_applied) = &on_applied {
                        _ = on_applied.try_send(());
                    }
                    send::<M>(reply, Reply::Done(output));
                }
                Err(error) if error.may_have_taken_effect() => drop(reply),
                Err(error @ (SubmitError::TooLarge { .. } | SubmitError::Encode(_))) => {
                    send::<M>(reply, Reply::Invalid(error.to_string()));
                }
                Err(_) => send::<M>(reply, Reply::NotTaken),
            }
        });
    }
}

fn send<M: Served>(slot: Completion, reply: Reply<M::Output>) {
    match codec::encode(&reply) {
        Ok(bytes) => slot.reply(bytes),
        Err(error) => log::error!(target: "CLNT", "cannot encode a reply: {error}"),
    }
}
