//! The subcommands of `CLUSTER` that read the keys of one hash slot. The front end handles all other subcommands
//! itself.

use crate::commands::prelude::*;
use crate::commands::routing::parse_slot;
use crate::glob::Pattern;
use crate::key::SLOT_SHIFT;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "cluster",
        summary: "Reads the keys of a slot",
        since: "3.0.0",
        level: Level::TWO,
        group: Group::Cluster,
        arity: AtLeast(2),
        ..DEFAULTS
    },
    DataCommand {
        name: "cluster|countkeysinslot",
        summary: "Counts the keys of a slot",
        since: "3.0.0",
        level: Level::TWO,
        group: Group::Cluster,
        arity: Exactly(3),
        flags: &[NoScript, Stale],
        routing: Routing::BySlot,
        handler: count_keys,
        ..DEFAULTS
    },
    DataCommand {
        name: "cluster|getkeysinslot",
        summary: "Lists the first keys of a slot",
        since: "3.0.0",
        level: Level::TWO,
        group: Group::Cluster,
        arity: Exactly(4),
        flags: &[NoScript, Stale],
        routing: Routing::BySlot,
        reply_size: ReplySize::Unbounded,
        handler: list_keys,
        ..DEFAULTS
    },
];

/// `CLUSTER COUNTKEYSINSLOT slot`
fn count_keys(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let slot = args.take()?;
    integer(slot)?;
    let slot = parse_slot(slot).ok_or_else(|| CommandError::new("Invalid slot"))?;

    let mut count = 0_u64;
    for key in keys_in(&context.data, slot)? {
        key?;
        count += 1;
    }
    Ok(Reply::integer(count))
}

/// `CLUSTER GETKEYSINSLOT slot count`
fn list_keys(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let slot = args.take()?;
    integer(slot)?;
    let count = usize::try_from(args.take_integer()?).ok();
    let Some((slot, count)) = parse_slot(slot).zip(count) else {
        return Err(CommandError::new("Invalid slot or number of keys"));
    };

    let data = &context.data;
    Ok(data.bulks(keys_in(data, slot)?.take(count))?.into_array())
}

/// The keys in `slot` that have not expired. Every key that is examined is charged to the work budget, even an expired
/// one.
fn keys_in<'a>(
    data: &'a Database<'_>,
    slot: u16,
) -> Result<impl Iterator<Item = Result<&'a [u8], OpError>>, OpError> {
    data.budget.check_scan_allowed()?;
    data.budget.charge(Work::BeginScan { pattern_len: 0 })?;

    let keys = data.keys_from(u64::from(slot) << SLOT_SHIFT);
    Ok(keys.take_while(move |(key, _)| key.slot() == slot).filter_map(
        |(key, live_kind)| match data.budget.charge_scanned_key(Pattern::scan(None, key.bytes).1) {
            Ok(()) => live_kind.map(|_| Ok(key.bytes)),
            Err(error) => Some(Err(error)),
        },
    ))
}
