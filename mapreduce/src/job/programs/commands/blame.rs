//! Finds the line of the input at which a command fails.

use std::time::{Duration, Instant};

/// The search ends after this time.
const SEARCH_MAX: Duration = Duration::from_secs(20);

/// What a failure is due to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Blame {
    /// It did not happen again, or the search took too long.
    Unknown,
    /// The command fails without input, too.
    NoInput,
    /// The shortest beginning of the input that makes it fail ends with this line, counted from 1.
    Line(u64),
}

/// Searches with `fails`, which tells whether the command fails at so many lines of its input.
pub(super) fn first_failing_line(mut fails: impl FnMut(u64) -> bool) -> Blame {
    let began = Instant::now();
    if fails(0) {
        return Blame::NoInput;
    }
    // It succeeds at `good` lines and fails at `bad`.
    let (mut good, mut bad) = (0, 1);
    while !fails(bad) {
        if began.elapsed() > SEARCH_MAX || bad >= 1 << 40 {
            return Blame::Unknown;
        }
        (good, bad) = (bad, bad * 2);
    }
    while good + 1 < bad {
        if began.elapsed() > SEARCH_MAX {
            return Blame::Unknown;
        }
        let middle = good + (bad - good) / 2;
        if fails(middle) { bad = middle } else { good = middle }
    }
    Blame::Line(bad)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_that_makes_a_command_fail_is_found() {
        for line in [1, 2, 3, 17, 1024, 99_999] {
            assert_eq!(first_failing_line(|count| count >= line), Blame::Line(line));
        }
        assert_eq!(first_failing_line(|_| true), Blame::NoInput);
        assert_eq!(first_failing_line(|_| false), Blame::Unknown);
    }
}
