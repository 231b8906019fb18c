//! Reads the repository's test data, from which the seeds are built. A *dialogue* is a recorded
//! sequence of commands and their replies.

use std::fs;
use std::path::{Path, PathBuf};

use oarlock_kvserver::resp::{Arguments, ParseLimits, Parser};

/// Dialogue lines that are longer than this are left out of the seeds. Such lines fill large collections, which would
/// make a seed slow to run.
const LINE_BYTES_MAX: usize = 200;

/// A seed has this many commands of a dialogue.
const COMMANDS_PER_SEED: usize = 16;

/// Creates the keys that the recorded Redis dialogues use, with the types that they expect.
const PRELUDE: [&str; 7] = [
    "SET t1 10 EX 1",
    "RPUSH l1 a b 3",
    "SADD s1 a b 3",
    "HSET h1 a 1 b c",
    "ZADD z1 1 a 2.5 b",
    "XADD x1 2 a b",
    "XGROUP CREATE x1 g1 0",
];

/// Resolves `path` relative to the root of the repository.
pub(crate) fn path_of(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

pub(crate) fn bytes_of(path: &str) -> Vec<u8> {
    fs::read(path_of(path)).unwrap_or_else(|error| panic!("cannot read {path}: {error}"))
}

pub(crate) fn text_of(path: &str) -> String {
    String::from_utf8(bytes_of(path)).expect("the file has text")
}

/// Short sequences of inline data commands, from the dialogues that were recorded from Redis.
pub(crate) fn data_dialogues() -> Vec<Vec<String>> {
    let recording = ["redis-dialogues.txt", "redis-8-dialogues.txt"]
        .map(|name| text_of(&format!("kvserver/resp/testdata/{name}")))
        .concat();
    // The recording repeats each section in RESP3. Skip those copies.
    let lines = recording.split("\n[").filter(|it| it.starts_with("RESP2]")).flat_map(str::lines);
    let commands = lines.filter_map(|line| Some(line.split_once(" => ")?.0));
    let commands: Vec<&str> = commands.filter(|line| line.len() <= LINE_BYTES_MAX).collect();

    let with_prelude =
        |part: &[&str]| PRELUDE.iter().chain(part).map(ToString::to_string).collect();
    commands.chunks(COMMANDS_PER_SEED).map(with_prelude).collect()
}

/// Short sequences of inline commands of all kinds, from the dialogue of the compatibility tests.
pub(crate) fn release_dialogues() -> Vec<Vec<String>> {
    let recording = text_of("tests/released/documented/replies.txt");
    let commands = recording.lines().filter_map(|line| line.strip_prefix("> "));
    let commands: Vec<String> = commands.map(str::to_owned).collect();
    commands.chunks(COMMANDS_PER_SEED).map(<[String]>::to_vec).collect()
}

/// The words of an inline command.
pub(crate) fn words_of(line: &str) -> Arguments {
    let mut parser = Parser::new(ParseLimits::NORMAL);
    parser.feed(format!("{line}\r\n").as_bytes());
    parser.next_command().ok().flatten().unwrap_or_else(|| panic!("`{line}` is not a command"))
}
