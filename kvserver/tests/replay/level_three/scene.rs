//! A store of level 3 or above whose log a test writes by hand.
//!
//! The digest covers every byte of every answer. A test also states some text that each answer must contain. That shows
//! that the entry has really exercised the case that the test is meant to cover.

use oarlock_kvserver::resp::Protocol;
use oarlock_kvserver::sharding::Maintenance;
use oarlock_kvserver::{Answer, Batch, Bytes, KvMachine, Level, Op, Request};

use crate::workload::clients::Clients;
use crate::workload::commands::{LEVEL_TWO_VOCABULARY, Vocabulary};
use crate::workload::store::Store;

/// A check looks at so many bytes of a reply.
const SHOWN_BYTES: usize = 400;

/// The kinds of requests in which a command can reach the store.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Sent {
    /// As a clerk's request, which is no batch.
    Alone,
    /// As a pipeline in an ordinary batch.
    InBatch,
    /// As a pipeline in a batch that has the slow-command slot.
    InSlowSlot,
    /// As a transaction in a batch that has the slow-command slot.
    AsTransaction,
}

pub(crate) struct Scene {
    pub(crate) store: Store,
    pub(crate) clients: Clients,
}

impl Scene {
    pub(crate) fn new() -> Self {
        Self::at(Level::THREE)
    }

    pub(crate) fn at(level: Level) -> Self {
        Self::seeded(level, 0, LEVEL_TWO_VOCABULARY)
    }

    /// An empty store, whose clients can also make random commands.
    pub(crate) fn seeded(level: Level, seed: u64, vocabulary: Vocabulary) -> Self {
        let mut store = Store::new(KvMachine::default(), None);
        store.apply(&Request::raise_level(level)).unwrap();
        Self { store, clients: Clients::new(seed, vocabulary) }
    }

    /// Applies one request with these `ops`, and returns the answers.
    pub(crate) fn send(&mut self, sent: Sent, mut ops: Vec<Op>) -> Vec<Answer> {
        if !matches!(sent, Sent::Alone) {
            let mut batch = Batch::default();
            batch.takes_leases = true;
            batch.takes_slow_slot = !matches!(sent, Sent::InBatch);
            batch.push(ops.len(), matches!(sent, Sent::AsTransaction));
            ops.push(Op::Batch(batch));
        }
        self.clients.send(&mut self.store, ops)
    }

    /// Sends the [command] in `line` as a slow command, and checks that its answer [shows](show) the `expected` text.
    #[track_caller]
    pub(crate) fn check(&mut self, line: &str, expected: &str) {
        self.check_sent(Sent::InSlowSlot, line, expected);
    }

    #[track_caller]
    pub(crate) fn check_sent(&mut self, sent: Sent, line: &str, expected: &str) {
        let shown = show(&self.send(sent, vec![command(line)])[0]);
        // A nil has a minus sign too.
        let is_error = shown.starts_with('-');
        assert!(
            shown.contains(expected) && (is_error || expected != "-"),
            "{line:.200}, sent {sent:?}, gave {shown:?} and not {expected:?}"
        );
    }

    pub(crate) fn maintenance(&mut self, maintenance: &Maintenance) {
        self.store.apply_maintenance(maintenance).unwrap();
    }

    pub(crate) fn tick(&mut self) {
        self.clients.tick(&mut self.store);
    }

    pub(crate) fn digest(self) -> u32 {
        self.store.digest()
    }
}

/// The command with the [words](words_of) in `line`.
pub(crate) fn command(line: &str) -> Op {
    Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words: words_of(line) }
}

/// Splits `line` at its blanks. A text between backticks is one word, and `<7>` stands for a word of seven bytes.
pub(crate) fn words_of(line: &str) -> Vec<Bytes> {
    let expand = |word: &str| {
        let len = word.strip_prefix('<').and_then(|rest| rest.strip_suffix('>')?.parse().ok());
        len.map_or_else(|| word.into(), |len| Bytes::from(vec![b'x'; len]))
    };

    let mut words = Vec::new();
    for (nth, part) in line.split('`').enumerate() {
        if nth.is_multiple_of(2) {
            words.extend(part.split_whitespace().map(expand));
        } else {
            words.push(part.into());
        }
    }
    words
}

/// The beginning of a reply, or the name of another answer.
pub(crate) fn show(answer: &Answer) -> String {
    let begin =
        |reply: &[u8]| String::from_utf8_lossy(&reply[..reply.len().min(SHOWN_BYTES)]).into_owned();
    match answer {
        Answer::Reply(reply) => begin(reply),
        Answer::Leased(leased) => format!("Delivered {}", begin(&leased.reply)),
        other => format!("{other:?}"),
    }
}
