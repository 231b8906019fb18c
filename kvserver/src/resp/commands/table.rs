//! The table of all commands: those of the front end, and those on data. `COMMAND` and `HELP` tell clients what it says.

use std::sync::LazyLock;

use oarlock_keyspace::commands::spec::table;
use oarlock_keyspace::commands::table::DATA_COMMANDS;
use oarlock_keyspace::reply::Reply;

use super::Handler::{Container, Conversation, Data, Local};
use super::{Commands, Context, NO_SCRIPTS, Spec, Special, client, cluster, info, server};
use crate::resp::parse::Words;
use crate::resp::server_state::COMMANDS_MAX;

/// All commands.
pub(crate) static COMMANDS: LazyLock<Commands> = LazyLock::new(|| {
    let on_data = DATA_COMMANDS.0.iter().map(|spec| spec.with(Data(spec)));
    let all = Commands::new(TABLE.iter().chain(SCRIPTS).cloned().chain(on_data).collect());
    assert!(all.0.len() <= COMMANDS_MAX, "there are counters for {COMMANDS_MAX} commands");
    all
});

fn no_scripts(_: &mut Context<'_>, _: Words) -> Reply {
    Reply::Error(NO_SCRIPTS.to_owned())
}

fn function(context: &mut Context<'_>, words: Words) -> Reply {
    if words[1].eq_ignore_ascii_case(b"FLUSH") { Reply::ok() } else { no_scripts(context, words) }
}

fn no_once(_: &mut Context<'_>, _: Words) -> Reply {
    Reply::error("ONCE is not supported yet")
}

#[cfg(feature = "scripts")]
static SCRIPTS: &[Spec] = table! {
    "script|help" 2 ["loading stale"] (0, 0, 0) [""] server "5.0.0"
        Local(server::help), "Returns this text"
};

#[cfg(not(feature = "scripts"))]
static SCRIPTS: &[Spec] = table! {
    "eval" -3 ["noscript"] (0, 0, 0) [""] scripting "2.6.0"
        Local(no_scripts), "Not supported"
    "eval_ro" -3 ["noscript"] (0, 0, 0) [""] scripting "7.0.0"
        Local(no_scripts), "Not supported"
    "evalsha" -3 ["noscript"] (0, 0, 0) [""] scripting "2.6.0"
        Local(no_scripts), "Not supported"
    "evalsha_ro" -3 ["noscript"] (0, 0, 0) [""] scripting "7.0.0"
        Local(no_scripts), "Not supported"
    "script" -2 ["noscript"] (0, 0, 0) [""] scripting "2.6.0"
        Local(no_scripts), "Not supported"
};

static TABLE: &[Spec] = table! {
    "asking" 1 ["fast @connection"] (0, 0, 0) [""] cluster "3.0.0"
        Local(client::always_ok), "Accepted; every node takes every command"
    "auth" -2 ["noscript loading stale fast no_auth allow_busy"] (0, 0, 0) [""] connection "1.0.0"
        Local(client::auth), "Authenticates this connection with the password"
    "client" -2 [""] (0, 0, 0) [""] connection "2.4.0"
        Container, "Commands about connections"
    "client|getname" 2 ["noscript loading stale"] (0, 0, 0) [""] connection "2.6.9"
        Local(client::getname), "Returns the name of this connection"
    "client|help" 2 ["loading stale"] (0, 0, 0) [""] connection "5.0.0"
        Local(server::help), "Returns this text"
    "client|id" 2 ["noscript loading stale"] (0, 0, 0) [""] connection "5.0.0"
        Local(client::id), "Returns the number of this connection"
    "client|info" 2 ["noscript loading stale"] (0, 0, 0) [""] connection "6.2.0"
        Local(client::info), "Describes this connection"
    "client|kill" -3 ["admin noscript loading stale"] (0, 0, 0) [""] connection "2.4.0"
        Local(client::kill), "Disconnects clients by address, ID, ADDR, LADDR, TYPE, USER or MAXAGE; SKIPME yes|no"
    "client|list" -2 ["admin noscript loading stale"] (0, 0, 0) [""] connection "2.4.0"
        Local(client::list), "Describes all connections, or those of a TYPE or with an ID"
    "client|maint_notifications" -3 ["noscript loading stale"] (0, 0, 0) [""] connection "8.4.0"
        Local(client::always_ok), "Accepted; there is no maintenance to notify of"
    "client|no-evict" 3 ["admin noscript loading stale"] (0, 0, 0) [""] connection "7.0.0"
        Local(client::on_or_off), "Accepts ON or OFF, without effect"
    "client|no-touch" 3 ["noscript loading stale"] (0, 0, 0) [""] connection "7.2.0"
        Local(client::on_or_off), "Accepts ON or OFF, without effect"
    "client|reply" 3 ["noscript loading stale"] (0, 0, 0) [""] connection "3.2.0"
        Local(client::reply), "Chooses which replies this connection gets: ON, OFF or SKIP"
    "client|setinfo" 4 ["noscript loading stale"] (0, 0, 0) [""] connection "7.2.0"
        Local(client::setinfo), "Notes the client library: LIB-NAME or LIB-VER"
    "client|setname" 3 ["noscript loading stale"] (0, 0, 0) [""] connection "2.6.9"
        Local(client::setname), "Names this connection"
    "cluster" -2 [""] (0, 0, 0) [""] cluster "3.0.0"
        Container, "Describes the members as a Redis cluster with one shard"
    "cluster|help" 2 ["loading stale"] (0, 0, 0) [""] cluster "5.0.0"
        Local(server::help), "Returns this text"
    "cluster|info" 2 ["stale"] (0, 0, 0) [""] cluster "3.0.0"
        Local(cluster::info), "Tells whether there is a leader"
    "cluster|keyslot" 3 ["stale"] (0, 0, 0) [""] cluster "3.0.0"
        Local(cluster::keyslot), "Returns the slot that a Redis cluster would put a key in"
    "cluster|myid" 2 ["stale"] (0, 0, 0) [""] cluster "3.0.0"
        Local(cluster::myid), "Returns the name of this node"
    "cluster|nodes" 2 ["stale"] (0, 0, 0) [""] cluster "3.0.0"
        Local(cluster::nodes), "Lists the members; the leader has every slot"
    "cluster|shards" 2 ["stale"] (0, 0, 0) [""] cluster "7.0.0"
        Local(cluster::shards), "Lists the members; the leader has every slot"
    "cluster|slots" 2 ["stale"] (0, 0, 0) [""] cluster "3.0.0"
        Local(cluster::slots), "Lists the members; the leader has every slot"
    "command" -1 ["loading stale @connection"] (0, 0, 0) [""] server "2.8.13"
        Local(server::all), "Describes all commands"
    "command|count" 2 ["loading stale @connection"] (0, 0, 0) [""] server "2.8.13"
        Local(server::count), "Counts the commands"
    "command|docs" -2 ["loading stale @connection"] (0, 0, 0) [""] server "7.0.0"
        Local(server::docs), "Tells what commands do"
    "command|getkeys" -3 ["loading stale @connection"] (0, 0, 0) [""] server "2.8.13"
        Local(server::getkeys), "Returns the keys in a command"
    "command|getkeysandflags" -3 ["loading stale @connection"] (0, 0, 0) [""] server "7.0.0"
        Local(server::getkeysandflags), "Returns the keys in a command, and how it uses them"
    "command|help" 2 ["loading stale @connection"] (0, 0, 0) [""] server "5.0.0"
        Local(server::help), "Returns this text"
    "command|info" -2 ["loading stale @connection"] (0, 0, 0) [""] server "2.8.13"
        Local(server::info), "Describes some commands"
    "command|list" -2 ["loading stale @connection"] (0, 0, 0) [""] server "7.0.0"
        Local(server::list), "Lists commands, all or FILTERBY ACLCAT, MODULE or PATTERN"
    "config" -2 [""] (0, 0, 0) [""] server "2.0.0"
        Container, "Tells the configuration"
    "config|get" -3 ["admin noscript loading stale"] (0, 0, 0) [""] server "2.0.0"
        Local(server::get), "Returns the parameters that match one of the patterns"
    "config|help" 2 ["loading stale"] (0, 0, 0) [""] server "5.0.0"
        Local(server::help), "Returns this text"
    "config|resetstat" 2 ["admin noscript loading stale"] (0, 0, 0) [""] server "2.0.0"
        Local(server::resetstat), "Sets the counters of INFO to zero"
    "config|rewrite" 2 ["admin noscript loading stale"] (0, 0, 0) [""] server "2.8.0"
        Local(server::read_only), "Not supported"
    "config|set" -4 ["admin noscript loading stale"] (0, 0, 0) [""] server "2.0.0"
        Local(server::read_only), "Not supported"
    "discard" 1 ["noscript loading stale fast allow_busy"] (0, 0, 0) [""] transactions "2.0.0"
        Conversation(Special::Discard), "Forgets the commands since MULTI"
    "echo" 2 ["loading stale fast"] (0, 0, 0) [""] connection "1.0.0"
        Local(client::echo), "Returns its argument"
    "exec" 1 ["noscript loading stale skip_slowlog"] (0, 0, 0) [""] transactions "1.2.0"
        Conversation(Special::Exec), "Executes the commands since MULTI as one"
    "fcall" -3 ["noscript"] (0, 0, 0) [""] scripting "7.0.0"
        Local(no_scripts), "Not supported"
    "fcall_ro" -3 ["noscript"] (0, 0, 0) [""] scripting "7.0.0"
        Local(no_scripts), "Not supported"
    "function" -2 ["noscript"] (0, 0, 0) [""] scripting "7.0.0"
        Local(function), "Accepts FLUSH; there are no functions"
    "hello" -1 ["noscript loading stale fast no_auth allow_busy"] (0, 0, 0) [""] connection "6.0.0"
        Local(client::hello), "Chooses the version of the protocol"
    "info" -1 ["loading stale @dangerous"] (0, 0, 0) [""] server "1.0.0"
        Local(info::info), "Describes this node"
    "multi" 1 ["noscript loading stale fast allow_busy"] (0, 0, 0) [""] transactions "1.2.0"
        Conversation(Special::Multi), "Begins a transaction"
    "object|help" 2 ["loading stale"] (0, 0, 0) [""] generic "6.2.0"
        Local(server::help), "Returns this text"
    "once" -4 ["write"] (0, 0, 0) [""] generic "0.1.0"
        Local(no_once), "Not supported"
    "ping" -1 ["fast"] (0, 0, 0) [""] connection "1.0.0"
        Local(client::ping), "Answers"
    "quit" -1 ["noscript loading stale fast no_auth allow_busy"] (0, 0, 0) [""] connection "1.0.0"
        Conversation(Special::Quit), "Ends the connection"
    "raft" -2 [""] (0, 0, 0) [""] server "0.1.0"
        Container, "Describes consensus"
    "raft|help" 2 ["loading stale"] (0, 0, 0) [""] server "0.1.0"
        Local(server::help), "Returns this text"
    "raft|status" 2 ["admin loading stale"] (0, 0, 0) [""] server "0.1.0"
        Local(server::status), "Tells this node's role, term, log and members"
    "readonly" 1 ["loading stale fast @connection"] (0, 0, 0) [""] cluster "3.0.0"
        Local(client::always_ok), "Accepted; every node takes every command"
    "readwrite" 1 ["loading stale fast @connection"] (0, 0, 0) [""] cluster "3.0.0"
        Local(client::always_ok), "Accepted; every node takes every command"
    "reset" 1 ["noscript loading stale fast no_auth allow_busy"] (0, 0, 0) [""] connection "6.2.0"
        Conversation(Special::Reset), "Makes the connection like a new one"
    "role" 1 ["noscript loading stale fast @admin @dangerous"] (0, 0, 0) [""] server "2.8.12"
        Local(client::role), "Tells what this node is for clients"
    "select" 2 ["loading stale fast"] (0, 0, 0) [""] connection "1.0.0"
        Local(client::select), "Chooses the database, 0 to 15"
    "unwatch" 1 ["noscript loading stale fast allow_busy"] (0, 0, 0) [""] transactions "2.2.0"
        Local(client::unwatch), "Forgets the watched keys"
    "wait" 3 ["noscript @connection"] (0, 0, 0) [""] generic "3.0.0"
        Local(client::wait), "Tells how many other nodes have every answered write"
    "watch" -2 ["noscript loading stale fast allow_busy"] (1, -1, 1) ["RO"] transactions "2.2.0"
        Conversation(Special::Watch), "Lets the next transaction fail if one of the keys changes"
};

#[cfg(test)]
mod tests;
