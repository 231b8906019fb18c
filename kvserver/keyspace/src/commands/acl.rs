//! The subcommands of `ACL` that run in the state machine: `SETUSER` and `DELUSER`, which change the users, and
//! `SINCE`, with which a node updates its local copy of the users. The front end handles all other subcommands itself.

use crate::commands::error::quoted;
use crate::commands::prelude::*;
use crate::operation::Protocol;
use crate::users::password::PasswordHash;
use crate::users::rule::{Rule, is_word, join_selectors};
use crate::users::user::{DEFAULT_USER, RESCUE_USER, USER_BYTES_MAX, USERS_BYTES_MAX, User, Users};

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "acl",
        summary: "Tells and changes the users and their rights",
        arity: AtLeast(2),
        flags: &[],
        routing: Routing::ByKeys,
        ..ACL
    },
    DataCommand {
        summary: "Makes or changes a user of the whole cluster",
        arity: AtLeast(3),
        // No password may reach the log.
        to_operation: Some(with_hashes),
        handler: setuser,
        ..SETUSER
    },
    DataCommand {
        name: "acl|deluser",
        summary: "Deletes users, and ends their connections at all nodes",
        arity: AtLeast(3),
        handler: deluser,
        ..ACL
    },
    DataCommand {
        name: "acl|since",
        summary: "Returns all users, if the settings have had more than this many changes",
        since: "0.2.0",
        arity: Exactly(3),
        flags: &[Admin, NoScript, Loading, Stale],
        reply_size: ReplySize::Value,
        handler: since,
        ..ACL
    },
];

const ACL: DataCommand = DataCommand {
    since: "6.0.0",
    level: Level::TWO,
    group: Group::Server,
    flags: &[Admin, NoScript, Loading, Stale, MayReplicate],
    routing: Routing::Settings,
    ..DEFAULTS
};

const SETUSER: DataCommand = DataCommand { name: "acl|setuser", ..ACL };

const NAME_BYTES_MAX: usize = 256;

/// The maximum total size of the ACL rules in one `ACL SETUSER` command. It is limited because the time to apply the
/// rules is quadratic in their size.
const RULES_BYTES_MAX: usize = 2 * USER_BYTES_MAX;

/// Builds the operation that the front end sends for `ACL SETUSER`. Each password is replaced with its hash, so that no
/// password is written to the Raft log.
///
/// Invalid rules are also rejected here, before they reach the log. An invalid rule may be a password whose `>` prefix
/// was mistyped.
fn with_hashes(arguments: &mut [Bytes]) -> CommandResult<Option<Op>> {
    let mut words = arguments.to_vec();
    for word in words.iter_mut().skip(3) {
        let rule = match word.split_first() {
            Some((b'>', password)) => format!("#{}", PasswordHash::of(password)),
            Some((b'<', password)) => format!("!{}", PasswordHash::of(password)),
            _ => continue,
        };
        *word = rule.as_str().into();
    }

    parse_name(&words[2])?;
    parse_rules(&words[3..]).map_err(|error| unclosed_selector(&words[3..]).unwrap_or(error))?;
    Ok(Some(Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words }))
}

/// Returns an error if `words` open an ACL selector with `(` but never close it. Redis reports this error before any
/// other error in the rules.
fn unclosed_selector(words: &[Bytes]) -> Option<CommandError> {
    let after_last_end = words.rsplit(|word| word.ends_with(b")")).next()?;
    let start = quoted(after_last_end.iter().find(|word| word.starts_with(b"("))?);
    Some(CommandError::new(format!("Unmatched parenthesis in acl selector starting at '{start}'.")))
}

/// `ACL SETUSER name [rule …]`
fn setuser(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let name = parse_name(args.take()?)?;
    let settings = context.data.keyspace().settings();
    let mut user = match settings.users().get(name.as_bytes()) {
        Some(user) => User::clone(user),
        None if name == DEFAULT_USER => User::with_all_rights(name),
        None => User::new(name, settings.changes() + 1),
    };
    for (text, rule) in parse_rules(args.rest())? {
        user.apply(rule).map_err(|why| bad_rule(text.as_bytes(), why))?;
    }
    if user.record().len() > USER_BYTES_MAX {
        return Err(too_many_rules());
    }

    let mut users = settings.users().clone();
    users.insert(user);
    if users.bytes() > USERS_BYTES_MAX {
        return Err(CommandError::new(format!(
            "the rules of all users would exceed {USERS_BYTES_MAX} bytes; delete a user with ACL DELUSER"
        )));
    }
    replace_users(context, users).map(|()| Reply::ok())
}

/// `ACL DELUSER name [name …]`
fn deluser(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let names = args.rest().iter().filter_map(|name| str::from_utf8(name).ok());
    if names.clone().any(|name| name == DEFAULT_USER) {
        return Err(CommandError::new("The 'default' user cannot be removed"));
    }

    let mut users = context.data.keyspace().settings().users().clone();
    let deleted = names.filter(|name| users.remove(name)).count();
    if deleted > 0 {
        replace_users(context, users)?;
    }
    Ok(Reply::integer(deleted))
}

/// `ACL SINCE changes`. The caller passes the value of the settings' change counter that it last saw.
///
/// If the counter has not grown since then, the reply is null. Otherwise the reply is an array of the current counter,
/// followed by one record for each user.
fn since(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let known = args.take_integer()?.unsigned_abs();
    let settings = context.data.keyspace().settings();
    if settings.changes() <= known {
        return Ok(Reply::Null);
    }

    let records: Vec<String> = settings.users().clone().into();
    let words = [settings.changes().to_string()].into_iter().chain(records);
    Ok(Reply::Array(words.map(Reply::bulk).collect()))
}

/// Stores the new `users`. Fails if no user would be left who can log in and run `ACL SETUSER`.
///
/// That check prevents a permanent lockout: the users are as durable as the data, so a restart would not undo the
/// change.
fn replace_users(context: &mut Context<'_>, users: Users) -> CommandResult<()> {
    context.data.budget.charge(Work::BeginScan { pattern_len: users.bytes() })?;
    let can_change_users = |user: &User| {
        user.is_on() && user.passwords() != Some(&[]) && user.check(&SETUSER, &[]).is_ok()
    };
    if users.get(DEFAULT_USER.as_bytes()).is_some() && !users.iter().any(|it| can_change_users(it))
    {
        return Err(CommandError::new(
            "this would leave no user that can run ACL SETUSER; nothing was changed. Make one first: \
             ACL SETUSER admin on >PASSWORD ~* &* +@all",
        ));
    }

    context.data.keyspace_mut().settings.change_users(users);
    Ok(())
}

fn parse_name(name: &[u8]) -> CommandResult<&str> {
    match str::from_utf8(name) {
        Ok(RESCUE_USER) => Err(CommandError::new(format!("the name {RESCUE_USER} is reserved"))),
        Ok(name) if is_word(name) && (1..=NAME_BYTES_MAX).contains(&name.len()) => Ok(name),
        _ => Err(CommandError::new(format!(
            "Usernames can't contain spaces or null characters; give 1 to {NAME_BYTES_MAX} bytes of UTF-8"
        ))),
    }
}

/// Parses the ACL rules in `words`. Returns each rule together with its original text, which error messages quote.
fn parse_rules(words: &[Bytes]) -> CommandResult<Vec<(String, Rule)>> {
    if words.iter().map(|word| word.len() + 1).sum::<usize>() > RULES_BYTES_MAX {
        return Err(too_many_rules());
    }
    let texts = words
        .iter()
        .map(|word| str::from_utf8(word).map_err(|_| bad_rule(word, "It is not UTF-8")));

    let parse = |text: String| match Rule::parse(&text) {
        Ok(rule) => Ok((text, rule)),
        Err(why) => Err(bad_rule(text.as_bytes(), why)),
    };
    join_selectors(texts.collect::<Result<Vec<_>, _>>()?).into_iter().map(parse).collect()
}

/// The error for a rule of `ACL SETUSER`.
pub fn bad_rule(text: &[u8], why: &str) -> CommandError {
    CommandError::new(format!("Error in ACL SETUSER modifier '{}': {why}", quoted(text)))
}

fn too_many_rules() -> CommandError {
    CommandError::new(format!(
        "the rules of one user may have {USER_BYTES_MAX} bytes; use categories and shorter patterns"
    ))
}
