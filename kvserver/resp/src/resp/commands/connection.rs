//! The commands with which a client sets up, tests and ends its own connection.

use std::sync::Arc;

use oarlock_keyspace::users::{DEFAULT_USER, PasswordHash};
use oarlock_keyspace::{Bytes, Protocol, parse_integer};

use super::client::set_name;
use super::context::{ClientState, Handler};
use super::prelude::*;
use super::sentinel::{Role, mode};
use crate::resp::server_state::denials::Refusal;
use crate::resp::server_state::users::Proof;

pub(super) static COMMANDS: &[Command] = &[
    Command {
        name: "ping",
        summary: "Replies with PONG, or with its argument",
        since: "1.0.0",
        group: Group::Connection,
        arity: AtLeast(1),
        flags: &[Fast],
        handler: Local(ping),
        ..DEFAULTS
    },
    Command {
        name: "echo",
        summary: "Returns its argument",
        since: "1.0.0",
        group: Group::Connection,
        arity: Exactly(2),
        flags: &[Loading, Stale, Fast],
        handler: Local(echo),
        ..DEFAULTS
    },
    Command {
        name: "select",
        summary: "Chooses the database, 0 to 15",
        since: "1.0.0",
        group: Group::Connection,
        arity: Exactly(2),
        flags: &[Loading, Stale, Fast],
        handler: Handler::Select(select),
        ..DEFAULTS
    },
    Command {
        name: "auth",
        summary: "Authenticates this connection as a user",
        since: "1.0.0",
        group: Group::Connection,
        arity: AtLeast(2),
        flags: &[NoScript, Loading, Stale, Fast, NoAuth, AllowBusy],
        handler: Local(auth),
        ..DEFAULTS
    },
    Command {
        name: "hello",
        summary: "Chooses the version of the protocol",
        since: "6.0.0",
        group: Group::Connection,
        arity: AtLeast(1),
        flags: &[NoScript, Loading, Stale, Fast, NoAuth, AllowBusy],
        handler: Local(hello),
        ..DEFAULTS
    },
    Command {
        name: "reset",
        summary: "Makes the connection like a new one",
        since: "6.2.0",
        group: Group::Connection,
        arity: Exactly(1),
        flags: &[NoScript, Loading, Stale, Fast, NoAuth, AllowBusy],
        handler: Unqueued(reset),
        ..DEFAULTS
    },
    Command {
        name: "quit",
        summary: "Ends the connection",
        since: "1.0.0",
        group: Group::Connection,
        arity: AtLeast(1),
        flags: &[NoScript, Loading, Stale, Fast, NoAuth, AllowBusy],
        handler: Unqueued(quit),
        ..DEFAULTS
    },
];

/// The version of Redis that the front end behaves like. Clients enable features by it.
pub(super) const REDIS_VERSION: &str = "7.4.0";

const NO_PASSWORD_SET: &str = "AUTH <password> called without any password configured for the default \
     user. Are you sure your configuration is correct?";

const HELLO_NEEDS_AUTH: &str = "HELLO must be called with the client already authenticated, otherwise \
     the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the \
     RESP protocol version at the same time";

/// `PING [text]`
fn ping(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    match args.rest() {
        text @ ([] | [_]) if context.state.is_in_subscribed_mode() => {
            let text = text.first().cloned().unwrap_or_default();
            Ok(Reply::Array(vec![Reply::bulk("pong"), Reply::bulk(text)]))
        }
        [] => Ok(Reply::status("PONG")),
        [text] => Ok(Reply::bulk(text.clone())),
        _ => Err(CommandError::WrongArity(args.command())),
    }
}

/// `ECHO text`
fn echo(_: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    Ok(Reply::bulk(args.take()?.clone()))
}

/// `SELECT db`
fn select(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let db = args.take_database()?;
    if db != 0 && context.front.store.slot_leaders().is_some() {
        return Err(CommandError::new(oarlock_keyspace::OpError::NeedsOneGroup.to_string()));
    }
    context.state.db = db;
    Ok(Reply::ok())
}

/// `AUTH [user] password`
fn auth(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let default_user = DEFAULT_USER.as_bytes();
    match args.rest() {
        // A password for a default user that has none is an error, as in Redis. A gateway skips
        // this check, because its client may still be configured with the password that it used for
        // a node.
        [_] if context.front.role.shares_default_password()
            && context.front.users.get(default_user).is_some_and(|it| it.passwords().is_none()) =>
        {
            return Err(CommandError::new(NO_PASSWORD_SET));
        }
        [password] => authenticate(context, default_user, password)?,
        [user, password] => authenticate(context, user, password)?,
        _ => return Err(CommandError::Syntax),
    }
    Ok(Reply::ok())
}

/// After a wrong password the client stays the user that it was.
fn authenticate(context: &mut Context<'_>, user: &[u8], password: &[u8]) -> CommandResult<()> {
    let password = PasswordHash::of(password);
    let users = &context.front.users;
    let verdict = context.state.password_check.as_ref().and_then(|it| it.verdict_on(password));
    let login = match verdict {
        Some(true) => users.log_in_verified(user),
        Some(false) => None,
        None => users.log_in(user, Proof::Password(password)),
    };

    let Some(login) = login else {
        context.front.denials.record(Refusal::failed_login(user), context.state.client.line());
        let message = "invalid username-password pair or user is disabled.";
        return Err(CommandError::with_code("WRONGPASS", message));
    };
    context.state.set_login(Some(login));
    Ok(())
}

/// The user and the password among the `arguments` of `command`, if it is `AUTH` or `HELLO`.
pub(in crate::resp) fn credentials_in<'a>(
    command: &Command,
    arguments: &'a [Bytes],
) -> Option<(&'a [u8], &'a [u8])> {
    match (command.name, arguments) {
        ("auth", [_, password]) => Some((DEFAULT_USER.as_bytes(), password)),
        ("auth", [_, user, password]) => Some((user, password)),
        ("hello", [_, _, options @ ..]) => {
            let option =
                options.array_windows().find(|[name, _, _]| name.eq_ignore_ascii_case(b"AUTH"))?;
            Some((&option[1], &option[2]))
        }
        _ => None,
    }
}

/// `HELLO [version [AUTH user password] [SETNAME name]]`
fn hello(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let protocol = match args.take_optional() {
        Some(version) => parse_protocol(version)?,
        None => context.state.protocol,
    };

    let mut name = None;
    while let Some(option) = args.take_optional() {
        match option.to_ascii_uppercase().as_slice() {
            b"AUTH" if args.rest().len() >= 2 => authenticate(context, args.take()?, args.take()?)?,
            b"SETNAME" if !args.rest().is_empty() => name = Some(args.take()?),
            _ => {
                let option = String::from_utf8_lossy(option);
                return Err(CommandError::new(format!("Syntax error in HELLO option '{option}'")));
            }
        }
    }
    if !context.state.is_authenticated() {
        return Err(CommandError::with_code("NOAUTH", HELLO_NEEDS_AUTH));
    }

    if let Some(name) = name {
        set_name(context, name)?;
    }
    context.state.protocol = protocol;
    context.state.client.update(|details| details.protocol = protocol);
    let mut fields = vec![
        ("server", Reply::bulk("redis")),
        ("version", Reply::bulk(REDIS_VERSION)),
        ("proto", Reply::Integer(protocol.number())),
        ("id", Reply::integer(context.state.client.id)),
        ("mode", Reply::bulk(mode(&context.state.client))),
    ];
    match Role::of(context) {
        Role::Master => fields.push(("role", Reply::bulk("master"))),
        Role::Replica { .. } => fields.push(("role", Reply::bulk("replica"))),
        Role::Sentinel => {}
    }
    fields.push(("modules", Reply::Array(Vec::new())));
    Ok(Reply::map(fields))
}

fn parse_protocol(version: &[u8]) -> CommandResult<Protocol> {
    match parse_integer(version) {
        Some(2) => Ok(Protocol::Resp2),
        Some(3) => Ok(Protocol::Resp3),
        Some(_) => Err(CommandError::with_code("NOPROTO", "unsupported protocol version")),
        None => Err(CommandError::new("Protocol version is not an integer or out of range")),
    }
}

/// `RESET`
fn reset(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    *context.state = ClientState::new(Arc::clone(&context.state.client), context.front);
    context.state.client.update(|details| {
        details.name.clear();
        details.subscriptions = [0; 3];
        details.tracking = None;
        details.is_monitor = false;
        details.protocol = Protocol::Resp2;
    });
    Ok(Reply::status("RESET"))
}

/// `QUIT`
fn quit(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    context.state.is_closing = true;
    Ok(Reply::ok())
}
