//! The intersection, the union and the difference of sets.

use super::value::{SET, Set, sort_if_few_integers};
use crate::budget::Budget;
use crate::commands::elements::parse_count;
use crate::commands::prelude::*;
use crate::level::sizes;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "sinter",
        summary: "Returns the members that all of some sets have",
        since: "1.0.0",
        arity: AtLeast(2),
        flags: &[ReadOnly],
        keys: Keys::ALL,
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: sinter,
        ..SET
    },
    DataCommand {
        name: "sinterstore",
        summary: "Stores the members that all of some sets have",
        since: "1.0.0",
        arity: AtLeast(3),
        flags: &[Write, DenyOom],
        keys: Keys::ALL,
        key_flags: &[Rw, Update],
        later_key_flags: &[Ro, Access],
        handler: sinterstore,
        ..SET
    },
    DataCommand {
        name: "sintercard",
        summary: "Counts the members that all of some sets have",
        since: "7.0.0",
        arity: AtLeast(3),
        flags: &[ReadOnly, MovableKeys],
        keys: Keys::CountedAt(1),
        key_flags: &[Ro, Access],
        handler: sintercard,
        ..SET
    },
    DataCommand {
        name: "sunion",
        summary: "Returns the members that any of some sets has",
        since: "1.0.0",
        arity: AtLeast(2),
        flags: &[ReadOnly],
        keys: Keys::ALL,
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: sunion,
        ..SET
    },
    DataCommand {
        name: "sunionstore",
        summary: "Stores the members that any of some sets has",
        since: "1.0.0",
        arity: AtLeast(3),
        flags: &[Write, DenyOom],
        keys: Keys::ALL,
        key_flags: &[Ow, Update],
        later_key_flags: &[Ro, Access],
        handler: sunionstore,
        ..SET
    },
    DataCommand {
        name: "sdiff",
        summary: "Returns the members of a set that no other of some sets has",
        since: "1.0.0",
        arity: AtLeast(2),
        flags: &[ReadOnly],
        keys: Keys::ALL,
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: sdiff,
        ..SET
    },
    DataCommand {
        name: "sdiffstore",
        summary: "Stores the members of a set that no other of some sets has",
        since: "1.0.0",
        arity: AtLeast(3),
        flags: &[Write, DenyOom],
        keys: Keys::ALL,
        key_flags: &[Ow, Update],
        later_key_flags: &[Ro, Access],
        handler: sdiffstore,
        ..SET
    },
];

/// The bytes that are charged for remembering one member. The command stores only a slice reference, and the factor
/// allows for the spare capacity of the vector or hash table.
const NOTED_MEMBER_BYTES: usize = 3 * sizes::SLICE_BYTES;

/// A function that computes the members of an intersection, a union or a difference. In its input, `None` stands for a
/// key that does not exist.
type Combine = for<'s> fn(&'s [Option<Set<'s>>], &Budget) -> Result<Vec<&'s [u8]>, OpError>;

/// `SINTER key [key …]`
fn sinter(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    reply_with(&context.data, args.rest(), intersection)
}

/// `SUNION key [key …]`
fn sunion(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    reply_with(&context.data, args.rest(), union)
}

/// `SDIFF key [key …]`
fn sdiff(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    reply_with(&context.data, args.rest(), difference)
}

/// `SINTERSTORE destination key [key …]`
fn sinterstore(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    store(&mut context.data, args, intersection)
}

/// `SUNIONSTORE destination key [key …]`
fn sunionstore(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    store(&mut context.data, args, union)
}

/// `SDIFFSTORE destination key [key …]`
fn sdiffstore(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    store(&mut context.data, args, difference)
}

/// `SINTERCARD key-count key [key …] [LIMIT limit]`
fn sintercard(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key_count = parse_count(args.take()?, 1, "numkeys should be greater than 0")?;
    let keys = args
        .take_many(key_count)
        .map_err(|_| CommandError::new("Number of keys can't be greater than number of args"))?;
    let mut limit = 0;
    while let Some(option) = args.take_keyword() {
        if option != b"LIMIT" {
            return Err(CommandError::Syntax);
        }
        limit = parse_count(args.take()?, 0, "LIMIT can't be negative")?;
    }

    let sets = open_all(&context.data, keys)?;
    let mut common = common_members(&sets).take(if limit == 0 { usize::MAX } else { limit });
    Ok(Reply::integer(common.try_fold(0_usize, |count, member| member.map(|_| count + 1))?))
}

fn reply_with(data: &Database<'_>, keys: &[Bytes], combine: Combine) -> CommandResult {
    let sets = open_all(data, keys)?;
    let mut members = combine(&sets, &data.budget)?;
    sort_if_few_integers(&mut members, &data.budget)?;

    Ok(data.bulks(members.into_iter().map(Ok))?.into_set())
}

fn store(data: &mut Database<'_>, mut args: Args<'_>, combine: Combine) -> CommandResult {
    let mut result = Set::new(data, args.take()?)?;
    result.fill(&combine(&open_all(data, args.rest())?, &data.budget)?)?;

    let len = result.len();
    data.save(result.close(), args.command());
    Ok(Reply::integer(len))
}

fn open_all<'a>(data: &'a Database<'a>, keys: &[Bytes]) -> Result<Vec<Option<Set<'a>>>, OpError> {
    let open = |key: &Bytes| {
        data.budget.charge(Work::NewElement { len: sizes::OPEN_SET_BYTES })?;
        Set::open(data, key)
    };
    keys.iter().map(open).collect()
}

fn intersection<'s>(
    sets: &'s [Option<Set<'s>>],
    budget: &Budget,
) -> Result<Vec<&'s [u8]>, OpError> {
    common_members(sets).map(|member| noted(member?, budget)).collect()
}

/// The intersection of `sets`. It iterates over the smallest set, and looks up each member in all the other sets.
fn common_members<'s>(
    sets: &'s [Option<Set<'s>>],
) -> impl Iterator<Item = Result<&'s [u8], OpError>> {
    let mut others: Vec<&Set<'_>> =
        sets.iter().map(Option::as_ref).collect::<Option<_>>().unwrap_or_default();
    others.sort_by_key(|set| set.len());
    let smallest = (!others.is_empty()).then(|| others.remove(0));

    let if_common = move |member: Result<&'s [u8], OpError>| {
        let member = member?;
        for other in &others {
            if !other.contains(member)? {
                return Ok(None);
            }
        }
        Ok(Some(member))
    };
    smallest.into_iter().flat_map(Set::members).map(if_common).filter_map(Result::transpose)
}

fn union<'s>(sets: &'s [Option<Set<'s>>], budget: &Budget) -> Result<Vec<&'s [u8]>, OpError> {
    let mut seen = Seen::default();
    let mut members = Vec::new();
    for member in sets.iter().flatten().flat_map(Set::members) {
        let member = member?;
        if seen.insert(member, budget)? {
            members.push(noted(member, budget)?);
        }
    }
    Ok(members)
}

fn difference<'s>(sets: &'s [Option<Set<'s>>], budget: &Budget) -> Result<Vec<&'s [u8]>, OpError> {
    let [Some(first), others @ ..] = sets else { return Ok(Vec::new()) };

    // Minimise the work for each subtracted set. If it is no larger than `first`, collect its members in `excluded`. If
    // it is larger, look up the members of `first` in it instead.
    let (smaller, larger): (Vec<_>, Vec<_>) =
        others.iter().flatten().partition(|other| other.len() <= first.len());
    let mut excluded = Seen::default();
    for member in smaller.into_iter().flat_map(Set::members) {
        excluded.insert(member?, budget)?;
    }

    let mut members = Vec::new();
    'members: for member in first.members() {
        let member = member?;
        if excluded.contains(member, budget)? {
            continue;
        }
        for other in &larger {
            if other.contains(member)? {
                continue 'members;
            }
        }
        members.push(noted(member, budget)?);
    }
    Ok(members)
}

/// Charges for keeping a reference to `member`.
fn noted<'s>(member: &'s [u8], budget: &Budget) -> Result<&'s [u8], OpError> {
    budget.charge(Work::NewElement { len: NOTED_MEMBER_BYTES })?;
    Ok(member)
}

/// The members that a command has already seen.
#[derive(Default)]
#[expect(
    clippy::disallowed_types,
    reason = "the table is only searched, so its order has no effect"
)]
struct Seen<'s>(std::collections::HashSet<&'s [u8]>);

impl<'s> Seen<'s> {
    fn contains(&self, member: &[u8], budget: &Budget) -> Result<bool, OpError> {
        budget.charge(Work::FindSeen { len: member.len() })?;
        Ok(self.0.contains(member))
    }

    /// Returns whether `member` is new.
    fn insert(&mut self, member: &'s [u8], budget: &Budget) -> Result<bool, OpError> {
        budget.charge(Work::FindSeen { len: member.len() })?;
        let is_new = self.0.insert(member);
        if is_new {
            // Charge a second time, because the hash table rehashes its members when it grows.
            budget.charge(Work::FindSeen { len: member.len() })?;
            noted(member, budget)?;
        }
        Ok(is_new)
    }
}
