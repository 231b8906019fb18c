//! Selects tests by an argument such as `2C`, `all`, `figure_8` or `TestFigure8Unreliable2C`.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use anyhow::bail;

/// A part of the labs, such as 2C. Lab 1, and lab 2 of 2025, are each one part without a letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Part {
    lab: u8,
    letter: Option<u8>,
}

impl FromStr for Part {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match *text.as_bytes() {
            [lab, letter] if lab.is_ascii_digit() && letter.is_ascii_alphabetic() => {
                Ok(Self { lab: lab - b'0', letter: Some(letter.to_ascii_uppercase()) })
            }
            [lab @ (b'1' | b'2')] => Ok(Self { lab: lab - b'0', letter: None }),
            _ => Err(()),
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.lab)?;
        self.letter.map_or(Ok(()), |letter| write!(f, "{}", char::from(letter)))
    }
}

/// A test of the labs' binary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Test {
    /// The full name: `raft_2c::figure_8_2c`.
    pub(crate) name: String,
}

impl Test {
    /// The test with this full name.
    pub(crate) fn new(name: impl Into<String>) -> Self {
        Self { name: name.into() }
    }

    /// The name without its modules: `figure_8_2c`.
    pub(crate) fn short(&self) -> &str {
        self.name.rsplit("::").next().unwrap_or(&self.name)
    }

    /// The part at the end of the test's name. `None` for a test of the harness itself.
    pub(crate) fn part(&self) -> Option<Part> {
        self.short().rsplit('_').next()?.parse().ok()
    }

    /// Whether the test belongs to 2A to 2D. Those tests exercise only Raft, so `--raft` selects
    /// the implementation that they run on.
    pub(crate) fn is_raft(&self) -> bool {
        self.part().is_some_and(|part| part.lab == 2 && part.letter.is_some())
    }

    pub(crate) fn is_mapreduce(&self) -> bool {
        self.part().is_some_and(|part| part.lab == 1)
    }

    fn matches(&self, wanted: &str) -> bool {
        if wanted.eq_ignore_ascii_case("all") {
            return self.part().is_some();
        }
        if let Ok(part) = wanted.parse::<Part>() {
            return self.part() == Some(part);
        }
        let wanted = wanted.to_ascii_lowercase();
        // The name of the course's Go test, in lower case.
        let original = format!("test{}", self.short().replace('_', ""));
        let is_of_lab_6 = self.part().is_some_and(|part| part.lab == 6);
        self.name.to_ascii_lowercase().contains(&wanted)
            || original.contains(&wanted)
            || (is_of_lab_6 && original.replace('6', "4") == wanted)
    }
}

/// The tests in `all` that match any of the patterns in `wanted`, in the order of `all`.
///
/// # Errors
///
/// If a pattern matches no test. The message lists all tests.
pub(crate) fn choose(all: &[Test], wanted: &[String]) -> anyhow::Result<Vec<Test>> {
    for pattern in wanted {
        if !all.iter().any(|test| test.matches(pattern)) {
            bail!(
                "no test matches {pattern:?}; the tests are\n{}\nIn place of {pattern:?}, name \
                 parts or substrings of these names, separated by spaces. Raft's 3A to 3D of 2025 \
                 are 2A to 2D here, and in your own crate 4A to 4C of 2025 are 6A to 6C.",
                list_by_part(all)
            );
        }
    }
    let matches = |test: &&Test| wanted.iter().any(|pattern| test.matches(pattern));
    Ok(all.iter().filter(matches).cloned().collect())
}

/// Lists all tests, with one line for each part.
fn list_by_part(all: &[Test]) -> String {
    let parts: BTreeSet<Part> = all.iter().filter_map(Test::part).collect();
    let paragraph = |part: Part| {
        let part_tests = all.iter().filter(|test| test.part() == Some(part)).map(Test::short);
        format!("  {part}: {}\n", part_tests.collect::<Vec<_>>().join(" "))
    };
    parts.into_iter().map(paragraph).chain(["  all: all of these".to_owned()]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [&str; 6] = [
        "harness::linearizability::tests::stale_reads_are_illegal",
        "kv_3a::basic_3a",
        "raft_2b::basic_agree_2b",
        "raft_2c::figure_8_2c",
        "raft_2c::figure_8_unreliable_2c",
        "raft_2c::persist_1_2c",
    ];

    #[test]
    fn a_test_of_lab_6_is_found_by_its_name_in_the_course() {
        assert!(Test::new("kvraft_6c::snapshot_rpc_6c").matches("TestSnapshotRPC4C"));
    }

    fn chosen(wanted: &[&str]) -> Result<Vec<String>, String> {
        let all = NAMES.map(Test::new);
        let wanted: Vec<_> = wanted.iter().map(|&pattern| pattern.to_owned()).collect();
        choose(&all, &wanted)
            .map(|tests| tests.into_iter().map(|test| test.short().to_owned()).collect())
            .map_err(|error| error.to_string())
    }

    #[track_caller]
    fn check(wanted: &[&str], expected: &[&str]) {
        assert_eq!(chosen(wanted).unwrap(), expected, "{wanted:?}");
    }

    #[test]
    fn tests_are_selected_by_part_name_or_substring() {
        check(&["2C"], &["figure_8_2c", "figure_8_unreliable_2c", "persist_1_2c"]);
        check(
            &["2c", "3A"],
            &["basic_3a", "figure_8_2c", "figure_8_unreliable_2c", "persist_1_2c"],
        );
        check(&["basic"], &["basic_3a", "basic_agree_2b"]);
        check(&["raft_2c::persist"], &["persist_1_2c"]);
        check(&["stale"], &["stale_reads_are_illegal"]);
    }

    #[test]
    fn a_test_that_matches_twice_is_chosen_once() {
        check(&["2b", "basic_agree"], &["basic_agree_2b"]);
    }

    #[test]
    fn tests_are_selected_by_the_names_of_the_go_tests() {
        check(&["TestFigure8Unreliable2C"], &["figure_8_unreliable_2c"]);
        check(&["figure82c"], &["figure_8_2c"]);
    }

    #[test]
    fn all_leaves_out_the_tests_of_the_harness() {
        assert_eq!(chosen(&["all"]).unwrap().len(), NAMES.len() - 1);
    }

    #[test]
    fn a_pattern_without_a_match_is_refused_with_a_list_of_tests() {
        for pattern in ["4B", "nonsense"] {
            let error = chosen(&["2c", pattern]).unwrap_err();
            assert!(error.contains(pattern), "{error}");
            assert!(error.contains("2B: basic_agree_2b\n"), "{error}");
        }
    }

    #[test]
    fn a_part_is_a_digit_and_a_letter_or_lab_1() {
        assert_eq!("3b".parse::<Part>().unwrap().to_string(), "3B");
        assert_eq!("1".parse::<Part>().unwrap().to_string(), "1");
        assert_eq!(Test::new("mapreduce_1::wc_1").part(), "1".parse().ok());
        for wrong in ["", "3", "b3", "33", "3bb", "3é"] {
            assert!(wrong.parse::<Part>().is_err(), "{wrong}");
        }
    }
}
