//! How a conversation has each command admitted, reads the users for that if need be, and follows the
//! changes of its own user.

use oarlock_keyspace::Answer;
use oarlock_keyspace::commands::Arguments;

use super::Conversation;
use super::admission::{Applicant, NotAdmitted};
use super::blocked::Blocked;
use super::in_flight::{Sent, UsersRead};
use super::input::Input;
use super::login::{self, LoginVerdict};
use super::subscribing::is_subscription;
use crate::error::ExecuteError;
use crate::mistake::NodeMistake;
use crate::resp::commands::context::Command;
use crate::resp::pipeline::StoreRequest;
use crate::resp::rejection::RejectedPipeline;

impl Conversation {
    /// Fails unless the client may give `command` now.
    pub(super) fn admit(
        &mut self,
        command: &Command,
        arguments: &mut Arguments,
    ) -> Result<(), NotAdmitted> {
        let are_users_current = self.front.users.are_current()
            && !(NodeMistake::RefusesSubscriptions.is_made() && is_subscription(command));
        self.review_login();
        let applicant = Applicant {
            front: &self.front,
            are_users_current,
            state: &self.state,
            parser: &self.parser,
            pipeline: &self.pipeline,
            rejected: self.rejected.as_ref(),
        };
        self.admission.admit(&applicant, command, arguments)
    }

    /// The request that reads the users for `command`, which waits meanwhile.
    pub(super) fn read_users(
        &mut self,
        command: &'static Command,
        arguments: Arguments,
    ) -> StoreRequest {
        let sent = self.admission.begin_read(&self.front, self.parser.fed());
        self.held = Some(Input::Unchecked(command, arguments));
        self.send(sent.request.clone(), Sent::Users(sent))
    }

    /// Takes the result of that request. Returns it again if the store has postponed it.
    pub(super) fn on_users(
        &mut self,
        mut sent: UsersRead,
        result: Result<&[Answer], &ExecuteError>,
        out: &mut Vec<u8>,
    ) -> Option<StoreRequest> {
        if let Ok([answer]) = result
            && answer.is_postponed()
        {
            sent.request.sharing = sent.request.sharing.after(answer);
            return Some(self.send(sent.request.clone(), Sent::Users(sent)));
        }
        if result.is_err_and(|error| self.waits_for_users_after(error)) {
            return Some(self.send(sent.request.clone(), Sent::Users(sent)));
        }
        if let Some(error) = self.admission.end_read(&self.front, &self.state, sent.read, result) {
            if self.hangs_up_without_users() {
                self.end_wait();
                self.state.is_closing = true;
                return None;
            }
            self.rejected = Some(RejectedPipeline::new(error, self.parser.fed()));
        } else if self.admission.has_read(&self.parser) {
            self.confirm_login();
        }
        self.subscribing.release_messages(out);
        None
    }

    /// Settles a new login by users that this node has learnt after it.
    pub(super) fn confirm_login(&mut self) {
        self.review_login();
        login::confirm(&mut self.state);
    }

    /// Takes up the changes of the client's user, which may end the conversation.
    pub(in crate::resp) fn review_login(&mut self) {
        // The request in flight settles a new login, and may itself be the change that would end it. But no
        // request checks a subscriber's messages.
        let is_new = self.state.login.as_ref().is_some_and(|it| !it.is_confirmed());
        if is_new && self.is_waiting() && !self.is_subscriber() {
            return;
        }

        let blocked = self.blocked.as_deref().map(Blocked::call);
        if login::review(&self.front, &mut self.state, blocked) == LoginVerdict::Stays {
            return;
        }
        self.may_sleep = false;
        if !self.is_waiting() {
            self.end_wait();
        }
        self.close();
    }
}
