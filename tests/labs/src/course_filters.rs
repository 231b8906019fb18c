//! Accepts filters in the course's spelling, such as `2A`, `2A|2B` or `TestBasicAgree2B`.
//!
//! The test framework compares filters case-sensitively, and reports success if they select nothing. It has no hook
//! for its arguments, so a constructor runs before `main`, and restarts the executable with the names of the tests
//! that were meant.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{self, Command};

use virtual_time::process::this_executable;

#[used]
#[expect(unsafe_code, reason = "the loader calls the functions in this section before `main`")]
#[cfg_attr(target_os = "macos", unsafe(link_section = "__DATA,__mod_init_func"))]
#[cfg_attr(not(target_os = "macos"), unsafe(link_section = ".init_array"))]
static BEFORE_MAIN: extern "C" fn() = translate_filters;

extern "C" fn translate_filters() {
    let arguments: Vec<String> =
        env::args_os().skip(1).map(|argument| argument.to_string_lossy().into_owned()).collect();
    if !arguments.iter().any(|argument| is_course_filter(argument)) {
        return;
    }

    let tests = tests_in(&this_executable());
    let translated = translate(&arguments, &tests).unwrap_or_else(|filter| {
        eprintln!(
            "error: no lab test matches `{filter}`. Raft's parts are 2A to 2D, as in 2022. \
             `cargo test --test labs -- --list` shows all tests."
        );
        process::exit(2);
    });
    if translated != arguments {
        let error = Command::new(this_executable()).args(translated).exec();
        eprintln!("error: the test executable does not restart: {error}");
        process::exit(2);
    }
}

/// The full names of all tests in `executable`.
pub(crate) fn tests_in(executable: &Path) -> Vec<String> {
    let output = Command::new(executable).args(["--list", "--format=terse"]).output();
    let list = String::from_utf8(output.expect("the test executable starts").stdout);
    let list = list.expect("test names are UTF-8");
    list.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect()
}

/// Splits a filter such as `2A|2B` or `^TestBasicAgree2B$` into its names. Go's filters are regular expressions.
fn names_in(filter: &str) -> impl Iterator<Item = &str> {
    filter.split(['|', ',']).map(|name| name.trim_start_matches('^').trim_end_matches('$'))
}

/// Whether `argument` names a part such as `2A` or `2a`, a lab such as `lab2`, or a Go test such as
/// `TestBasicAgree2B`, `BasicAgree2B` or `TestBasicAgree`. Other filters are left alone, even if
/// they match no test here. `cargo test FILTER` passes the filter to every test executable, so it
/// may be meant for another crate.
fn is_course_filter(argument: &str) -> bool {
    names_in(argument).any(|name| {
        let is_alphanumeric = name.bytes().all(|byte| byte.is_ascii_alphanumeric());
        is_alphanumeric
            && matches!(
                name.as_bytes(),
                [b'1'..=b'9', b'a'..=b'z']
                    | [.., b'1'..=b'9', b'A'..=b'Z']
                    | [b'L' | b'l', b'a', b'b', b'1'..=b'9', ..]
                    | [b'T', b'e', b's', b't', b'A'..=b'Z', ..]
            )
    })
}

/// Returns the tests that `name`, in the course's spelling, refers to. If there are none, the error
/// is that name.
fn tests_named(name: &str, tests: &[String]) -> Result<Vec<String>, String> {
    let wanted = name.strip_prefix("Test").unwrap_or(name).to_lowercase();
    let meant: Vec<_> =
        tests.iter().filter(|test| test.replace('_', "").contains(&wanted)).cloned().collect();
    if meant.is_empty() { Err(name.to_owned()) } else { Ok(meant) }
}

/// Replaces each filter in the course's spelling with the names of the tests that it refers to. If
/// a name matches no test, the error is that name.
fn translate(arguments: &[String], tests: &[String]) -> Result<Vec<String>, String> {
    let mut translated: Vec<String> = Vec::new();
    for argument in arguments {
        if !is_course_filter(argument) {
            translated.push(argument.clone());
            continue;
        }

        let is_skipped = translated.pop_if(|previous| previous == "--skip").is_some();
        for name in names_in(argument).filter(|name| !name.is_empty()) {
            for test in tests_named(name, tests)? {
                translated.extend(is_skipped.then(|| "--skip".to_owned()));
                translated.push(test);
            }
        }
    }
    Ok(translated)
}

mod tests {
    use super::*;

    /// The tests that this executable selects with `arguments`, or its error message.
    fn selected(arguments: &[&str]) -> Result<Vec<String>, String> {
        let mut command = Command::new(this_executable());
        let output = command.args(["--list", "--format=terse"]).args(arguments).output().unwrap();
        if !output.status.success() {
            return Err(String::from_utf8(output.stderr).unwrap());
        }
        let list = String::from_utf8(output.stdout).unwrap();
        Ok(list.lines().map(|line| line.trim_end_matches(": test").to_owned()).collect())
    }

    #[test]
    fn a_part_in_upper_case_selects_the_tests_of_that_part() {
        let all = tests_in(&this_executable());
        for part in ["2A", "2B", "2C", "2D", "3A", "3B", "4A", "4B", "4C", "5A", "5B", "5C"] {
            let lower = part.to_lowercase();
            let expected: Vec<_> = all.iter().filter(|it| it.contains(&lower)).cloned().collect();
            assert!(!expected.is_empty(), "{part}");
            assert_eq!(selected(&[part]).as_ref(), Ok(&expected), "{part}");
            assert_eq!(selected(&[&lower]).as_ref(), Ok(&expected), "{lower}");
            assert_eq!(selected(&["--skip", part]).unwrap().len(), all.len() - expected.len());
        }
    }

    #[test]
    fn the_name_of_a_go_test_selects_that_test() {
        let names = [
            ("TestBasicAgree2B", "raft_2b::basic_agree_2b"),
            ("RPCBytes2B", "raft_2b::rpc_bytes_2b"),
            ("TestFigure82C", "raft_2c::figure_8_2c"),
            ("^TestFigure82C$", "raft_2c::figure_8_2c"),
            ("TestInitialElection", "raft_2a::initial_election_2a"),
        ];
        for (go, ours) in names {
            assert_eq!(selected(&[go]), Ok(vec![ours.to_owned()]));
        }
    }

    #[test]
    fn a_list_of_parts_selects_the_tests_of_each_part() {
        let expected = selected(&["2a", "2b"]);
        for filter in ["2A|2B", "2A,2B", "2a|2b|"] {
            assert_eq!(selected(&[filter]), expected, "{filter}");
        }

        let message = selected(&["2A|2E"]).unwrap_err();
        assert!(message.contains("no lab test matches `2E`"), "{message}");
    }

    #[test]
    fn a_course_filter_that_selects_nothing_is_an_error() {
        for filter in ["2E", "3c", "3D", "TestNoSuchThing", "lab2"] {
            let message = selected(&[filter]).unwrap_err();
            assert!(message.contains(&format!("no lab test matches `{filter}`")), "{message}");
        }
    }

    #[test]
    fn a_filter_for_another_crate_is_not_an_error() {
        for filter in ["sorted_set", "Clerk"] {
            assert_eq!(selected(&[filter]), Ok(Vec::new()));
        }
    }
}
