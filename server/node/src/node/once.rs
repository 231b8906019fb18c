//! Commands that are executed exactly once, even if leaders fail and connections break.

use std::time::Instant;

use oarlock_raft::{Index, StateMachine, SubmitError, Term};
use oarlock_rpc::codec::Wire;
use oarlock_rpc::{Awaited, Call, promise};
use oarlock_sessions::{Number, Numbered, Once, Refused};

use super::Node;
use super::anywhere::{Leader, decode_submitted, forward, has_no_effect};
use crate::execute_error::{ExecuteError, InDoubt};

/// The output of a numbered command, or the reason why there is none.
type Executed<M> = Result<<Once<M> as StateMachine>::Output, SubmitError>;

/// The outcome of all attempts to submit a command under one number.
enum Outcome<T> {
    Output(T),
    NotExecuted(SubmitError),
    /// No attempt took effect, because the deduplication session that the command's number belongs to has expired.
    NoSession {
        renew_at: Index,
    },
    InDoubt,
    Forgotten,
}

impl<T> Outcome<T> {
    fn result<C>(self, numbered: Numbered<C>) -> Result<T, ExecuteError<C>> {
        match self {
            Self::Output(output) => Ok(output),
            Self::NotExecuted(error) => Err(ExecuteError::NotExecuted(error)),
            Self::InDoubt => Err(ExecuteError::InDoubt(InDoubt(numbered))),
            Self::Forgotten | Self::NoSession { .. } => Err(ExecuteError::Forgotten),
        }
    }
}

/// # Commands and reads
impl<M: StateMachine<Output: Wire>> Node<Once<M>> {
    /// Executes `command` exactly once through the leader, and returns the state machine's output.
    ///
    /// Each command gets a sequence number for deduplication. If a leader fails before it replies, the command is
    /// submitted again with the same number. If it then appears in the log twice, only the first copy is executed.
    ///
    /// Waits at most for the options' time-out (5 s by default). If the result is unknown then, the error holds the
    /// command for [`repeat`](Self::repeat).
    ///
    /// A node may have 1,024 such commands in flight. An additional one waits for the oldest, and is refused with
    /// [`SubmitError::Busy`] if it times out.
    ///
    /// ```
    #[doc = include_str!("example_setup.txt")]
    /// assert_eq!(node.execute(Add(2))?, 2);
    /// assert_eq!(node.execute(Add(3))?, 5);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn execute(&self, command: M::Command) -> Result<M::Output, ExecuteError<M::Command>> {
        self.execute_until(command, oarlock_sync::deadline_in(self.timeout))
    }

    /// Like [`execute`](Self::execute), but waits until `deadline` instead of for the options' time-out.
    ///
    /// ```
    #[doc = include_str!("example_setup.txt")]
    /// let deadline = Instant::now() + Duration::from_secs(30);
    /// assert_eq!(node.execute_until(Add(2), deadline)?, 2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn execute_until(
        &self,
        command: M::Command,
        deadline: Instant,
    ) -> Result<M::Output, ExecuteError<M::Command>> {
        // If the outcome stays unknown, expire the deduplication session, so that later commands use a new one. A later
        // command in the same session would tell the cluster to discard this command's stored result, which `repeat`
        // still needs.
        self.number_and_pursue(command, deadline, |number| number.expire(self.last_applied()))
    }

    /// Returns the output of a command that is in doubt, and executes the command only if that has not happened yet.
    /// Waits like [`execute`](Self::execute), and never fails with [`ExecuteError::NotExecuted`].
    ///
    /// ```
    #[doc = include_str!("example_setup.txt")]
    /// let mut result = node.execute(Add(2));
    /// while let Err(ExecuteError::InDoubt(command)) = result {
    ///     if let Some(stopped) = node.stopped() {
    ///         return Err(stopped.into());
    ///     }
    ///     result = node.repeat(command);
    /// }
    /// assert_eq!(result?, 2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn repeat(
        &self,
        command: InDoubt<M::Command>,
    ) -> Result<M::Output, ExecuteError<M::Command>> {
        self.repeat_until(command, oarlock_sync::deadline_in(self.timeout))
    }

    /// Like [`repeat`](Self::repeat), but waits until `deadline` instead of for the options' time-out.
    pub fn repeat_until(
        &self,
        command: InDoubt<M::Command>,
        deadline: Instant,
    ) -> Result<M::Output, ExecuteError<M::Command>> {
        self.pursue(&command.0, true, deadline).result(command.0)
    }

    fn last_applied(&self) -> Index {
        self.replicated.status().last_applied
    }

    /// Assigns a number to `command`, and submits it. If the result stays unknown, `on_doubt` receives that number.
    fn number_and_pursue(
        &self,
        mut command: M::Command,
        deadline: Instant,
        on_doubt: impl FnOnce(Number),
    ) -> Result<M::Output, ExecuteError<M::Command>> {
        loop {
            let numbered = self.numbers.number(command, || self.last_applied(), deadline);
            let (number, numbered) =
                numbered.ok_or(ExecuteError::NotExecuted(SubmitError::Busy))?;
            match self.pursue(&numbered, false, deadline) {
                Outcome::NoSession { renew_at } => {
                    number.expire(renew_at);
                    command = numbered.into_command();
                }
                Outcome::InDoubt => {
                    on_doubt(number);
                    return Outcome::InDoubt.result(numbered);
                }
                outcome => return outcome.result(numbered),
            }
        }
    }

    /// Submits `numbered` until it has a result. `is_in_doubt` is true once any attempt has had an unknown outcome.
    fn pursue(
        &self,
        numbered: &Numbered<M::Command>,
        mut is_in_doubt: bool,
        deadline: Instant,
    ) -> Outcome<M::Output> {
        let mut lasting_refusal = None;
        let executed = self.ask_leader(deadline, |leader, term| {
            let Some(executed) = self.attempt(leader, term, numbered, deadline) else {
                is_in_doubt = true;
                return None;
            };
            // A refusal of this attempt does not show whether an earlier attempt took effect, so keep retrying until
            // there is a result.
            if let Err(error @ (SubmitError::TooLarge { .. } | SubmitError::Encode(_))) = &executed
            {
                lasting_refusal = Some(error.clone());
            }
            let should_retry = has_no_effect(&executed) || (executed.is_err() && is_in_doubt);
            (!should_retry).then_some(executed)
        });

        if let Some(error) = lasting_refusal.filter(|_| executed.is_err()) {
            log::warn!(target: "CLNT", "the outcome of a command remains unknown, because this leader rejects its \
                 retry: {error}");
        }

        match executed.unwrap_or_else(|not_accepted| Err(not_accepted.into())) {
            Ok(Ok(output)) => Outcome::Output(output),
            Ok(Err(Refused::NoSession { renew_at })) if !is_in_doubt => {
                Outcome::NoSession { renew_at }
            }
            Ok(Err(_)) => Outcome::Forgotten,
            Err(_) if is_in_doubt => Outcome::InDoubt,
            Err(error) => Outcome::NotExecuted(error),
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
