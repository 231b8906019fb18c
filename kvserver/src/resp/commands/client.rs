//! `CLIENT`: how clients describe themselves, and how an operator lists and disconnects them.

use std::collections::BTreeSet;
use std::task::Wake;
use std::time::Duration;

use oarlock_keyspace::commands::integer;
use oarlock_keyspace::{Bytes, parse_integer};

use super::command::help;
use super::context::Mute;
use super::prelude::*;
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::clients::{Blocking, Client};
use crate::resp::server_state::drops::DropReason;

pub(super) static COMMANDS: &[Command] = &[
    Command {
        name: "client",
        summary: "Commands about connections",
        since: "2.4.0",
        group: Group::Connection,
        arity: AtLeast(2),
        ..DEFAULTS
    },
    Command {
        name: "client|help",
        summary: "Returns this text",
        since: "5.0.0",
        group: Group::Connection,
        arity: Exactly(2),
        flags: &[Loading, Stale],
        handler: Local(help),
        ..DEFAULTS
    },
    Command {
        name: "client|id",
        summary: "Returns the number of this connection",
        since: "5.0.0",
        group: Group::Connection,
        arity: Exactly(2),
        flags: &[NoScript, Loading, Stale],
        handler: Local(id),
        ..DEFAULTS
    },
    Command {
        name: "client|getname",
        summary: "Returns the name of this connection",
        since: "2.6.9",
        group: Group::Connection,
        arity: Exactly(2),
        flags: &[NoScript, Loading, Stale],
        handler: Local(getname),
        ..DEFAULTS
    },
    Command {
        name: "client|setname",
        summary: "Names this connection",
        since: "2.6.9",
        group: Group::Connection,
        arity: Exactly(3),
        flags: &[NoScript, Loading, Stale],
        handler: Local(setname),
        ..DEFAULTS
    },
    Command {
        name: "client|setinfo",
        summary: "Notes the client library: LIB-NAME or LIB-VER",
        since: "7.2.0",
        group: Group::Connection,
        arity: Exactly(4),
        flags: &[NoScript, Loading, Stale],
        handler: Local(setinfo),
        ..DEFAULTS
    },
    Command {
        name: "client|reply",
        summary: "Chooses which replies this connection gets: ON, OFF or SKIP",
        since: "3.2.0",
        group: Group::Connection,
        arity: Exactly(3),
        flags: &[NoScript, Loading, Stale],
        handler: Local(reply),
        ..DEFAULTS
    },
    Command {
        name: "client|info",
        summary: "Describes this connection",
        since: "6.2.0",
        group: Group::Connection,
        arity: Exactly(2),
        flags: &[NoScript, Loading, Stale],
        handler: Local(info),
        ..DEFAULTS
    },
    Command {
        name: "client|list",
        summary: "Describes all connections, or those of a TYPE or with an ID",
        since: "2.4.0",
        group: Group::Connection,
        arity: AtLeast(2),
        flags: &[Admin, NoScript, Loading, Stale],
        handler: Local(list),
        ..DEFAULTS
    },
    Command {
        name: "client|kill",
        summary: "Disconnects clients by address, ID, ADDR, LADDR, TYPE, USER or MAXAGE",
        since: "2.4.0",
        group: Group::Connection,
        arity: AtLeast(3),
        flags: &[Admin, NoScript, Loading, Stale],
        handler: Local(kill),
        ..DEFAULTS
    },
    Command {
        name: "client|unblock",
        summary: "Ends the wait of a client of this node, with TIMEOUT or ERROR",
        since: "5.0.0",
        group: Group::Connection,
        arity: AtLeast(3),
        flags: &[Admin, NoScript, Loading, Stale],
        handler: Local(unblock),
        ..DEFAULTS
    },
    Command {
        name: "client|no-evict",
        summary: "Accepts ON or OFF, without effect",
        since: "7.0.0",
        group: Group::Connection,
        arity: Exactly(3),
        flags: &[Admin, NoScript, Loading, Stale],
        handler: Local(accept_on_or_off),
        ..DEFAULTS
    },
    Command {
        name: "client|no-touch",
        summary: "Accepts ON or OFF, without effect",
        since: "7.2.0",
        group: Group::Connection,
        arity: Exactly(3),
        flags: &[NoScript, Loading, Stale],
        handler: Local(accept_on_or_off),
        ..DEFAULTS
    },
    Command {
        name: "client|maint_notifications",
        summary: "Accepted; there is no maintenance to notify of",
        since: "8.4.0",
        group: Group::Connection,
        arity: AtLeast(3),
        flags: &[NoScript, Loading, Stale],
        handler: Local(|_, _| Ok(Reply::ok())),
        ..DEFAULTS
    },
];

/// The longest name of a client or of its library, in bytes.
const NAME_BYTES_MAX: usize = 256;

/// `CLIENT ID`
fn id(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Ok(Reply::integer(context.state.client.id))
}

/// `CLIENT GETNAME`
fn getname(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    let name = context.state.client.details().name;
    Ok(if name.is_empty() { Reply::Null } else { Reply::bulk(name) })
}

/// `CLIENT SETNAME name`
fn setname(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    set_name(context, args.take()?)?;
    Ok(Reply::ok())
}

/// Names the connection in the client list.
pub(super) fn set_name(context: &mut Context<'_>, name: &[u8]) -> CommandResult<()> {
    let name = parse_name(name, "Client names")?;
    context.state.client.update(|details| details.name = name);
    Ok(())
}

/// `CLIENT SETINFO LIB-NAME | LIB-VER value`
fn setinfo(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let attribute = args.take()?;
    let value = args.take()?;
    let client = &context.state.client;
    match attribute.to_ascii_uppercase().as_slice() {
        b"LIB-NAME" => {
            let name = parse_name(value, "lib-name")?;
            client.update(|details| details.lib_name = name);
        }
        b"LIB-VER" => {
            let version = parse_name(value, "lib-ver")?;
            client.update(|details| details.lib_ver = version);
        }
        _ => {
            let attribute = String::from_utf8_lossy(attribute);
            return Err(CommandError::new(format!("Unrecognized option '{attribute}'")));
        }
    }
    Ok(Reply::ok())
}

/// Checks a name for `CLIENT LIST`, which separates its fields by spaces and its clients by lines.
fn parse_name(name: &[u8], subject: &str) -> CommandResult<String> {
    if name.len() > NAME_BYTES_MAX {
        return Err(CommandError::new(format!("{subject} cannot exceed {NAME_BYTES_MAX} bytes")));
    }
    if !name.iter().all(u8::is_ascii_graphic) {
        let message = format!("{subject} cannot contain spaces, newlines or special characters.");
        return Err(CommandError::new(message));
    }
    Ok(String::from_utf8_lossy(name).into_owned())
}

/// `CLIENT REPLY ON | OFF | SKIP`
fn reply(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    context.state.mute = match args.take_keyword().as_deref() {
        Some(b"ON") => Mute::No,
        Some(b"OFF") => Mute::Always,
        Some(b"SKIP") if context.state.mute == Mute::Always => Mute::Always,
        Some(b"SKIP") => Mute::ThisAndNext,
        _ => return Err(CommandError::Syntax),
    };
    Ok(Reply::ok())
}

/// `CLIENT NO-EVICT | NO-TOUCH ON | OFF`. Neither setting has an effect here.
fn accept_on_or_off(_: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    match args.take_keyword().as_deref() {
        Some(b"ON" | b"OFF") => Ok(Reply::ok()),
        _ => Err(CommandError::Syntax),
    }
}

/// `CLIENT INFO`
fn info(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Ok(Reply::text(context.state.client.line() + "\n"))
}

/// `CLIENT LIST [TYPE type | ID id [id …]]`
fn list(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let mut clients = context.front.clients.all();
    match (args.take_keyword().as_deref(), args.rest()) {
        (None, _) => {}
        (Some(b"TYPE"), [client_type]) => {
            let client_type = ClientType::parse(client_type)?;
            clients.retain(|client| ClientType::of(client) == client_type);
        }
        (Some(b"ID"), ids @ [_, ..]) => {
            let ids: Option<BTreeSet<i64>> = ids.iter().map(|id| parse_integer(id)).collect();
            let ids = ids.ok_or_else(|| CommandError::new("Invalid client ID"))?;
            clients.retain(|client| i64::try_from(client.id).is_ok_and(|id| ids.contains(&id)));
        }
        _ => return Err(CommandError::Syntax),
    }
    Ok(Reply::text(clients.iter().map(|client| client.line() + "\n").collect()))
}

/// The types of clients that Redis has.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ClientType {
    Normal,
    Subscriber,
    /// Another server, which is never a client here.
    Peer,
}

impl ClientType {
    fn of(client: &Client) -> Self {
        if client.details().is_subscriber() { Self::Subscriber } else { Self::Normal }
    }

    fn parse(name: &[u8]) -> CommandResult<Self> {
        match name.to_ascii_lowercase().as_slice() {
            b"normal" => Ok(Self::Normal),
            b"pubsub" => Ok(Self::Subscriber),
            b"master" | b"slave" | b"replica" => Ok(Self::Peer),
            _ => {
                let name = String::from_utf8_lossy(name);
                Err(CommandError::new(format!("Unknown client type '{name}'")))
            }
        }
    }
}

/// `CLIENT UNBLOCK id [TIMEOUT | ERROR]`
fn unblock(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let id = args.take()?;
    let is_error = match args.take_keyword().as_deref() {
        None | Some(b"TIMEOUT") => false,
        Some(b"ERROR") => true,
        Some(_) => {
            return Err(CommandError::new("CLIENT UNBLOCK reason should be TIMEOUT or ERROR"));
        }
    };
    args.finish()?;
    let id = u64::try_from(integer(id)?).ok();
    let Some(client) = id.and_then(|id| context.front.clients.get(id)) else {
        return Ok(Reply::integer(false));
    };

    let mut was_blocked = false;
    client.update(|details| {
        was_blocked = details.blocking == Blocking::Yes;
        if was_blocked {
            details.blocking = Blocking::Unblocked { is_error };
        }
    });
    client.wake();
    Ok(Reply::integer(was_blocked))
}

/// `CLIENT KILL address`, or `CLIENT KILL option value [option value …]`
fn kill(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let mut clients = context.front.clients.all();
    if let [address] = args.rest() {
        let client = clients.iter().find(|client| client.addr.as_bytes() == &**address);
        disconnect(context, client.ok_or_else(|| CommandError::new("No such client"))?);
        return Ok(Reply::ok());
    }

    let filter = KillFilter::parse(context.front, args)?;
    let own_id = context.state.client.id;
    clients
        .retain(|client| filter.matches(client) && !(filter.skips_caller && client.id == own_id));
    for client in &clients {
        disconnect(context, client);
    }
    Ok(Reply::integer(clients.len()))
}

fn disconnect(context: &mut Context<'_>, client: &Client) {
    if client.id == context.state.client.id {
        context.state.is_closing = true;
    } else {
        let why = format_args!("the client {} gave CLIENT KILL", context.state.client.addr);
        context.front.stats.drops.record(DropReason::Killed, &client.addr, why);
        client.disconnect();
    }
}

/// The options of `CLIENT KILL`.
struct KillFilter<'a> {
    /// A client is disconnected if it meets all of these.
    conditions: Vec<KillCondition<'a>>,
    skips_caller: bool,
}

enum KillCondition<'a> {
    Id(u64),
    Address(&'a Bytes),
    LocalAddress(&'a Bytes),
    Type(ClientType),
    AgeAtLeast(Duration),
    User(&'a Bytes),
}

impl<'a> KillFilter<'a> {
    fn parse(front: &FrontEnd, mut args: Args<'a>) -> CommandResult<Self> {
        let mut conditions = Vec::new();
        let mut skips_caller = true;
        while let Some(option) = args.take_keyword() {
            let value = args.take()?;
            match option.as_slice() {
                b"ID" => conditions.push(KillCondition::Id(positive(value, "client-id")?)),
                b"ADDR" => conditions.push(KillCondition::Address(value)),
                b"LADDR" => conditions.push(KillCondition::LocalAddress(value)),
                b"TYPE" => conditions.push(KillCondition::Type(ClientType::parse(value)?)),
                b"MAXAGE" if parse_integer(value).is_none() => {
                    return Err(CommandError::new("maxage is not an integer or out of range"));
                }
                b"MAXAGE" => {
                    let age = Duration::from_secs(positive(value, "maxage")?);
                    conditions.push(KillCondition::AgeAtLeast(age));
                }
                b"USER" if front.users.get(value).is_some() => {
                    conditions.push(KillCondition::User(value));
                }
                b"USER" => {
                    let user = String::from_utf8_lossy(value);
                    return Err(CommandError::new(format!("No such user '{user}'")));
                }
                b"SKIPME" if value.eq_ignore_ascii_case(b"yes") => skips_caller = true,
                b"SKIPME" if value.eq_ignore_ascii_case(b"no") => skips_caller = false,
                _ => return Err(CommandError::Syntax),
            }
        }
        Ok(Self { conditions, skips_caller })
    }

    fn matches(&self, client: &Client) -> bool {
        self.conditions.iter().all(|condition| match *condition {
            KillCondition::Id(id) => client.id == id,
            KillCondition::Address(address) => client.addr.as_bytes() == &**address,
            KillCondition::LocalAddress(address) => client.local_addr.as_bytes() == &**address,
            KillCondition::Type(client_type) => ClientType::of(client) == client_type,
            KillCondition::AgeAtLeast(age) => client.connected.elapsed() >= age,
            KillCondition::User(name) => client.details().user.as_bytes() == &**name,
        })
    }
}

fn positive(argument: &[u8], name: &str) -> CommandResult<u64> {
    match parse_integer(argument) {
        Some(number @ 1..) => Ok(number.unsigned_abs()),
        _ => Err(CommandError::new(format!("{name} should be greater than 0"))),
    }
}
