//! `SORT` and `SORT_RO`: the elements of a list, a set or a sorted set, in the order of their
//! values.
//!
//! Strings are compared bytewise, because a node's locale must not affect the result.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::Range;

use crate::collection::Closed;
use crate::commands::elements::parse_double;
use crate::commands::hash::value::Hash;
use crate::commands::list::value::{End, List};
use crate::commands::prelude::*;
use crate::commands::set::value::Set;
use crate::commands::sorted_set::value::{End as ScoreEnd, SortedSet};
use crate::level::sizes;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "sort",
        summary: "Sorts the elements of a list, a set or a sorted set, and may store them",
        since: "1.0.0",
        flags: &[Write, DenyOom, MovableKeys],
        keys: Keys::FirstAndStored,
        later_key_flags: &[Ow, Update],
        ..SORT
    },
    DataCommand {
        name: "sort_ro",
        summary: "Sorts the elements of a list, a set or a sorted set",
        since: "7.0.0",
        flags: &[ReadOnly, MovableKeys],
        keys: Keys::FIRST,
        ..SORT
    },
];

const SORT: DataCommand = DataCommand {
    level: Level::TWO,
    arity: AtLeast(2),
    categories: &[Category::Set, Category::SortedSet, Category::List, Category::Dangerous],
    key_flags: &[Ro, Access],
    routing: Routing::ByKeysAndPatterns,
    reply_size: ReplySize::Elements,
    handler: sort,
    ..DEFAULTS
};

/// The argument of `BY` or `GET`, which says where to look up the value for an element.
#[derive(Clone, Copy)]
enum Pattern<'a> {
    /// `#`: the element itself.
    Element,
    /// `prefix*suffix` or `prefix*suffix->field`. Replacing the `*` with the element gives the name of a key. The value
    /// is the string at that key or, with `->field`, that field of the hash at that key.
    Key { prefix: &'a [u8], suffix: &'a [u8], field: Option<&'a [u8]> },
    /// Any other pattern, which yields no value.
    Nothing,
}

impl<'a> Pattern<'a> {
    fn parse(text: &'a [u8]) -> Self {
        const ARROW: &[u8] = b"->";

        let Some(star) = text.iter().position(|byte| *byte == b'*') else {
            return if text == b"#" { Self::Element } else { Self::Nothing };
        };
        let prefix = &text[..star];
        let rest = &text[star + 1..];

        // If no field name follows `->`, the arrow is part of the key's name.
        match rest.windows(ARROW.len() + 1).position(|window| window.starts_with(ARROW)) {
            Some(at) => {
                Self::Key { prefix, suffix: &rest[..at], field: Some(&rest[at + ARROW.len()..]) }
            }
            None => Self::Key { prefix, suffix: rest, field: None },
        }
    }

    /// The value for `element`. A key of another type counts as missing.
    fn look_up<'d>(
        self,
        data: &'d Database<'d>,
        element: &'d [u8],
    ) -> Result<Option<Cow<'d, [u8]>>, OpError> {
        let (parts, field) = match self {
            Self::Element => return Ok(Some(element.into())),
            Self::Key { prefix, suffix, field } => ([prefix, element, suffix], field),
            Self::Nothing => return Ok(None),
        };
        data.budget.charge(Work::FindKey { len: parts.iter().map(|part| part.len()).sum() })?;
        let key = parts.concat();

        let Some(field) = field else { return Ok(data.get(&key).ok().flatten().map(Cow::from)) };
        let hash = match Hash::open(data, &key) {
            Ok(Some(hash)) => hash,
            Ok(None) | Err(OpError::WrongType) => return Ok(None),
            Err(error) => return Err(error),
        };
        let Some(value) = hash.get(field)? else { return Ok(None) };
        data.budget.charge(Work::NewElement { len: value.len() })?;
        Ok(Some(value.to_vec().into()))
    }
}

/// What the elements are compared by.
#[derive(Clone, Copy)]
struct Order<'a> {
    by: Pattern<'a>,
    /// `ALPHA`: the values are texts, and not numbers.
    is_text: bool,
    is_descending: bool,
}

struct Options<'a> {
    order: Order<'a>,
    /// Whether sorting is skipped, which a client requests with a `BY` pattern that has no `*`.
    keeps_order: bool,
    offset: usize,
    count: usize,
    /// The patterns that produce the output for each element, such as those of the `GET` options.
    outputs: Vec<Pattern<'a>>,
    destination: Option<&'a Bytes>,
}

impl<'a> Options<'a> {
    fn parse(mut args: Args<'a>) -> CommandResult<Self> {
        let mut options = Self {
            order: Order { by: Pattern::Element, is_text: false, is_descending: false },
            keeps_order: false,
            offset: 0,
            count: usize::MAX,
            outputs: Vec::new(),
            destination: None,
        };
        while let Some(option) = args.take_keyword() {
            match option.as_slice() {
                b"ASC" => options.order.is_descending = false,
                b"DESC" => options.order.is_descending = true,
                b"ALPHA" => options.order.is_text = true,
                b"LIMIT" => {
                    let [offset, count] = [args.take()?, args.take()?];
                    options.offset = usize::try_from(integer(offset)?).unwrap_or(0);
                    options.count = usize::try_from(integer(count)?).unwrap_or(usize::MAX);
                }
                b"BY" => match Pattern::parse(args.take()?) {
                    by @ Pattern::Key { .. } => options.order.by = by,
                    Pattern::Element | Pattern::Nothing => options.keeps_order = true,
                },
                b"GET" => options.outputs.push(Pattern::parse(args.take()?)),
                b"STORE" if args.command() == "sort" => options.destination = Some(args.take()?),
                _ => return Err(CommandError::Syntax),
            }
        }

        if options.outputs.is_empty() {
            options.outputs.push(Pattern::Element);
        }
        Ok(options)
    }

    /// The positions that `LIMIT` leaves of `len` elements.
    fn window(&self, len: usize) -> Range<usize> {
        self.offset.min(len)..self.offset.saturating_add(self.count).min(len)
    }
}

/// The collection that is sorted.
enum Source<'a> {
    List(List<'a>),
    Set(Set<'a>),
    SortedSet(SortedSet<'a>),
}

type Elements<'s> = Box<dyn Iterator<Item = Result<&'s [u8], OpError>> + 's>;

impl<'a> Source<'a> {
    fn open(data: &'a Database<'a>, key: &[u8]) -> Result<Option<Self>, OpError> {
        Ok(match data.value(key).map(|value| value.kind) {
            Some(Kind::Set) => Set::open(data, key)?.map(Self::Set),
            Some(Kind::SortedSet) => SortedSet::open(data, key)?.map(Self::SortedSet),
            _ => List::open(data, key)?.map(Self::List),
        })
    }

    fn len(&self) -> usize {
        match self {
            Self::List(list) => list.len(),
            Self::Set(set) => set.len(),
            Self::SortedSet(set) => set.len(),
        }
    }

    /// The elements at `positions` in the collection's own order, counted from the end if `is_reversed`. A plain set
    /// has no order, so both arguments are ignored for it, and all its members are returned.
    fn stored(&self, positions: Range<usize>, is_reversed: bool) -> Elements<'_> {
        let reversed = self.len() - positions.end..self.len() - positions.start;
        let (ranks, from) =
            if is_reversed { (reversed, ScoreEnd::Max) } else { (positions, ScoreEnd::Min) };
        match self {
            Self::List(list) if is_reversed => Box::new(list.range(ranks).rev()),
            Self::List(list) => Box::new(list.range(ranks)),
            Self::Set(set) => Box::new(set.members()),
            Self::SortedSet(set) => Box::new(set.range(ranks, from).map(|it| Ok(it?.member))),
        }
    }

    /// The elements of the result, in order.
    fn select<'s>(
        &'s self,
        data: &'s Database<'s>,
        options: &Options<'_>,
    ) -> CommandResult<Elements<'s>> {
        let window = options.window(self.len());
        let order = match (self, options.keeps_order) {
            (_, false) => options.order,
            // The client asked for no sorting, but a set has no order of its own. Sort it as text, as Redis does for
            // `STORE` and in scripts.
            (Self::Set(_), true) => Order { by: Pattern::Element, is_text: true, ..options.order },
            (_, true) => return Ok(self.stored(window, options.order.is_descending)),
        };

        data.budget.charge(Work::NewElement { len: self.len() * sizes::SORT_ITEM_BYTES })?;
        let mut items = Vec::with_capacity(self.len());
        for element in self.stored(0..self.len(), false) {
            items.push(Item::weigh(data, element?, order)?);
        }

        let len = items.iter().flat_map(|item| &item.text).map(|text| text.len()).sum();
        data.budget.charge(Work::Sort { count: items.len(), len })?;
        items.sort_by(
            |left, right| {
                if order.is_descending { right.compare(left) } else { left.compare(right) }
            },
        );
        let selected = items.into_iter().take(window.end).skip(window.start);
        Ok(Box::new(selected.map(|item| Ok(item.element))))
    }
}

/// An element with its sort key. Items are compared by `number` first, and then by `text`.
struct Item<'d> {
    element: &'d [u8],
    number: f64,
    text: Option<Cow<'d, [u8]>>,
}

impl<'d> Item<'d> {
    fn weigh(data: &'d Database<'d>, element: &'d [u8], order: Order<'_>) -> CommandResult<Self> {
        let value = order.by.look_up(data, element)?;
        if order.is_text {
            return Ok(Self { element, number: 0.0, text: value });
        }

        let value = value.unwrap_or_default();
        data.budget.charge(Work::ParseDouble { len: value.len() })?;
        let number =
            if value.is_empty() { Some(0.0) } else { parse_double(value.trim_ascii_start()) };
        let number = number.ok_or_else(|| {
            CommandError::new("One or more scores can't be converted into double")
        })?;
        Ok(Self { element, number, text: Some(element.into()) })
    }

    fn compare(&self, other: &Self) -> Ordering {
        let by_number = self.number.partial_cmp(&other.number).expect("no number is NaN");
        by_number.then_with(|| self.text.cmp(&other.text))
    }
}

/// `SORT key [BY pattern] [LIMIT offset count] [GET pattern …] [ASC | DESC] [ALPHA] [STORE key]`
fn sort(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let options = Options::parse(args)?;
    let data = &mut context.data;

    if let Some(destination) = options.destination {
        let (list, len) = sorted_list(data, key, &options, destination)?;
        data.save(list, "sortstore");
        return Ok(Reply::integer(len));
    }

    let mut items = Items::default();
    for_each_output(data, key, &options, |value| {
        data.budget.charge_reply(value.map_or(0, <[u8]>::len))?;
        items.push(value.map_or(Reply::Null, Reply::bulk));
        Ok(())
    })?;
    Ok(items.into_array())
}

/// Builds the list that `SORT … STORE` writes to `destination`, and returns it with its length. If a `GET` pattern
/// finds no value, the list gets an empty element.
fn sorted_list(
    data: &Database<'_>,
    key: &[u8],
    options: &Options<'_>,
    destination: &[u8],
) -> CommandResult<(Closed, usize)> {
    let mut list = List::new(data, destination)?;
    for_each_output(data, key, options, |value| list.push(End::Right, value.unwrap_or_default()))?;

    let len = list.len();
    Ok((list.close(), len))
}

fn for_each_output(
    data: &Database<'_>,
    key: &[u8],
    options: &Options<'_>,
    mut add: impl FnMut(Option<&[u8]>) -> Result<(), OpError>,
) -> CommandResult<()> {
    let Some(source) = Source::open(data, key)? else { return Ok(()) };
    for element in source.select(data, options)? {
        let element = element?;
        for output in &options.outputs {
            add(output.look_up(data, element)?.as_deref())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
