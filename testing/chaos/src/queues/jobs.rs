//! The kinds of queue in a round, and the texts of their jobs.

use std::fmt;

/// Every job begins with this.
const MARK: &str = "job-";
/// The lengths to which successive jobs are padded, in rotation. The store keeps short elements inside the chunks
/// (blocks of elements) of a collection. The last length is too long for that, so it tests elements that are stored
/// separately.
const JOB_BYTES: [usize; 5] = [0, 0, 100, 300, 1500];

/// One way to implement a job queue. Each uses its own key.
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

    /// Whether this kind of queue keeps a job in the store while a worker processes it, in a second list or as a
    /// pending stream entry. The store must deliver the jobs of such a queue only once.
    pub(super) fn keeps_taken_jobs(self) -> bool {
        matches!(self, Self::MovedList | Self::Stream)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Job {
    pub(super) queue: Queue,
    pub(super) text: String,
}

impl Job {
    pub(super) fn is_delivered_once(&self) -> bool {
        self.queue.keeps_taken_jobs()
    }
}

impl fmt::Display for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {:?}", self.text.trim_end_matches('.'), self.queue)
    }
}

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
    /// Jobs whose push was acknowledged.
    pub(crate) acknowledged: usize,
    /// Jobs that workers received more than once.
    pub(crate) repeated: usize,
}

#[cfg(test)]
mod tests {
    use oarlock_messaging::{Jobs, Outcome};

    use super::*;

    #[test]
    fn only_popped_jobs_may_be_redelivered_and_redeliveries_are_counted() {
        for queue in Queue::ALL {
            let job = Job { queue, text: job_text(0, 1) };
            let mut jobs = Jobs::default();
            jobs.record_push(job.clone(), Outcome::Acknowledged(()));
            jobs.record_received(job.clone());
            jobs.record_received(job);

            assert_eq!((jobs.acknowledged_count(), jobs.repeated().count()), (1, 1));
            let is_popped = matches!(queue, Queue::List | Queue::SortedSet);
            assert_eq!(jobs.violations(Job::is_delivered_once).is_empty(), is_popped, "{queue:?}");
        }
    }
}
