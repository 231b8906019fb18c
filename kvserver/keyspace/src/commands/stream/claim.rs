//! The commands by which a consumer takes over pending entries, usually from a consumer that has
//! died.

use super::groups::{Consumer, ConsumerGroup, Pending, no_such_key_or_group};
use super::id::StreamId;
use super::value::{STREAM, Stream, charged, now_millis};
use crate::commands::elements::parse_count;
use crate::commands::error::quoted;
use crate::commands::prelude::*;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "xclaim",
        summary: "Gives pending entries to another consumer",
        since: "5.0.0",
        arity: AtLeast(6),
        flags: &[Write, Fast],
        key_flags: &[Rw, Update],
        reply_size: ReplySize::Elements,
        handler: xclaim,
        ..STREAM
    },
    DataCommand {
        name: "xautoclaim",
        summary: "Finds idle pending entries, and gives them to another consumer",
        since: "6.2.0",
        arity: AtLeast(6),
        flags: &[Write, Fast],
        key_flags: &[Rw, Delete],
        reply_size: ReplySize::Elements,
        handler: xautoclaim,
        ..STREAM
    },
];

const AUTOCLAIM_COUNT_DEFAULT: usize = 100;

/// The highest `COUNT` that Redis accepts.
const AUTOCLAIM_COUNT_MAX: usize = (1 << 59) - 1;

/// `XAUTOCLAIM` examines at most this many pending entries for each one that it may claim.
const ATTEMPTS_PER_CLAIM: usize = 10;

/// Which entries a command claims, and how it updates them.
#[derive(Default)]
struct ClaimParameters {
    idle_millis_min: u64,
    /// The delivery time to record, instead of the current time.
    delivered_millis: Option<u64>,
    /// The delivery count to record, instead of incrementing it.
    delivery_count: Option<u64>,
    /// `JUSTID`: the reply contains only ids, so the delivery count is not incremented.
    is_id_only: bool,
}

/// The state of one `XCLAIM` or `XAUTOCLAIM` command. `consumer.seen_millis` has already been set to the current time,
/// so the methods use it as their clock.
struct Claimer<'a> {
    stream: Stream<'a>,
    group: ConsumerGroup<'a>,
    consumer: Consumer<'a>,
    parameters: ClaimParameters,
    /// The items of the reply.
    claimed: Items,
}

/// What became of a pending entry.
#[derive(PartialEq, Eq)]
enum Outcome {
    Claimed,
    /// It has not been idle for long enough.
    Left,
    /// The entry has been deleted from the stream, so it was removed from the pending entries.
    Dropped,
}

impl Claimer<'_> {
    fn claim(&mut self, pending: Pending) -> Result<Outcome, OpError> {
        let Some(entry) = self.stream.entry(pending.id)? else {
            self.stream.acknowledge(&self.group, pending.id)?;
            return Ok(Outcome::Dropped);
        };
        let now_millis = self.consumer.seen_millis;
        if pending.idle_millis(now_millis) < self.parameters.idle_millis_min {
            return Ok(Outcome::Left);
        }

        let budget = self.stream.chunks.budget();
        let is_id_only = self.parameters.is_id_only;
        let item = if is_id_only { charged(budget, entry.id.into()) } else { entry.reply(budget) };
        self.claimed.push(item?);

        let counted = pending.delivery_count.saturating_add(u64::from(!is_id_only));
        let claimed = Pending {
            id: pending.id,
            owner: self.consumer.number,
            delivered_millis: self.parameters.delivered_millis.unwrap_or(now_millis),
            delivery_count: self.parameters.delivery_count.unwrap_or(counted),
        };
        self.stream.put_pending(&self.group, claimed)?;
        self.consumer.active_millis = Some(now_millis);
        Ok(Outcome::Claimed)
    }
}

/// Takes the next argument as an integer. `what` is the argument's name for the error message.
fn take_number(args: &mut Args<'_>, what: &str) -> CommandResult<i64> {
    parse_integer(args.take()?).ok_or_else(|| {
        let command = args.command().to_uppercase();
        CommandError::new(format!("Invalid {what} argument for {command}"))
    })
}

fn take_idle_millis_min(args: &mut Args<'_>) -> CommandResult<u64> {
    Ok(u64::try_from(take_number(args, "min-idle-time")?).unwrap_or(0))
}

/// The options of `XCLAIM`.
#[derive(Default)]
struct ClaimOptions {
    parameters: ClaimParameters,
    /// `FORCE`: entries that are not pending are claimed too.
    is_forced: bool,
    /// `LASTID`: the group's last id is raised to this one.
    last_id: StreamId,
}

impl ClaimOptions {
    fn parse(mut args: Args<'_>, now_millis: u64) -> CommandResult<Self> {
        let mut options = Self::default();
        let parameters = &mut options.parameters;
        while let Some(option) = args.take_optional() {
            let has_value = !args.rest().is_empty();
            match option.to_ascii_uppercase().as_slice() {
                b"FORCE" => options.is_forced = true,
                b"JUSTID" => parameters.is_id_only = true,
                b"IDLE" if has_value => {
                    let idle = u64::try_from(take_number(&mut args, "IDLE option")?).ok();
                    parameters.delivered_millis =
                        idle.and_then(|idle| now_millis.checked_sub(idle));
                }
                b"TIME" if has_value => {
                    let time = u64::try_from(take_number(&mut args, "TIME option")?).ok();
                    parameters.delivered_millis = time.filter(|time| *time <= now_millis);
                }
                b"RETRYCOUNT" if has_value => {
                    let count = take_number(&mut args, "RETRYCOUNT option")?;
                    parameters.delivery_count = u64::try_from(count).ok();
                }
                b"LASTID" if has_value => options.last_id = StreamId::parse(args.take()?)?,
                _ => {
                    let option = quoted(option);
                    return Err(CommandError::new(format!(
                        "Unrecognized XCLAIM option '{option}'"
                    )));
                }
            }
        }
        Ok(options)
    }
}

/// `XCLAIM key group consumer min-idle-millis id [id …] [IDLE millis] [TIME unix-millis]
/// [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]`
fn xclaim(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let now_millis = now_millis(&context.data);
    let [key, group_name, consumer_name] = [args.take()?, args.take()?, args.take()?];
    let opened = Stream::open_group(&context.data, key, group_name)?;
    let (mut stream, mut group) =
        opened.ok_or_else(|| no_such_key_or_group(key, group_name, ""))?;

    let idle_millis_min = take_idle_millis_min(&mut args)?;
    let ids: Vec<_> = args.rest().iter().map_while(|id| StreamId::parse(id).ok()).collect();
    args.take_many(ids.len())?;
    let ClaimOptions { parameters, is_forced, last_id } = ClaimOptions::parse(args, now_millis)?;

    if last_id > group.last_id {
        group.last_id = last_id;
        stream.put_group(&group)?;
    }
    let (consumer, event) = stream.touch_consumer(&group, consumer_name, now_millis)?;
    let mut claimer = Claimer { stream, group, consumer, parameters, claimed: Items::default() };
    for id in ids {
        let pending = claimer.stream.pending(&group, id)?;
        let forced =
            Pending { id, owner: consumer.number, delivered_millis: now_millis, delivery_count: 1 };

        // The minimum idle time does not apply to an entry that is not pending for any consumer.
        claimer.parameters.idle_millis_min = if pending.is_some() { idle_millis_min } else { 0 };
        if let Some(pending) = pending.or(is_forced.then_some(forced)) {
            claimer.claim(pending)?;
        }
    }

    let Claimer { mut stream, consumer, claimed, .. } = claimer;
    stream.put_consumer(&group, &consumer)?;
    context.data.save_without_waking(stream.close(), event);
    Ok(claimed.into_array())
}

/// `XAUTOCLAIM key group consumer min-idle-millis start [COUNT count] [JUSTID]`
fn xautoclaim(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    const BAD_COUNT: &str = "COUNT must be > 0";

    let [key, group_name, consumer_name] = [args.take()?, args.take()?, args.take()?];
    let mut parameters = ClaimParameters {
        idle_millis_min: take_idle_millis_min(&mut args)?,
        ..ClaimParameters::default()
    };
    let start = StreamId::parse_start(args.take()?)?;
    let mut count = AUTOCLAIM_COUNT_DEFAULT;
    while let Some(option) = args.take_keyword() {
        match option.as_slice() {
            b"COUNT" => count = parse_count(args.take()?, 1, BAD_COUNT)?,
            b"JUSTID" => parameters.is_id_only = true,
            _ => return Err(CommandError::Syntax),
        }
        if count > AUTOCLAIM_COUNT_MAX {
            return Err(CommandError::new(BAD_COUNT));
        }
    }

    let data = &context.data;
    let opened = Stream::open_group(data, key, group_name)?;
    let (mut stream, group) = opened.ok_or_else(|| no_such_key_or_group(key, group_name, ""))?;
    let (consumer, event) = stream.touch_consumer(&group, consumer_name, now_millis(data))?;
    let mut claimer = Claimer { stream, group, consumer, parameters, claimed: Items::default() };

    let mut dropped = Items::default();
    let mut next = claimer.stream.first_pending_from(&group, Some(start))?;
    for _ in 0..count * ATTEMPTS_PER_CLAIM {
        let has_room = claimer.claimed.len() + dropped.len() < count;
        let Some(pending) = next.filter(|_| has_room) else { break };
        if claimer.claim(pending)? == Outcome::Dropped {
            dropped.push(charged(&data.budget, pending.id.into())?);
        }
        next = claimer.stream.first_pending_from(&group, pending.id.next())?;
    }
    let cursor = next.map_or(StreamId::MIN, |pending| pending.id);

    let Claimer { mut stream, consumer, claimed, .. } = claimer;
    stream.put_consumer(&group, &consumer)?;
    context.data.save_without_waking(stream.close(), event);
    Ok(Reply::Array(vec![cursor.into(), claimed.into_array(), dropped.into_array()]))
}

impl Stream<'_> {
    fn first_pending_from(
        &self,
        group: &ConsumerGroup<'_>,
        start: Option<StreamId>,
    ) -> Result<Option<Pending>, OpError> {
        let Some(start) = start else { return Ok(None) };
        self.pending_in(group, None, start..=StreamId::MAX)?.next().transpose()
    }
}
