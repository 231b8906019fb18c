//! The record of a test run: its events in order, and its failure if it has one. The run's HTML
//! page is generated from the record.
//!
//! Times are microseconds since the run began. A *party* is a server, numbered from 0, or a clerk,
//! numbered from [`FIRST_CLERK`].

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The number of the first clerk.
pub const FIRST_CLERK: usize = 1000;

/// One run of one test.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// The test's full name: `raft_2b::rejoin_2b`.
    pub test: String,
    /// The seed that repeats the run.
    pub seed: u64,
    /// Why the run failed, if it did. The run stopped there. The last events show the cause, unless
    /// a [`Kind::Cause`] marks an earlier one.
    pub failure: Option<Failure>,
    /// All events, oldest first.
    pub events: Vec<Event>,
}

impl Record {
    /// Serializes the record as JSON lines. The first line has the test, the seed and the failure,
    /// and each further line is one event. The seed is a string, because many JSON parsers round
    /// large numbers.
    pub fn to_json_lines(&self) -> String {
        let seed = self.seed.to_string();
        let head = json!({ "test": self.test, "seed": seed, "failure": self.failure });
        let mut text = format!("{head}\n");
        for event in &self.events {
            text += &serde_json::to_string(event).expect("an event has only text as keys");
            text.push('\n');
        }
        text
    }
}

/// Why a run failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// When the run failed.
    pub t: u64,
    /// The cause in the first line, and details in further lines.
    pub message: String,
    /// The part of the Raft paper that was broken: `section 5.4.1`.
    pub rule: Option<String>,
    /// The servers that the failure is about.
    pub servers: Vec<usize>,
    /// The index of the log that the failure is about.
    pub index: Option<u64>,
}

impl Failure {
    /// A failure that is about no rule, server or index.
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), ..Self::default() }
    }

    /// A violation of `rule`. The message says `what` happened, and then names the rule.
    pub(crate) fn rule_violation(rule: &str, what: String, servers: &[usize]) -> Self {
        let message = format!("{what}; see {rule}");
        Self { message, rule: Some(rule.to_owned()), servers: servers.to_vec(), ..Self::default() }
    }

    /// The same failure, about the entry at `index`.
    pub(crate) fn at_index(self, index: u64) -> Self {
        Self { index: Some(index), ..self }
    }
}

/// Something that happened, and when.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// When it happened.
    pub t: u64,
    /// What happened.
    #[serde(flatten)]
    pub kind: Kind,
}

/// What happened. The events of one call have the same `id`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
#[expect(missing_docs, reason = "each variant describes its fields")]
#[non_exhaustive]
pub enum Kind {
    /// A test or one of its parts begins, with this many servers.
    Begin { title: String, servers: usize },
    /// A party calls a server. Long arrays and texts in `args` are cut short, and `args` is null
    /// if the message was too large to keep.
    Call { id: u64, from: usize, to: usize, method: String, bytes: usize, args: Value },
    /// The call's handler begins.
    Deliver { id: u64 },
    /// The call's handler has returned `reply`.
    Reply { id: u64, bytes: usize, reply: Value },
    /// The call returns to its caller.
    Return { id: u64, fate: Fate },
    /// A scene holds the call's request or reply back.
    Hold { id: u64 },
    /// The links have changed: `reach[i]` lists the servers that the calls of server `i` reach.
    Links { reach: Vec<Vec<usize>> },
    /// A server starts.
    Boot { server: usize },
    /// A server crashes.
    Crash { server: usize },
    /// A leader has accepted a command from the test.
    Start { server: usize, command: String, index: u64, term: u64 },
    /// A command arrives on a server's apply channel.
    Apply { server: usize, index: u64, command: String },
    /// A snapshot of the log up to `index` arrives on a server's apply channel.
    ApplySnapshot { server: usize, index: u64 },
    /// The result of a server's `inspect` has changed. `log` describes the entries after the
    /// snapshot, run-length encoded: each pair is a term and the number of consecutive entries with
    /// that term.
    State {
        server: usize,
        term: u64,
        voted_for: Option<usize>,
        role: Role,
        commit_index: u64,
        snapshot_index: u64,
        snapshot_term: u64,
        log: Vec<(u64, u64)>,
    },
    /// A line of [`trace!`](crate::trace), with the server whose thread wrote it.
    Log { server: Option<usize>, topic: String, text: String },
    /// A server that starts finds this many bytes in its persister.
    Restore { server: usize, raft_state_bytes: usize, snapshot_bytes: usize },
    /// Marks the moment that caused the run's failure. The page of the run opens here.
    Cause { text: String },
}

/// How a call ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Fate {
    /// The caller got the reply.
    Ok,
    /// The network lost the request.
    RequestLost,
    /// The handler ran, and the network lost its reply.
    ReplyLost,
    /// The server was down or cut off, at the start of the call or before it replied.
    Unreachable,
}

/// The three states of a Raft peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Answers leaders and candidates.
    #[default]
    Follower,
    /// Asks for votes.
    Candidate,
    /// Has won the election of its term.
    Leader,
}
