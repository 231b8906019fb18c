//! The input of a map process: one part of a file, or several small files in a row.

use std::fs::File;
use std::io::{self, BufReader, Read as _, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use super::definition::Streaming;
use crate::job::programs::program::Part;

/// The parts that one process of the map command reads.
pub(super) struct MapInput<'a> {
    job: &'a Streaming,
    /// Never empty.
    parts: &'a [Part<'a>],
}

impl<'a> MapInput<'a> {
    pub(super) fn new(job: &'a Streaming, parts: &'a [Part<'a>]) -> Self {
        Self { job, parts }
    }

    /// The file that the input comes from, if there is exactly one.
    pub(super) fn file(&self) -> Option<&'a Path> {
        match self.parts {
            [only] => Some(only.name),
            _ => None,
        }
    }

    /// Writes the complete input of the map process to `to`. If a file does not end with a line feed, one is added
    /// before the next file.
    pub(super) fn write_to(&self, to: &mut dyn Write) -> io::Result<()> {
        let mut to = LineEndTracker { to, is_inside_line: false };
        for part in self.parts {
            if to.is_inside_line {
                to.write_all(b"\n")?;
            }
            to.write_all(self.header_of(part).unwrap_or_default())?;
            let mut text = part.piece.open_unbuffered().map_err(io::Error::other)?;
            io::copy(&mut text, &mut to)?;
        }
        Ok(())
    }

    /// The header line that is repeated in front of `part`, if there is one.
    fn header_of(&self, part: &Part<'_>) -> Option<&'a [u8]> {
        if part.piece.start == 0 {
            return None;
        }
        let name = part.name.as_os_str().as_bytes();
        let (_, header) = self.job.headers.iter().find(|(path, _)| path == name)?;
        Some(header)
    }

    /// Names the input for the user.
    pub(super) fn name(&self) -> String {
        let first = self.parts[0].name.display();
        match self.parts.len() {
            1 => first.to_string(),
            count => format!("{first} and {} more files", count - 1),
        }
    }

    /// Translates line `number` of the process's input, counted from 1, into a file name and a line of that file, for
    /// an error message.
    pub(super) fn name_line(&self, mut number: u64) -> Option<String> {
        for part in self.parts {
            let name = part.name.display();
            if self.header_of(part).is_some() {
                number -= 1;
                if number == 0 {
                    return Some(format!("{name}, line 1"));
                }
            }

            let lines = count_lines(part.open().ok()?).ok()?;
            if number <= lines {
                return Some(match lines_before(part) {
                    Some(before) => format!("{name}, line {}", before + number),
                    None => format!("{name} from byte {} on, line {number}", part.piece.start),
                });
            }
            number -= lines;
        }
        None
    }
}

/// The number of lines of the file that precede `part`. `None` if this machine has only the part.
fn lines_before(part: &Part<'_>) -> Option<u64> {
    let start = part.piece.start;
    if start > 0 && part.name != part.piece.path {
        return None;
    }
    let file = File::open(&part.piece.path).ok()?;
    count_lines(BufReader::new(file.take(start))).ok()
}

fn count_lines(mut text: impl io::BufRead) -> io::Result<u64> {
    let mut lines = 0;
    while text.skip_until(b'\n')? > 0 {
        lines += 1;
    }
    Ok(lines)
}

/// Passes bytes on, and remembers whether the last line is still open.
struct LineEndTracker<'a> {
    to: &'a mut dyn Write,
    is_inside_line: bool,
}

impl Write for LineEndTracker<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.to.write(bytes)?;
        if let Some(&last) = bytes[..written].last() {
            self.is_inside_line = last != b'\n';
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}
