//! The commands that find the members within an area, and return or store them.

use super::area::Area;
use super::members::GEO;
use super::position::{Position, distance_reply};
use super::query::{Details, Form, Query};
use crate::commands::prelude::*;
use crate::commands::sorted_set::combination::sort;
use crate::commands::sorted_set::score;
use crate::commands::sorted_set::value::{End, Scored, SortedSet};

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "geosearch",
        summary: "Returns the members within a circle or a box",
        since: "6.2.0",
        arity: AtLeast(7),
        handler: |context, args| search(context, args, Form::Search(None)),
        ..GEO
    },
    DataCommand {
        name: "geosearchstore",
        summary: "Stores the members within a circle or a box",
        since: "6.2.0",
        arity: AtLeast(8),
        flags: &[Write, DenyOom],
        keys: Keys::FIRST_TWO,
        key_flags: &[Ow, Update],
        later_key_flags: &[Ro, Access],
        reply_size: ReplySize::Short,
        handler: geosearchstore,
        ..GEO
    },
    DataCommand {
        name: "georadius",
        summary: "Returns or stores the members around a position",
        since: "3.2.0",
        arity: AtLeast(6),
        flags: &[Write, DenyOom, MovableKeys],
        keys: Keys::FirstAndStoredFrom(6),
        later_key_flags: &[Ow, Update],
        handler: |context, args| {
            search(context, args, Form::Radius { by_member: false, may_store: true })
        },
        ..GEO
    },
    DataCommand {
        name: "georadius_ro",
        summary: "Returns the members around a position",
        since: "3.2.10",
        arity: AtLeast(6),
        handler: |context, args| {
            search(context, args, Form::Radius { by_member: false, may_store: false })
        },
        ..GEO
    },
    DataCommand {
        name: "georadiusbymember",
        summary: "Returns or stores the members around a member",
        since: "3.2.0",
        arity: AtLeast(5),
        flags: &[Write, DenyOom, MovableKeys],
        keys: Keys::FirstAndStoredFrom(5),
        later_key_flags: &[Ow, Update],
        handler: |context, args| {
            search(context, args, Form::Radius { by_member: true, may_store: true })
        },
        ..GEO
    },
    DataCommand {
        name: "georadiusbymember_ro",
        summary: "Returns the members around a member",
        since: "3.2.10",
        arity: AtLeast(5),
        handler: |context, args| {
            search(context, args, Form::Radius { by_member: true, may_store: false })
        },
        ..GEO
    },
];

/// The memory of a [`Found`], allowing for the vector's growth and for sorting.
const FOUND_BYTES: usize = 96;

struct Found<'s> {
    scored: Scored<'s>,
    metres: f64,
}

/// `GEOSEARCHSTORE destination source …`
fn geosearchstore(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let destination = args.take()?;
    search(context, args, Form::Search(Some(destination)))
}

fn search<'a>(context: &mut Context<'_>, mut args: Args<'a>, form: Form<'a>) -> CommandResult {
    let data = &context.data;
    let set = SortedSet::open(data, args.take()?)?;
    let query = Query::parse(&data.budget, set.as_ref(), args, form)?;
    let found = match set.as_ref().zip(query.area()) {
        Some((set, area)) => find(set, area, &query)?,
        None => Vec::new(),
    };
    let Some(key) = query.destination else {
        return Ok(found
            .iter()
            .map(|it| reply(data, it, &query))
            .collect::<Result<Items, _>>()?
            .into_array());
    };

    let score_of = |it: &Found<'_>| {
        if query.stores_distances { it.metres / query.unit_metres } else { it.scored.score }
    };
    let mut members: Vec<_> =
        found.into_iter().map(|it| Scored { score: score_of(&it), ..it.scored }).collect();
    sort(&data.budget, &mut members)?;
    let mut destination = SortedSet::new(data, key)?;
    destination.fill(&members)?;

    let len = destination.len();
    drop(set);
    context.data.save(
        destination.close(),
        if matches!(form, Form::Search(_)) { "geosearchstore" } else { "georadiusstore" },
    );
    Ok(Reply::integer(len))
}

#[expect(clippy::cast_precision_loss, reason = "the bounds of cells are exact")]
fn find<'s>(
    set: &'s SortedSet<'_>,
    area: Area,
    query: &Query<'_>,
) -> Result<Vec<Found<'s>>, OpError> {
    let budget = set.chunks.budget();
    let rank_of = |bits: u64| {
        budget.charge(Work::Locate).and_then(|()| set.count_below(&score::to_bytes(bits as f64)))
    };

    let mut found = Vec::new();
    'cells: for scores in area.scores() {
        for scored in set.range(rank_of(scores.start)?..rank_of(scores.end)?, End::Min) {
            let scored = scored?;
            budget.charge(Work::Locate)?;
            let Some(metres) = area.metres_to(Position::from_score(scored.score)) else { continue };
            budget.charge(Work::NewElement { len: FOUND_BYTES })?;
            found.push(Found { scored, metres });
            if query.takes_any && query.count == Some(found.len()) {
                break 'cells;
            }
        }
    }

    // The sort is stable, so that members at the same distance have the same order in every build.
    if let Some(first) = query.order {
        budget.charge(Work::Sort { count: found.len(), len: 0 })?;
        found.sort_by_key(|it| {
            score::to_ordinal(if first == End::Min { it.metres } else { -it.metres })
        });
    }
    found.truncate(query.count.unwrap_or(usize::MAX));
    Ok(found)
}

fn reply(
    data: &Database<'_>,
    Found { scored, metres }: &Found<'_>,
    query: &Query<'_>,
) -> Result<Reply, OpError> {
    let member = data.bulk(scored.member)?;
    if query.details == Details::default() {
        return Ok(member);
    }

    data.budget.charge_reply(0)?;
    let mut items = vec![member];
    if query.details.distance {
        items.push(distance_reply(&data.budget, metres / query.unit_metres)?);
    }
    if query.details.hash {
        data.budget.charge_reply(size_of::<i64>())?;
        items.push(Reply::Integer(scored.score as i64));
    }
    if query.details.coordinates {
        items.push(Position::from_score(scored.score).reply(&data.budget)?);
    }
    Ok(Reply::Array(items))
}
