//! The `ACL` subcommands that inspect users. The store executes those that change them.

pub(in crate::resp) mod setuser;

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use oarlock_keyspace::commands::{Flag, integer, quoted};
use oarlock_keyspace::users::{DEFAULT_USER, Selector, User};
use oarlock_keyspace::{Op, parse_integer};

use super::command::help;
use super::prelude::*;
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::admin_right::AdminRight;
use crate::resp::server_state::denials::Entry;

pub(super) static COMMANDS: &[Command] = &[
    Command {
        name: "acl",
        summary: "Tells and changes the users and their rights",
        arity: AtLeast(2),
        flags: &[],
        ..ACL
    },
    Command {
        name: "acl|help",
        summary: "Returns this text",
        flags: &[Loading, Stale],
        handler: Local(help),
        ..ACL
    },
    Command {
        name: "acl|whoami",
        summary: "Tells the user of this connection",
        flags: FOR_ALL,
        handler: Local(whoami),
        ..ACL
    },
    Command {
        name: "acl|cat",
        summary: "Lists the categories, or the commands of one",
        arity: AtLeast(2),
        flags: FOR_ALL,
        handler: Local(cat),
        ..ACL
    },
    Command {
        name: "acl|genpass",
        summary: "Makes a random password of 256 bits, or of as many as are given",
        arity: AtLeast(2),
        flags: FOR_ALL,
        handler: Local(genpass),
        ..ACL
    },
    Command {
        name: "acl|users",
        summary: "Lists the names of the users",
        handler: Local(users),
        ..ACL
    },
    Command {
        name: "acl|list",
        summary: "Lists the users with their rules",
        handler: Local(list),
        ..ACL
    },
    Command {
        name: "acl|getuser",
        summary: "Tells the rules of a user",
        arity: Exactly(3),
        handler: Local(getuser),
        ..ACL
    },
    Command {
        name: "acl|dryrun",
        summary: "Tells whether a user may run a command",
        since: "7.0.0",
        arity: AtLeast(4),
        handler: Local(dryrun),
        ..ACL
    },
    Command {
        name: "acl|log",
        summary: "Lists what this node has refused, or forgets it with RESET",
        arity: AtLeast(2),
        handler: Local(log),
        ..ACL
    },
    Command {
        name: "acl|save",
        summary: "Does nothing: every user is durable",
        handler: Local(|_, _| Ok(Reply::ok())),
        ..ACL
    },
    Command {
        name: "acl|load",
        summary: "Not supported",
        handler: Local(|_, _| {
            Err(CommandError::new(
                "the users are kept in the store, not in a file; use ACL SETUSER",
            ))
        }),
        ..ACL
    },
];

const ACL: Command = Command {
    since: "6.0.0",
    group: Group::Server,
    arity: Exactly(2),
    flags: &[Admin, NoScript, Loading, Stale],
    ..DEFAULTS
};

const FOR_ALL: &[Flag] = &[NoScript, Loading, Stale];

const PASSWORD_BITS_DEFAULT: usize = 256;
const PASSWORD_BITS_MAX: usize = 4096;
const LOG_ENTRIES_DEFAULT: usize = 10;

/// Whether the reply to `command` shows ACL users. The current ACL must then be read from the
/// leader first.
pub(in crate::resp) fn shows_users(command: &Command) -> bool {
    matches!(command.name, "acl|users" | "acl|list" | "acl|getuser" | "acl|dryrun")
}

pub(in crate::resp) fn changes_users(command: &Command) -> bool {
    matches!(command.name, "acl|setuser" | "acl|deluser")
}

/// Whether `op` is the operation of a command that [changes users](changes_users).
pub(in crate::resp) fn is_change_of_users(op: &Op) -> bool {
    let Some([name, subcommand, ..]) = op.words() else { return false };
    name.eq_ignore_ascii_case(b"acl")
        && (subcommand.eq_ignore_ascii_case(b"setuser")
            || subcommand.eq_ignore_ascii_case(b"deluser"))
}

/// `ACL WHOAMI`
fn whoami(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Ok(context.state.login.as_ref().map_or(Reply::Null, |login| Reply::bulk(login.user.name())))
}

/// `ACL CAT [category]`
fn cat(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let name_of = |category: &Category| category.name().trim_start_matches('@');
    let Some(wanted) = args.take_optional() else {
        return Ok(Reply::Array(Category::ALL.iter().map(name_of).map(Reply::bulk).collect()));
    };
    args.finish()?;

    let found = Category::ALL.iter().find(|it| name_of(it).as_bytes().eq_ignore_ascii_case(wanted));
    let category = *found
        .ok_or_else(|| CommandError::new(format!("Unknown category '{}'", quoted(wanted))))?;
    let commands =
        context.commands.rows().iter().filter(|row| row.is_in(category)).map(|row| row.name);
    let permissions =
        AdminRight::ALL.into_iter().filter(|it| it.row().is_in(category)).map(AdminRight::name);
    Ok(Reply::Array(commands.chain(permissions).map(Reply::bulk).collect()))
}

/// `ACL GENPASS [bits]`
fn genpass(_: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let given =
        args.take_optional().map(|bits| parse_integer(bits).and_then(|it| it.try_into().ok()));
    args.finish()?;
    let Some(bits @ 1..=PASSWORD_BITS_MAX) = given.unwrap_or(Some(PASSWORD_BITS_DEFAULT)) else {
        return Err(CommandError::new(format!(
            "ACL GENPASS argument must be the number of bits for the output password, a positive \
             number up to {PASSWORD_BITS_MAX}"
        )));
    };

    let mut random = vec![0; bits.div_ceil(4)];
    getrandom::fill(&mut random)
        .map_err(|error| CommandError::new(format!("no random numbers: {error}")))?;
    Ok(Reply::bulk(
        random.iter().map(|byte| b"0123456789abcdef"[usize::from(byte % 16)]).collect::<Vec<_>>(),
    ))
}

/// `ACL USERS`
fn users(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Ok(Reply::Array(all_users(context.front).iter().map(|user| Reply::bulk(user.name())).collect()))
}

/// `ACL LIST`
fn list(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    let line = |user: &Arc<User>| Reply::bulk(format!("user {} {user}", user.name()));
    Ok(Reply::Array(all_users(context.front).iter().map(line).collect()))
}

/// The users in the order of their names, with the default user as this node has it.
fn all_users(front: &FrontEnd) -> Vec<Arc<User>> {
    let stored = front.users.stored();
    let others = stored.iter().filter(|user| user.name() != DEFAULT_USER).cloned();
    let mut users: Vec<_> = others.chain(front.users.get(DEFAULT_USER.as_bytes())).collect();
    users.sort_by(|left, right| left.name().cmp(right.name()));
    users
}

/// `ACL GETUSER name`
fn getuser(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let Some(user) = context.front.users.get(args.take()?) else { return Ok(Reply::Null) };
    let state = if user.is_on() { "on" } else { "off" };
    let flags = [state].into_iter().chain(user.passwords().is_none().then_some("nopass"));
    let passwords = user.passwords().unwrap_or_default().iter().map(ToString::to_string);
    let (first, others) = user.selectors().split_first().expect("a user has a selector");

    let mut fields = vec![
        ("flags", Reply::Set(flags.map(Reply::bulk).collect())),
        ("passwords", Reply::Array(passwords.map(Reply::bulk).collect())),
    ];
    fields.extend(describe(first));
    fields.push(("selectors", Reply::Array(others.iter().map(describe).map(Reply::map).collect())));
    Ok(Reply::map(fields))
}

fn describe(selector: &Selector) -> [(&'static str, Reply); 3] {
    [
        ("commands", Reply::bulk(selector.command_rules())),
        ("keys", Reply::bulk(selector.key_rules())),
        ("channels", Reply::bulk(selector.channel_rules())),
    ]
}

/// `ACL DRYRUN name command [argument …]`
fn dryrun(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let not_found = |what, name| CommandError::new(format!("{what} '{}' not found", quoted(name)));
    let name = args.take()?;
    let user = context.front.users.get(name).ok_or_else(|| not_found("User", name))?;

    let arguments = args.rest();
    let command =
        context.commands.resolve(arguments).map_err(|_| not_found("Command", &arguments[0]))?;
    if !command.accepts(arguments.len()) {
        return Err(CommandError::WrongArity(command.name));
    }
    Ok(match user.check(command, arguments) {
        Ok(()) => Reply::ok(),
        Err(denial) => Reply::bulk(denial.describe(&user)),
    })
}

/// `ACL LOG [count | RESET]`
fn log(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let count = match args.rest() {
        [] => LOG_ENTRIES_DEFAULT,
        [word] if word.eq_ignore_ascii_case(b"RESET") => {
            context.front.denials.clear();
            return Ok(Reply::ok());
        }
        [count] => integer(count)?.try_into().unwrap_or(0),
        _ => return Err(CommandError::Syntax),
    };
    Ok(Reply::Array(context.front.denials.newest(count).into_iter().map(describe_entry).collect()))
}

fn describe_entry(Entry { refusal, id, count, client, first_at, last_at }: Entry) -> Reply {
    let millis = |at: SystemTime| {
        Reply::integer(at.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis())
    };
    let age = last_at.elapsed().unwrap_or_default();
    Reply::map([
        ("count", Reply::integer(count)),
        ("reason", Reply::bulk(refusal.reason)),
        ("context", Reply::bulk(if refusal.is_in_transaction { "multi" } else { "toplevel" })),
        ("object", Reply::bulk(refusal.object)),
        ("username", Reply::bulk(refusal.user)),
        ("age-seconds", Reply::Double(format!("{:.3}", age.as_secs_f64()))),
        ("client-info", Reply::bulk(client)),
        ("entry-id", Reply::integer(id)),
        ("timestamp-created", millis(first_at)),
        ("timestamp-last-updated", millis(last_at)),
    ])
}
