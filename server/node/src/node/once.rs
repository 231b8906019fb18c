//! Commands that are executed exactly once, even if leaders fail and connections break.

use std::time::Instant;

use oarlock_raft::{StateMachine, SubmitError, Term};
use oarlock_rpc::codec::Wire;
use oarlock_rpc::{Awaited, Call, promise};
use oarlock_sessions::{Numbered, Once, Refused};

use super::Node;
use super::anywhere::{Leader, decode_submitted, forward, has_no_effect};

/// The output of a numbered command, or the reason why there is none.
type Executed<M> = Result<<Once<M> as StateMachine>::Output, SubmitError>;

impl<M: StateMachine<Output: Wire>> Node<Once<M>> {
    /// Executes `command` exactly once through the leader, and returns the state machine's output.
    /// If a leader fails before it answers, the command is submitted again under the same
    /// sequence number, and the state machine executes only the first copy.
    ///
    /// Waits at most for the options' time-out (5 s by default). After that the command may or may
    /// not take effect: see [`SubmitError::may_have_taken_effect`]. Calling this method
    /// again, or again after a restart of the process, submits a new command that is
    /// not deduplicated against the first.
    ///
    /// A node may have 1,024 such commands in flight. A further one waits for the oldest, and
    /// returns [`SubmitError::Busy`] if its time runs out.
    pub fn submit_once(&self, command: M::Command) -> Result<M::Output, SubmitError> {
        self.submit_once_until(command, oarlock_sync::deadline_in(self.timeout))
    }

    /// Like [`submit_once`](Self::submit_once), with a deadline.
    pub fn submit_once_until(
        &self,
        mut command: M::Command,
        deadline: Instant,
    ) -> Result<M::Output, SubmitError> {
        let unknown = SubmitError::Unknown { id: None };
        loop {
            let applied = || self.replicated.status().last_applied;
            let numbered = self.numbers.number(command, applied, deadline);
            let Some((number, numbered)) = numbered else { return Err(SubmitError::Busy) };

            // Whether an earlier attempt got no answer, and so may have taken effect, or may still.
            let mut is_in_doubt = false;
            let executed = self.ask_leader(deadline, |leader, term| {
                let Some(executed) = self.attempt(leader, term, &numbered, deadline) else {
                    is_in_doubt = true;
                    return None;
                };
                let is_busy = matches!(executed, Err(SubmitError::Busy | SubmitError::NoSpace));
                // A refusal now says nothing about an earlier attempt, so ask until there is a
                // result.
                let should_retry = has_no_effect(&executed) || (is_busy && is_in_doubt);
                (!should_retry).then_some(executed)
            });

            match executed {
                Ok(Ok(Ok(output))) => return Ok(output),
                // The session has expired, and no attempt took effect: try again in a new session.
                Ok(Ok(Err(Refused::NoSession { renew_at }))) if !is_in_doubt => {
                    number.expire(renew_at);
                    command = numbered.into_command();
                }
                Ok(Ok(Err(_))) => return Err(unknown),
                // The last attempt failed, but an earlier one may take effect.
                Ok(Err(_)) | Err(_) if is_in_doubt => return Err(unknown),
                Ok(Err(error)) => return Err(error),
                Err(not_accepted) => return Err(not_accepted.into()),
            }
        }
    }

    /// Submits the command to `leader` once. Returns `None` if the result is unknown, because no
    /// answer came or the leader may have changed; the caller then tries again.
    fn attempt(
        &self,
        leader: Leader,
        term: Term,
        numbered: &Numbered<M::Command>,
        deadline: Instant,
    ) -> Option<Executed<M>> {
        let executed = match leader {
            Leader::Local => {
                let (promise, answer) = promise();
                self.replicated.submit_with(numbered, move |answer| promise.keep(answer));
                self.wait_while_led(term, deadline, answer, Awaited::wait_until).flatten()?
            }
            Leader::Remote(end) => match forward(end, numbered) {
                Ok(call) => {
                    let answer = self.wait_while_led(term, deadline, call, Call::wait_until);
                    // A malformed reply would be malformed again, so it ends the attempts.
                    let decoded = decode_submitted::<Once<M>>(&answer.flatten()?);
                    decoded.unwrap_or(Ok(Err(Refused::Forgotten)))
                }
                Err(error) => Err(error),
            },
        };

        let is_known = executed.as_ref().err().is_none_or(|error| !error.may_have_taken_effect());
        is_known.then_some(executed)
    }
}
