//! The record of a round's jobs, and its check: no job is lost, and none is invented.

use std::collections::{BTreeMap, BTreeSet};

use crate::record::CallResult;

/// Every job begins with this.
const MARK: &str = "job-";
/// The lengths of jobs, in turn. The last is too long to lie within a chunk.
const JOB_BYTES: [usize; 5] = [0, 0, 100, 300, 1500];

/// One way to keep jobs. Each has a key of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Queue {
    /// `BLPOP`.
    List,
    /// `BZPOPMIN`.
    SortedSet,
    /// `BLMOVE` to a second list, and `LREM` there when the job is done.
    MovedList,
    /// `XREADGROUP`, and `XACK` when the job is done.
    Stream,
}

impl Queue {
    pub(super) const ALL: [Self; 4] = [Self::List, Self::SortedSet, Self::MovedList, Self::Stream];

    /// Whether a job stays in the store while a worker has it. The store then hands it out once.
    pub(super) fn keeps_taken_jobs(self) -> bool {
        matches!(self, Self::MovedList | Self::Stream)
    }
}

/// A job's queue and its text.
pub(super) type Job = (Queue, String);

pub(super) fn is_job(word: &str) -> bool {
    word.starts_with(MARK)
}

/// The text of a producer's job with this `number`.
pub(super) fn job_text(producer: usize, number: usize) -> String {
    let bytes = JOB_BYTES[number % JOB_BYTES.len()];
    format!("{:.<bytes$}", format!("{MARK}{producer}-{number}"))
}

/// What happened to the jobs of a round or a campaign.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct JobCounts {
    /// Jobs whose push was answered.
    pub(crate) acknowledged: usize,
    /// Jobs that workers received more than once.
    pub(crate) repeated: usize,
}

#[derive(Debug, Default)]
pub(super) struct Jobs {
    /// The jobs whose push may have taken effect, and whether the push was answered.
    pushed: BTreeMap<Job, bool>,
    /// How often workers have received each job.
    received: BTreeMap<Job, usize>,
    /// The jobs that the store has dropped on a worker's word.
    done: BTreeSet<Job>,
    /// The taken jobs that the store held at the last look.
    held: BTreeSet<Job>,
    /// The jobs that the store held after they were done.
    revived: BTreeSet<Job>,
}

impl Jobs {
    pub(super) fn note_push<T>(&mut self, job: Job, result: &CallResult<T>) {
        if !matches!(result, CallResult::Refused) {
            self.pushed.insert(job, matches!(result, CallResult::Answered(_)));
        }
    }

    pub(super) fn note_received(&mut self, job: Job) {
        *self.received.entry(job).or_default() += 1;
    }

    pub(super) fn note_done(&mut self, job: Job) {
        self.done.insert(job);
    }

    pub(super) fn done(&self) -> BTreeSet<Job> {
        self.done.clone()
    }

    /// Notes the taken jobs that the store holds. The jobs of `done` were done before that look.
    pub(super) fn note_held(&mut self, held: BTreeSet<Job>, done: &BTreeSet<Job>) {
        self.revived.extend(held.intersection(done).cloned());
        self.held = held;
    }

    fn acknowledged(&self) -> impl Iterator<Item = &Job> {
        self.pushed.iter().filter(|(_, is_answered)| **is_answered).map(|(job, _)| job)
    }

    /// The acknowledged jobs that no worker has received, and that no library could recover.
    pub(super) fn missing(&self) -> impl Iterator<Item = &Job> {
        self.acknowledged()
            .filter(|job| !self.received.contains_key(*job) && !self.held.contains(*job))
    }

    fn repeated(&self) -> impl Iterator<Item = &Job> {
        self.received.iter().filter(|(_, times)| **times > 1).map(|(job, _)| job)
    }

    pub(super) fn counts(&self) -> JobCounts {
        JobCounts { acknowledged: self.acknowledged().count(), repeated: self.repeated().count() }
    }

    /// A message for each promise that is broken.
    pub(super) fn failures(&self) -> Vec<String> {
        let seen = self.received.keys().chain(&self.held);
        let invented = seen.filter(|job| !self.pushed.contains_key(*job));
        let doubled = self.repeated().filter(|(queue, _)| queue.keeps_taken_jobs());
        let failures = [
            complain("LOST", "acknowledged jobs", self.missing()),
            complain("INVENTED", "jobs that were refused or never pushed", invented),
            complain("TWICE", "jobs that the store may hand out only once", doubled),
            complain("BACK", "jobs that were done", self.revived.iter()),
        ];
        failures.into_iter().flatten().collect()
    }
}

fn complain<'a>(word: &str, what: &str, mut jobs: impl Iterator<Item = &'a Job>) -> Option<String> {
    let (queue, text) = jobs.next()?;
    let count = 1 + jobs.count();
    Some(format!("{word}: {count} {what}, such as {} of {queue:?}", text.trim_end_matches('.')))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANSWERED: CallResult<()> = CallResult::Answered(());

    fn job(queue: Queue, number: usize) -> Job {
        (queue, job_text(0, number))
    }

    #[test]
    fn an_acknowledged_job_must_reach_a_worker_or_stay_in_the_store() {
        let mut jobs = Jobs::default();
        jobs.note_push(job(Queue::List, 1), &ANSWERED);
        jobs.note_push(job(Queue::List, 2), &CallResult::<()>::Unknown);
        jobs.note_push(job(Queue::Stream, 3), &ANSWERED);
        assert_eq!(jobs.failures(), ["LOST: 2 acknowledged jobs, such as job-0-1 of List"]);

        jobs.note_received(job(Queue::List, 1));
        jobs.note_held([job(Queue::Stream, 3)].into(), &jobs.done());
        assert_eq!(jobs.failures(), [""; 0]);
    }

    #[test]
    fn a_job_that_was_refused_or_is_of_another_queue_is_invented() {
        let mut jobs = Jobs::default();
        jobs.note_push(job(Queue::List, 1), &CallResult::<()>::Refused);
        jobs.note_push(job(Queue::List, 2), &CallResult::<()>::Unknown);
        jobs.note_received(job(Queue::List, 1));
        jobs.note_received(job(Queue::List, 2));
        jobs.note_held([job(Queue::Stream, 2)].into(), &jobs.done());
        assert!(jobs.failures()[0].starts_with("INVENTED: 2 "), "{jobs:?}");
    }

    #[test]
    fn only_a_popped_job_may_come_twice_and_it_is_counted() {
        for queue in Queue::ALL {
            let mut jobs = Jobs::default();
            jobs.note_push(job(queue, 1), &ANSWERED);
            jobs.note_received(job(queue, 1));
            jobs.note_received(job(queue, 1));

            assert_eq!(jobs.counts(), JobCounts { acknowledged: 1, repeated: 1 });
            let is_popped = matches!(queue, Queue::List | Queue::SortedSet);
            assert_eq!(jobs.failures().is_empty(), is_popped, "{queue:?}");
        }
    }

    #[test]
    fn a_job_that_is_done_must_not_be_held() {
        let mut jobs = Jobs::default();
        jobs.note_push(job(Queue::Stream, 1), &ANSWERED);
        jobs.note_received(job(Queue::Stream, 1));
        jobs.note_done(job(Queue::Stream, 1));
        jobs.note_held([job(Queue::Stream, 1)].into(), &jobs.done());
        assert!(jobs.failures()[0].starts_with("BACK: 1 "), "{jobs:?}");
    }
}
