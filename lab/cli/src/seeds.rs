//! A range of seeds on the command line: `1..100`.

use std::num::NonZeroU32;
use std::str::FromStr;

/// Consecutive seeds, one for each round of runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Seeds {
    pub(crate) first: u64,
    pub(crate) count: NonZeroU32,
}

impl FromStr for Seeds {
    type Err = String;

    /// Parses `FIRST..LAST`, which includes both ends.
    fn from_str(text: &str) -> Result<Self, String> {
        let ends = text.split_once("..").and_then(|(first, last)| {
            let last = last.trim_prefix('=');
            Some((first.parse::<u64>().ok()?, last.parse::<u64>().ok()?))
        });
        let (first, last) = ends.ok_or("expected the first and the last seed, such as 1..100")?;
        let span = last.checked_sub(first).ok_or("the last seed is below the first")?;
        let count = u32::try_from(span).ok().and_then(|span| NonZeroU32::MIN.checked_add(span));
        Ok(Self { first, count: count.ok_or(format!("at most {} seeds", u32::MAX))? })
    }
}

/// Parses the value of `--seed`.
pub(crate) fn one_seed(text: &str) -> Result<u64, &'static str> {
    text.parse().map_err(|_| "expected one whole number; `lab run --seeds 1..3` takes several")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_ends_are_included() {
        let parse = |text: &str| text.parse().map(|seeds: Seeds| (seeds.first, seeds.count.get()));
        assert_eq!(parse("1..100"), Ok((1, 100)));
        assert_eq!(parse("7..=7"), Ok((7, 1)));
        assert_eq!(parse("18446744073709551614..18446744073709551615"), Ok((u64::MAX - 1, 2)));
        for wrong in ["", "5", "1..", "..3", "3..2", "-1..2", "0..4294967295"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
