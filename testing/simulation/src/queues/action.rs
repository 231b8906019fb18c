//! The queues' keys, their jobs, and what clients do to them.

use std::ops::Range;
use std::time::Duration;

use oarlock_keyspace::commands::{DATA_COMMANDS, WaitingCall};
use oarlock_kvserver::resp::Protocol;
use oarlock_kvserver::{Bytes, LeaseUpdate, Op, Receipt, key_slot};

/// The length of a job. Five fill a chunk.
const JOB_BYTES: usize = 700;
/// The prefix of every job. The job's number follows it, with a fixed number of digits.
const JOB_MARK: &[u8] = b"job:";
const JOB_DIGITS: usize = 8;

/// The number of a job. Jobs are pushed once each.
pub(crate) type Job = u64;

fn bytes_of(job: Job) -> Vec<u8> {
    let mut bytes = [JOB_MARK, format!("{job:0JOB_DIGITS$}").as_bytes()].concat();
    bytes.resize(JOB_BYTES, b'a' + (job % 26) as u8);
    bytes
}

/// The jobs within a reply or a record, in their order. Panics if one is damaged.
pub(super) fn jobs_in(mut bytes: &[u8]) -> Vec<Job> {
    let mut jobs = Vec::new();
    while let Some(at) = bytes.windows(JOB_MARK.len()).position(|window| window == JOB_MARK) {
        let (found, rest) = bytes[at..].split_at(JOB_BYTES);
        let digits = String::from_utf8_lossy(&found[JOB_MARK.len()..][..JOB_DIGITS]);
        let job = digits.parse().expect("a job has a number");
        assert!(found == bytes_of(job), "job {job} is damaged");
        jobs.push(job);
        bytes = rest;
    }
    jobs
}

/// One of the two job queues. Each has a main key, and two *spare keys* in the same hash slot to which clients copy the
/// queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Queue {
    List,
    /// A job's score is its number.
    SortedSet,
}

impl Queue {
    pub(crate) const ALL: [Self; 2] = [Self::List, Self::SortedSet];

    pub(crate) fn slot(self) -> u16 {
        key_slot(&self.key())
    }

    pub(super) fn key(self) -> Bytes {
        format!("{{{self:?}}}").as_str().into()
    }

    pub(super) fn spare_key(self, spare: usize) -> Bytes {
        format!("{{{self:?}}}{spare}").as_str().into()
    }

    fn pop_words(self) -> Vec<Bytes> {
        let name = if self == Self::List { "blpop" } else { "bzpopmin" };
        vec![name.into(), self.key(), "0".into()]
    }

    /// [`Action::Pop`], as a call that waits.
    pub(crate) fn waiting_pop(self) -> WaitingCall {
        let words = self.pop_words();
        let command = DATA_COMMANDS.resolve(&words).expect("the command exists");
        WaitingCall::of(command, &words, 0, Protocol::Resp2).expect("the command may wait")
    }

    /// The operation that reads all jobs at `key`.
    pub(super) fn read(self, key: Bytes) -> Op {
        let name = if self == Self::List { "lrange" } else { "zrange" };
        command(false, vec![name.into(), key, "0".into(), "-1".into()])
    }
}

/// What a client does to a queue. Where a variant has a key number, the number selects one of the queue's two spare
/// keys, which hold copies of the queue.
#[derive(Clone, Debug)]
pub(crate) enum Action {
    Push(Range<Job>),
    Pop,
    Settle(Receipt, LeaseUpdate),
    Delete,
    CopyTo(usize),
    /// Renames a spare key to the other one.
    Rename(usize),
    Expire(usize, Duration),
    Persist(usize),
}

impl Action {
    pub(super) fn op(&self, queue: Queue) -> Op {
        let key = queue.key();
        let text = |number: u128| Bytes::from(number.to_string().as_str());
        let words = match (self.clone(), queue) {
            (Self::Settle(receipt, update), _) => return Op::UpdateLease { receipt, update },
            (Self::Push(jobs), Queue::List) => {
                let elements = jobs.map(|job| bytes_of(job).into());
                ["rpush".into(), key].into_iter().chain(elements).collect()
            }
            (Self::Push(jobs), Queue::SortedSet) => {
                let pairs = jobs.flat_map(|job| [text(job.into()), bytes_of(job).into()]);
                ["zadd".into(), key].into_iter().chain(pairs).collect()
            }
            (Self::Pop, _) => queue.pop_words(),
            (Self::Delete, _) => vec!["del".into(), key],
            (Self::CopyTo(spare), _) => {
                vec!["copy".into(), key, queue.spare_key(spare), "replace".into()]
            }
            (Self::Rename(spare), _) => {
                vec!["rename".into(), queue.spare_key(spare), queue.spare_key(1 - spare)]
            }
            (Self::Expire(spare, life), _) => {
                vec!["pexpire".into(), queue.spare_key(spare), text(life.as_millis())]
            }
            (Self::Persist(spare), _) => vec!["persist".into(), queue.spare_key(spare)],
        };
        command(true, words)
    }
}

fn command(writes: bool, words: Vec<Bytes>) -> Op {
    Op::Command { db: 0, protocol: Protocol::Resp2, writes, words }
}
