//! Redis commands from a clerk, the Rust client outside the cluster. For a blocking command, the clerk registers at a
//! node with the RPC `Kv.Wait`, and the node tells it when to try the command again.

use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_front_end::ClerkError;
use oarlock_front_end::command::call::{self, Link};
use oarlock_front_end::command::{Error, Value};
use oarlock_keyspace::commands::{Attempt, DataCommand, Finding, WaitingCall};
use oarlock_keyspace::{Answer, Batch, Op};
use oarlock_rpc::{Call, End, codec};
use oarlock_sessions::table::ClientId;

use crate::service::clerk::{Clerk, earlier, pause_until};
use crate::service::messages::with_batch;
use crate::service::waits::messages::{HOLD, KV_WAIT, WaitCall, WaitReply, WaitStep};

/// The back-off after a server has failed to keep the clerk's registration. It doubles with each such failure in a row,
/// up to [`HOLD`].
const FIRST_PAUSE: Duration = Duration::from_millis(10);

impl Clerk {
    /// Executes a Redis data command, such as `GET` or `HSET`, and returns its reply: see [`command`](crate::command).
    /// Fails if no server answers within the [command time-out](Self::with_command_timeout).
    pub fn command(
        &mut self,
        words: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Value, Error> {
        call::run(&mut ClerkLink::new(self), words)
    }

    /// Takes the first element of the list at `key`, as `BLPOP` does. Returns `None` if there is none
    /// within `timeout`. [`command`](crate::command#what-is-promised) says what is promised.
    pub fn pop(
        &mut self,
        key: impl AsRef<[u8]>,
        timeout: Duration,
    ) -> Result<Option<Vec<u8>>, Error> {
        call::pop(&mut ClerkLink::new(self), key.as_ref(), timeout)
    }
}

struct ClerkLink<'a> {
    clerk: &'a mut Clerk,
    registration: Option<Registration>,
    /// How many registrations the command has lost. After each loss, the clerk registers at the next server.
    registrations_lost: usize,
    pause: Duration,
}

/// The clerk's entry in one node's queue of blocked clients. Dropping it removes that entry.
struct Registration {
    end: Arc<dyn End>,
    ticket: u64,
    has_taken: bool,
}

impl Registration {
    fn send(&self, step: WaitStep) -> Option<Call> {
        let args = codec::encode(&WaitCall { ticket: self.ticket, step }).ok()?;
        Some(self.end.call(KV_WAIT, args))
    }

    /// Sends `step`, and waits for the reply. If none arrives by `until`, the registration counts as lost.
    fn ask(&self, step: WaitStep, until: Instant) -> WaitReply {
        let reply = self.send(step).and_then(|call| call.wait_until(until).ok().flatten());
        reply.and_then(|bytes| codec::decode(&bytes).ok()).unwrap_or(WaitReply::NoPlace)
    }
}

impl Drop for Registration {
    /// If the message is lost, the registration expires at the node.
    fn drop(&mut self) {
        self.send(WaitStep::Leave { has_taken: self.has_taken });
    }
}

impl<'a> ClerkLink<'a> {
    fn new(clerk: &'a mut Clerk) -> Self {
        Self { clerk, registration: None, registrations_lost: 0, pause: FIRST_PAUSE }
    }
}

impl Link for ClerkLink<'_> {
    /// Accepts every command, because only the servers know which ones their feature level and their build support.
    fn check(&self, _: &DataCommand) -> Result<(), String> {
        Ok(())
    }

    fn execute(&mut self, op: Op, batch: Option<Batch>) -> Result<Answer, Error> {
        let ops = with_batch(vec![op], batch);
        let deadline = Instant::now().checked_add(self.clerk.command_timeout);
        match (self.clerk.execute(ops, deadline), self.clerk.denial()) {
            (Err(ClerkError::NotExecuted), Some(denial)) => Err(Error::Denied(denial.clone())),
            (answers, _) => answers?.first().cloned().ok_or(Error::UnknownResult),
        }
    }

    fn next_attempt(
        &mut self,
        call: &WaitingCall,
        finding: Finding,
        deadline: Option<Instant>,
    ) -> Result<Option<Attempt>, Error> {
        let (mut step, hold) = match self.registration {
            Some(_) => (WaitStep::Report { is_ready: finding == Finding::Ready }, HOLD),
            // The last attempt found data, so pop it without first registering as a blocked client. If the clerk had to
            // register, a node that refuses registrations would prevent it from getting data that is already there.
            None if finding == Finding::Ready => return Ok(Some(Attempt::Take)),
            None => (WaitStep::Join(call.arguments().to_vec()), Duration::ZERO),
        };
        let registration = self.registration.get_or_insert_with(|| Registration {
            end: self.clerk.server_after_last(self.registrations_lost),
            ticket: ClientId::random(0).nonce,
            has_taken: false,
        });

        loop {
            let until = earlier(Instant::now() + hold + self.clerk.try_timeout, deadline);
            match registration.ask(step, until) {
                WaitReply::Probe => return Ok(Some(Attempt::Probe)),
                WaitReply::Take => return Ok(Some(Attempt::Take)),
                WaitReply::Sleep => step = WaitStep::Renew,
                WaitReply::NoPlace => break,
            }
            self.pause = FIRST_PAUSE;
        }

        self.registration = None;
        self.registrations_lost += 1;
        pause_until(earlier(Instant::now() + self.pause, deadline));
        self.pause = (2 * self.pause).min(HOLD);

        // The registration is lost, and the clerk may have missed a wake-up. So its next attempt is a read that checks
        // its keys for data. That read fails if the store is unavailable.
        Ok(deadline.is_none_or(|deadline| Instant::now() < deadline).then_some(Attempt::Probe))
    }

    fn set_taken(&mut self) {
        if let Some(registration) = &mut self.registration {
            registration.has_taken = true;
        }
    }
}
