//! Commands from a thread of a node's own process.

use std::sync::Arc;
use std::task::Wake;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, bounded};
use oarlock_keyspace::commands::{Attempt, DataCommand, Finding, WaitingCall};
use oarlock_keyspace::{Answer, Batch, Op};
use oarlock_rpc::promise;

use super::call::{self, Link, batch_of_one, execute_in_batch};
use super::error::Error;
use super::value::Value;
use crate::error::ExecuteError;
use crate::listeners::BlockedClient;
use crate::resp::{BatchRequest, Store};

impl dyn Store {
    /// Executes a Redis command that reads or writes the store's data, such as `GET` or `EVAL`, and
    /// returns its reply. Commands about a connection or a node, such as `CLIENT`, are not
    /// supported. Fails if the store's request timeout passes without a result.
    pub fn command(
        &self,
        words: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Value, Error> {
        call::run(&mut LocalLink { store: self, blocked: None }, words)
    }

    /// Takes the first element of the list at `key`, as `BLPOP` does. Returns `None` if there is none within `timeout`.
    pub fn pop(&self, key: impl AsRef<[u8]>, timeout: Duration) -> Result<Option<Vec<u8>>, Error> {
        call::pop(&mut LocalLink { store: self, blocked: None }, key.as_ref(), timeout)
    }
}

struct LocalLink<'a> {
    store: &'a dyn Store,
    /// The call's registration among the node's blocked clients, and the channel that wakes it.
    blocked: Option<(BlockedClient, Receiver<()>)>,
}

struct ChannelWaker(Sender<()>);

impl Wake for ChannelWaker {
    fn wake(self: Arc<Self>) {
        _ = self.0.try_send(());
    }
}

impl Link for LocalLink<'_> {
    fn check(&self, command: &DataCommand) -> Result<(), String> {
        if !command.is_supported() {
            return Err("this build lacks the feature `scripts`".to_owned());
        }
        self.store.check_level(command.level)
    }

    /// Sends `op` as a batch of one command. Only a command in a batch can be postponed and given
    /// the slow-command slot, which is the permission to run a long command.
    fn execute(&mut self, op: Op, batch: Option<Batch>) -> Result<Answer, Error> {
        execute_in_batch(&op, batch.unwrap_or_else(batch_of_one), |op, batch| {
            let (promise, awaited) = promise();
            let request = BatchRequest { ops: vec![op], batch, callers: None, admitted_at: None };
            self.store.execute_batch(
                request,
                Box::new(|result| promise.keep(result.into_single_client())),
            );
            let answers = awaited.wait().unwrap_or(Err(ExecuteError::Stopped))?;
            answers.first().cloned().ok_or(Error::UnknownResult)
        })
    }

    fn next_attempt(
        &mut self,
        call: &WaitingCall,
        finding: Finding,
        deadline: Option<Instant>,
    ) -> Result<Option<Attempt>, Error> {
        let Some((blocked, wakeups)) = &self.blocked else {
            let cannot_wait = || Error::unsupported("blocking", "this store has no listeners");
            let listeners = self.store.listeners().ok_or_else(cannot_wait)?;
            let (sender, wakeups) = bounded(1);
            let (blocked, first) =
                BlockedClient::join(listeners, call, false, Arc::new(ChannelWaker(sender)).into());
            self.blocked = Some((blocked, wakeups));
            return Ok(Some(first));
        };

        let mut next = blocked.next_attempt(finding);
        while next.is_none() {
            let is_woken = match deadline {
                Some(deadline) => wakeups.recv_deadline(deadline).is_ok(),
                None => wakeups.recv().is_ok(),
            };
            if !is_woken {
                break;
            }
            next = blocked.take_call();
        }
        Ok(next)
    }

    fn set_taken(&mut self) {
        if let Some((blocked, _)) = &mut self.blocked {
            blocked.set_taken();
        }
    }
}
