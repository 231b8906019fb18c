//! A store for the tests of collections and their commands.

mod bulk;
mod keys;
mod model;

use crate::bytes::Bytes;
use crate::database::Database;
use crate::execute::execute;
use crate::key::{CHUNKS, DATABASES};
use crate::keyspace::Keyspace;
use crate::level::Level;
use crate::operation::{Answer, Op, Protocol};
use crate::reply::Writer;
use crate::snapshot::tests::{decode, encode, snapshot_of};

/// A keyspace at the highest feature level, which executes each command as a separate log entry.
pub(crate) struct TestStore {
    pub(crate) keyspace: Keyspace,
    pub(crate) db: u8,
    pub(crate) protocol: Protocol,
    index: u64,
}

impl TestStore {
    pub(crate) fn new() -> Self {
        Self::at(Level::HIGHEST)
    }

    pub(crate) fn at(level: Level) -> Self {
        let mut keyspace = Keyspace::default();
        keyspace.raise_level(level);
        Self { keyspace, db: 0, protocol: Protocol::Resp2, index: 0 }
    }

    /// The database, for the next entry.
    pub(crate) fn data(&mut self) -> Database<'_> {
        self.index += 1;
        Database::writing(&mut self.keyspace, self.index, None)
    }

    /// The reply to a command, with spaces for line breaks.
    pub(crate) fn call<W: AsRef<[u8]>>(&mut self, words: impl IntoIterator<Item = W>) -> String {
        let words = words.into_iter().map(|word| Bytes::from(word.as_ref())).collect();
        let op = Op::Command { db: self.db, protocol: self.protocol, writes: true, words };
        let answer: Answer = execute(self.data(), &[op])[0].clone();

        let mut reply = Vec::new();
        Writer { out: &mut reply, protocol: self.protocol }.answer(&answer);
        String::from_utf8_lossy(&reply).replace("\r\n", " ").trim_end().to_owned()
    }

    /// The reply to a command whose words are separated by spaces.
    pub(crate) fn send(&mut self, line: &str) -> String {
        self.call(line.split_whitespace())
    }

    /// Runs a *dialogue*: lines of commands that are separated by `;`, followed by `=>` and the expected replies to all
    /// of them. A line without `=>` prepares data, and none of its commands may fail. A number in place of a command
    /// advances the clock by that many milliseconds.
    #[track_caller]
    pub(crate) fn check(&mut self, dialogue: &str) {
        for line in dialogue.lines() {
            let mut sides = line.splitn(2, "=>").map(str::trim);
            let commands = sides.next().unwrap();
            let mut replies = Vec::new();
            for command in commands.split(';') {
                match command.trim().parse::<i64>() {
                    Ok(millis) => self.pass_millis(millis),
                    Err(_) => replies.push(self.send(command)),
                }
            }

            if let Some(expected) = sides.next() {
                assert_eq!(replies.join(" ").trim(), expected, "{commands}");
            } else {
                let has_failed = replies.iter().any(|reply| reply.starts_with('-'));
                assert!(!has_failed, "{commands}: {replies:?}");
            }
        }
        self.check_chunks();
    }

    fn pass_millis(&mut self, millis: i64) {
        self.keyspace.clock.micros += 1000 * millis;
        self.keyspace.sweep(512);
        self.keyspace.sweep_fields(self.index);
        self.keyspace.return_expired_leases(self.index, 512);
    }

    /// Moves all records into a snapshot, as a restart does.
    pub(crate) fn restart(&mut self) {
        self.keyspace = decode(&snapshot_of(encode(&self.keyspace)));
    }

    /// The keyspace notifications since the last call, each as `channel payload`.
    pub(crate) fn messages(&mut self) -> Vec<String> {
        let messages = self.keyspace.take_messages().into_iter();
        messages
            .map(|it| format!("{} {}", it.channel.escape_ascii(), it.payload.escape_ascii()))
            .collect()
    }

    pub(crate) fn chunk_count(&self) -> u64 {
        self.keyspace.tree.totals().sum(CHUNKS..CHUNKS + DATABASES).records
    }

    /// Collects the garbage, and checks that the collections have exactly the chunks that are left.
    #[track_caller]
    pub(crate) fn check_chunks(&mut self) {
        self.keyspace.collect_garbage(usize::MAX);
        assert_eq!(self.keyspace.check_chunks(), Ok(()));
    }
}
