//! The commands that add entries to a stream, and remove them.

use super::id::{StreamId, invalid_id};
use super::references::ReferencePolicy;
use super::value::{STREAM, Stream, no_such_key, now_millis};
use crate::commands::prelude::*;
use crate::level::Rules;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "xadd",
        summary: "Appends an entry to a stream",
        since: "5.0.0",
        arity: AtLeast(5),
        flags: &[Write, DenyOom, Fast],
        key_flags: &[Rw, Update],
        handler: xadd,
        ..STREAM
    },
    DataCommand {
        name: "xtrim",
        summary: "Removes the oldest entries of a stream",
        since: "5.0.0",
        arity: AtLeast(4),
        flags: &[Write],
        key_flags: &[Rw, Delete],
        handler: xtrim,
        ..STREAM
    },
    DataCommand {
        name: "xdel",
        summary: "Deletes entries of a stream by their ids",
        since: "5.0.0",
        arity: AtLeast(3),
        flags: &[Write, Fast],
        key_flags: &[Rw, Delete],
        handler: xdel,
        ..STREAM
    },
    DataCommand {
        name: "xsetid",
        summary: "Sets the last id and the counters of a stream",
        since: "5.0.0",
        arity: AtLeast(3),
        flags: &[Write, DenyOom, Fast],
        key_flags: &[Rw, Update],
        handler: xsetid,
        ..STREAM
    },
];

/// Trimming with `~` and without `LIMIT` removes at most this many entries, as in Redis.
const APPROXIMATE_LIMIT: usize = 10_000;

/// The entries that trimming keeps.
#[derive(Clone, Copy)]
enum Keep {
    /// `MAXLEN`: this many of the newest.
    Newest(usize),
    /// `MINID`: those from this id on.
    From(StreamId),
}

/// The options `MAXLEN | MINID [= | ~] threshold [LIMIT count]` and `KEEPREF | DELREF | ACKED`.
#[derive(Default)]
struct Trimming {
    keep: Option<Keep>,
    is_approximate: bool,
    limit: Option<usize>,
    policy: Option<ReferencePolicy>,
    /// Whether the feature level has the options that set `policy`.
    takes_policy: bool,
}

impl Trimming {
    fn new(rules: &Rules) -> Self {
        Self { takes_policy: rules.has_stream_options_of_redis_8, ..Self::default() }
    }

    /// Consumes the next argument and its values if it is a trimming option. Returns whether it was one.
    fn take_option(&mut self, args: &mut Args<'_>) -> CommandResult<bool> {
        if self.takes_policy && self.policy.is_none() {
            self.policy = args.rest().first().and_then(|option| ReferencePolicy::parse(option));
            if self.policy.is_some() {
                args.take()?;
                return Ok(true);
            }
        }

        let [option, _, ..] = args.rest() else { return Ok(false) };
        let is = |name: &[u8]| option.eq_ignore_ascii_case(name);
        if !is(b"MAXLEN") && !is(b"MINID") && !is(b"LIMIT") {
            return Ok(false);
        }
        args.take()?;

        if is(b"LIMIT") {
            self.limit = Some(take_size(args, "The LIMIT argument must be >= 0.")?);
            return Ok(true);
        }
        if self.keep.is_some() {
            return Err(syntax_error(
                "MAXLEN and MINID options at the same time are not compatible",
            ));
        }
        if matches!(args.rest(), [sign, _, ..] if matches!(&**sign, b"~" | b"=")) {
            self.is_approximate = &**args.take()? == b"~";
        }
        self.keep = Some(if is(b"MAXLEN") {
            Keep::Newest(take_size(args, "The MAXLEN argument must be >= 0.")?)
        } else {
            Keep::From(StreamId::parse(args.take()?)?)
        });
        Ok(true)
    }

    /// Checks that the options go together. `XTRIM` requires that something is trimmed.
    fn check(&self, is_required: bool) -> CommandResult<()> {
        let problem = match (self.keep, self.limit) {
            (None, Some(1..)) => "LIMIT cannot be used without specifying a trimming strategy",
            (None, _) if is_required => "XTRIM must be called with a trimming strategy",
            (_, Some(_)) if !self.is_approximate => {
                "LIMIT cannot be used without the special ~ option"
            }
            _ => return Ok(()),
        };
        Err(syntax_error(problem))
    }

    /// Trims `stream`, and returns how many entries were removed. With `~` (approximate trimming), the number of
    /// removed entries is capped, but the trimming is otherwise exact.
    fn apply(&self, stream: &mut Stream<'_>) -> Result<usize, OpError> {
        let surplus = match self.keep {
            None => 0,
            Some(Keep::Newest(count)) => stream.len().saturating_sub(count),
            Some(Keep::From(id)) => stream.rank_of(id)?,
        };
        let count = match self.limit {
            None if self.is_approximate => surplus.min(APPROXIMATE_LIMIT),
            None | Some(0) => surplus,
            Some(limit) => surplus.min(limit),
        };
        match self.policy.unwrap_or_default() {
            ReferencePolicy::Keep => stream.trim(count)?,
            ReferencePolicy::Delete => stream.trim_with_references(count)?,
            ReferencePolicy::OnlyAcknowledged => {
                // `MAXLEN` makes up for each entry that must stay by removing a newer one.
                let has_id_bound = matches!(self.keep, Some(Keep::From(_)));
                let end = if has_id_bound { surplus } else { stream.len() };
                return stream.trim_acknowledged(end, count);
            }
        }
        Ok(count)
    }
}

/// Takes an integer. A negative one fails with `message`.
fn take_size(args: &mut Args<'_>, message: &'static str) -> CommandResult<usize> {
    usize::try_from(args.take_integer()?).map_err(|_| CommandError::new(message))
}

fn syntax_error(problem: &str) -> CommandError {
    CommandError::new(format!("syntax error, {problem}"))
}

/// The id that a client wants for a new entry.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NewId {
    /// `*`
    Any,
    /// `millis-*`
    At {
        millis: u64,
    },
    Exactly(StreamId),
}

impl NewId {
    fn parse(argument: &[u8]) -> CommandResult<Self> {
        match argument.strip_suffix(b"-*") {
            None if argument == b"*" => Ok(Self::Any),
            None => StreamId::parse(argument).map(Self::Exactly),
            Some(millis) if millis.contains(&b'-') => Err(invalid_id()),
            Some(millis) => Ok(Self::At { millis: StreamId::parse(millis)?.millis }),
        }
    }

    /// The id of the entry that follows `last_id`.
    fn after(self, last_id: StreamId, now_millis: u64) -> CommandResult<StreamId> {
        let lowest = last_id.next().ok_or_else(|| {
            CommandError::new(
                "The stream has exhausted the last possible ID, unable to add more items",
            )
        })?;
        let lowest_from = |millis| lowest.max(StreamId { millis, sequence: 0 });

        let id = match self {
            Self::Any => Some(lowest_from(now_millis)),
            Self::At { millis } => Some(lowest_from(millis)).filter(|id| id.millis == millis),
            Self::Exactly(id) => Some(id).filter(|id| *id >= lowest),
        };
        id.ok_or_else(|| {
            CommandError::new(
                "The ID specified in XADD is equal or smaller than the target stream top item",
            )
        })
    }
}

/// `XADD key [NOMKSTREAM] [trimming] * | id field value [field value …]`
fn xadd(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let mut trimming = Trimming::new(context.data.rules());
    let mut may_create = true;
    let new_id = loop {
        if trimming.take_option(&mut args)? {
            continue;
        }
        match args.take_optional() {
            Some(option) if option.eq_ignore_ascii_case(b"NOMKSTREAM") => may_create = false,
            Some(id) => break NewId::parse(id)?,
            None => break NewId::Any,
        }
    };
    trimming.check(false)?;

    if args.pairs()?.is_empty() {
        return Err(CommandError::WrongArity(args.command()));
    }
    if new_id == NewId::Exactly(StreamId::MIN) {
        return Err(CommandError::new("The ID specified in XADD must be greater than 0-0"));
    }

    let data = &mut context.data;
    let mut stream = match Stream::open(data, key)? {
        Some(stream) => stream,
        None if may_create => Stream::new(data, key)?,
        None => return Ok(Reply::Null),
    };
    let id = new_id.after(stream.body.history.last_id, now_millis(data))?;
    stream.append(id, args.rest())?;
    let trimmed = trimming.apply(&mut stream)?;

    data.save(stream.close(), "xadd");
    if trimmed > 0 {
        data.notify(EventClass::Of(Kind::Stream), "xtrim", key);
    }
    Ok(id.into())
}

/// `XTRIM key MAXLEN | MINID [= | ~] threshold [LIMIT count] [KEEPREF | DELREF | ACKED]`
fn xtrim(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let mut trimming = Trimming::new(context.data.rules());
    while trimming.take_option(&mut args)? {}
    args.finish()?;
    trimming.check(true)?;

    let Some(mut stream) = Stream::open(&context.data, key)? else { return Ok(Reply::Integer(0)) };
    let trimmed = trimming.apply(&mut stream)?;
    if trimmed > 0 {
        context.data.save_without_waking(stream.close(), "xtrim");
    }
    Ok(Reply::integer(trimmed))
}

/// `XDEL key id [id …]`
fn xdel(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let Some(mut stream) = Stream::open(&context.data, key)? else { return Ok(Reply::Integer(0)) };

    let mut deleted = 0;
    for id in args.rest() {
        deleted += usize::from(stream.delete(StreamId::parse(id)?)?);
    }
    if deleted > 0 {
        context.data.save_without_waking(stream.close(), "xdel");
    }
    Ok(Reply::integer(deleted))
}

/// `XSETID key last-id [ENTRIESADDED count] [MAXDELETEDID id]`
fn xsetid(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let too_small = |what: &str, bound: &str| {
        Err(CommandError::new(format!("The {what} specified in XSETID is smaller than {bound}")))
    };

    let key = args.take()?;
    let last_id = StreamId::parse(args.take()?)?;
    let mut entries_added = None;
    let mut max_deleted_id = StreamId::MIN;
    while let Some(option) = args.take_keyword() {
        match option.as_slice() {
            b"ENTRIESADDED" => {
                entries_added = Some(take_size(&mut args, "entries_added must be positive")?);
            }
            b"MAXDELETEDID" => max_deleted_id = StreamId::parse(args.take()?)?,
            _ => return Err(CommandError::Syntax),
        }
        if last_id < max_deleted_id {
            return too_small("ID", "the provided max_deleted_entry_id");
        }
    }

    let mut stream = Stream::open(&context.data, key)?.ok_or_else(no_such_key)?;
    if last_id < stream.body.history.max_deleted_id {
        return too_small("ID", "current max_deleted_entry_id");
    }
    if stream.last_entry()?.is_some_and(|entry| last_id < entry.id) {
        return too_small("ID", "the target stream top item");
    }
    if entries_added.is_some_and(|added| added < stream.len()) {
        return too_small("entries_added", "the target stream length");
    }

    if last_id < stream.body.history.last_id && context.data.rules().has_stream_options_of_redis_8 {
        stream.remove_idle_indexes()?;
    }

    let history = &mut stream.body.history;
    history.last_id = last_id;
    if let Some(added) = entries_added {
        history.entries_added = added as u64;
    }
    if max_deleted_id != StreamId::MIN {
        history.max_deleted_id = max_deleted_id;
    }
    context.data.save_without_waking(stream.close(), "xsetid");
    Ok(Reply::ok())
}
