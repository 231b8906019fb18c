//! The file that gives each part its points: a line such as `2A 10` for each part.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use oarlock_sync::text_file;

use crate::choose::{Part, Test};

/// The most points that each graded part can earn.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Points(BTreeMap<Part, u32>);

impl Points {
    pub(crate) fn read(file: &Path) -> anyhow::Result<Self> {
        let shown = file.display();
        let text = text_file::read(file).with_context(|| format!("{shown} cannot be read"))?;
        Self::parse(&text).with_context(|| shown.to_string())
    }

    /// Parses the text of a file. A `#` begins a comment.
    pub(crate) fn parse(text: &str) -> anyhow::Result<Self> {
        let mut points = BTreeMap::new();
        for (number, line) in (1..).zip(text.lines()) {
            let line = line.split('#').next().unwrap_or_default().trim();
            if line.is_empty() {
                continue;
            }

            let Some((part, most)) = parse_line(line) else {
                bail!("line {number} is {line:?}; write a part and a whole number, as in `2A 10`");
            };
            let is_new = points.insert(part, most).is_none();
            ensure!(is_new, "line {number} gives {part} its points a second time");
        }
        ensure!(!points.is_empty(), "no part has points; write a line such as `2A 10`");
        Ok(Self(points))
    }

    /// The graded parts in their order, each with its points.
    pub(crate) fn parts(&self) -> impl Iterator<Item = (Part, u32)> {
        self.0.iter().map(|(&part, &most)| (part, most))
    }

    /// Checks that each part has a test among `tests`, so that its points can be earned.
    pub(crate) fn check(&self, tests: &[Test]) -> anyhow::Result<()> {
        for (part, _) in self.parts() {
            let has_tests = tests.iter().any(|test| test.part() == Some(part));
            ensure!(has_tests, "{part} has points but no tests; take its line out of the points");
        }
        Ok(())
    }
}

fn parse_line(line: &str) -> Option<(Part, u32)> {
    let (part, most) = line.split_once(char::is_whitespace)?;
    Some((part.parse().ok()?, most.trim().parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_blank_lines_and_lower_case_are_allowed() {
        let points = Points::parse("# Raft\n\n2b\t 20 # replication\r\n1 0\n").unwrap();
        let parts: Vec<_> = points.parts().map(|(part, most)| format!("{part}={most}")).collect();
        assert_eq!(parts, ["1=0", "2B=20"]);
    }

    #[test]
    fn a_wrong_line_is_named() {
        let cases = [
            ("2A 1\n2B", "line 2 is \"2B\""),
            ("2A -1", "line 1 is \"2A -1\""),
            ("2A = 1", "as in `2A 10`"),
            ("2A 1\n2a 2", "line 2 gives 2A its points a second time"),
            ("# nothing", "no part has points"),
        ];
        for (text, expected) in cases {
            let error = Points::parse(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
