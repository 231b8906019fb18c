//! The part of `ACL SETUSER` that the store cannot do, as it knows neither all commands nor this node.

use oarlock_keyspace::Bytes;
use oarlock_keyspace::commands::{Arguments, CommandResult, Table, bad_rule};
use oarlock_keyspace::users::DEFAULT_USER;

use crate::resp::commands::context::Handler;
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::admin_right::AdminRight;

/// The commands of Redis that Oarlock lacks. Rules that were written for Redis name them.
const MISSING_COMMANDS: &str = "asking bgrewriteaof bgsave debug failover geoadd geodist geohash geopos \
    georadius georadius_ro georadiusbymember georadiusbymember_ro geosearch geosearchstore hexpire \
    hexpireat hexpiretime hpersist hpexpire hpexpireat hpexpiretime hpttl httl lastsave latency lolwut \
    migrate module monitor pfdebug pfselftest psync replconf replicaof save shutdown slaveof sync waitaof";

/// Checks the names in the rules, and adds a rule for the node's own password.
pub(in crate::resp) fn prepare(
    front: &FrontEnd,
    table: &Table<Handler>,
    arguments: &mut Arguments,
) -> CommandResult<()> {
    check_names(table, arguments)?;

    // As with Redis's `requirepass`, a password that is added does not replace that of the node.
    let name = DEFAULT_USER.as_bytes();
    let has_passwords =
        front.users.stored().get(name).is_some_and(|user| user.passwords().is_some());
    if let Some(hash) =
        front.users.own_password().filter(|_| *arguments[2] == *name && !has_passwords)
    {
        arguments.insert(3, format!("#{hash}").as_str().into());
    }
    Ok(())
}

/// Fails if a rule names a command that does not exist.
pub(in crate::resp) fn check_names(
    table: &Table<Handler>,
    arguments: &Arguments,
) -> CommandResult<()> {
    let is_password = |rule: &&Bytes| rule.starts_with(b">") || rule.starts_with(b"<");
    let rules = arguments[3..].iter().filter(|rule| !is_password(rule));
    for word in rules.flat_map(|rule| rule.split(|byte| *byte == b' ')) {
        let word = String::from_utf8_lossy(word).to_lowercase();
        let word = word.trim_matches(['(', ')']);
        if word.strip_prefix(['+', '-']).is_some_and(|name| !is_known(table, name)) {
            return Err(bad_rule(word.as_bytes(), "Unknown command or category name in ACL"));
        }
    }
    Ok(())
}

/// Whether a rule may have this name. The store checks the names of categories.
fn is_known(table: &Table<Handler>, name: &str) -> bool {
    match name.split('|').next().unwrap_or(name) {
        "oarlock" => name == "oarlock" || AdminRight::ALL.iter().any(|right| right.name() == name),
        command => {
            command.starts_with('@')
                || table.find(command.as_bytes()).is_some()
                || MISSING_COMMANDS.split_whitespace().any(|missing| missing == command)
        }
    }
}
