//! Accepts filters in the course's spelling, such as `2A`, `2A|2B` or `TestBasicAgree2B`.
//!
//! The test framework compares filters case-sensitively, and reports success if they select nothing. It has no hook
//! for its arguments, so [`course_filters!`](crate::course_filters!) declares a constructor that runs before `main`,
//! and restarts the executable with the names of the tests that were meant.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{self, Command};
use std::{env, fs};

/// How one test executable interprets the course's filters.
pub struct CourseFilters {
    /// The parts that have another name in this executable. Each pair is a part in lower case, and
    /// a substring of the names of its tests.
    pub aliases: &'static [(&'static str, &'static str)],
    /// The advice in the error message for a filter that matches no test. With `None`, such a
    /// filter is not an error, because it may be meant for another executable of the workspace.
    pub hint: Option<&'static str>,
}

impl CourseFilters {
    /// Restarts this process with translated arguments, if any of them is a course filter.
    pub fn apply(&self) {
        let arguments = arguments();
        if !arguments.iter().any(|argument| is_course_filter(argument)) {
            return;
        }

        let executable = env::current_exe().expect("the system names the running executable");
        let translated =
            self.translate(&arguments, &tests_in(&executable)).unwrap_or_else(|message| {
                eprintln!("error: {message}");
                process::exit(2);
            });
        if translated != arguments {
            let error = Command::new(executable).args(translated).exec();
            eprintln!("error: the test executable does not restart: {error}");
            process::exit(2);
        }
    }

    /// Replaces each course filter with the names of the tests that it refers to.
    fn translate(&self, arguments: &[String], tests: &[String]) -> Result<Vec<String>, String> {
        let mut translated: Vec<String> = Vec::new();
        for argument in arguments {
            if !is_course_filter(argument) {
                translated.push(argument.clone());
                continue;
            }

            let is_skipped = translated.pop_if(|previous| previous == "--skip").is_some();
            for name in names_in(argument).filter(|name| !name.is_empty()) {
                for test in self.tests_named(name, tests)? {
                    translated.extend(is_skipped.then(|| "--skip".to_owned()));
                    translated.push(test);
                }
            }
        }
        Ok(translated)
    }

    /// Returns the filters that select the tests which `name`, in the course's spelling, refers to.
    fn tests_named(&self, name: &str, tests: &[String]) -> Result<Vec<String>, String> {
        let wanted = name.trim_prefix("Test").to_lowercase();
        let alias = self.aliases.iter().find(|(part, _)| *part == wanted);
        let wanted = alias.map_or(wanted, |(_, substring)| substring.replace('_', ""));
        let meant: Vec<_> =
            tests.iter().filter(|test| test.replace('_', "").contains(&wanted)).cloned().collect();
        if !meant.is_empty() {
            return Ok(meant);
        }

        match self.hint {
            Some(hint) => Err(format!(
                "no lab test matches `{name}`. {hint} `cargo test --test labs -- --list` shows all \
                 tests."
            )),
            // Keep a filter that selects nothing. Without any filter, all tests would run. The
            // prefix keeps the restarted process from translating the filter again.
            None => Ok(vec![format!("unmatched::{name}")]),
        }
    }
}

/// The arguments of this process, without the program's name.
fn arguments() -> Vec<String> {
    let mut all: Vec<OsString> = env::args_os().collect();
    if all.is_empty() {
        // With musl, the standard library receives the arguments only when `main` starts.
        let line = fs::read("/proc/self/cmdline").unwrap_or_default();
        let words = line.trim_suffix(b"\0").split(|&byte| byte == 0);
        all = words.map(|word| OsString::from_vec(word.to_vec())).collect();
    }
    all.iter().skip(1).map(|argument| argument.to_string_lossy().into_owned()).collect()
}

/// The full names of all tests in `executable`.
pub fn tests_in(executable: &Path) -> Vec<String> {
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
