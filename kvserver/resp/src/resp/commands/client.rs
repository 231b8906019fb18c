//! `CLIENT`: how clients describe themselves, and how an operator lists, pauses and disconnects those of all nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use oarlock_keyspace::commands::integer;
use oarlock_keyspace::parse_integer;

use super::command::help;
use super::context::Handler::ClusterQuery;
use super::context::{Mute, QuestionOf};
use super::prelude::*;
use crate::mistake::NodeMistake;
use crate::resp::libraries::Need;
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::awaited::PeerCall;
use crate::resp::server_state::clients::Client;
use crate::resp::server_state::kills;
use crate::resp::server_state::question::{Action, Condition, Question, meets_all};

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
        handler: ClusterQuery(list_question, list),
        ..DEFAULTS
    },
    Command {
        name: "client|kill",
        summary: "Disconnects clients by address, ID, ADDR, LADDR, TYPE, USER or MAXAGE",
        since: "2.4.0",
        group: Group::Connection,
        arity: AtLeast(3),
        flags: &[Admin, NoScript, Loading, Stale],
        handler: ClusterQuery(kill_question, kill),
        ..DEFAULTS
    },
    Command {
        name: "client|unblock",
        summary: "Ends the wait of a client, with TIMEOUT or ERROR",
        since: "5.0.0",
        group: Group::Connection,
        arity: AtLeast(3),
        flags: &[Admin, NoScript, Loading, Stale],
        handler: ClusterQuery(unblock_question, unblock),
        ..DEFAULTS
    },
    Command {
        name: "client|pause",
        summary: "Lets the clients of all nodes wait for some milliseconds: ALL, or those that WRITE",
        since: "3.0.0",
        group: Group::Connection,
        arity: AtLeast(3),
        flags: &[Admin, NoScript, Loading, Stale],
        handler: ClusterQuery(pause_question, pause),
        ..DEFAULTS
    },
    Command {
        name: "client|unpause",
        summary: "Ends the pause",
        since: "6.2.0",
        group: Group::Connection,
        arity: Exactly(2),
        flags: &[Admin, NoScript, Loading, Stale],
        handler: ClusterQuery(unpause_question, unpause),
        ..DEFAULTS
    },
    Command {
        name: "client|no-evict",
        summary: "Accepts ON or OFF, without effect",
        since: "7.0.0",
        group: Group::Connection,
        arity: Exactly(3),
        flags: &[Admin, NoScript, Loading, Stale],
        handler: Local(|_, args| take_on_or_off(args).map(|_| Reply::ok())),
        ..DEFAULTS
    },
    Command {
        name: "client|no-touch",
        summary: "With ON, the connection's reads protect no key from eviction",
        since: "7.2.0",
        group: Group::Connection,
        arity: Exactly(3),
        flags: &[NoScript, Loading, Stale],
        handler: Local(no_touch),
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
            context.state.resends_at_switch = client.needs(Need::WritesWithheldAtSwitch);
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

/// `CLIENT NO-TOUCH ON | OFF`
fn no_touch(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    context.state.touches_no_keys = take_on_or_off(args)?;
    Ok(Reply::ok())
}

fn take_on_or_off(mut args: Args<'_>) -> CommandResult<bool> {
    match args.take_keyword().as_deref() {
        Some(b"ON") => Ok(true),
        Some(b"OFF") => Ok(false),
        _ => Err(CommandError::Syntax),
    }
}

/// `CLIENT INFO`
fn info(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Ok(Reply::text(context.state.client.line() + "\n"))
}

/// `CLIENT LIST [TYPE type | ID id [id …]]`
fn list(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let lines = context.ask_all(list_question, args)?.items;
    Ok(Reply::text(lines.iter().map(|line| String::from_utf8_lossy(line) + "\n").collect()))
}

fn list_question(_: &FrontEnd, _: &Client, mut args: Args<'_>) -> CommandResult<Question> {
    let conditions = match (args.take_keyword().as_deref(), args.rest()) {
        (None, _) => Vec::new(),
        (Some(b"TYPE"), [client_type]) => vec![type_condition(client_type)?],
        (Some(b"ID"), ids @ [_, ..]) => {
            let ids: Option<Vec<i64>> = ids.iter().map(|id| parse_integer(id)).collect();
            vec![with_ids(&ids.ok_or_else(|| CommandError::new("Invalid client ID"))?)]
        }
        _ => return Err(CommandError::Syntax),
    };
    Ok(Question::Clients(conditions, Action::Describe))
}

fn with_ids(ids: &[i64]) -> Condition {
    Condition::IdIn(ids.iter().filter_map(|id| u64::try_from(*id).ok()).collect())
}

/// The condition for one of the types of clients that Redis has.
fn type_condition(name: &[u8]) -> CommandResult<Condition> {
    match name.to_ascii_lowercase().as_slice() {
        b"normal" => Ok(Condition::IsSubscriber(false)),
        b"pubsub" => Ok(Condition::IsSubscriber(true)),
        // Another server is never a client here.
        b"master" | b"slave" | b"replica" => Ok(Condition::IdIn(BTreeSet::new())),
        _ => {
            let name = String::from_utf8_lossy(name);
            Err(CommandError::new(format!("Unknown client type '{name}'")))
        }
    }
}

/// `CLIENT UNBLOCK id [TIMEOUT | ERROR]`
fn unblock(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    Ok(Reply::integer(context.ask_all(unblock_question, args)?.count > 0))
}

fn unblock_question(_: &FrontEnd, _: &Client, mut args: Args<'_>) -> CommandResult<Question> {
    let id = args.take()?;
    let is_error = match args.take_keyword().as_deref() {
        None | Some(b"TIMEOUT") => false,
        Some(b"ERROR") => true,
        Some(_) => {
            return Err(CommandError::new("CLIENT UNBLOCK reason should be TIMEOUT or ERROR"));
        }
    };
    args.finish()?;
    let conditions = vec![with_ids(&[integer(id)?]), Condition::IsBlocked];
    Ok(Question::Clients(conditions, Action::Unblock { is_error }))
}

/// `CLIENT PAUSE milliseconds [WRITE | ALL]`
fn pause(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    tell_all_nodes(context, pause_question, args)
}

/// Fails unless each node confirms that the question has had its effect.
fn tell_all_nodes(context: &Context<'_>, ask: QuestionOf, args: Args<'_>) -> CommandResult {
    let confirmed = context.ask_all(ask, args)?.count;
    let nodes = 1 + context.front.other_node_count();
    if confirmed < nodes {
        return Err(CommandError::new(format!(
            "only {confirmed} of {nodes} nodes have confirmed this command; it holds at those, so give it at \
             each other node that runs"
        )));
    }
    Ok(Reply::ok())
}

fn pause_question(_: &FrontEnd, _: &Client, mut args: Args<'_>) -> CommandResult<Question> {
    let millis = args.take()?;
    let holds_reads = match args.take_keyword().as_deref() {
        None | Some(b"ALL") => true,
        Some(b"WRITE") => false,
        Some(_) => return Err(CommandError::new("CLIENT PAUSE mode must be WRITE or ALL")),
    };
    args.finish()?;
    Ok(Question::Pause { time: parse_timeout(millis)?, holds_reads })
}

/// `CLIENT UNPAUSE`
fn unpause(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    tell_all_nodes(context, unpause_question, args)
}

fn unpause_question(_: &FrontEnd, _: &Client, _: Args<'_>) -> CommandResult<Question> {
    Ok(Question::Unpause)
}

/// `CLIENT KILL address`, or `CLIENT KILL option value [option value …]`
fn kill(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let filter = KillFilter::parse(context.front, args.clone())?;
    let kills_caller = !filter.skips_caller && meets_all(&context.state.client, &filter.conditions);
    let count = context.ask_all(kill_question, args.clone())?.count + usize::from(kills_caller);
    context.state.is_closing |= kills_caller;
    if count > 0 && !NodeMistake::AnswersKillAtOnce.is_made() {
        await_kills(context);
    }

    match (args.rest(), count) {
        ([_], 0) => Err(CommandError::new("No such client")),
        ([_], _) => Ok(Reply::ok()),
        _ => Ok(Reply::integer(count)),
    }
}

/// Lets the reply wait until the killed clients of all nodes have no request in flight.
fn await_kills(Context { front, state, .. }: &mut Context<'_>) {
    let waker = Waker::from(Arc::clone(&state.client));
    let hold = kills::hold(move || waker.wake());
    state.awaited_kills = Some(Arc::downgrade(&hold));

    if state.cluster_query.as_ref().is_some_and(|cluster_query| cluster_query.has_found_any()) {
        front.awaited.send(PeerCall::AwaitKills(Arc::clone(&hold)));
    }
    front.kills.await_all(hold);
}

/// Builds the query that makes each node disconnect the matching clients. The query excludes the
/// caller, whose connection is closed separately.
fn kill_question(front: &FrontEnd, caller: &Client, args: Args<'_>) -> CommandResult<Question> {
    let mut conditions = KillFilter::parse(front, args)?.conditions;
    conditions.push(Condition::IdIsNot(caller.id));
    Ok(Question::Clients(conditions, Action::Kill { by: caller.addr.clone() }))
}

/// The arguments of `CLIENT KILL`.
struct KillFilter {
    /// A client is disconnected if it meets all of these.
    conditions: Vec<Condition>,
    skips_caller: bool,
}

impl KillFilter {
    fn parse(front: &FrontEnd, mut args: Args<'_>) -> CommandResult<Self> {
        if let [address] = args.rest() {
            let conditions = vec![Condition::Address(address.clone())];
            return Ok(Self { conditions, skips_caller: false });
        }

        let mut conditions = Vec::new();
        let mut skips_caller = true;
        while let Some(option) = args.take_keyword() {
            let value = args.take()?;
            match option.as_slice() {
                b"ID" => conditions.push(Condition::IdIn([positive(value, "client-id")?].into())),
                b"ADDR" => conditions.push(Condition::Address(value.clone())),
                b"LADDR" => conditions.push(Condition::LocalAddress(value.clone())),
                b"TYPE" => conditions.push(type_condition(value)?),
                b"MAXAGE" if parse_integer(value).is_none() => {
                    return Err(CommandError::new("maxage is not an integer or out of range"));
                }
                b"MAXAGE" => {
                    conditions.push(Condition::AgeAtLeast { seconds: positive(value, "maxage")? });
                }
                b"USER" if front.users.get(value).is_some() => {
                    conditions.push(Condition::User(value.clone()));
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
}

fn positive(argument: &[u8], name: &str) -> CommandResult<u64> {
    match parse_integer(argument) {
        Some(number @ 1..) => Ok(number.unsigned_abs()),
        _ => Err(CommandError::new(format!("{name} should be greater than 0"))),
    }
}

pub(super) fn parse_timeout(millis: &[u8]) -> CommandResult<Duration> {
    match parse_integer(millis) {
        None => Err(CommandError::new("timeout is not an integer or out of range")),
        Some(..0) => Err(CommandError::new("timeout is negative")),
        Some(millis) => Ok(Duration::from_millis(millis.unsigned_abs())),
    }
}
