//! Simulates the front ends, clerks and leaders that write a generated log. Like the real ones, they resend a postponed
//! command, and acknowledge or return the elements that they have popped.

use std::time::Duration;

use oarlock_kvserver::resp::Protocol;
use oarlock_kvserver::{
    Answer, Batch, Bytes, ClientId, LeaseUpdate, Level, NodeClock, Now, Op, Receipt, Request,
    Timestamp, Watched,
};
use oarlock_sync::random::SplitMix64;

use super::commands::{self, CALLER, LIBRARIES, NUMBERER, PRODUCER, RESTORER, Vocabulary, WORKER};
use super::store::Store;
use crate::generator::Generator;

/// The time from one request to the next.
const REQUEST_INTERVAL: Duration = Duration::from_millis(37);

/// After a pause of this length, the leases of all unacknowledged popped elements have expired.
const PAUSE: Duration = Duration::from_secs(11);

/// The wall time at which the log begins.
const BEGINNING: Duration = Duration::from_secs(2_000_000_000);

const SESSIONS: usize = 3;

pub(crate) struct Clients {
    pub(crate) random: SplitMix64,
    vocabulary: Vocabulary,
    /// Makes the commands on strings, and the typed operations.
    strings: Generator,
    term: u64,
    elapsed: Duration,
    /// The number of each session's last request.
    numbers: [u64; SESSIONS],
    /// The latest requests, some of which are sent twice.
    sent: Vec<Request>,
    /// The leases that have not been settled.
    pub(crate) receipts: Vec<Receipt>,
}

impl Clients {
    pub(crate) fn new(seed: u64, vocabulary: Vocabulary) -> Self {
        Self {
            random: SplitMix64::new(seed),
            vocabulary,
            strings: Generator(SplitMix64::new(seed)),
            term: 1,
            elapsed: Duration::ZERO,
            numbers: [0; SESSIONS],
            sent: Vec::new(),
            receipts: Vec::new(),
        }
    }

    /// Writes one entry, or a few that belong together.
    pub(crate) fn step(&mut self, store: &mut Store) {
        let has_batches = store.level() >= Level::TWO;
        match self.random.below(200) {
            0 => self.pause(store),
            1 => self.change_leader(store),
            2..=4 => self.repeat_request(store),
            5..=19 => self.tick(store),
            20..=22 => {
                let ops = self.strings.entry();
                self.send(store, ops);
            }
            23..=27 => self.watch_and_execute(store),
            28..=39 if has_batches => self.send_fast_attempt(store),
            40..=139 if has_batches => self.send_batch(store),
            _ => {
                let ops = vec![self.any_op(), self.any_op()];
                self.send(store, ops);
            }
        }
    }

    pub(crate) fn timestamp(&mut self) -> Timestamp {
        self.elapsed += REQUEST_INTERVAL;
        let now = Now { monotonic: self.elapsed, wall: BEGINNING + self.elapsed };
        NodeClock::default().timestamp(self.term, now)
    }

    /// Lets `time` pass without an entry.
    pub(crate) fn wait(&mut self, time: Duration) {
        self.elapsed += time;
    }

    /// Lets `time` pass without a leader.
    pub(crate) fn outage(&mut self, time: Duration) {
        self.wait(time);
        self.term += 1;
    }

    pub(crate) fn tick(&mut self, store: &mut Store) {
        store.apply(&Request::tick(self.timestamp())).unwrap();
    }

    /// Appends a tick, lets `PAUSE` pass, and appends another tick. The first tick requeues the popped elements that
    /// clients have returned. The second therefore requeues only elements whose leases have expired.
    pub(crate) fn pause(&mut self, store: &mut Store) {
        self.tick(store);
        self.wait(PAUSE);
        self.tick(store);
    }

    /// Simulates a leader change. The new leader appends a tick, and then a request with a timestamp from the old
    /// leader reaches the log, where it must be refused.
    fn change_leader(&mut self, store: &mut Store) {
        let ops = vec![self.any_op()];
        let mut late = self.request(ops);
        late.timestamp(self.timestamp());

        self.term += 1;
        self.tick(store);
        store.apply(&late).unwrap_err();
    }

    fn repeat_request(&mut self, store: &mut Store) {
        /// The duplicate is chosen among this many recent requests. That is enough for the session table to have
        /// discarded the results of the oldest ones.
        const REPEATED_AMONG: u64 = 12;

        let age = self.random.below(REPEATED_AMONG) as usize;
        if let Some(mut request) = self.sent.iter().rev().nth(age).cloned() {
            request.timestamp(self.timestamp());
            // The duplicate may be answered or refused. Either is fine here, and the transcript records which.
            drop(store.apply(&request));
        }
    }

    /// A transaction on a watched key, which another command may have changed.
    fn watch_and_execute(&mut self, store: &mut Store) {
        let key = self.fill("<key>").remove(0);
        let answers = self.send(store, vec![Op::Watch { db: 0, key: key.clone() }]);
        let [Answer::Integer(token)] = *answers else { panic!("no token in {answers:?}") };

        let words = match self.random.below(2) {
            0 => vec!["PEXPIRE".into(), key.clone(), "90000".into()],
            _ => self.any_command(),
        };
        let other = self.command(words);
        self.send(store, vec![other]);

        let guard = Op::IfUnchanged { watched: vec![Watched { db: 0, key, token }], ops: 1 };
        let ops = vec![guard, self.any_op(), Op::Index];
        self.send(store, ops);
    }

    /// Sends a request as a leader does for a clerk: first as a fast attempt with a small work budget. If that attempt
    /// is postponed, the request is logged again with the same sequence number and the full budget.
    fn send_fast_attempt(&mut self, store: &mut Store) {
        let ops = vec![self.any_op(), self.long_op()];
        let mut request = self.request(ops);

        let mut fast_attempt = request.clone();
        fast_attempt.ops.push(Op::Batch(Batch::fast_attempt()));
        fast_attempt.timestamp(self.timestamp());
        if store.apply(&fast_attempt).unwrap()[0].is_postponed() {
            request.timestamp(self.timestamp());
            store.apply(&request).unwrap();
        }
    }

    /// The pipelines and transactions of several clients. Those that are postponed are sent again as slow commands.
    fn send_batch(&mut self, store: &mut Store) {
        let is_crowded = self.random.chance(1, 50);
        let mut batch = Batch::default();
        batch.takes_leases = self.random.chance(9, 10);

        let mut ops = self.updates();
        batch.push(ops.len(), false);
        for _ in 0..if is_crowded { 16 } else { 1 + self.random.below(3) } {
            let is_long = is_crowded || self.random.chance(1, 30);
            let mut part = vec![if is_long { self.long_op() } else { self.any_op() }];
            part.extend((0..self.random.below(3)).map(|_| self.any_op()));
            batch.push(part.len(), self.random.chance(1, 5));
            ops.extend(part);
        }

        while !ops.is_empty() {
            let answers = self.send(store, [&ops[..], &[Op::Batch(batch.clone())]].concat());
            let postponed: Vec<_> =
                (0..ops.len()).filter(|at| answers[*at].is_postponed()).collect();
            ops = postponed.iter().map(|at| ops[*at].clone()).collect();
            batch = batch.select(&postponed);
            batch.takes_slow_slot = true;
        }
    }

    /// Returns operations that acknowledge or return about half of the leased elements. A few receipts are kept, so
    /// that their elements are settled a second time later.
    fn updates(&mut self) -> Vec<Op> {
        let mut ops = Vec::new();
        for receipt in std::mem::take(&mut self.receipts) {
            let is_settled = self.random.chance(1, 2);
            if is_settled {
                let update = self.random.pick(&[LeaseUpdate::Ack, LeaseUpdate::Nack]);
                ops.push(Op::UpdateLease { receipt, update });
            }
            if !is_settled || self.random.chance(1, 8) {
                self.receipts.push(receipt);
            }
        }
        ops
    }

    /// Applies `ops` as the next request of one of the sessions, and returns the answers.
    pub(crate) fn send(&mut self, store: &mut Store, ops: Vec<Op>) -> Vec<Answer> {
        let mut request = self.request(ops);
        self.sent.push(request.clone());
        request.timestamp(self.timestamp());

        let answers = store.apply(&request).unwrap().to_vec();
        for answer in &answers {
            if let Answer::Leased(leased) = answer {
                self.receipts.push(leased.receipt);
            }
        }
        answers
    }

    pub(crate) fn request(&mut self, ops: Vec<Op>) -> Request {
        let nonce = self.random.below(SESSIONS as u64);
        let number = &mut self.numbers[nonce as usize];
        *number += 1;

        let client = ClientId { born: 0, nonce: nonce + 1 };
        Request { client, seq: *number, acked_below: *number - 1, ops }
    }

    pub(crate) fn any_op(&mut self) -> Op {
        match self.random.below(100) {
            0 => Op::eval(RESTORER, &self.fill("<key> <key>"), &[]),
            1 => Op::eval(PRODUCER, &self.fill("<stream>"), &[]),
            2 => Op::eval(LIBRARIES, &self.fill("<hash>"), &self.fill("<score>")),
            3 => {
                let kind = self.random.below(7) as u8;
                Op::ScanKind { cursor: 0, count: 20, pattern: None, kind }
            }
            4 => Op::eval(NUMBERER, &self.fill("<stream>"), &[]),
            5..=8 => {
                let words = commands::blocking_command(&mut self.random);
                self.command(words)
            }
            9..=14 => self.script_of_user(),
            15..=16 => Op::eval_read_only(CALLER, &self.fill("<list>"), &self.any_command()),
            17..=34 => Op::eval(CALLER, &self.fill("<list>"), &self.any_command()),
            _ => {
                let words = self.any_command();
                self.command(words)
            }
        }
    }

    /// A script whose cost is near the limit of a fast attempt, or above the limit for any script.
    pub(crate) fn long_op(&mut self) -> Op {
        let lines = match self.random.below(16) {
            0 => 16_000,
            _ => self.random.below(250),
        };
        Op::eval(WORKER, &self.fill("<list>"), &self.fill(&lines.to_string()))
    }

    pub(crate) fn script_of_user(&mut self) -> Op {
        let mut words = vec!["eval".into(), CALLER.into(), "1".into(), "{a}list".into()];
        words.extend(self.any_command());

        let user = self.fill("<name>").remove(0);
        Op::Restricted { db: 0, protocol: Protocol::Resp2, writes: true, words, user }
    }

    pub(crate) fn command(&mut self, words: Vec<Bytes>) -> Op {
        Op::Command {
            db: u8::from(self.random.chance(1, 20)),
            protocol: self.random.pick(&[Protocol::Resp2, Protocol::Resp3]),
            writes: self.random.chance(19, 20),
            words,
        }
    }

    pub(crate) fn any_command(&mut self) -> Vec<Bytes> {
        commands::any_command(&mut self.random, self.vocabulary)
    }

    pub(crate) fn fill(&mut self, template: &str) -> Vec<Bytes> {
        commands::fill(&mut self.random, template)
    }
}
