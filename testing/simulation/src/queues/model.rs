//! The reference model of the queues. It shares no code with the store.
//!
//! The model does not predict when a key expires, or when the lease of a popped job expires. It accepts either event
//! whenever the store reports it, provided that the event is not early in the simulation's true time. The model
//! computes everything else itself: which jobs each key holds, and in which order.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use oarlock_kvserver::{Answer, LeaseUpdate, Op, Receipt};
use oarlock_sync::random::SplitMix64;

use super::action::{Action, Job, Queue, jobs_in};
use super::observation::Observation;
use crate::engine::Engine;
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{Draw, millis, secs};

/// The earliest time after a pop at which its job may return to the queue. A lease lasts ten seconds, but the store may
/// expire it up to one second early in order to process it together with another lease.
const RETURNS_AFTER: Duration = secs(9);
/// Every abandoned lease must have expired within this time after the faults end.
pub(crate) const RETURNED_WITHIN: Duration = secs(12);
/// Producers keep about this many jobs in a queue.
const WAITING_JOBS: usize = 8;
const SPARE_KEY_LIFE: Range<Duration> = millis(50)..secs(3);
/// The share of popped jobs whose worker dies without acknowledging them. Of the remaining jobs, the share
/// `NACK_PERMILLE` is returned to the queue by its worker.
const FORGOTTEN_PERMILLE: u64 = 250;
const NACK_PERMILLE: u64 = 200;

/// Names an action that a client has begun.
pub(crate) type ActionId = usize;

#[derive(Clone, Debug)]
struct Lease {
    job: Job,
    receipt: Receipt,
    earliest_return: Duration,
    is_forgotten: bool,
}

#[derive(Clone, Debug, Default)]
struct SpareKey {
    jobs: Vec<Job>,
    earliest_expiry: Option<Duration>,
}

#[derive(Clone, Debug, Default)]
struct QueueState {
    waiting: Vec<Job>,
    /// Oldest first.
    leases: Vec<Lease>,
    spares: [SpareKey; 2],
}

/// The effect of one log entry on one queue.
pub(crate) struct Applied<'a> {
    pub(crate) queue: Queue,
    /// The action that the entry has executed, with its answer.
    pub(crate) action: Option<(ActionId, &'a Answer)>,
    pub(crate) observed: &'a Observation,
    /// Whether this entry has completed the queue's migration from another group. If so, the model has not seen the
    /// last changes that the source group made to the queue.
    pub(crate) has_arrived: bool,
    /// The true time.
    pub(crate) now: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Queues {
    states: [QueueState; Queue::ALL.len()],
    /// Each action with its queue, and the true time at which it began.
    actions: Vec<(Queue, Action, Duration)>,
    next_job: Job,
    /// The job that each pop has leased, keyed by the lease's unique id (its receipt) as text.
    receipts: BTreeMap<String, Job>,
}

impl Queues {
    /// Begins a random action at the true time `now`.
    pub(crate) fn begin(&mut self, random: &mut SplitMix64, now: Duration) -> (ActionId, Op) {
        self.begin_at(random.pick(&Queue::ALL), random, now)
    }

    /// Like [`Self::begin`], at `queue`.
    pub(crate) fn begin_at(
        &mut self,
        queue: Queue,
        random: &mut SplitMix64,
        now: Duration,
    ) -> (ActionId, Op) {
        let state = &self.states[queue as usize];
        let spare = random.index(2);
        let settled = state.leases.iter().find(|lease| !lease.is_forgotten);

        let action = match (random.below(20), settled) {
            (0..6, Some(lease)) if random.permille(NACK_PERMILLE) => {
                Action::Settle(lease.receipt, LeaseUpdate::Nack)
            }
            (0..6, Some(lease)) => Action::Settle(lease.receipt, LeaseUpdate::Ack),
            (0..12, _) if random.index(2 * WAITING_JOBS) < state.waiting.len() => Action::Pop,
            (0..12, _) => {
                let first = self.next_job;
                self.next_job += 1 + random.below(4);
                Action::Push(first..self.next_job)
            }
            (12, _) if state.waiting.len() > WAITING_JOBS => Action::Delete,
            (12..15, _) => Action::CopyTo(spare),
            (15, _) => Action::Rename(spare),
            (16..19, _) => Action::Expire(spare, random.duration(SPARE_KEY_LIFE)),
            _ => Action::Persist(spare),
        };
        self.begin_action(queue, action, now)
    }

    /// Begins `action` at the true time `now`.
    pub(crate) fn begin_action(
        &mut self,
        queue: Queue,
        action: Action,
        now: Duration,
    ) -> (ActionId, Op) {
        let op = action.op(queue);
        self.actions.push((queue, action, now));
        (self.actions.len() - 1, op)
    }

    pub(crate) fn queue_of(&self, action: ActionId) -> Queue {
        self.actions[action].0
    }

    /// Whether every lease has been acked or has expired.
    pub(crate) fn are_leases_over(&self) -> bool {
        self.states.iter().all(|state| state.leases.is_empty())
    }

    /// Checks what an entry has done to a queue. Each entry is passed once, in the order of the
    /// log.
    pub(crate) fn check<E>(&mut self, applied: &Applied<'_>, engine: &mut Engine<E>) {
        let Applied { queue, observed, now, .. } = *applied;
        let action = applied.action.map(|(id, answer)| (&self.actions[id], answer));
        let before = &mut self.states[queue as usize];

        let confirmed = match action {
            Some(((_, Action::Settle(receipt, LeaseUpdate::Ack), _), Answer::Integer(1))) => {
                Some(*receipt)
            }
            _ => None,
        };
        let popped = match action {
            Some((_, Answer::Leased(leased))) => jobs_in(&leased.reply).first().copied(),
            _ => None,
        };
        let is_gone = |lease: &mut Lease| {
            let is_still_delivered =
                observed.leased.contains(&lease.job) && popped != Some(lease.job);
            !is_still_delivered && confirmed != Some(lease.receipt)
        };
        let returned: Vec<Lease> = before.leases.extract_if(.., is_gone).collect();
        before.put_back(&returned, applied, engine);

        // A copy of the queue whose TTL has run out may or may not have been deleted before the action. There are two
        // such spare keys, so try all four combinations, and accept one that explains the observed state.
        let explanation = [&[][..], &[0], &[1], &[0, 1]].into_iter().find_map(|expired| {
            let mut after = before.without_spares(expired, now)?;
            let is_answer_right = action.is_none_or(|((_, action, began), answer)| {
                after.execute(queue, action, *began, answer)
            });
            (is_answer_right && after.observation() == *observed).then_some((after, expired.len()))
        });
        engine.require(Invariant::JobsAreKept, explanation.is_some(), || {
            let before = before.observation();
            format!("{queue:?} was {before:?}, and after {action:?} it is {observed:?}")
        });

        let Some((after, expired_count)) = explanation else { return };
        *before = after;
        engine.counters.add(Counter::CollectionsExpired, expired_count as u64);
        engine.counters.add(Counter::JobsConfirmed, confirmed.is_some().into());
        if popped.is_some() {
            self.note_pop(queue, engine);
        }
    }

    /// Called after a pop. Checks that the id (receipt) of the new lease is unique, and decides at random whether the
    /// worker dies without acknowledging the job.
    fn note_pop<E>(&mut self, queue: Queue, engine: &mut Engine<E>) {
        let lease = self.states[queue as usize].leases.last_mut().expect("a job was popped");
        lease.is_forgotten = engine.random.permille(FORGOTTEN_PERMILLE);

        let earlier = self.receipts.insert(format!("{:?}", lease.receipt), lease.job);
        engine.require(Invariant::LeasesEnd, earlier.is_none(), || {
            format!("{lease:?} has the receipt of job {earlier:?}")
        });
    }
}

impl QueueState {
    fn observation(&self) -> Observation {
        Observation {
            waiting: self.waiting.clone(),
            leased: self.leases.iter().map(|lease| lease.job).collect(),
            spares: self.spares.clone().map(|spare| spare.jobs),
        }
    }

    /// Moves the jobs of the `returned` leases back to the front of the queue. Checks that none of those leases has
    /// ended too early.
    fn put_back<E>(&mut self, returned: &[Lease], applied: &Applied<'_>, engine: &mut Engine<E>) {
        let Applied { queue, observed, has_arrived, now, .. } = *applied;
        for lease in returned {
            engine.count(Counter::JobsReturned);
            engine.require(Invariant::LeasesEnd, now >= lease.earliest_return, || {
                format!("{lease:?} has ended at {now:?}; {queue:?} is {observed:?}")
            });
        }

        let mut jobs: Vec<Job> = returned.iter().map(|lease| lease.job).collect();
        if has_arrived {
            // The queue has just been migrated. Its jobs may have returned in several separate entries of the source
            // group, so their order is unknown. Accept the order that the store shows.
            jobs.sort_by_key(|job| observed.waiting.iter().position(|waiting| waiting == job));
        }
        self.waiting.splice(..0, jobs);
        if queue == Queue::SortedSet {
            self.waiting.sort_unstable();
        }
    }

    /// Returns this state with the spare keys in `expired` deleted. Returns `None` if one of those keys is not allowed
    /// to expire yet.
    fn without_spares(&self, expired: &[usize], now: Duration) -> Option<Self> {
        let mut state = self.clone();
        for &spare in expired {
            let SpareKey { earliest_expiry, .. } = std::mem::take(&mut state.spares[spare]);
            earliest_expiry.filter(|earliest| *earliest <= now)?;
        }
        Some(state)
    }

    /// Applies `action` to the model, and returns whether the store's `answer` matches the model's. `began` is the
    /// simulation's true time at which the client started the action.
    fn execute(&mut self, queue: Queue, action: &Action, began: Duration, answer: &Answer) -> bool {
        match *action {
            Action::Push(ref jobs) => {
                self.waiting.extend(jobs.clone());
                if queue == Queue::SortedSet {
                    self.waiting.sort_unstable();
                }
            }
            Action::Pop => return self.pop(began, answer),
            Action::Settle(receipt, update) => {
                let at = self.leases.iter().position(|lease| lease.receipt == receipt);
                match (at, update) {
                    (Some(at), LeaseUpdate::Ack) => _ = self.leases.remove(at),
                    (Some(at), _) => self.leases[at].earliest_return = began,
                    (None, _) => {}
                }
                return *answer == Answer::Integer(at.is_some().into());
            }
            Action::Delete => self.waiting.clear(),
            Action::CopyTo(_) if self.waiting.is_empty() => {}
            Action::CopyTo(spare) => {
                self.spares[spare] = SpareKey { jobs: self.waiting.clone(), earliest_expiry: None };
            }
            Action::Rename(spare) => {
                let exists = !self.spares[spare].jobs.is_empty();
                if exists {
                    self.spares[1 - spare] = std::mem::take(&mut self.spares[spare]);
                }
                return exists == (*answer == Answer::Reply("+OK\r\n".into()));
            }
            Action::Expire(spare, _) if self.spares[spare].jobs.is_empty() => {}
            Action::Expire(spare, life) => {
                let life = millis(life.as_millis() as u64);
                self.spares[spare].earliest_expiry = Some(began + life);
            }
            Action::Persist(spare) => self.spares[spare].earliest_expiry = None,
        }
        true
    }

    fn pop(&mut self, began: Duration, answer: &Answer) -> bool {
        let Answer::Leased(leased) = answer else { return self.waiting.is_empty() };
        if self.waiting.is_empty() {
            return false;
        }

        let job = self.waiting.remove(0);
        let earliest_return = began + RETURNS_AFTER;
        let receipt = leased.receipt;
        self.leases.push(Lease { job, receipt, earliest_return, is_forgotten: false });
        jobs_in(&leased.reply) == [job]
    }
}
