//! The commands that add members to a sorted set, or change their scores.

use smallvec::SmallVec;

use super::replies::score_reply;
use super::score;
use super::value::{SORTED_SET, Scored, SortedSet};
use crate::commands::prelude::*;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "zadd",
        summary: "Adds members to a sorted set, or changes their scores",
        since: "1.2.0",
        arity: AtLeast(4),
        flags: &[Write, DenyOom, Fast],
        key_flags: &[Rw, Update],
        handler: zadd,
        ..SORTED_SET
    },
    DataCommand {
        name: "zincrby",
        summary: "Adds to the score of a member of a sorted set",
        since: "1.2.0",
        arity: Exactly(4),
        flags: &[Write, DenyOom, Fast],
        key_flags: &[Rw, Access, Update],
        handler: zincrby,
        ..SORTED_SET
    },
];

/// The options of `ZADD`.
#[derive(Clone, Copy, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is one keyword")]
pub(super) struct Options {
    pub(super) only_new: bool,
    pub(super) only_existing: bool,
    only_greater: bool,
    only_less: bool,
    pub(super) counts_changed: bool,
    increments: bool,
}

impl Options {
    /// Takes the options from `args`, and checks them against the pairs that follow.
    fn take(mut self, args: &mut Args<'_>) -> CommandResult<Self> {
        while let Some(option) = args.rest().first().and_then(|word| self.named(word)) {
            *option = true;
            args.take()?;
        }

        let pair_count = args.pairs().map_or(0, <[_]>::len);
        let conditions = [self.only_new, self.only_greater, self.only_less];
        let message = if pair_count == 0 {
            return Err(CommandError::Syntax);
        } else if self.only_new && self.only_existing {
            "XX and NX options at the same time are not compatible"
        } else if conditions.into_iter().filter(|is_given| *is_given).count() > 1 {
            "GT, LT, and/or NX options at the same time are not compatible"
        } else if self.increments && pair_count > 1 {
            "INCR option supports a single increment-element pair"
        } else {
            return Ok(self);
        };
        Err(CommandError::new(message))
    }

    fn named(&mut self, word: &[u8]) -> Option<&mut bool> {
        let options = [
            ("NX", &mut self.only_new),
            ("XX", &mut self.only_existing),
            ("GT", &mut self.only_greater),
            ("LT", &mut self.only_less),
            ("CH", &mut self.counts_changed),
            ("INCR", &mut self.increments),
        ];
        let found =
            options.into_iter().find(|(name, _)| word.eq_ignore_ascii_case(name.as_bytes()));
        found.map(|(_, option)| option)
    }

    /// The score that a member gets, or `None` if the options leave the member alone.
    fn new_score(self, old: Option<f64>, given: f64) -> CommandResult<Option<f64>> {
        let Some(old) = old else { return Ok((!self.only_existing).then_some(given)) };
        if self.only_new {
            return Ok(None);
        }

        let new = if self.increments { old + given } else { given };
        if new.is_nan() {
            return Err(CommandError::new("resulting score is not a number (NaN)"));
        }
        let is_refused = (self.only_greater && new <= old) || (self.only_less && new >= old);
        Ok((!is_refused).then_some(new))
    }
}

/// `ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member …]`
fn zadd(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    add(&mut context.data, args, Options::default())
}

/// `ZINCRBY key increment member`
fn zincrby(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    add(&mut context.data, args, Options { increments: true, ..Options::default() })
}

fn add(data: &mut Database<'_>, mut args: Args<'_>, options: Options) -> CommandResult {
    let key = args.take()?;
    let options = options.take(&mut args)?;
    let mut pairs = SmallVec::<_, 2>::new();
    for [score, member] in args.pairs()? {
        pairs.push((score::parse(&data.budget, score, "value is not a valid float")?, member));
    }

    add_members(data, key, &pairs, options)
}

/// Gives each member its score, as far as the `options` allow.
#[expect(clippy::float_cmp, reason = "only exactly the same score is no change")]
pub(super) fn add_members(
    data: &mut Database<'_>,
    key: &[u8],
    pairs: &[(f64, &Bytes)],
    options: Options,
) -> CommandResult {
    let mut set = SortedSet::open_or_new(data, key)?;
    let mut added = 0_usize;
    let mut changed = 0_usize;
    let mut last_score = None;
    for &(given, member) in pairs {
        let old = set.score(member)?;
        last_score = options.new_score(old, given)?;
        match (old, last_score) {
            (None, Some(score)) => {
                set.insert_new(Scored { member, score })?;
                added += 1;
            }
            (Some(score), Some(new)) if new != score => {
                set.rescore(Scored { member, score }, new)?;
                changed += 1;
            }
            _ => {}
        }
    }

    let reply = match last_score {
        Some(score) if options.increments => score_reply(data, score)?,
        None if options.increments => Reply::Null,
        _ => Reply::integer(if options.counts_changed { added + changed } else { added }),
    };
    if added + changed > 0 {
        data.save(set.close(), if options.increments { "zincr" } else { "zadd" });
    }
    Ok(reply)
}
