//! Decides what happens to a connected client when its ACL user is changed or deleted.

use oarlock_keyspace::Answer;
use oarlock_keyspace::commands::{Attempt, WaitingCall};
use oarlock_keyspace::users::{Denial, User};

use crate::resp::commands::context::{ClientState, Queued, Transaction};
use crate::resp::commands::table::COMMANDS;
use crate::resp::pipeline::error_code_of;
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::drops::DropReason;
use crate::resp::server_state::subscriptions::Topic;
use crate::resp::server_state::users::{Login, Review};

/// What a review of its login means for a client.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LoginVerdict {
    Stays,
    MustLeave,
}

/// Applies the changes of a client's user. As in Redis, the connection is closed if the user has been deleted, or has
/// lost the permission for a subscription or for the `blocked` command.
pub(super) fn review(
    front: &FrontEnd,
    state: &mut ClientState,
    blocked: Option<&WaitingCall>,
) -> LoginVerdict {
    // Repeat an unconfirmed anonymous login if the client has a certificate. The user that the
    // certificate names may have been unknown to this node when the client connected.
    let may_be_named = state.login.as_ref().is_some_and(Login::is_provisional)
        && state.client.certificate_name().is_some()
        && state.transaction.is_none()
        && state.subscriber.is_none()
        && state.monitor.is_none();
    let Some(login) = state.login.as_mut().filter(|_| !may_be_named) else {
        let login = front.users.log_in_without_password(state.client.certificate_name());
        if state.has_lost_login && login.is_some() {
            return dismiss(front, state, format_args!("its login is no longer valid"));
        }
        state.set_login(login);
        return LoginVerdict::Stays;
    };
    let was_named = !login.is_provisional();
    let review = front.users.review(login);
    if review == Review::Unchanged {
        return LoginVerdict::Stays;
    }

    let user = login.user.clone();
    let is_waiting = state.subscriber.is_some()
        || state.monitor.is_some()
        || state.tracking.is_some()
        || state.background_reply.is_some()
        || blocked.is_some();
    let why = match review {
        Review::PermissionsChanged if may_go_on_waiting(front, state, blocked) => {
            if let Some(transaction) = &mut state.transaction {
                transaction.is_aborted |= authorize_queued(transaction, &user).is_err();
            }
            return LoginVerdict::Stays;
        }
        // The client has authenticated as this user, and must not silently continue as the default user.
        Review::Lapsed if was_named && !front.needs_password() => {
            "no longer exists, or no longer accepts its password or certificate"
        }
        Review::Lapsed if !is_waiting => {
            if let Some(transaction) = &mut state.transaction {
                transaction.is_aborted = true;
            }
            state.has_lost_login = was_named;
            state.set_login(None);
            return LoginVerdict::Stays;
        }
        Review::Deleted => "has been deleted",
        _ => "no longer permits the client's subscription, MONITOR, tracking or waiting command",
    };

    dismiss(front, state, format_args!("its user {} {why}", user.name()))
}

fn dismiss(
    front: &FrontEnd,
    state: &mut ClientState,
    why: std::fmt::Arguments<'_>,
) -> LoginVerdict {
    front.stats.drops.record(DropReason::Killed, &state.client.addr, why);
    state.set_login(None);
    LoginVerdict::MustLeave
}

/// Marks a new login as confirmed if the store has executed one of its commands, which shows that
/// the store accepts the user.
///
/// An error among the `answers` proves nothing, because its command may never have reached the
/// store. A login whose password still has to be checked against the leader's ACL is not confirmed
/// here, because the store does not see passwords.
pub(super) fn confirm_by(answers: &[Answer], state: &mut ClientState) {
    if let Some(login) = state.login.as_mut().filter(|login| !login.is_confirmed())
        && !login.awaits_read()
        && answers.iter().any(|answer| error_code_of(answer).is_none())
    {
        login.confirm();
    }
}

/// Confirms the login. The caller has checked it against an ACL that the node received after the client asked to log
/// in.
pub(super) fn confirm(state: &mut ClientState) {
    state.login.iter_mut().for_each(Login::confirm);
}

fn may_go_on_waiting(front: &FrontEnd, state: &ClientState, blocked: Option<&WaitingCall>) -> bool {
    let Some(login) = &state.login else { return false };
    let user = &login.user;
    let may_get = |topic| {
        let mut names = state.subscriber.iter().flat_map(|subscriber| subscriber.names(topic));
        names.all(|name| front.role.may_keep_subscription(login, topic, name))
    };
    let may_run = |name: &[u8]| COMMANDS.find(name).is_some_and(|it| user.check(it, &[]).is_ok());
    let awaits_file = state.wants_only_file && state.background_reply.is_some();

    [Topic::Channel, Topic::Pattern, Topic::ShardChannel].into_iter().all(may_get)
        && (state.monitor.is_none() || may_run(b"monitor"))
        && (!awaits_file || may_run(b"sync"))
        && blocked.is_none_or(|call| user.authorize(&mut call.plan(Attempt::Take).op).is_ok())
}

/// Checks the commands of a transaction again.
fn authorize_queued(transaction: &mut Transaction, user: &User) -> Result<(), Denial> {
    transaction.ops.iter_mut().try_for_each(|op| user.authorize(op))?;
    transaction.commands.iter().try_for_each(|queued| match queued {
        Queued::Local(id, arguments) => user.check(&COMMANDS.rows()[usize::from(*id)], arguments),
        _ => Ok(()),
    })
}
