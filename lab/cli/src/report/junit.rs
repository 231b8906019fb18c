//! Writes a report as JUnit XML, with a suite for each part and a case for each test.

use html_escape::encode_double_quoted_attribute;

use super::model::{Failure, Outcome, Report, TestReport};

pub(super) fn junit(report: &Report) -> String {
    let suites = match report.outcome {
        Outcome::DoesNotCompile => build_suite(report.error.as_deref().unwrap_or_default()),
        Outcome::Finished | Outcome::Interrupted => {
            let mut tests: Vec<&TestReport> = report.tests.iter().collect();
            tests.sort_by_key(|test| &test.part);
            tests.chunk_by(|one, next| one.part == next.part).map(suite).collect()
        }
    };
    format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>\n{suites}</testsuites>\n")
}

/// The JUnit suite for a submission that does not compile. It has one test case, which reports
/// `error`. An empty report would look like a submission without failures.
fn build_suite(error: &str) -> String {
    format!(
        "  <testsuite name=\"build\" tests=\"1\" failures=\"0\" errors=\"1\" skipped=\"0\">\n    \
         <testcase classname=\"build\" name=\"build\">\n      \
         <error message=\"does not compile\">{}</error>\n    </testcase>\n  </testsuite>\n",
        escaped(error)
    )
}

/// The suite of `tests`, which all belong to one part.
fn suite(tests: &[&TestReport]) -> String {
    let part = tests[0].part.as_deref().unwrap_or("other");
    let failures = tests.iter().filter(|test| test.failed > 0).count();
    let skipped = tests.iter().filter(|test| test.failed == 0 && !test.has_passed()).count();
    let cases: String = tests.iter().map(|test| case(part, test)).collect();
    format!(
        "  <testsuite name=\"{part}\" tests=\"{}\" failures=\"{failures}\" errors=\"0\" \
         skipped=\"{skipped}\">\n{cases}  </testsuite>\n",
        tests.len()
    )
}

fn case(part: &str, test: &TestReport) -> String {
    let head = format!(
        "    <testcase classname=\"{part}.{}\" name=\"{}\" time=\"{:.3}\"",
        test.persister,
        escaped(&test.name),
        test.seconds
    );
    let body = match test.failures.first() {
        Some(first) => {
            let lines: String = test.failures.iter().map(failure_line).collect();
            format!("<failure message=\"{}\">{}</failure>", escaped(&first.reason), escaped(&lines))
        }
        None if test.has_passed() => return format!("{head}/>\n"),
        None => format!("<skipped message=\"{} of {} runs were made\"/>", test.passed, test.runs),
    };
    format!("{head}>\n      {body}\n    </testcase>\n")
}

fn failure_line(failure: &Failure) -> String {
    let seed = failure.seed.as_ref().map_or_default(|seed| format!("seed {seed}: "));
    format!("{seed}{} ({})\n", failure.reason, failure.log)
}

/// Escapes markup, and replaces the characters that XML 1.0 cannot hold.
fn escaped(text: &str) -> String {
    let is_forbidden =
        |c: char| matches!(c, '\0'..='\x08' | '\x0b'..='\x1f' | '\u{fffe}' | '\u{ffff}');
    encode_double_quoted_attribute(&text.replace(is_forbidden, "\u{fffd}")).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_and_control_characters_in_a_panic_are_escaped() {
        assert_eq!(escaped("</a b=\"&\">\x1b[0m\n"), "&lt;/a b=&quot;&amp;&quot;&gt;\u{fffd}[0m\n");
    }
}
