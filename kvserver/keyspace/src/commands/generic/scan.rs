//! `SCAN`, `KEYS` and `RANDOMKEY`, which iterate over the keys of a database.
//!
//! Keys are ordered by their *position*: a 64-bit number that consists of the key's database, its hash slot, and a hash
//! of the key (see the module `key`).

use std::mem;

use crate::commands::elements::{parse_cursor, scan_reply};
use crate::commands::prelude::*;
use crate::glob::Pattern;
use crate::key::{SLOTS, SPACE_BITS, hash};
use crate::operation::PATTERN_BYTES_MAX;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "scan",
        summary: "Lists all keys, some at a time",
        since: "2.8.0",
        group: Group::Generic,
        arity: AtLeast(2),
        flags: &[ReadOnly],
        routing: Routing::AllKeysAsOperation,
        reply_size: ReplySize::Unbounded,
        // `SCAN` needs a typed operation because the router of a sharded store reads the cursor to choose the Raft
        // group that is scanned next.
        to_operation: Some(scan_as_operation),
        handler: scan,
        ..DEFAULTS
    },
    DataCommand {
        name: "keys",
        summary: "Lists all keys that match a pattern",
        since: "1.0.0",
        group: Group::Generic,
        arity: Exactly(2),
        flags: &[ReadOnly],
        categories: &[Category::Dangerous],
        routing: Routing::AllKeysAsOperation,
        reply_size: ReplySize::Unbounded,
        // `KEYS` needs a typed operation because the router of a sharded store concatenates the results of all Raft
        // groups.
        to_operation: Some(keys_as_operation),
        handler: keys,
        ..DEFAULTS
    },
    DataCommand {
        name: "randomkey",
        summary: "Returns any key",
        since: "1.0.0",
        group: Group::Generic,
        arity: Exactly(1),
        flags: &[ReadOnly],
        routing: Routing::AllKeys(Merge::FirstNotNull),
        reply_size: ReplySize::Value,
        handler: randomkey,
        ..DEFAULTS
    },
];

/// A `SCAN` cursor is a key's position without the database bits, shifted right by this many bits. The shift leaves 53
/// bits, so the cursor stays exact in clients that store it as a floating-point number.
const CURSOR_SHIFT: u32 = 5;

/// Every cursor is below this number.
const CURSOR_END: u64 = 1 << (u64::BITS - SPACE_BITS - CURSOR_SHIFT);

/// The number of cursor values that belong to one hash slot. The cursors of slot `n` start at `n` times this number.
pub const CURSORS_PER_SLOT: u64 = CURSOR_END / SLOTS as u64;

const COUNT_DEFAULT: u64 = 10;

/// A larger `COUNT` is reduced to this.
const COUNT_MAX: i64 = 100_000;

/// `RANDOMKEY` chooses among this many adjacent keys. Taking just the first key after a random position would favour
/// keys that follow a large gap.
const RANDOM_CANDIDATES: usize = 16;

/// The random seed of `RANDOMKEY` includes the work that the request has done so far, in units of this many steps.
/// Several `RANDOMKEY` commands in one request therefore get different seeds.
const SEED_STEPS: usize = 10;

/// The arguments of `SCAN`.
struct Scan {
    cursor: u64,
    count: u64,
    pattern: Option<Bytes>,
    kind: Option<Kind>,
}

impl Scan {
    fn into_operation(self) -> Op {
        let Self { cursor, count, pattern, kind } = self;
        match kind {
            None => Op::Scan { cursor, count, pattern },
            Some(kind) => Op::ScanKind { cursor, count, pattern, kind: kind as u8 },
        }
    }
}

/// Some keys of a database, and the cursor of the next page: 0 after the last page.
pub(crate) struct Page {
    pub(crate) cursor: u64,
    pub(crate) keys: Vec<Bytes>,
}

/// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`
fn scan(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let Scan { cursor, count, pattern, kind } = parse_scan(args, context.data.level())?;
    let page = read_page(&mut context.data, cursor, count, pattern.as_deref(), kind)?;

    Ok(scan_reply(page.cursor, page.keys.into_iter().map(Reply::bulk).collect()))
}

/// Converts `SCAN` into a typed operation, unless it has the option `TYPE`.
///
/// With `TYPE`, the command would need `Op::ScanKind`, which builds that support only feature level 1 do not know. The
/// front end cannot be sure that the cluster has reached a higher level, so it sends the raw arguments instead.
fn scan_as_operation(arguments: &mut [Bytes]) -> CommandResult<Option<Op>> {
    let scan = parse_scan(Args::of("scan", &arguments[1..]), Level::HIGHEST)?;
    Ok((!has_type_option(arguments)).then(|| scan.into_operation()))
}

fn has_type_option(arguments: &[Bytes]) -> bool {
    arguments.iter().skip(2).step_by(2).any(|option| option.eq_ignore_ascii_case(b"TYPE"))
}

/// If `op` is a `SCAN` command with the option `TYPE`, returns the equivalent typed operation. The router of a sharded
/// store needs that form to read the cursor.
pub fn typed_scan_of(op: &Op) -> Option<Op> {
    let Op::Command { db: 0, words, .. } = op else { return None };
    if !words.first()?.eq_ignore_ascii_case(b"SCAN") || !has_type_option(words) {
        return None;
    }
    parse_scan(Args::of("scan", &words[1..]), Level::OLDEST_SERVED).ok().map(Scan::into_operation)
}

fn parse_scan(mut args: Args<'_>, level: Level) -> CommandResult<Scan> {
    let has_collections = level.rules().has_collections;
    let cursor = parse_cursor(args.take()?)?;
    let mut scan = Scan { cursor, count: COUNT_DEFAULT, pattern: None, kind: None };
    while let Some(option) = args.take_keyword() {
        let value = args.take()?;
        match option.as_slice() {
            b"MATCH" => scan.pattern = Some(value.clone()),
            b"COUNT" => match integer(value)? {
                count @ 1.. => scan.count = count.min(COUNT_MAX).unsigned_abs(),
                _ => return Err(CommandError::Syntax),
            },
            b"TYPE" => match kind_named(value) {
                Some(kind) if has_collections => {
                    scan.cursor = cursor;
                    scan.kind = Some(kind);
                }
                Some(Kind::String) => {}
                // No key has this type. The scan starts after the last key, so it ends at once.
                _ if has_collections => scan.cursor = u64::MAX,
                _ => {
                    scan.cursor = u64::MAX;
                    scan.pattern = Some(Bytes::from(b"[]"));
                }
            },
            _ => return Err(CommandError::Syntax),
        }
    }
    Ok(scan)
}

fn kind_named(name: &[u8]) -> Option<Kind> {
    Kind::ALL.iter().copied().find(|kind| name.eq_ignore_ascii_case(kind.name().as_bytes()))
}

/// `KEYS pattern`
fn keys(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let keys = matching_keys(&mut context.data, args.take()?)?;
    Ok(keys.into_iter().map(Reply::bulk).collect::<Items>().into_array())
}

fn keys_as_operation(arguments: &mut [Bytes]) -> CommandResult<Option<Op>> {
    Ok(Some(Op::Keys { pattern: mem::take(&mut arguments[1]) }))
}

/// All keys that match `pattern`.
pub(crate) fn matching_keys(
    data: &mut Database<'_>,
    pattern: &[u8],
) -> Result<Vec<Bytes>, OpError> {
    Ok(read_page(data, 0, u64::MAX, Some(pattern), None)?.keys)
}

/// Examines `count` keys, starting at `cursor`, and returns those that match `pattern` and `kind`.
///
/// A cursor has fewer bits than a key's position, so several keys can have the same cursor value. The next page cannot
/// start in the middle of such a run of keys. A page therefore continues beyond `count` keys until the cursor value
/// changes.
pub(crate) fn read_page(
    data: &mut Database<'_>,
    cursor: u64,
    count: u64,
    pattern: Option<&[u8]>,
    kind: Option<Kind>,
) -> Result<Page, OpError> {
    data.budget.charge_operation()?;
    if pattern.is_some_and(|pattern| pattern.len() > PATTERN_BYTES_MAX) {
        return Err(OpError::PatternTooLong);
    }
    data.budget.check_scan_allowed()?;
    data.budget.charge(Work::BeginScan { pattern_len: pattern.map_or(0, <[u8]>::len) })?;
    let pattern = pattern.map(Pattern::new);

    let mut page = Page { cursor: 0, keys: Vec::new() };
    if cursor >= CURSOR_END {
        return Ok(page);
    }

    let mut last_cursor = None;
    let budget = &data.budget;
    for (looked_at, (key, live_kind)) in (0..).zip(data.keys_from(cursor << CURSOR_SHIFT)) {
        let key_cursor = (key.position >> CURSOR_SHIFT) % CURSOR_END;
        if looked_at >= count.max(1) && last_cursor != Some(key_cursor) {
            page.cursor = key_cursor;
            break;
        }
        last_cursor = Some(key_cursor);

        let (is_match, work) = Pattern::scan(pattern.as_ref(), key.bytes);
        budget.charge_scanned_key(work)?;
        if is_match && live_kind.is_some_and(|live| kind.is_none_or(|wanted| wanted == live)) {
            budget.charge_reply(key.bytes.len())?;
            page.keys.push(key.bytes.into());
        }
    }
    Ok(page)
}

/// `RANDOMKEY`
fn randomkey(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    // All replicas must choose the same key, so the random number is derived from the replicated state.
    let data = &mut context.data;
    let work_so_far = (data.budget.spent().steps / SEED_STEPS) as u64;
    let seed = [data.clock.unix_micros(), data.index, data.budget.seed(work_so_far)];
    let random = hash(seed.map(u64::to_le_bytes).as_flattened());

    // Collect the keys that follow a random position. If there are too few, continue at the start of the database.
    let mut candidates = Vec::new();
    for offset in [random >> SPACE_BITS, 0] {
        data.budget.charge(Work::BeginScan { pattern_len: 0 })?;
        let mut keys = data.keys_from(offset);
        while candidates.len() < RANDOM_CANDIDATES
            && let Some((key, live_kind)) = keys.next()
        {
            data.budget.charge_scanned_key(Pattern::scan(None, key.bytes).1)?;
            if live_kind.is_some() {
                candidates.push(Reply::bulk(key.bytes));
            }
        }
    }

    let chosen = random.checked_rem(candidates.len() as u64);
    Ok(chosen.map_or(Reply::Null, |index| candidates.swap_remove(index as usize)))
}
