//! The `BLOCK` option of `XREAD` and `XREADGROUP`. This module decides whether a call blocks. It also implements the
//! *probes*: read-only checks by which a blocked call finds out whether there are new entries, without a log entry.

use super::groups::no_such_key_or_group;
use super::id::StreamId;
use super::idle::may_build_index;
use super::request::{GROUP_ERROR_SUFFIX, Request, parse_read_id};
use super::value::{Stream, now_millis};
use crate::commands::prelude::*;
use crate::commands::waiting::row::Probe;

/// An `XREADGROUP` that finds no entries should still reset its consumer's idle time. That needs a log entry, so a
/// blocking call does it only if the consumer has been idle for at least this long.
const REFRESH_MILLIS: u64 = 5000;

/// The shortest time between two probes for idle entries. Without it, `CLAIM 0` would probe continuously.
const CLAIM_PROBE_MILLIS_MIN: u64 = 100;

/// A probe cannot update the idle index. If it has to read more than this many pending entries that are unindexed or
/// deleted, it lets the command run, which updates the index so that later probes need not read them again.
const PROBED_PENDING_MAX: usize = 128;

pub(super) const READ: Waiting = Waiting {
    parse: |arguments| wait_of("xread", arguments),
    source: Source::Stream { probe: pin_ids, parse_id, last_id },
};

pub(super) const GROUP_READ: Waiting = Waiting {
    parse: |arguments| wait_of("xreadgroup", arguments),
    source: Source::Stream { probe: probe_group, parse_id, last_id },
};

fn wait_of(command: &'static str, arguments: &[Bytes]) -> Option<Wait> {
    let request =
        Request::parse(Args::of(command, &arguments[1..]), Level::HIGHEST.rules()).ok()?;
    let block = request.block?;

    // A read of pending entries is answered at once, even if there are none.
    let may_wait = |id: &Bytes| match request.reader {
        Some(_) => &**id == b">",
        None => parse_read_id(waited_for(id), None).is_ok(),
    };
    let first_id = arguments.len() - request.ids.len();
    request.ids.iter().all(may_wait).then(|| Wait {
        timeout: (!block.is_zero()).then_some(block),
        keys: first_id - request.keys.len()..first_id,
        takes: request.reader.map_or(0, |_| request.count),
        group: request.reader.map(|reader| reader.group_position),
        claims: request.claim_idle_millis.is_some(),
    })
}

/// Maps the id `+`, which asks for the stream's last entry, to `$`. A read with `+` blocks only if the stream is empty,
/// and then waits for any new entry, as a read with `$` does.
fn waited_for(id: &[u8]) -> &[u8] {
    if id == b"+" { b"$" } else { id }
}

fn parse_id(argument: &[u8]) -> Option<u128> {
    StreamId::parse(argument).ok().map(StreamId::to_number)
}

fn last_id(data: &Database<'_>, key: &[u8]) -> Option<u128> {
    Some(Stream::open(data, key).ok()??.body.history.last_id.to_number())
}

/// The probe of `XREAD`, which runs after the command has found nothing. It returns the call's arguments with each `$`
/// replaced by the stream's current last id.
///
/// Otherwise the next attempt would resolve `$` again, and would miss the entries that were added in between.
fn pin_ids(data: &Database<'_>, arguments: &[Bytes]) -> CommandResult<Probe> {
    let request = Request::parse(Args::of("xread", &arguments[1..]), data.rules())?;
    if !request.ids.iter().any(|id| waited_for(id) == b"$") {
        return Ok(Probe::Empty);
    }

    let mut pinned = arguments[..arguments.len() - request.ids.len()].to_vec();
    for (key, id) in request.keys.iter().zip(request.ids) {
        let stream = Stream::open(data, key)?;
        pinned.push(parse_read_id(waited_for(id), stream.as_ref())?.to_text().into());
    }
    for argument in &pinned {
        data.budget.charge_reply(argument.len())?;
    }
    Ok(Probe::Pinned(pinned))
}

/// The probe of `XREADGROUP`. It checks, without writing, whether the command would have any effect: deliver new
/// entries, create the consumer, or reset the idle time of a consumer that has been idle for `REFRESH_MILLIS`.
///
/// With `CLAIM`, an entry becomes available when it has been idle for long enough, which no write announces. The probe
/// therefore tells the call when to check again. An entry that is delivered after the probe needs the whole minimum
/// idle time, so that time bounds the delay, and deliveries to other consumers need not wake the call.
fn probe_group(data: &Database<'_>, arguments: &[Bytes]) -> CommandResult<Probe> {
    let request = Request::parse(Args::of("xreadgroup", &arguments[1..]), data.rules())?;
    let names = request.reader.ok_or(CommandError::Syntax)?;

    let mut probe = Probe::Empty;
    let mut is_idle = false;
    let mut idle_millis_max: Option<u64> = None;
    for key in request.keys {
        let missing = || no_such_key_or_group(key, names.group, GROUP_ERROR_SUFFIX);
        let (stream, group) = Stream::open_group(data, key, names.group)?.ok_or_else(missing)?;
        let Some(consumer) = stream.consumer(&group, names.consumer)? else {
            probe = Probe::Due;
            continue;
        };
        is_idle |= now_millis(data).saturating_sub(consumer.seen_millis) >= REFRESH_MILLIS;
        if probe == Probe::Empty && !stream.ranks_after(group.last_id)?.is_empty() {
            probe = Probe::Ready;
        }
        if probe == Probe::Empty && request.claim_idle_millis.is_some() {
            if may_build_index(data) && stream.unindexed_len(&group)? > PROBED_PENDING_MAX {
                probe = Probe::Due;
                continue;
            }
            let idle = stream.longest_idle(&group, 1, |_| true)?;
            if idle.stale_len() > PROBED_PENDING_MAX {
                probe = Probe::Due;
            }
            let oldest = idle.pending.first();
            idle_millis_max =
                idle_millis_max.max(oldest.map(|it| it.idle_millis(now_millis(data))));
        }
    }

    if let Some(needed_millis) = request.claim_idle_millis {
        // The call must not queue behind older calls. They may have no `CLAIM` or a longer idle time, and then they
        // neither take the idle entry nor wake this call.
        if probe != Probe::Empty || idle_millis_max >= Some(needed_millis) {
            return Ok(Probe::Due);
        }
        let millis = (needed_millis - idle_millis_max.unwrap_or(0)).max(CLAIM_PROBE_MILLIS_MIN);
        return Ok(Probe::Later { millis, is_consumer_idle: is_idle });
    }

    let refreshes = probe == Probe::Empty && is_idle && data.rules().refreshes_consumers;
    Ok(if refreshes { Probe::Idle } else { probe })
}
