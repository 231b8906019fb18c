//! `XDELEX` and `XACKDEL`, which delete entries by id and take the stream's consumer groups into account.

use super::groups::ConsumerGroup;
use super::id::StreamId;
use super::references::ReferencePolicy;
use super::value::{STREAM, Stream, charged};
use crate::commands::elements::parse_count;
use crate::commands::prelude::*;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "xdelex",
        summary: "Deletes entries of a stream, with a choice of what happens to pending ones",
        since: "8.2.0",
        level: Level::FIVE,
        arity: AtLeast(5),
        flags: &[Write, Fast],
        key_flags: &[Rw, Delete],
        handler: xdelex,
        ..STREAM
    },
    DataCommand {
        name: "xackdel",
        summary: "Acknowledges entries for a consumer group, and deletes them",
        since: "8.2.0",
        level: Level::FIVE,
        arity: AtLeast(6),
        flags: &[Write, Fast],
        key_flags: &[Rw, Update, Delete],
        handler: xackdel,
        ..STREAM
    },
];

/// What became of one id. The numbers are those of the reply.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    NotFound = -1,
    Deleted = 1,
    /// With `ACKED`: the entry was kept, because a group still refers to it.
    Referenced = 2,
}

/// The arguments `[KEEPREF | DELREF | ACKED] IDS count id [id …]`, in either order.
struct Selection<'a> {
    policy: ReferencePolicy,
    ids: &'a [Bytes],
}

impl<'a> Selection<'a> {
    fn parse(mut args: Args<'a>) -> CommandResult<Self> {
        let mut policy = None;
        let mut ids = None;
        while let Some(option) = args.take_optional() {
            if option.eq_ignore_ascii_case(b"IDS") {
                let count =
                    parse_count(args.take()?, 1, "Number of IDs must be a positive integer")?;
                ids = Some(args.take_many(count).map_err(|_| {
                    CommandError::new("The `numids` parameter must match the number of arguments")
                })?);
            } else if policy.is_none() {
                policy = Some(ReferencePolicy::parse(option).ok_or(CommandError::Syntax)?);
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(Self { policy: policy.unwrap_or_default(), ids: ids.ok_or(CommandError::Syntax)? })
    }

    /// The reply for a missing stream or group. As in Redis, the ids need not be valid in that case.
    fn none_found(&self, data: &Database<'_>) -> CommandResult {
        let mut replies = Items::default();
        for _ in self.ids {
            replies.push(charged(&data.budget, Reply::Integer(Outcome::NotFound as i64))?);
        }
        Ok(replies.into_array())
    }
}

/// The state of one `XDELEX` or `XACKDEL` command.
struct Deleter<'a> {
    stream: Stream<'a>,
    policy: ReferencePolicy,
    /// All groups of the stream. Empty with `KEEPREF`, which does not look at them.
    groups: Vec<ConsumerGroup<'static>>,
    has_acknowledged: bool,
    has_deleted: bool,
}

impl<'a> Deleter<'a> {
    fn new(stream: Stream<'a>, policy: ReferencePolicy) -> Result<Self, OpError> {
        let groups =
            if policy == ReferencePolicy::Keep { Vec::new() } else { stream.unnamed_groups()? };
        Ok(Self { stream, policy, groups, has_acknowledged: false, has_deleted: false })
    }

    fn delete(&mut self, id: StreamId) -> Result<Outcome, OpError> {
        if self.policy == ReferencePolicy::Delete {
            self.has_acknowledged |= self.stream.acknowledge_in_all(&self.groups, id)?;
        } else if self.stream.is_referenced(&self.groups, id)? {
            return Ok(Outcome::Referenced);
        }

        let is_deleted = self.stream.delete(id)?;
        self.has_deleted |= is_deleted;
        Ok(if is_deleted { Outcome::Deleted } else { Outcome::NotFound })
    }

    /// An id counts as found if it is pending in `group`, even if its entry was deleted earlier.
    fn acknowledge_and_delete(
        &mut self,
        group: &ConsumerGroup<'_>,
        id: StreamId,
    ) -> Result<Outcome, OpError> {
        if !self.stream.acknowledge(group, id)? {
            return Ok(Outcome::NotFound);
        }
        self.has_acknowledged = true;
        let outcome = self.delete(id)?;
        Ok(if outcome == Outcome::NotFound { Outcome::Deleted } else { outcome })
    }
}

/// `XDELEX key [KEEPREF | DELREF | ACKED] IDS count id [id …]`
fn xdelex(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    delete_entries(context, key, None, args)
}

/// `XACKDEL key group [KEEPREF | DELREF | ACKED] IDS count id [id …]`
fn xackdel(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let [key, group_name] = [args.take()?, args.take()?];
    delete_entries(context, key, Some(group_name), args)
}

/// Deletes the entries that `args` select. With a `group_name`, each entry is first acknowledged in that group.
fn delete_entries(
    context: &mut Context<'_>,
    key: &Bytes,
    group_name: Option<&Bytes>,
    args: Args<'_>,
) -> CommandResult {
    let data = &context.data;
    let stream = Stream::open(data, key)?;
    let selection = Selection::parse(args)?;
    let Some(stream) = stream else { return selection.none_found(data) };
    let group = group_name.map(|name| stream.group(name)).transpose()?.flatten();
    if group_name.is_some() && group.is_none() {
        return selection.none_found(data);
    }

    let mut deleter = Deleter::new(stream, selection.policy)?;
    let mut replies = Items::default();
    for id in selection.ids {
        let id = StreamId::parse(id)?;
        let outcome = match &group {
            Some(group) => deleter.acknowledge_and_delete(group, id)?,
            None => deleter.delete(id)?,
        };
        replies.push(charged(&data.budget, Reply::Integer(outcome as i64))?);
    }

    let Deleter { stream, has_acknowledged, has_deleted, .. } = deleter;
    if has_acknowledged || has_deleted {
        context.data.save_without_waking(stream.close(), has_deleted.then_some("xdel"));
    }
    Ok(replies.into_array())
}
