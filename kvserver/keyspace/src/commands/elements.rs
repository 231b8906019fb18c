//! Helpers that the commands of several collection types share: for indexes, counts, timeouts, scans and random
//! sampling.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use crate::budget::Budget;
use crate::bytes::Bytes;
use crate::collection::{Chunks, Dict, Element};
use crate::commands::args::{Args, integer, parse_integer};
use crate::commands::context::CommandResult;
use crate::commands::error::CommandError;
use crate::commands::waiting::row::Wait;
use crate::database::Database;
use crate::glob::Pattern;
use crate::key::hash;
use crate::level::costs::Work;
use crate::level::sizes;
use crate::operation::{OpError, PATTERN_BYTES_MAX};
use crate::reply::Reply;

const SCAN_COUNT_DEFAULT: usize = 10;

/// A larger `COUNT` is reduced to this.
const SCAN_COUNT_MAX: i64 = 100_000;

/// Text of this length or more is not accepted as a number.
const NUMBER_BYTES_MAX: usize = 5 << 10;

/// Converts a client's index into a rank (a position from 0) among `len` elements. A negative index counts from the
/// end.
pub(crate) fn rank_of(index: i64, len: usize) -> Option<usize> {
    let distance = index.unsigned_abs() as usize;
    if index < 0 { len.checked_sub(distance) } else { (distance < len).then_some(distance) }
}

/// The ranks from index `first` to index `last` inclusive, clamped to `len` elements.
pub(crate) fn ranks_between(first: i64, last: i64, len: usize) -> Range<usize> {
    let start = rank_of(first, len).unwrap_or(if first < 0 { 0 } else { len });
    let end = rank_of(last, len).map_or(if last < 0 { 0 } else { len }, |rank| rank + 1);
    start.min(end)..end
}

/// Parses an integer of at least `min`. Any other argument fails with `message`.
pub(crate) fn parse_count(
    argument: &[u8],
    min: usize,
    message: &'static str,
) -> CommandResult<usize> {
    let count = parse_integer(argument).and_then(|count| usize::try_from(count).ok());
    count.filter(|count| *count >= min).ok_or_else(|| CommandError::new(message))
}

/// Parses a positive count that Redis keeps in 32 bits. Any other argument fails with `message`.
pub(crate) fn parse_short_count(argument: &[u8], message: &'static str) -> CommandResult<usize> {
    let count = parse_count(argument, 1, message)?;
    i32::try_from(count).map(|_| count).map_err(|_| CommandError::new(message))
}

/// Parses an integer whose sign selects a mode, such as counting from the end or allowing repeats. `i64::MIN` is
/// rejected, because its absolute value does not fit into an `i64`.
pub(crate) fn negatable_integer(argument: &[u8]) -> CommandResult<i64> {
    match integer(argument)? {
        i64::MIN => Err(CommandError::new(format!(
            "value is out of range, value must between {} and {}",
            -i64::MAX,
            i64::MAX
        ))),
        number => Ok(number),
    }
}

/// Parses a floating-point number, or infinity. A number that is too large or too small is refused.
pub(crate) fn parse_double(argument: &[u8]) -> Option<f64> {
    if argument.len() >= NUMBER_BYTES_MAX {
        return None;
    }
    let text = str::from_utf8(argument).ok()?;
    if let Some(digits) = text.strip_prefix("0x").filter(|digits| !digits.starts_with('+')) {
        return u64::from_str_radix(digits, 16).ok()?.to_string().parse().ok();
    }

    let number: f64 = text.parse().ok()?;
    let digits = text.split(['e', 'E']).next().unwrap_or(text);
    let is_too_large = number.is_infinite() && !text.contains(['i', 'I']);
    let is_too_small = number == 0.0 && digits.contains(|digit| matches!(digit, '1'..='9'));
    (!number.is_nan() && !is_too_large && !is_too_small).then_some(number)
}

/// Parses a blocking command's timeout, in seconds. Returns `None` for 0, which means no timeout.
pub(crate) fn parse_timeout(argument: &[u8]) -> CommandResult<Option<Duration>> {
    let seconds = parse_double(argument)
        .ok_or_else(|| CommandError::new("timeout is not a float or out of range"))?;
    if seconds < 0.0 {
        return Err(CommandError::new("timeout is negative"));
    }
    match Duration::try_from_secs_f64(seconds) {
        Ok(timeout) if i64::try_from(timeout.as_millis()).is_ok() => {
            Ok((seconds > 0.0).then_some(timeout))
        }
        _ => Err(CommandError::new("timeout is out of range")),
    }
}

/// The arguments of `LMPOP` and `ZMPOP`: `key-count key [key …] end [COUNT count]`.
pub(crate) struct MultiPop<'a, End> {
    pub(crate) keys: &'a [Bytes],
    pub(crate) end: End,
    pub(crate) count: usize,
}

impl<'a, End> MultiPop<'a, End> {
    pub(crate) fn parse(
        mut args: Args<'a>,
        parse_end: fn(&[u8]) -> CommandResult<End>,
    ) -> CommandResult<Self> {
        let key_count = parse_count(args.take()?, 1, "numkeys should be greater than 0")?;
        let keys = args.take_many(key_count)?;
        let end = parse_end(args.take()?)?;
        let count = match args.take_keyword().as_deref() {
            None => 1,
            Some(b"COUNT") => parse_count(args.take()?, 1, "count should be greater than 0")?,
            Some(_) => return Err(CommandError::Syntax),
        };
        args.finish()?;
        Ok(Self { keys, end, count })
    }
}

impl Wait {
    /// Parses the blocking arguments of `command key [key …] timeout`.
    pub(crate) fn parse_pop(arguments: &[Bytes]) -> Option<Self> {
        let timeout = parse_timeout(arguments.last()?).ok()?;
        Some(Self { timeout, keys: 1..arguments.len() - 1, takes: 1, group: None, claims: false })
    }

    /// Parses the blocking arguments of `command timeout key-count key [key …] end [COUNT count]`.
    pub(crate) fn parse_multi_pop<End>(
        arguments: &[Bytes],
        parse_end: fn(&[u8]) -> CommandResult<End>,
    ) -> Option<Self> {
        const FIRST_KEY: usize = 3;

        let [_, timeout, rest @ ..] = arguments else { return None };
        let timeout = parse_timeout(timeout).ok()?;
        let pop = MultiPop::parse(Args::of("", rest), parse_end).ok()?;
        let keys = FIRST_KEY..FIRST_KEY + pop.keys.len();
        Some(Self { timeout, keys, takes: pop.count, group: None, claims: false })
    }
}

/// Parses the cursor of a scan.
pub(crate) fn parse_cursor(argument: &[u8]) -> CommandResult<u64> {
    let cursor = str::from_utf8(argument).ok().and_then(|text| text.parse().ok());
    cursor.ok_or_else(|| CommandError::new("invalid cursor"))
}

/// The options of `HSCAN`, `SSCAN` and `ZSCAN`: `[MATCH pattern] [COUNT count] [NOVALUES]`.
pub(crate) struct ScanOptions {
    count: usize,
    pattern: Option<Pattern>,
    has_values: bool,
}

impl ScanOptions {
    pub(crate) fn parse(mut args: Args<'_>, budget: &Budget) -> CommandResult<Self> {
        let mut count = SCAN_COUNT_DEFAULT;
        let mut pattern = None;
        let mut has_values = true;
        while let Some(option) = args.take_keyword() {
            if option == b"NOVALUES" && budget.rules.has_options_of_redis_7_4 {
                if args.command() != "hscan" {
                    return Err(CommandError::new("NOVALUES option can only be used in HSCAN"));
                }
                has_values = false;
                continue;
            }
            match (option.as_slice(), args.take()?) {
                (b"MATCH", text) if text.len() > PATTERN_BYTES_MAX => Err(OpError::PatternTooLong)?,
                (b"MATCH", text) => pattern = Some(text),
                (b"COUNT", text) => match integer(text)? {
                    wanted @ 1.. => count = wanted.min(SCAN_COUNT_MAX).unsigned_abs() as usize,
                    _ => return Err(CommandError::Syntax),
                },
                _ => return Err(CommandError::Syntax),
            }
        }

        budget.charge(Work::BeginScan { pattern_len: pattern.map_or(0, |text| text.len()) })?;
        Ok(Self { count, has_values, pattern: pattern.map(|text| Pattern::new(text)) })
    }

    /// Whether `field` matches the `MATCH` pattern, if there is one. The matching is charged to `budget`.
    pub(crate) fn matches(&self, field: &[u8], budget: &Budget) -> Result<bool, OpError> {
        let (is_match, work) = Pattern::scan(self.pattern.as_ref(), field);
        budget.charge(work)?;
        Ok(is_match)
    }
}

/// Builds the reply to `HSCAN`, `SSCAN` or `ZSCAN` from one page of `dict`. `args` are parsed as [`ScanOptions`]. `add`
/// is called for each matching element, and appends that element's items to the reply.
pub(crate) fn scan_dict(
    dict: (&Dict<'_>, &Chunks<'_>),
    cursor: u64,
    args: Args<'_>,
    add: impl FnMut(Element<'_>, &mut Vec<Reply>) -> Result<(), OpError>,
) -> CommandResult {
    scan_dict_without(|_| Ok(false), dict, cursor, args, add)
}

/// Like [`scan_dict`], without the fields that have expired.
pub(crate) fn scan_dict_without(
    is_expired: impl Fn(&[u8]) -> Result<bool, OpError>,
    (dict, chunks): (&Dict<'_>, &Chunks<'_>),
    cursor: u64,
    args: Args<'_>,
    mut add: impl FnMut(Element<'_>, &mut Vec<Reply>) -> Result<(), OpError>,
) -> CommandResult {
    let options = ScanOptions::parse(args, chunks.budget())?;
    let (ranks, next_cursor) = dict.page(chunks, cursor, options.count)?;
    let mut items = Vec::new();
    for element in dict.range(chunks, ranks) {
        let element = element?;
        if !options.matches(element.key, chunks.budget())? || is_expired(element.key)? {
            continue;
        }
        if options.has_values {
            add(element, &mut items)?;
        } else {
            chunks.budget().charge_reply(element.key.len())?;
            items.push(Reply::bulk(element.key));
        }
    }
    Ok(scan_reply(next_cursor, items))
}

/// A page of a scan.
pub(crate) fn scan_reply(next_cursor: u64, items: Vec<Reply>) -> Reply {
    Reply::Array(vec![Reply::bulk(next_cursor.to_string()), Reply::Array(items)])
}

/// Generates pseudo-random ranks (positions in a collection). The seed comes from the replicated state, so all replicas
/// generate the same sequence. The seed includes the work done so far, so two commands of one request get different
/// sequences.
pub(crate) struct RandomRanks<'a> {
    data: &'a Database<'a>,
    seed: [u64; 4],
}

impl<'a> RandomRanks<'a> {
    pub(crate) fn new(data: &'a Database<'a>) -> Self {
        let work_so_far = data.budget.spent().steps as u64;
        Self {
            data,
            seed: [data.clock.unix_micros(), data.index, data.budget.seed(work_so_far), 0],
        }
    }

    /// A random rank below `len`, which must not be 0.
    pub(crate) fn below(&mut self, len: usize) -> Result<usize, OpError> {
        self.data.budget.charge(Work::HashField { len: size_of_val(&self.seed) })?;
        self.seed[3] += 1;
        Ok((hash(self.seed.map(u64::to_le_bytes).as_flattened()) % len as u64) as usize)
    }

    /// `count` distinct ranks below `len`, or all ranks if `count` is at least `len`. Uses Floyd's sampling algorithm.
    pub(crate) fn distinct(&mut self, count: usize, len: usize) -> Result<Vec<usize>, OpError> {
        let mut ranks = BTreeSet::new();
        for highest in len.saturating_sub(count)..len {
            self.data.budget.charge(Work::NewElement { len: sizes::NUMBER_BYTES })?;
            if !ranks.insert(self.below(highest + 1)?) {
                ranks.insert(highest);
            }
        }

        let mut ranks = Vec::from_iter(ranks);
        if self.data.rules().shuffles_picks {
            for last in 1..ranks.len() {
                ranks.swap(last, self.below(last + 1)?);
            }
        }
        Ok(ranks)
    }
}

/// Picks random elements of `dict`, and calls `add` with each.
///
/// A positive `count` picks that many distinct elements, or all of them if `dict` has fewer. A negative `count` makes
/// `-count` independent picks, so an element may repeat.
pub(crate) fn pick_from_dict<'s>(
    data: &Database<'_>,
    (dict, chunks): (&'s Dict<'_>, &'s Chunks<'_>),
    count: i64,
    mut add: impl FnMut(Element<'s>) -> Result<(), OpError>,
) -> Result<(), OpError> {
    let mut add_range = |ranks| dict.range(chunks, ranks).try_for_each(|element| add(element?));
    let mut random = RandomRanks::new(data);
    let wanted = count.unsigned_abs() as usize;

    if count < 0 {
        (0..wanted).try_for_each(|_| random.below(dict.len()).and_then(|it| add_range(it..it + 1)))
    } else if wanted >= dict.len() {
        add_range(0..dict.len())
    } else {
        random.distinct(wanted, dict.len())?.into_iter().try_for_each(|it| add_range(it..it + 1))
    }
}
