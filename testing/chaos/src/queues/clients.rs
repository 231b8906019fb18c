//! The producers, workers and subscribers of a round, and the commands that they send.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::{Duration, Instant};

use fastrand::Rng;
use oarlock_messaging::{Jobs, Messages, Outcome, Subscription};
use parking_lot::Mutex;

use super::connection::Connection;
use super::jobs::{Job, Queue, is_job, job_text};
use crate::clients::{AFTER_FAILURE, THINK_MS_MAX};
use crate::record::CallResult;

/// Creates the stream and its group.
pub(super) const CREATE_GROUP: &str = "XGROUP CREATE stream workers 0 MKSTREAM";
/// The share of a producer's calls that publish a message.
const PUBLISH_PERCENT: u32 = 25;
/// The maximum number of jobs that a producer pushes in one burst, to a queue from which workers pop. Bursts keep the
/// workers busy, so a node is often killed after a pop has been committed but before its reply is sent.
const BURST_MAX: usize = 12;
/// A client moves to a random node after about this many calls. Otherwise all clients would gather
/// at the nodes that have had no fault yet.
const CALLS_PER_CONNECTION: u32 = 100;
const PING_INTERVAL: Duration = Duration::from_millis(50);

/// What the clients of a round share.
#[derive(Default)]
pub(super) struct Shared {
    pub(super) jobs: Mutex<Jobs<Job>>,
    pub(super) messages: Mutex<Messages>,
    pub(super) subscribers: Mutex<Vec<Subscriber>>,
    /// Errors that a correct cluster never returns.
    pub(super) unexpected: Mutex<BTreeSet<String>>,
    pub(super) stops_producers: AtomicBool,
    pub(super) stops_consumers: AtomicBool,
}

/// What one connection received between its `SUBSCRIBE` and its end.
pub(super) struct Subscriber {
    pub(super) subscription: Subscription,
    /// When the last `PING` was sent that got its reply.
    pub(super) pinged_at: Duration,
    pub(super) received: Vec<usize>,
}

/// The current time, in the form that the checker expects.
fn now() -> Duration {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed()
}

fn outcome_of<R, T>(result: &CallResult<R>, if_acknowledged: T) -> Outcome<T> {
    match result {
        CallResult::Answered(_) => Outcome::Acknowledged(if_acknowledged),
        CallResult::Refused => Outcome::Refused,
        CallResult::Unknown | CallResult::Unexpected(_) => Outcome::Unknown,
    }
}

pub(super) struct Client {
    pub(super) shared: Arc<Shared>,
    pub(super) connection: Connection,
    pub(super) rng: Rng,
}

impl Client {
    /// Pushes jobs and publishes messages. It sends each of them once.
    pub(super) fn produce(&mut self, producer: usize) {
        let mut number = 0;
        while !self.shared.stops_producers.load(Ordering::Relaxed) {
            let result = if self.rng.u32(..100) < PUBLISH_PERCENT {
                self.publish()
            } else {
                let queue = Queue::ALL[self.rng.usize(..Queue::ALL.len())];
                let first = number;
                number += if queue.keeps_taken_jobs() { 1 } else { self.rng.usize(1..=BURST_MAX) };
                self.push(queue, producer, first..number)
            };
            self.answer_of(result);
            self.move_sometimes();
            thread::sleep(Duration::from_millis(self.rng.u64(..=THINK_MS_MAX)));
        }
    }

    fn publish(&mut self) -> CallResult<Vec<String>> {
        let number = self.shared.messages.lock().record_sent(now());
        let result = self.connection.call(&format!("PUBLISH news {number}"));
        let outcome = outcome_of(&result, now());
        self.shared.messages.lock().record_outcome(number, outcome);
        result
    }

    /// Pushes the jobs with these `numbers` in one command.
    fn push(
        &mut self,
        queue: Queue,
        producer: usize,
        numbers: Range<usize>,
    ) -> CallResult<Vec<String>> {
        let mut words = vec![String::from(match queue {
            Queue::List => "RPUSH list",
            Queue::SortedSet => "ZADD sorted",
            Queue::MovedList => "RPUSH {moved}",
            Queue::Stream => "XADD stream * text",
        })];
        for number in numbers.clone() {
            if queue == Queue::SortedSet {
                words.push(number.to_string());
            }
            words.push(job_text(producer, number));
        }

        let result = self.connection.call(&words.join(" "));
        let mut jobs = self.shared.jobs.lock();
        for number in numbers {
            let job = Job { queue, text: job_text(producer, number) };
            jobs.record_push(job, outcome_of(&result, ()));
        }
        result
    }

    /// Takes the jobs of `queue`, one at a time.
    pub(super) fn work(&mut self, queue: Queue) {
        let take = match queue {
            Queue::List => "BLPOP list 0.5",
            Queue::SortedSet => "BZPOPMIN sorted 0.5",
            Queue::MovedList => "BLMOVE {moved} {moved}:taken LEFT RIGHT 0.5",
            Queue::Stream => "XREADGROUP GROUP workers all COUNT 1 BLOCK 500 STREAMS stream >",
        };
        while !self.shared.stops_consumers.load(Ordering::Relaxed) {
            let reply = self.call(take).unwrap_or_default();
            let (text, finish) = match (queue, &reply[..]) {
                (_, []) => continue,
                (Queue::List, [_, text]) | (Queue::SortedSet, [_, text, _]) => (text, None),
                (Queue::MovedList, [text]) => {
                    (text, Some(format!("LREM {{moved}}:taken 0 {text}")))
                }
                (Queue::Stream, [_, id, _, text]) => {
                    (text, Some(format!("XACK stream workers {id}")))
                }
                _ => return self.note_unexpected(format!("{take} replies {reply:?}")),
            };

            let job = Job { queue, text: text.clone() };
            self.shared.jobs.lock().record_received(job.clone());
            match finish.and_then(|line| self.call(&line)) {
                Some(count) if count == ["1"] => self.shared.jobs.lock().record_done(job),
                Some(count) => {
                    self.note_unexpected(format!("{queue:?} held a job {count:?} times"));
                }
                None => {}
            }
            self.move_sometimes();
        }
    }

    /// The jobs that workers have taken and not finished; `None` if the store does not answer.
    pub(super) fn read_held_jobs(&mut self) -> Option<BTreeSet<Job>> {
        let mut held = BTreeSet::new();
        for (queue, line) in [
            (Queue::MovedList, "LRANGE {moved}:taken 0 -1"),
            (Queue::Stream, "XREADGROUP GROUP workers all STREAMS stream 0"),
        ] {
            let texts = self.call(line)?.into_iter().filter(|word| is_job(word));
            held.extend(texts.map(|text| Job { queue, text }));
        }
        Some(held)
    }

    /// Subscribes, and subscribes again whenever the connection ends.
    pub(super) fn listen(&mut self) {
        while !self.shared.stops_consumers.load(Ordering::Relaxed) {
            let mut subscription = Subscription::new(now());
            if self.call("SUBSCRIBE news").is_none() {
                continue;
            }
            subscription.confirmed_at = now();
            let pinged_at = subscription.confirmed_at;
            let mut subscriber = Subscriber { subscription, pinged_at, received: Vec::new() };

            while self.read_until_pong(&mut subscriber).is_some()
                && !self.shared.stops_consumers.load(Ordering::Relaxed)
                && self.rng.u32(..CALLS_PER_CONNECTION) > 0
            {
                thread::sleep(PING_INTERVAL);
            }
            self.connection.close();
            self.shared.subscribers.lock().push(subscriber);
        }
    }

    /// Sends a `PING`, and records the messages that arrive before its reply. Returns `None` if the
    /// connection closes.
    fn read_until_pong(&mut self, subscriber: &mut Subscriber) -> Option<()> {
        let sent = now();
        let mut reply = self.call("PING")?;
        while let [kind, _, text] = &reply[..]
            && kind == "message"
            && let Ok(number) = text.parse()
        {
            subscriber.received.push(number);
            let result = self.connection.receive();
            reply = self.answer_of(result)?;
        }

        if reply != ["pong", ""] {
            self.note_unexpected(format!("a subscriber got {reply:?}"));
            return None;
        }
        subscriber.pinged_at = sent;
        Some(())
    }

    fn call(&mut self, line: &str) -> Option<Vec<String>> {
        let result = self.connection.call(line);
        self.answer_of(result)
    }

    /// Returns the reply, if there is one. Otherwise pauses, and returns `None`.
    fn answer_of(&self, result: CallResult<Vec<String>>) -> Option<Vec<String>> {
        match result {
            CallResult::Answered(reply) => return Some(reply),
            CallResult::Unexpected(text) => self.note_unexpected(text),
            CallResult::Unknown | CallResult::Refused => {}
        }
        thread::sleep(AFTER_FAILURE);
        None
    }

    fn note_unexpected(&self, text: String) {
        self.shared.unexpected.lock().insert(text);
    }

    fn move_sometimes(&mut self) {
        if self.rng.u32(..CALLS_PER_CONNECTION) == 0 {
            self.connection.close();
        }
    }
}
