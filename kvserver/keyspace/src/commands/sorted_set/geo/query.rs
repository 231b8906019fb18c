//! The arguments of the commands that search an area.

use super::area::{Area, Shape};
use super::members::position_of;
use super::position::{Position, parse_unit};
use crate::budget::Budget;
use crate::commands::prelude::*;
use crate::commands::sorted_set::score;
use crate::commands::sorted_set::value::{End, SortedSet};

/// The command whose arguments are read.
#[derive(Clone, Copy)]
pub(super) enum Form<'a> {
    /// `GEORADIUS` and its variants, whose centre and radius come first.
    Radius { by_member: bool, may_store: bool },
    /// `GEOSEARCH`, or `GEOSEARCHSTORE` with its destination.
    Search(Option<&'a Bytes>),
}

/// The details that the reply includes for each member.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Details {
    pub(super) distance: bool,
    pub(super) hash: bool,
    pub(super) coordinates: bool,
}

#[derive(Clone, Copy)]
enum Centre {
    At(Position),
    /// `None` if the key does not exist.
    Member(Option<Position>),
}

#[derive(Default)]
pub(super) struct Query<'a> {
    centre: Option<Centre>,
    shape: Option<Shape>,
    pub(super) unit_metres: f64,
    /// Whether the nearest or the farthest member comes first; `None` if the result is unsorted.
    pub(super) order: Option<End>,
    pub(super) count: Option<usize>,
    /// Whether the search ends with the first `count` members that it finds.
    pub(super) takes_any: bool,
    pub(super) details: Details,
    pub(super) destination: Option<&'a Bytes>,
    pub(super) stores_distances: bool,
}

impl<'a> Query<'a> {
    /// Reads the arguments after the key of `set`.
    pub(super) fn parse(
        budget: &Budget,
        set: Option<&SortedSet<'_>>,
        mut args: Args<'a>,
        form: Form<'a>,
    ) -> CommandResult<Self> {
        let mut query = Self::default();
        match form {
            Form::Search(destination) => query.destination = destination,
            // If the key does not exist, Redis does not validate the radius.
            Form::Radius { by_member: true, .. } if set.is_none() => _ = args.take_many(3)?,
            Form::Radius { by_member, .. } => {
                query.take_centre(budget, set, &mut args, by_member)?;
                query.take_shape(budget, &mut args, false)?;
            }
        }

        while let Some(option) = args.take_keyword() {
            match (option.as_slice(), form) {
                (b"WITHDIST", _) => query.details.distance = true,
                (b"WITHHASH", _) => query.details.hash = true,
                (b"WITHCOORD", _) => query.details.coordinates = true,
                (b"ANY", _) => query.takes_any = true,
                (b"ASC", _) => query.order = Some(End::Min),
                (b"DESC", _) => query.order = Some(End::Max),
                (b"COUNT", _) => {
                    let count =
                        usize::try_from(args.take_integer()?).ok().filter(|count| *count > 0);
                    query.count =
                        Some(count.ok_or_else(|| CommandError::new("COUNT must be > 0"))?);
                }
                (b"STORE" | b"STOREDIST", Form::Radius { may_store: true, .. }) => {
                    query.destination = Some(args.take()?);
                    query.stores_distances = option == b"STOREDIST";
                }
                (b"STOREDIST", Form::Search(Some(_))) => query.stores_distances = true,
                (b"FROMMEMBER" | b"FROMLONLAT", Form::Search(_)) => {
                    query.take_centre(budget, set, &mut args, option == b"FROMMEMBER")?;
                }
                (b"BYRADIUS" | b"BYBOX", Form::Search(_)) => {
                    query.take_shape(budget, &mut args, option == b"BYBOX")?;
                }
                _ => return Err(CommandError::Syntax),
            }
        }

        query.check(args.command(), matches!(form, Form::Search(_)))?;
        if query.count.is_some() && !query.takes_any {
            query.order.get_or_insert(End::Min);
        }
        Ok(query)
    }

    fn take_centre(
        &mut self,
        budget: &Budget,
        set: Option<&SortedSet<'_>>,
        args: &mut Args<'_>,
        by_member: bool,
    ) -> CommandResult<()> {
        self.centre = Some(match (self.centre, by_member) {
            (Some(Centre::At(_)), true) | (Some(Centre::Member(_)), false) => {
                return Err(CommandError::Syntax);
            }
            (_, false) => Centre::At(Position::parse(budget, args.take()?, args.take()?)?),
            (_, true) => match position_of(set, args.take()?)? {
                None if set.is_some() => {
                    return Err(CommandError::new("could not decode requested zset member"));
                }
                position => Centre::Member(position),
            },
        });
        Ok(())
    }

    fn take_shape(
        &mut self,
        budget: &Budget,
        args: &mut Args<'_>,
        is_box: bool,
    ) -> CommandResult<()> {
        self.shape = Some(match (self.shape, args.take_many(2 + usize::from(is_box))?) {
            (None | Some(Shape::Circle { .. }), [radius, unit]) => {
                let radius = score::parse(budget, radius, "need numeric radius")?;
                if radius < 0.0 {
                    return Err(CommandError::new("radius cannot be negative"));
                }
                self.unit_metres = parse_unit(unit)?;
                Shape::Circle { radius: radius * self.unit_metres }
            }
            (None | Some(Shape::Box { .. }), [width, height, unit]) => {
                let width = score::parse(budget, width, "need numeric width")?;
                let height = score::parse(budget, height, "need numeric height")?;
                if width < 0.0 || height < 0.0 {
                    return Err(CommandError::new("height or width cannot be negative"));
                }
                self.unit_metres = parse_unit(unit)?;
                Shape::Box {
                    half_width: width * self.unit_metres / 2.0,
                    half_height: height * self.unit_metres / 2.0,
                }
            }
            _ => return Err(CommandError::Syntax),
        });
        Ok(())
    }

    fn check(&self, command: &str, is_search: bool) -> CommandResult<()> {
        let lacks = |options| {
            format!("exactly one of {options} can be specified for {}", command.to_uppercase())
        };
        Err(CommandError::new(
            if self.destination.is_some() && self.details != Details::default() {
                let subject =
                    if is_search { "GEOSEARCHSTORE" } else { "STORE option in GEORADIUS" };
                format!("{subject} is not compatible with WITHDIST, WITHHASH and WITHCOORD options")
            } else if is_search && self.centre.is_none() {
                lacks("FROMMEMBER or FROMLONLAT")
            } else if is_search && self.shape.is_none() {
                lacks("BYRADIUS and BYBOX")
            } else if self.takes_any && self.count.is_none() {
                "the ANY argument requires COUNT argument".to_owned()
            } else {
                return Ok(());
            },
        ))
    }

    /// `None` only if the key does not exist.
    pub(super) fn area(&self) -> Option<Area> {
        let (Centre::At(centre) | Centre::Member(Some(centre))) = self.centre? else { return None };
        Some(Area { centre, shape: self.shape? })
    }
}
