//! The arguments of `XREAD` and `XREADGROUP`.

use std::time::Duration;

use super::id::StreamId;
use super::value::{Stream, parse_limit};
use crate::commands::prelude::*;
use crate::level::Rules;

/// The end of the error of `XREADGROUP` for a missing stream or group.
pub(super) const GROUP_ERROR_SUFFIX: &str = " in XREADGROUP with GROUP option";

/// The longest `BLOCK` timeout.
///
/// Redis rejects a timeout if adding it to the current Unix time in milliseconds overflows an `i64`. This constant
/// assumes a fixed, generous bound for the current time instead, so that the check depends only on the arguments.
const BLOCK_MILLIS_MAX: i64 = i64::MAX - (1 << 42);

/// The arguments of `XREAD` or `XREADGROUP`.
pub(super) struct Request<'a> {
    /// The `BLOCK` timeout. Zero means no timeout.
    pub(super) block: Option<Duration>,
    pub(super) reader: Option<ReaderNames<'a>>,
    pub(super) keys: &'a [Bytes],
    /// One for each key.
    pub(super) ids: &'a [Bytes],
    pub(super) count: usize,
    /// Whether delivered entries become pending, which they do without `NOACK`.
    pub(super) needs_ack: bool,
    /// `CLAIM`: a read of new entries first takes over the pending entries that have been idle for this long.
    pub(super) claim_idle_millis: Option<u64>,
}

/// The option `GROUP`.
#[derive(Clone, Copy)]
pub(super) struct ReaderNames<'a> {
    pub(super) group: &'a Bytes,
    pub(super) consumer: &'a Bytes,
    /// The position of the group's name, if the command's name has position 0.
    pub(super) group_position: usize,
}

impl<'a> Request<'a> {
    pub(super) fn parse(mut args: Args<'a>, rules: &Rules) -> CommandResult<Self> {
        let has_group = args.command() == "xreadgroup";
        let argument_count = 1 + args.rest().len();
        let mut block = None;
        let mut reader = None;
        let mut count = usize::MAX;
        let mut needs_ack = true;
        let mut claim_idle_millis = None;
        loop {
            let option = args.take_keyword().ok_or(CommandError::Syntax)?;
            match option.as_slice() {
                b"BLOCK" => block = Some(parse_block(args.take()?)?),
                b"CLAIM" if rules.has_stream_options_of_redis_8 => {
                    let argument = args.take()?;
                    if !has_group {
                        return Err(needs_group(&option));
                    }
                    claim_idle_millis = Some(parse_idle_millis(argument)?);
                }
                b"COUNT" => count = parse_limit(args.take()?)?,
                b"GROUP" => {
                    let group_position = argument_count - args.rest().len();
                    let [group, consumer] = [args.take()?, args.take()?];
                    reader = Some(ReaderNames { group, consumer, group_position });
                }
                b"NOACK" => needs_ack = false,
                b"STREAMS" if !args.rest().is_empty() => break,
                _ => return Err(CommandError::Syntax),
            }
            if !has_group && (reader.is_some() || !needs_ack) {
                return Err(needs_group(&option));
            }
        }

        let (keys, ids) = args.rest().split_at(args.rest().len() / 2);
        if keys.len() != ids.len() {
            let command = args.command();
            let newest = if has_group { '>' } else { '$' };
            return Err(CommandError::new(format!(
                "Unbalanced '{command}' list of streams: for each stream key an ID or '{newest}' must \
                 be specified."
            )));
        }
        if has_group && reader.is_none() {
            return Err(CommandError::new("Missing GROUP option for XREADGROUP"));
        }
        Ok(Self { block, reader, keys, ids, count, needs_ack, claim_idle_millis })
    }
}

fn needs_group(option: &[u8]) -> CommandError {
    let option = option.escape_ascii();
    CommandError::new(format!(
        "The {option} option is only supported by XREADGROUP. You called XREAD instead."
    ))
}

fn parse_idle_millis(argument: &[u8]) -> CommandResult<u64> {
    let millis = parse_integer(argument)
        .ok_or_else(|| CommandError::new("min-idle-time is not an integer or out of range"))?;
    u64::try_from(millis).map_err(|_| CommandError::new("min-idle-time must be a positive integer"))
}

fn parse_block(argument: &[u8]) -> CommandResult<Duration> {
    let problem = match parse_integer(argument) {
        Some(millis @ 0..=BLOCK_MILLIS_MAX) => {
            return Ok(Duration::from_millis(millis.unsigned_abs()));
        }
        Some(..0) => "timeout is negative",
        Some(_) => "timeout is out of range",
        None => "timeout is not an integer or out of range",
    };
    Err(CommandError::new(problem))
}

/// Parses the id after which `XREAD` reads `stream`.
pub(super) fn parse_read_id(
    argument: &[u8],
    stream: Option<&Stream<'_>>,
) -> CommandResult<StreamId> {
    match argument {
        b"$" => Ok(stream.map_or(StreamId::MIN, |stream| stream.body.history.last_id)),
        b">" => Err(CommandError::new(
            "The > ID can be specified only when calling XREADGROUP using the GROUP <group> \
             <consumer> option.",
        )),
        _ => StreamId::parse(argument),
    }
}

/// Parses an id argument of `XREADGROUP`. An explicit id asks for the consumer's pending entries after that id, so the
/// result is the next higher id, at which the read starts.
///
/// `None` means that the client asks for new entries: with `>` or, as in Redis, with the highest possible id.
pub(super) fn parse_pending_start(
    argument: &[u8],
    rules: &Rules,
) -> CommandResult<Option<StreamId>> {
    let meaningless = |id| {
        Err(CommandError::new(format!(
            "The {id} ID is meaningless in the context of XREADGROUP: you want to read the history of \
             this consumer by specifying a proper ID, or use the > ID to get new messages. The {id} ID \
             would just return an empty result set."
        )))
    };
    match argument {
        b">" => Ok(None),
        b"$" => meaningless('$'),
        b"+" if rules.has_options_of_redis_7_4 => meaningless('+'),
        _ => Ok(StreamId::parse(argument)?.next()),
    }
}
