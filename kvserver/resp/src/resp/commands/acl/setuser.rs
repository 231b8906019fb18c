//! The part of `ACL SETUSER` that the front end performs, because the store knows neither all
//! commands nor this node's password.

use oarlock_keyspace::commands::{Arguments, CommandError, CommandResult, Table, bad_rule};
use oarlock_keyspace::users::DEFAULT_USER;

use crate::resp::commands::context::Handler;
use crate::resp::commands::missing::is_missing;
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::admin_right::AdminRight;

/// Rules of Valkey and Redis 8 that change nothing here.
const IDLE_RULES: [&str; 3] = ["alldbs", "+@array", "-@array"];

/// Checks the names in the rules, and adds a rule for the node's own password.
pub(in crate::resp) fn prepare(
    front: &FrontEnd,
    table: &Table<Handler>,
    arguments: &mut Arguments,
) -> CommandResult<()> {
    check_user_is_named(front, arguments)?;
    check_names(table, arguments)?;

    // The default user may have no stored password, and rely on the one that this node was started
    // with. Store that password too, so that adding a password does not replace it. Redis treats
    // `requirepass` in the same way.
    let name = DEFAULT_USER.as_bytes();
    let has_passwords =
        front.users.stored().get(name).is_some_and(|user| user.passwords().is_some());
    let is_kept = *arguments[2] == *name && !has_passwords && front.role.shares_default_password();
    if let Some(hash) = front.users.own_password().filter(|_| is_kept) {
        arguments.insert(3, format!("#{hash}").as_str().into());
    }
    Ok(())
}

/// Whether `word` is a rule with a password in clear.
pub(in crate::resp) fn is_password(word: &[u8]) -> bool {
    word.starts_with(b">") || word.starts_with(b"<")
}

/// Fails if the client seems to have forgotten the user name, as in `ACL SETUSER >password`. The
/// password would then be logged as the name.
///
/// A name that looks like a password rule is still accepted if that user exists, or if the command
/// gives the user a password or `nopass`.
fn check_user_is_named(front: &FrontEnd, arguments: &Arguments) -> CommandResult<()> {
    let name = &arguments[2];
    let gets_login = arguments[3..].iter().any(|rule| {
        rule.starts_with(b">") || rule.starts_with(b"#") || rule.eq_ignore_ascii_case(b"nopass")
    });
    if is_password(name) && !gets_login && front.users.stored().get(name).is_none() {
        return Err(CommandError::new("the user's name is missing: ACL SETUSER NAME >PASSWORD"));
    }
    Ok(())
}

/// Fails if a rule names a command that does not exist, and removes the [`IDLE_RULES`].
pub(in crate::resp) fn check_names(
    table: &Table<Handler>,
    arguments: &mut Arguments,
) -> CommandResult<()> {
    for argument in arguments[3..].iter_mut().filter(|it| !is_password(it)) {
        // The store refuses any other bytes.
        let Ok(text) = str::from_utf8(argument) else { continue };
        let words =
            text.split(' ').map(|word| checked(table, word)).collect::<CommandResult<Vec<_>>>()?;
        *argument = words.join(" ").as_str().into();
    }
    Ok(())
}

/// Validates one `word` of an ACL rule, and returns it in the form that is sent to the store. The
/// word may include a parenthesis that opens or closes a selector.
fn checked(table: &Table<Handler>, word: &str) -> CommandResult<String> {
    let given = word.trim_matches(['(', ')']);
    let rule = given.to_lowercase();
    if IDLE_RULES.contains(&&*rule) {
        return Ok(word.replace(given, ""));
    }
    if rule == "resetdbs" || rule.starts_with("db=") {
        return Err(bad_rule(
            rule.as_bytes(),
            "Rights hold in all databases; limit the user by patterns of keys",
        ));
    }
    if rule.strip_prefix(['+', '-']).is_some_and(|name| !is_known(table, name)) {
        return Err(bad_rule(rule.as_bytes(), "Unknown command or category name in ACL"));
    }
    Ok(word.to_owned())
}

/// Whether an ACL rule such as `+name` may refer to `name`. Any category (`@…`) passes here,
/// because the store checks those.
fn is_known(table: &Table<Handler>, name: &str) -> bool {
    match name.split('|').next().unwrap_or(name) {
        "oarlock" => name == "oarlock" || AdminRight::ALL.iter().any(|right| right.name() == name),
        // After a command without subcommands, a rule may name any first argument.
        command => match table.find(command.as_bytes()) {
            Some(row) => {
                table.subcommands(row).is_empty()
                    || table.find(name.as_bytes()).is_some()
                    || is_missing(name)
            }
            None => command.starts_with('@') || is_missing(command),
        },
    }
}
