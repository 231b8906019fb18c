//! The lab's format for intermediate files: one line `{"Key":"oar","Value":"1"}` for each record.
//!
//! Internally, tasks always sort and merge *runs*, the engine's binary files of sorted records. In a job that uses the
//! JSON format, a map task converts its runs to JSON lines before it publishes them, and a reduce task converts them
//! back.

use std::io::{self, BufReader, BufWriter, Read, Write};

use serde::{Deserialize, Serialize};

use crate::engine::runs::{RunReader, RunWriter};

/// The format of the files `mr-X-Y`, which map task X writes for reduce task Y.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Intermediate {
    /// The engine's [runs](crate::engine::runs), with checksums.
    #[default]
    Binary,
    /// The lab's JSON lines, which are slower but readable. A key or value that is not UTF-8 is
    /// written as an array of numbers.
    JsonLines,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Line {
    #[serde(serialize_with = "text_or_numbers", deserialize_with = "serde_bytes::deserialize")]
    key: Vec<u8>,
    #[serde(serialize_with = "text_or_numbers", deserialize_with = "serde_bytes::deserialize")]
    value: Vec<u8>,
}

fn text_or_numbers<S: serde::Serializer>(bytes: &[u8], out: S) -> Result<S::Ok, S::Error> {
    match str::from_utf8(bytes) {
        Ok(text) => out.serialize_str(text),
        Err(_) => out.serialize_bytes(bytes),
    }
}

/// Writes the records of a run as JSON lines.
pub(super) fn from_run(run: impl Read, lines: impl Write) -> io::Result<()> {
    let mut run = RunReader::new(run);
    let mut lines = BufWriter::new(lines);
    while run.advance()? {
        let line = Line { key: run.key().to_vec(), value: run.value().to_vec() };
        serde_json::to_writer(&mut lines, &line)?;
        lines.write_all(b"\n")?;
    }
    lines.flush()
}

/// Writes the records of JSON lines as a run.
pub(super) fn to_run(lines: impl Read, run: impl Write) -> io::Result<()> {
    let mut run = RunWriter::new(run)?;
    for line in serde_json::Deserializer::from_reader(BufReader::new(lines)).into_iter() {
        let Line { key, value } = line?;
        run.add(&key, &value)?;
    }
    run.finish().map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_bytes_survive_the_round_trip_and_text_stays_readable() {
        let mut run = RunWriter::new(Vec::new()).unwrap();
        run.add("\"\u{e5}r\"\n".as_bytes(), b"").unwrap();
        run.add(b"\xff\0", b"1").unwrap();
        let run = run.finish().unwrap();

        let mut lines = Vec::new();
        from_run(&*run, &mut lines).unwrap();
        let expected = [r#"{"Key":"\"år\"\n","Value":""}"#, r#"{"Key":[255,0],"Value":"1"}"#, ""];
        assert_eq!(str::from_utf8(&lines).unwrap(), expected.join("\n"));

        let mut back = Vec::new();
        to_run(&*lines, &mut back).unwrap();
        assert_eq!(back, run);
        to_run(&lines[..lines.len() - 2], io::sink()).expect_err("the last line is cut off");
    }
}
