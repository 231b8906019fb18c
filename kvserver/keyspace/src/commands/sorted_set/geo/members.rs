//! The commands that add positions, and read those of named members.

use super::position::{Position, distance_reply, parse_unit};
use crate::commands::prelude::*;
use crate::commands::sorted_set::add::{Options, add_members};
use crate::commands::sorted_set::value::SortedSet;

/// The defaults for the command-table rows of the `GEO` commands. They describe a read-only command on one key.
pub(super) const GEO: DataCommand = DataCommand {
    level: Level::THREE,
    group: Group::Geo,
    flags: &[ReadOnly],
    keys: Keys::FIRST,
    key_flags: &[Ro, Access],
    reply_size: ReplySize::Elements,
    ..DEFAULTS
};

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "geoadd",
        summary: "Adds members at positions, or moves them",
        since: "3.2.0",
        arity: AtLeast(5),
        flags: &[Write, DenyOom],
        key_flags: &[Rw, Update],
        reply_size: ReplySize::Short,
        handler: geoadd,
        ..GEO
    },
    DataCommand {
        name: "geopos",
        summary: "Tells the longitudes and latitudes of members",
        since: "3.2.0",
        arity: AtLeast(2),
        handler: geopos,
        ..GEO
    },
    DataCommand {
        name: "geohash",
        summary: "Tells the positions of members as geohashes",
        since: "3.2.0",
        arity: AtLeast(2),
        handler: geohash,
        ..GEO
    },
    DataCommand {
        name: "geodist",
        summary: "Tells how far two members are apart",
        since: "3.2.0",
        arity: AtLeast(4),
        reply_size: ReplySize::Short,
        handler: geodist,
        ..GEO
    },
];

/// `GEOADD key [NX | XX] [CH] longitude latitude member [longitude latitude member …]`
fn geoadd(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let mut options = Options::default();
    loop {
        match args.clone().take_keyword().as_deref() {
            Some(b"NX") => options.only_new = true,
            Some(b"XX") => options.only_existing = true,
            Some(b"CH") => options.counts_changed = true,
            _ => break,
        }
        args.take()?;
    }
    let (triples, rest) = args.rest().as_chunks();
    if triples.is_empty() || !rest.is_empty() || (options.only_new && options.only_existing) {
        return Err(CommandError::Syntax);
    }

    let mut members = Vec::new();
    for [longitude, latitude, member] in triples {
        members.push((Position::parse(&context.data.budget, longitude, latitude)?.score(), member));
    }
    add_members(&mut context.data, key, &members, options)
}

/// `GEOPOS key [member …]`
fn geopos(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    for_each_member(&context.data, args, &Reply::NullArray, |position| {
        position.reply(&context.data.budget)
    })
}

/// `GEOHASH key [member …]`
fn geohash(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    for_each_member(&context.data, args, &Reply::Null, |position| {
        context.data.bulk(&position.geohash())
    })
}

fn for_each_member(
    data: &Database<'_>,
    mut args: Args<'_>,
    if_missing: &Reply,
    reply: impl Fn(Position) -> Result<Reply, OpError>,
) -> CommandResult {
    let set = SortedSet::open(data, args.take()?)?;
    let mut items = Items::default();
    for member in args.rest() {
        items.push(match position_of(set.as_ref(), member)? {
            Some(position) => reply(position)?,
            None => data.budget.charge_reply(0).map(|()| if_missing.clone())?,
        });
    }
    Ok(items.into_array())
}

/// `GEODIST key member member [M | KM | FT | MI]`
fn geodist(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let [key, from, to] = [args.take()?, args.take()?, args.take()?];
    let unit = args.take_optional();
    args.finish()?;
    let unit_metres = unit.map_or(Ok(1.0), |unit| parse_unit(unit))?;

    let set = SortedSet::open(&context.data, key)?;
    Ok(match position_of(set.as_ref(), from)?.zip(position_of(set.as_ref(), to)?) {
        Some((from, to)) => distance_reply(&context.data.budget, from.metres_to(to) / unit_metres)?,
        None => Reply::Null,
    })
}

pub(super) fn position_of(
    set: Option<&SortedSet<'_>>,
    member: &[u8],
) -> Result<Option<Position>, OpError> {
    let Some(set) = set else { return Ok(None) };
    set.chunks.budget().charge(Work::Locate)?;
    Ok(set.score(member)?.map(Position::from_score))
}
