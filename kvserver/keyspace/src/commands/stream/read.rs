//! `XREAD` and `XREADGROUP`, which read several streams from an id on.
//!
//! The handlers try only once, and never block. For the option `BLOCK`, the front end does the waiting and the retries,
//! with the help of the functions in the module `wait`.

use std::collections::btree_map::{BTreeMap, Entry};

use super::groups::{Consumer, ConsumerGroup, Pending, no_such_key_or_group};
use super::id::StreamId;
use super::idle::{IdleEntries, may_build_index};
use super::lag::StreamSummary;
use super::portion::Portion;
use super::request::{GROUP_ERROR_SUFFIX, Request, parse_pending_start, parse_read_id};
use super::value::{STREAM, Stream, charged_array, now_millis};
use super::wait;
use crate::collection::Closed;
use crate::commands::prelude::*;
use crate::level::sizes;
use crate::operation::Protocol;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "xread",
        summary: "Returns the entries of several streams after some ids, or waits for some",
        since: "5.0.0",
        arity: AtLeast(4),
        flags: &[ReadOnly, Blocking, MovableKeys],
        keys: Keys::Streams(1),
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        waiting: Some(&wait::READ),
        handler: xread,
        ..STREAM
    },
    DataCommand {
        name: "xreadgroup",
        summary: "Delivers entries to a consumer of a group, or waits for some",
        since: "5.0.0",
        arity: AtLeast(7),
        flags: &[Write, Blocking, MovableKeys],
        keys: Keys::Streams(4),
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        waiting: Some(&wait::GROUP_READ),
        handler: xreadgroup,
        ..STREAM
    },
];

/// `XREAD [COUNT count] [BLOCK millis] STREAMS key [key …] id [id …]`
fn xread(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let request = Request::parse(args, context.data.rules())?;
    let data = &context.data;
    let found = Portion::all_or_some(data, request.keys.len(), |it| read(data, &request, it))?;
    Ok(reply_by_key(found, context.protocol))
}

/// Reads the streams of an `XREAD` request. For each stream that has matching entries, returns its key and as many of
/// those entries as fit into `portion`.
fn read(
    data: &Database<'_>,
    request: &Request<'_>,
    portion: Portion,
) -> CommandResult<Vec<(Reply, Reply)>> {
    let mut found = Vec::new();
    for (key, id) in request.keys.iter().zip(request.ids) {
        let stream = Stream::open(data, key)?;
        let wants_last = &**id == b"+" && data.rules().has_options_of_redis_7_4;
        let after = (!wants_last).then(|| parse_read_id(id, stream.as_ref())).transpose()?;
        let Some(stream) = stream else { continue };

        let ranks = match after {
            Some(after) => stream.ranks_after(after)?,
            None => stream.len().saturating_sub(1)..stream.len(),
        };
        let entries = stream.entries(ranks).take(request.count);
        if entries.len() > 0 {
            found.push((data.bulk(key)?, stream.reply_of(portion.of(entries, &data.budget))?));
        }
    }
    Ok(found)
}

/// `XREADGROUP GROUP group consumer [COUNT count] [BLOCK millis] [CLAIM millis] [NOACK] STREAMS key [key …] id [id …]`
fn xreadgroup(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let request = Request::parse(args, context.data.rules())?;
    let data = &context.data;
    let GroupRead { found, closed, events } =
        Portion::all_or_some(data, request.keys.len(), |it| read_for_group(data, &request, it))?;

    for stream in closed {
        context.data.save_without_waking(stream, None);
    }
    for (event, key) in events {
        context.data.notify(EventClass::Of(Kind::Stream), event, key);
    }
    Ok(reply_by_key(found, context.protocol))
}

/// What `XREADGROUP` has read, and the changes that it has not saved yet.
struct GroupRead<'r> {
    found: Vec<(Reply, Reply)>,
    closed: Vec<Closed>,
    /// The notifications, each with its key.
    events: Vec<(&'static str, &'r Bytes)>,
}

fn read_for_group<'r>(
    data: &Database<'_>,
    request: &Request<'r>,
    portion: Portion,
) -> CommandResult<GroupRead<'r>> {
    let names = request.reader.ok_or(CommandError::Syntax)?;

    // The request may name a key twice, and no stream is saved until all have been read. So each stream is opened only
    // once, and a second read of it sees the changes of the first.
    let mut streams = BTreeMap::new();
    let mut events = Vec::new();
    let mut found = Vec::new();
    for (key, id) in request.keys.iter().zip(request.ids) {
        let missing = || no_such_key_or_group(key, names.group, GROUP_ERROR_SUFFIX);
        let stream = match streams.entry(key) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(place) => place.insert(open_charged(data, key)?.ok_or_else(missing)?),
        };
        let mut group = stream.group(names.group)?.ok_or_else(missing)?;
        let pending_start = parse_pending_start(id, data.rules())?;

        if pending_start.is_none() && request.claim_idle_millis.is_some() && may_build_index(data) {
            stream.build_idle_index(&mut group, request.keys.len())?;
        }

        let (consumer, event) = stream.touch_consumer(&group, names.consumer, now_millis(data))?;
        events.extend(event.map(|event| (event, key)));
        let mut reader = Reader { stream, group, consumer, portion };
        let entries = match pending_start {
            Some(start) => Some(reader.read_pending(start, request.count)?),
            None => reader.read_new(request)?,
        };
        reader.stream.put_consumer(&reader.group, &reader.consumer)?;

        if let Some(entries) = entries {
            found.push((data.bulk(key)?, entries));
        }
    }

    Ok(GroupRead { found, closed: streams.into_values().map(Stream::close).collect(), events })
}

/// Opens the stream at `key`, and charges the budget for the memory of the open stream. `XREADGROUP` keeps all its
/// streams open at once, so that memory adds up.
fn open_charged<'a>(data: &'a Database<'a>, key: &[u8]) -> Result<Option<Stream<'a>>, OpError> {
    let stream = Stream::open(data, key)?;
    let value_len = data.value(key).map_or(0, |value| value.bytes.len());
    data.budget.charge(Work::NewElement { len: sizes::OPEN_STREAM_BYTES + value_len })?;
    Ok(stream)
}

/// The state of one consumer's read from one stream. `consumer.seen_millis` has already been set to the current time,
/// so the methods use it as their clock.
struct Reader<'s, 'a> {
    stream: &'s mut Stream<'a>,
    group: ConsumerGroup<'s>,
    consumer: Consumer<'s>,
    portion: Portion,
}

impl Reader<'_, '_> {
    /// Serves the id `>`. Returns `None` if there is nothing to deliver.
    fn read_new(&mut self, request: &Request<'_>) -> Result<Option<Reply>, OpError> {
        let mut replies = Items::default();
        let room = self.stream.chunks.budget().answer_bytes_left.get();
        if let Some(idle_millis_min) = request.claim_idle_millis {
            self.claim_idle(idle_millis_min, request.count, &mut replies)?;
        }

        // The claimed entries and the new ones share one portion.
        let used_bytes = room - self.stream.chunks.budget().answer_bytes_left.get();
        if let Some(rest) = self.portion.after(used_bytes).filter(|_| replies.len() < request.count)
        {
            self.portion = rest;
            self.deliver_unread(request, &mut replies)?;
        }
        Ok((!replies.is_empty()).then(|| replies.into_array()))
    }

    /// Takes over at most `count` pending entries that have been idle for `idle_millis_min`, and appends them to
    /// `replies`. As in Redis, they stay pending even with `NOACK`.
    fn claim_idle(
        &mut self,
        idle_millis_min: u64,
        count: usize,
        replies: &mut Items,
    ) -> Result<(), OpError> {
        let now_millis = self.consumer.seen_millis;
        let is_idle = |pending: Pending| pending.idle_millis(now_millis) >= idle_millis_min;
        let count = count.min(self.portion.len_max());
        let IdleEntries { pending: idle, stale_ranks } =
            self.stream.longest_idle(&self.group, count, is_idle)?;
        self.stream.remove_stale_keys(stale_ranks)?;

        let budget = self.stream.chunks.budget();
        let mut claimed_count = 0;
        for pending in self.portion.of(idle.iter(), budget) {
            let entry = self.stream.entry(pending.id)?.expect("deleted entries were skipped");
            let idle_millis = pending.idle_millis(now_millis);
            replies.push(entry.claim_reply(budget, idle_millis, pending.delivery_count)?);
            claimed_count += 1;
        }

        for pending in idle.into_iter().take(claimed_count) {
            let claimed = Pending {
                delivered_millis: now_millis,
                id: pending.id,
                owner: self.consumer.number,
                delivery_count: pending.delivery_count.saturating_add(1),
            };
            self.stream.put_pending(&self.group, claimed)?;
            self.consumer.active_millis = Some(now_millis);
        }
        Ok(())
    }

    /// Delivers entries that the group has not read yet, until `replies` has as many as the request allows.
    fn deliver_unread(
        &mut self,
        request: &Request<'_>,
        replies: &mut Items,
    ) -> Result<(), OpError> {
        let ranks = self.stream.ranks_after(self.group.last_id)?;
        if ranks.is_empty() {
            return Ok(());
        }

        let budget = self.stream.chunks.budget();
        let mut ids = Vec::new();
        let entries = self.stream.entries(ranks).take(request.count - replies.len());
        for entry in self.portion.of(entries, budget) {
            let entry = entry?;
            ids.push(entry.id);
            replies.push(if request.claim_idle_millis.is_some() {
                entry.claim_reply(budget, 0, 0)?
            } else {
                entry.reply(budget)?
            });
        }

        let summary = StreamSummary::of(self.stream)?;
        let now_millis = self.consumer.seen_millis;
        let owner = self.consumer.number;
        for id in ids {
            summary.advance(&mut self.group, id);
            if request.needs_ack {
                let pending =
                    Pending { delivered_millis: now_millis, id, owner, delivery_count: 1 };
                self.stream.put_pending(&self.group, pending)?;
                self.consumer.active_millis = Some(now_millis);
            }
        }
        self.stream.put_group(&self.group)
    }

    /// Redelivers the consumer's pending entries. An entry that has been deleted from the stream is returned without
    /// fields.
    fn read_pending(&mut self, start: StreamId, count: usize) -> Result<Reply, OpError> {
        let budget = self.stream.chunks.budget();
        let ids = start..=StreamId::MAX;

        let mut replies = Items::default();
        let mut delivered = Vec::new();
        let own = self.stream.pending_in(&self.group, Some(&self.consumer), ids)?.take(count);
        for pending in self.portion.of(own, budget) {
            let pending = pending?;
            let Some(entry) = self.stream.entry(pending.id)? else {
                replies.push(charged_array(budget, [pending.id.into(), Reply::NullArray])?);
                continue;
            };
            replies.push(entry.reply(budget)?);
            delivered.push(pending);
        }

        for mut pending in delivered {
            pending.delivered_millis = self.consumer.seen_millis;
            pending.delivery_count = pending.delivery_count.saturating_add(1);
            self.stream.put_pending(&self.group, pending)?;
        }
        Ok(replies.into_array())
    }
}

/// The reply that maps keys to their entries. In RESP2, each pair is a nested array, whereas other maps are flattened.
fn reply_by_key(found: Vec<(Reply, Reply)>, protocol: Protocol) -> Reply {
    if found.is_empty() {
        return Reply::NullArray;
    }
    if protocol == Protocol::Resp3 {
        return Reply::Map(found);
    }
    Reply::Array(found.into_iter().map(|(key, entries)| Reply::Array(vec![key, entries])).collect())
}
