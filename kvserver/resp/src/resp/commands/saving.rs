//! The commands with which tools trigger a snapshot, or download all keys as an RDB file.

use std::sync::Arc;
use std::task::Waker;

use super::prelude::*;

pub(super) static COMMANDS: &[Command] = &[
    Command {
        name: "save",
        summary: "Writes a snapshot of this node's replicas",
        since: "1.0.0",
        group: Group::Server,
        arity: Exactly(1),
        flags: &[Admin, NoScript],
        handler: Local(save),
        ..DEFAULTS
    },
    Command {
        name: "bgsave",
        summary: "Begins a snapshot of this node's replicas",
        since: "1.0.0",
        group: Group::Server,
        arity: AtLeast(1),
        flags: &[Admin, NoScript],
        handler: Local(bgsave),
        ..DEFAULTS
    },
    Command {
        name: "bgrewriteaof",
        summary: "Begins a snapshot, which shortens this node's logs",
        since: "1.0.0",
        group: Group::Server,
        arity: Exactly(1),
        flags: &[Admin, NoScript],
        handler: Local(bgrewriteaof),
        ..DEFAULTS
    },
    Command {
        name: "lastsave",
        summary: "Returns a time up to which all answered writes are on disk",
        since: "1.0.0",
        categories: &[Category::Admin, Category::Dangerous],
        group: Group::Server,
        arity: Exactly(1),
        flags: &[Loading, Stale, Fast],
        handler: Local(lastsave),
        ..DEFAULTS
    },
    Command {
        name: "replconf",
        summary: "Takes RDB-ONLY 1, which prepares for SYNC",
        since: "3.0.0",
        group: Group::Server,
        arity: AtLeast(1),
        flags: &[Admin, NoScript, Loading, Stale, AllowBusy],
        handler: Local(replconf),
        ..DEFAULTS
    },
    Command {
        name: "sync",
        summary: "Sends all keys of the cluster as an RDB file",
        since: "1.0.0",
        group: Group::Server,
        arity: Exactly(1),
        flags: &[Admin, NoScript],
        handler: Local(sync),
        ..DEFAULTS
    },
];

/// `SAVE`
fn save(Context { front, state, .. }: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    state.background_reply = Some(front.saving.snapshot(Arc::clone(&state.client).into())?);
    Ok(Reply::Encoded(Vec::new()))
}

/// `BGSAVE [SCHEDULE]`
fn bgsave(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    if args.take_keyword().is_some_and(|option| option != b"SCHEDULE") {
        return Err(CommandError::Syntax);
    }
    args.finish()?;
    context.front.saving.snapshot(Waker::noop().clone())?;
    Ok(Reply::status("Background saving started"))
}

/// `BGREWRITEAOF`
fn bgrewriteaof(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    bgsave(context, args).map(|_| Reply::status("Background append only file rewriting started"))
}

/// `LASTSAVE`
fn lastsave(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Ok(Reply::integer(context.front.saving.status().saved_at()))
}

/// `REPLCONF [option value …]`
fn replconf(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    while let Some(option) = args.take_keyword() {
        let value = args.take()?;
        match option.as_slice() {
            // The file is sent in the form that every client reads.
            b"CAPA" => {}
            b"RDB-ONLY" => context.state.wants_only_file = **value == *b"1",
            _ => return Err(no_replication()),
        }
    }
    Ok(Reply::ok())
}

/// `SYNC`. As in Redis, the connection ends after the file.
fn sync(Context { front, state, .. }: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    if !state.wants_only_file {
        return Err(no_replication());
    }
    state.background_reply = Some(front.saving.export(Arc::clone(&state.client).into())?);
    state.is_closing = true;
    front.audit.record(
        &state.client.details().user,
        &state.client.addr,
        "has asked for all keys as an RDB file",
    );
    Ok(Reply::Encoded(Vec::new()))
}

fn no_replication() -> CommandError {
    CommandError::new(
        "the nodes replicate by Raft, and send no stream of commands; REPLCONF RDB-ONLY 1 and SYNC fetch \
         one whole file, as `redis-cli --rdb` does",
    )
}
