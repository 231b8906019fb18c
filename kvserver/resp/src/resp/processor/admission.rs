//! Checks a command against its client's authentication and ACL.
//!
//! This node's copy of the ACL may lag behind the leader's. So a connection reads the ACL from the leader before it
//! denies a command, and before it checks a password. As a result, a new password works at every node as soon as it has
//! been set, and a removed password works at none.
//!
//! One read covers all the commands that had arrived when it began, so a pipeline needs only one.

use oarlock_keyspace::ClientFlags;
use oarlock_keyspace::commands::{Arguments, CommandError, Flag};
use oarlock_keyspace::users::{DEFAULT_USER, Denial, PasswordHash};
use oarlock_keyspace::{Answer, Bytes, Op};

use super::in_flight::{UsersRead, error_reply};
use super::pipelining::PipelineBuilder;
use crate::error::ExecuteError;
use crate::resp::commands::acl;
use crate::resp::commands::connection::credentials_in;
use crate::resp::commands::context::{ClientState, Command, Handler};
use crate::resp::commands::table::COMMANDS;
use crate::resp::parse::Parser;
use crate::resp::pipeline::positions::Positions;
use crate::resp::pipeline::{Pipeline, Sharing, StoreRequest};
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::denials::Refusal;
use crate::resp::server_state::users::{Login, Proof, Read};

/// About how much memory a read of the ACL takes.
const READ_BYTES: usize = 64;

/// Why a command is not admitted.
pub(super) enum NotAdmitted {
    /// The ACL must be read from the leader first.
    Yet,
    /// That read has failed.
    WithoutUsers(CommandError),
    /// The client is not authenticated, lacks the permission, or has given invalid ACL rules.
    Ever(CommandError),
}

/// Tracks which of a connection's commands are covered by a read of the ACL from the leader.
#[derive(Default)]
pub(super) struct UserCheck {
    /// The input offset that the last read of the ACL from the leader covers. Commands that end at
    /// or before this offset need no further read.
    read_up_to: Option<u64>,
    /// Why that read has failed, if it has.
    read_error: Option<CommandError>,
    /// Whether the client has sent a command that changes users, and the store has not answered it.
    pub(super) changes_users: bool,
    /// The position of the last operation that changes users in the request that is in flight.
    sent_change: Option<usize>,
}

impl UserCheck {
    /// Fails unless the client is permitted to execute `command`, according to a sufficiently recent ACL.
    pub(super) fn admit(
        &mut self,
        context: &ClientContext<'_>,
        command: &Command,
        arguments: &mut Arguments,
    ) -> Result<(), NotAdmitted> {
        let is_current = context.are_users_current && !awaits_read(context.state);
        let checked =
            context.state.login.as_ref().map(|login| login.user.check(command, arguments));

        let store = &context.front.store;
        let is_doubtful = !is_current && (context.reaches_store(command) || store.has_leader());
        let credentials = credentials_in(command, arguments);
        let gives_password = credentials.is_some() && store.may_lag();
        let needs_read = is_doubtful
            || (gives_password && store.has_leader())
            || matches!(checked, Some(Err(_)))
            || (checked.is_none() && context.state.client.certificate_name().is_some())
            || (checked.is_some() && (acl::shows_users(command) || reveals_data(command)))
            || credentials.is_some_and(|(name, password)| context.is_failing_login(name, password));
        let follows_change = self.changes_users && !context.pipeline.commands.is_empty();
        if follows_change || (needs_read && !self.has_tried(context.parser)) {
            return Err(NotAdmitted::Yet);
        }

        let needs_users = !is_current || (needs_read && reveals_data(command));
        if needs_users && let Some(error) = self.error_without_users(context, command, arguments) {
            return Err(NotAdmitted::WithoutUsers(error));
        }
        let result = match checked {
            None if !command.has(Flag::NoAuth) => {
                Err(CommandError::with_code("NOAUTH", "Authentication required."))
            }
            Some(Err(denial)) => Err(context.record_denial(command, &denial)),
            _ if command.name == "acl|setuser" => {
                acl::setuser::prepare(context.front, &COMMANDS, arguments)
            }
            _ => Ok(()),
        };
        self.changes_users |= result.is_ok() && acl::changes_users(command);
        result.map_err(NotAdmitted::Ever)
    }

    /// Whether a read of the ACL from the leader has begun since the most recently parsed command
    /// arrived.
    pub(super) fn has_tried(&self, parser: &Parser) -> bool {
        Some(parser.next_begins()) <= self.read_up_to
    }

    /// Fails with the error of the last read of the ACL, if that read has failed.
    pub(super) fn check_last_read(&self) -> Result<(), CommandError> {
        self.read_error.clone().map_or(Ok(()), Err)
    }

    /// The error for a command that must not be checked against a possibly stale ACL, if the read has failed.
    fn error_without_users(
        &self,
        context: &ClientContext<'_>,
        command: &Command,
        arguments: &[Bytes],
    ) -> Option<CommandError> {
        let error = self.read_error.clone().filter(|_| self.has_tried(context.parser))?;

        if context.reaches_store(command) {
            // If the command is part of a pipeline that is being rejected, no error is needed here.
            // Its request will get the pipeline's error, and will not be sent.
            let makes_request = match (command.handler, &context.state.transaction) {
                (Handler::Exec, Some(transaction)) => !transaction.ops.is_empty(),
                (handler, _) => matches!(handler, Handler::Data(_) | Handler::Watch),
            };
            let is_rejected = makes_request && context.is_in_rejected_pipeline();
            return (!is_rejected).then_some(error);
        }

        if acl::shows_users(command) || reveals_data(command) {
            return Some(error);
        }

        // The ACL could not be read, so report that error instead of a failed login. The leader
        // might have accepted this password, and clients give up after `WRONGPASS`.
        let (name, password) = credentials_in(command, arguments)?;
        let users = &context.front.users;
        let has_only_own = users.own_password().is_some() && users.stored().is_empty();
        let is_sure = has_only_own && name == DEFAULT_USER.as_bytes();
        (!is_sure && context.is_failing_login(name, password)).then_some(error)
    }

    /// Starts a read of the ACL from the leader. Its result will be valid for the commands in the
    /// first `fed` bytes of the client's input.
    pub(super) fn begin_read(&mut self, front: &FrontEnd, fed: u64) -> UsersRead {
        let (op, read) = front.users.begin_read();
        let request = StoreRequest {
            answer_bytes_max: op.answer_bytes_max(),
            ops: [op].into(),
            bytes: READ_BYTES,
            flags: ClientFlags::default(),
            // After a slow command, the store delays reads of keys that are due to expire, so that
            // clients can renew their locks first. A client may need to log in before it can renew
            // its lock, so this read of the ACL must not share a request with those delayed reads.
            sharing: if front.store.is_working_long() || !front.role.batches_reads_of_users() {
                Sharing::None
            } else {
                Sharing::Reads
            },
            transactions: Positions::default(),
            caller: None,
        };
        self.read_up_to = Some(fed);
        UsersRead { read, request }
    }

    /// Handles the result of a read of the ACL from the leader. If the read has failed and the
    /// local copy of the ACL cannot be used instead, returns the error for the client's commands.
    pub(super) fn end_read(
        &mut self,
        front: &FrontEnd,
        state: &ClientState,
        read: Read,
        result: Result<&[Answer], &ExecuteError>,
    ) -> Option<CommandError> {
        let error = match result {
            Ok([answer]) if front.users.end_read(read, answer) => None,
            Ok(_) => Some(&ExecuteError::Busy),
            Err(error) => Some(error),
        };
        self.read_error = error.map(|error| error_reply(error, false, true, &*front.store));
        self.read_error.clone().filter(|_| !front.users.are_current() || awaits_read(state))
    }

    /// Like [`has_tried`](Self::has_tried), but the read must also have succeeded.
    pub(super) fn has_read(&self, parser: &Parser) -> bool {
        self.has_tried(parser) && self.read_error.is_none()
    }

    /// Called with the operations of each request that is sent to the store.
    pub(super) fn on_sent(&mut self, ops: &[Op]) {
        self.sent_change = ops.iter().rposition(acl::is_change_of_users);
    }

    /// Handles the store's `result` for this client's commands. If the commands may have changed users,
    /// or the store has denied one of them, this node's copy of the ACL may be stale. The copy is
    /// then marked, so that no later command at this node is checked against it.
    ///
    /// A change that the store has postponed or refused must not mark the copy. That happens while
    /// group 1 runs a slow command, so the reads of the ACL would block the other groups' clients too.
    pub(super) fn on_result(&mut self, front: &FrontEnd, result: Result<&[Answer], &ExecuteError>) {
        let may_have_changed = self.sent_change.is_some_and(|position| match result {
            // The results may end with the first operation that was postponed.
            Ok(answers) => {
                !answers.get(position).or(answers.last()).is_some_and(Answer::is_postponed)
            }
            Err(error) => error.may_have_taken_effect(),
        });
        let is_denial = |answer: &Answer| matches!(answer, Answer::Error(it) if it.is_denial());
        if may_have_changed || result.unwrap_or_default().iter().any(is_denial) {
            front.users.doubt();
            self.read_up_to = None;
        }
    }

    /// Called once the replies to a request have been written. Clears `changes_users`, unless
    /// `pipeline` has unsent commands, which may include a change of users.
    pub(super) fn on_replied(&mut self, pipeline: &Pipeline) {
        self.changes_users &= !pipeline.is_empty();
    }
}

/// Whether `command` reveals keys and values without sending a request to the store. The store
/// cannot check the permissions for such a command, so the front end's check must use a current
/// ACL.
fn reveals_data(command: &Command) -> bool {
    matches!(command.name, "monitor" | "sync")
}

fn awaits_read(state: &ClientState) -> bool {
    state.login.as_ref().is_some_and(Login::awaits_read)
}

/// The state of a client, just after its command was parsed.
pub(super) struct ClientContext<'a> {
    pub(super) front: &'a FrontEnd,
    /// Whether this node's copy of the ACL was current just before the client's login was last
    /// checked.
    pub(super) are_users_current: bool,
    pub(super) state: &'a ClientState,
    pub(super) parser: &'a Parser,
    /// The client's earlier commands that have not been sent.
    pub(super) pipeline: &'a PipelineBuilder,
}

impl ClientContext<'_> {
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

    fn is_failing_login(&self, name: &[u8], password: &[u8]) -> bool {
        let login = self.front.users.log_in(name, Proof::Password(PasswordHash::of(password)));
        login.is_none_or(|login| login.user.passwords().is_none())
    }

    fn is_in_rejected_pipeline(&self) -> bool {
        self.pipeline.rejection_at(self.parser.begun(), self.state).is_some()
    }

    /// Notes a denial for `ACL LOG`, and returns its error.
    fn record_denial(&self, command: &Command, denial: &Denial) -> CommandError {
        let user = &self.state.login.as_ref().expect("only a user is denied").user;
        let refusal =
            Refusal::denied_command(user.name(), denial, self.state.transaction.is_some());
        // Libraries try this command on each connection. Redis 7.4 does not know it, and so logs nothing.
        if command.name != "client|maint_notifications" {
            self.front.denials.record(refusal, self.state.client.line());
        }
        denial.to_error(user)
    }
}
