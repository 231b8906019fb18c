//! The pub/sub commands `PUBLISH` and `SPUBLISH`. They change no key, but go through the log so that subscribers on all
//! nodes receive messages in the same order.
//!
//! The replicated state does not include subscribers, so the handler always replies that 0 subscribers received the
//! message. The front end replaces that number with its own count of subscribers.

use crate::commands::prelude::*;
use crate::events::Message;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "publish",
        summary: "Sends a message to the subscribers of a channel",
        since: "2.0.0",
        handler: |context, args| publish(&mut context.data, args, false),
        ..PUBLISH
    },
    DataCommand {
        name: "spublish",
        summary: "Sends a message to the subscribers of a shard channel",
        since: "7.0.0",
        keys: Keys::FIRST,
        key_flags: &[NotKey],
        handler: |context, args| publish(&mut context.data, args, true),
        ..PUBLISH
    },
];

const PUBLISH: DataCommand = DataCommand {
    level: Level::TWO,
    group: Group::PubSub,
    arity: Exactly(3),
    flags: &[PubSub, Loading, Stale, Fast, MayReplicate],
    ..DEFAULTS
};

/// `PUBLISH channel message` and `SPUBLISH channel message`
fn publish(data: &mut Database<'_>, mut args: Args<'_>, is_sharded: bool) -> CommandResult {
    let channel = args.take()?;
    let payload = args.take()?;
    data.budget.check_lengths(channel, payload.len())?;
    data.budget.charge(Work::Write { len: channel.len() + payload.len() })?;

    // Copy the bytes, so that a message queued for a subscriber does not keep its whole log entry in memory.
    let message =
        Message { channel: Bytes::from(&**channel), payload: Bytes::from(&**payload), is_sharded };
    data.keyspace_mut().publish(message);
    Ok(Reply::Integer(0))
}
