//! Whether a client may give a command, and what becomes of it when its user changes.
//!
//! This node's users may lag behind the leader's. So a conversation reads them from the leader before it
//! refuses a command or a password. A new password then works at every node as soon as it is set.

use oarlock_keyspace::commands::{Arguments, Attempt, CommandError, Flag};
use oarlock_keyspace::users::{DEFAULT_USER, Denial, PasswordHash, User};
use oarlock_keyspace::{Answer, Bytes};

use super::Conversation;
use super::in_flight::{Sent, UsersRead, error_reply};
use super::pending::Input;
use crate::error::ExecuteError;
use crate::resp::commands::acl;
use crate::resp::commands::connection::credentials_in;
use crate::resp::commands::context::{Command, Handler, Queued, Transaction};
use crate::resp::commands::table::COMMANDS;
use crate::resp::pipeline::{Sharing, StoreRequest};
use crate::resp::rejection::RejectedPipeline;
use crate::resp::server_state::denials::Refusal;
use crate::resp::server_state::drops::DropReason;
use crate::resp::server_state::subscriptions::Topic;
use crate::resp::server_state::users::{Login, Proof, Review};

/// About how much memory a read of the users takes.
const READ_BYTES: usize = 64;

/// Why a command cannot go on.
pub(super) enum NotAdmitted {
    /// The users must be read from the leader first.
    Yet,
    Ever(CommandError),
}

impl Conversation {
    /// Fails unless the client may give `command` now.
    pub(super) fn admit(
        &mut self,
        command: &Command,
        arguments: &mut Arguments,
    ) -> Result<(), NotAdmitted> {
        let is_current = self.front.users.are_current();
        self.review_login();
        let checked = self.state.login.as_ref().map(|login| login.user.check(command, arguments));

        let is_doubtful = !is_current
            && (self.reaches_store(command) || self.front.store.status().leader.is_some());
        let needs_read = is_doubtful
            || matches!(checked, Some(Err(_)))
            || (checked.is_none() && self.state.client.certificate_name().is_some())
            || (checked.is_some() && acl::shows_users(command))
            || self.is_failing_login(command, arguments);
        let follows_change = self.admission.changes_users && !self.pipeline.is_empty();
        if follows_change || (needs_read && self.parser.next_begins() > self.admission.read_up_to) {
            return Err(NotAdmitted::Yet);
        }

        if !is_current && let Some(error) = self.error_without_users(command, arguments) {
            return Err(NotAdmitted::Ever(error));
        }
        let result = match checked {
            None if !command.has(Flag::NoAuth) => {
                Err(CommandError::with_code("NOAUTH", "Authentication required."))
            }
            Some(Err(denial)) => Err(self.record_denial(&denial)),
            _ if command.name == "acl|setuser" => {
                acl::setuser::prepare(&self.front, &COMMANDS, arguments)
            }
            _ => Ok(()),
        };
        self.admission.changes_users |= result.is_ok() && acl::changes_users(command);
        result.map_err(NotAdmitted::Ever)
    }

    /// Whether `command` reads or changes data now, or begins to get messages.
    fn reaches_store(&self, command: &Command) -> bool {
        match command.handler {
            Handler::Exec => true,
            Handler::Data(_) | Handler::Watch | Handler::Subscription(_) => {
                self.state.transaction.is_none()
            }
            _ => false,
        }
    }

    fn is_failing_login(&self, command: &Command, arguments: &[Bytes]) -> bool {
        credentials_in(command, arguments).is_some_and(|(name, password)| {
            let login = self.front.users.log_in(name, Proof::Password(PasswordHash::of(password)));
            login.is_none_or(|login| login.user.passwords().is_none())
        })
    }

    /// The error for a command that must not be judged by this node's users, if their read has failed.
    fn error_without_users(&self, command: &Command, arguments: &[Bytes]) -> Option<CommandError> {
        let has_tried = self.parser.next_begins() <= self.admission.read_up_to;
        let error = self.admission.read_error.clone().filter(|_| has_tried)?;

        if self.reaches_store(command) {
            // A request of a rejected pipeline gets the error by itself, and is not sent.
            let makes_request = match (command.handler, &self.state.transaction) {
                (Handler::Exec, Some(transaction)) => !transaction.ops.is_empty(),
                (handler, _) => matches!(handler, Handler::Data(_) | Handler::Watch),
            };
            let is_rejected = makes_request && self.rejection_at(self.parser.begun()).is_some();
            return (!is_rejected).then_some(error);
        }

        if acl::shows_users(command) {
            return Some(error);
        }

        // Clients give up after a wrong password, and this one may be right.
        let (name, _) = credentials_in(command, arguments)?;
        let users = &self.front.users;
        let has_only_own = users.own_password().is_some() && users.stored().is_empty();
        let is_sure = has_only_own && name == DEFAULT_USER.as_bytes();
        (!is_sure && self.is_failing_login(command, arguments)).then_some(error)
    }

    /// Notes a denial for `ACL LOG`, and returns its error.
    fn record_denial(&self, denial: &Denial) -> CommandError {
        let user = &self.state.login.as_ref().expect("only a user is denied").user;
        let refusal = Refusal::of_command(user.name(), denial, self.state.transaction.is_some());
        self.front.denials.record(refusal, self.state.client.line());
        denial.to_error(user)
    }

    /// The request that reads the users for `command`, which waits meanwhile.
    pub(super) fn read_users(
        &mut self,
        command: &'static Command,
        arguments: Arguments,
    ) -> StoreRequest {
        let (op, read) = self.front.users.begin_read();
        let request = StoreRequest {
            answer_bytes_max: op.answer_bytes_max(),
            ops: [op].into(),
            bytes: READ_BYTES,
            sharing: Sharing::Reads,
            is_transaction: false,
        };
        self.admission.read_up_to = self.parser.fed();
        self.held = Some(Input::Unchecked(command, arguments));
        self.send(request.clone(), Sent::Users(UsersRead { read, request }))
    }

    /// Takes the result of that request. Returns it again if the store has postponed it.
    pub(super) fn on_users(
        &mut self,
        mut sent: UsersRead,
        result: Result<&[Answer], &ExecuteError>,
        out: &mut Vec<u8>,
    ) -> Option<StoreRequest> {
        let error = match result {
            Ok([answer]) if answer.is_postponed() => {
                sent.request.sharing = sent.request.sharing.after(answer);
                return Some(self.send(sent.request.clone(), Sent::Users(sent)));
            }
            Ok([answer]) if self.front.users.end_read(sent.read, answer) => None,
            Ok(_) => Some(&ExecuteError::Busy),
            Err(error) => Some(error),
        };
        self.admission.read_error =
            error.map(|error| error_reply(error, false, &*self.front.store));
        if let Some(error) =
            self.admission.read_error.clone().filter(|_| !self.front.users.are_current())
        {
            self.rejected = Some(RejectedPipeline::new(error, self.parser.fed()));
        }
        self.release_messages(out);
        None
    }

    /// Called when the store has answered commands. If they changed users, no later command at this node
    /// may be judged by the old ones.
    pub(super) fn note_answered(&mut self) {
        if self.admission.changes_users {
            self.front.users.doubt();
            self.admission.read_up_to = 0;
        }
    }

    /// Takes up the changes of the client's user. As in Redis, the connection ends if the user is gone, or
    /// has lost the right to what the client waits for.
    pub(in crate::resp) fn review_login(&mut self) {
        // The user that a certificate names may have been unknown when the client connected.
        let may_be_named = self.state.login.as_ref().is_some_and(Login::is_provisional)
            && self.state.client.certificate_name().is_some()
            && self.state.transaction.is_none()
            && !self.is_subscriber();
        let Some(login) = self.state.login.as_mut().filter(|_| !may_be_named) else {
            let name = self.state.client.certificate_name();
            return self.state.set_login(self.front.users.log_in_without_password(name));
        };
        let review = self.front.users.review(login);
        if review == Review::Unchanged {
            return;
        }

        let user = login.user.clone();
        let is_waiting = self.is_subscriber() || self.blocked.is_some();
        let why = match review {
            Review::OtherRights if self.may_go_on_waiting(&user) => {
                if let Some(transaction) = &mut self.state.transaction {
                    transaction.is_aborted |= authorize_queued(transaction, &user).is_err();
                }
                return;
            }
            Review::Lapsed if !is_waiting => {
                if let Some(transaction) = &mut self.state.transaction {
                    transaction.is_aborted = true;
                }
                return self.state.set_login(None);
            }
            Review::Deleted => "has been deleted",
            _ => "has lost the right to what it waits for",
        };

        let why = format_args!("its user {} {why}", user.name());
        self.front.stats.drops.record(DropReason::Killed, &self.state.client.addr, why);
        self.state.set_login(None);
        self.may_sleep = false;
        if !self.is_waiting() {
            self.end_wait();
        }
        self.close_subscriber();
    }

    fn may_go_on_waiting(&self, user: &User) -> bool {
        let may_get = |topic| {
            let mut names =
                self.state.subscriber.iter().flat_map(|subscriber| subscriber.names(topic));
            names.all(|name| user.may_subscribe(name, topic == Topic::Pattern))
        };
        let mut attempts = self.blocked.iter().map(|blocked| blocked.call.plan(Attempt::Take).op);
        [Topic::Channel, Topic::Pattern, Topic::ShardChannel].into_iter().all(may_get)
            && attempts.all(|mut op| user.authorize(&mut op).is_ok())
    }
}

/// Checks the commands of a transaction again.
fn authorize_queued(transaction: &mut Transaction, user: &User) -> Result<(), Denial> {
    transaction.ops.iter_mut().try_for_each(|op| user.authorize(op))?;
    transaction.commands.iter().try_for_each(|queued| match queued {
        Queued::Local(id, arguments) => user.check(&COMMANDS.rows()[usize::from(*id)], arguments),
        _ => Ok(()),
    })
}
