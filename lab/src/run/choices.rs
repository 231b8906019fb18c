//! Reads the environment variables that choose the runs of a test.

use std::env;
use std::ops::RangeInclusive;

/// When the record of a run is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Page {
    Failure,
    Always,
    Never,
}

/// What the environment asks for.
#[derive(Debug)]
pub(super) struct Choices {
    pub(super) seeds: RangeInclusive<u64>,
    pub(super) is_real_time: bool,
    pub(super) runs_twice: bool,
    /// The topics of the trace that are printed, in capitals.
    pub(super) topics: Vec<String>,
    pub(super) page: Page,
}

impl Choices {
    pub(super) fn from_env() -> Result<Self, String> {
        Self::parse(|name| env::var(name).ok().filter(|value| !value.is_empty()))
    }

    fn parse(variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let seeds = match (variable("OARLOCK_SEED"), variable("OARLOCK_SEEDS")) {
            (Some(_), Some(_)) => {
                return Err("set OARLOCK_SEED or OARLOCK_SEEDS, not both".to_owned());
            }
            (Some(text), None) => {
                let seed =
                    text.parse().map_err(|_| format!("OARLOCK_SEED={text}: not a number"))?;
                seed..=seed
            }
            (None, Some(text)) => parse_range(&text).ok_or(format!(
                "OARLOCK_SEEDS={text}: write the first and the last seed, as in 1..100"
            ))?,
            (None, None) => {
                // Short seeds are easier to type again.
                let seed = fastrand::u64(..1_000_000_000);
                seed..=seed
            }
        };
        let topics = variable("OARLOCK_TRACE").unwrap_or_default().to_uppercase();
        let pages = [("failure", Page::Failure), ("always", Page::Always), ("never", Page::Never)];
        Ok(Self {
            seeds,
            is_real_time: one_of(&variable, "OARLOCK_TIME", &[("virtual", false), ("real", true)])?,
            runs_twice: one_of(&variable, "OARLOCK_TWICE", &[("0", false), ("1", true)])?,
            topics: topics.split(',').map(|topic| topic.trim().to_owned()).collect(),
            page: one_of(&variable, "OARLOCK_PAGE", &pages)?,
        })
    }
}

fn parse_range(text: &str) -> Option<RangeInclusive<u64>> {
    let (first, last) = text.split_once("..")?;
    let range = first.parse().ok()?..=last.trim_start_matches('=').parse().ok()?;
    Some(range).filter(|range| !range.is_empty())
}

/// Reads the environment variable `name`, which must be one of the listed words, and returns the
/// value listed with that word. The first word is the default.
fn one_of<T: Copy>(
    variable: impl Fn(&str) -> Option<String>,
    name: &str,
    words: &[(&str, T)],
) -> Result<T, String> {
    let Some(text) = variable(name) else { return Ok(words[0].1) };
    words.iter().find(|(word, _)| *word == text).map(|(_, meaning)| *meaning).ok_or_else(|| {
        let words: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
        format!("{name}={text}: choose one of {}", words.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(name: &str, value: &str) -> Result<Choices, String> {
        Choices::parse(|asked| (asked == name).then(|| value.to_owned()))
    }

    #[test]
    fn a_range_of_seeds_is_inclusive() {
        assert_eq!(parse("OARLOCK_SEEDS", "1..100").unwrap().seeds, 1..=100);
        assert_eq!(parse("OARLOCK_SEED", "7").unwrap().seeds, 7..=7);
    }

    #[test]
    fn the_error_for_an_invalid_value_lists_the_valid_ones() {
        assert!(parse("OARLOCK_SEEDS", "9..1").unwrap_err().contains("as in 1..100"));
        assert_eq!(
            parse("OARLOCK_TIME", "fast").unwrap_err(),
            "OARLOCK_TIME=fast: choose one of virtual, real"
        );
    }
}
