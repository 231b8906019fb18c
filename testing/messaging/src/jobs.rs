//! Records what happens to jobs, and checks that no job is lost or invented.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use crate::Outcome;

/// What has happened to each job. `J` identifies a job. `P` is data that the caller attaches to an acknowledged push,
/// which is kept until a worker receives the job.
#[derive(Debug)]
pub struct Jobs<J, P = ()> {
    /// The jobs whose push may have taken effect.
    pushed: BTreeSet<J>,
    acknowledged_count: usize,
    /// The acknowledged jobs that a worker must still receive.
    outstanding: BTreeMap<J, P>,
    /// How often workers have received each job.
    received: BTreeMap<J, usize>,
    /// The jobs that the store has deleted because a worker had finished them.
    done: BTreeSet<J>,
    /// The jobs that the store listed as in progress (taken but unfinished) when it was last
    /// queried.
    held: BTreeSet<J>,
    /// The jobs that the store still listed as in progress after they were done.
    revived: BTreeSet<J>,
}

impl<J, P> Default for Jobs<J, P> {
    fn default() -> Self {
        Self {
            pushed: BTreeSet::new(),
            acknowledged_count: 0,
            outstanding: BTreeMap::new(),
            received: BTreeMap::new(),
            done: BTreeSet::new(),
            held: BTreeSet::new(),
            revived: BTreeSet::new(),
        }
    }
}

impl<J: Clone + Display + Ord, P> Jobs<J, P> {
    /// Records the outcome of pushing `job`. A worker may receive the job before the producer gets its reply. A test
    /// that checks during the run must therefore record [`Outcome::Unknown`] before it sends the push, and the real
    /// outcome afterwards.
    pub fn record_push(&mut self, job: J, outcome: Outcome<P>) {
        match outcome {
            Outcome::Refused => _ = self.pushed.remove(&job),
            Outcome::Unknown => _ = self.pushed.insert(job),
            Outcome::Acknowledged(push) => {
                self.acknowledged_count += 1;
                if self.times_received(&job) == 0 {
                    self.outstanding.insert(job.clone(), push);
                }
                self.pushed.insert(job);
            }
        }
    }

    /// Records that a worker has received `job`. If the push was acknowledged and this is the first delivery, returns
    /// the data that was recorded with the push.
    pub fn record_received(&mut self, job: J) -> Option<P> {
        let push = self.outstanding.remove(&job);
        *self.received.entry(job).or_default() += 1;
        push
    }

    /// Permits the loss of `job`, after a combination of faults that the guarantee does not cover.
    pub fn allow_loss(&mut self, job: &J) {
        self.outstanding.remove(job);
    }

    /// Records that the store has deleted `job` because a worker had finished it.
    pub fn record_done(&mut self, job: J) {
        self.done.insert(job);
    }

    /// The jobs that are done.
    pub fn done(&self) -> BTreeSet<J> {
        self.done.clone()
    }

    /// Records the jobs that the store lists as in progress. `done` must contain only jobs that
    /// were done before the store was queried.
    pub fn record_held(&mut self, held: BTreeSet<J>, done: &BTreeSet<J>) {
        self.revived.extend(held.intersection(done).cloned());
        self.held = held;
    }

    /// Whether a push of `job` may have taken effect.
    pub fn was_pushed(&self, job: &J) -> bool {
        self.pushed.contains(job)
    }

    /// How often workers have received `job`.
    pub fn times_received(&self, job: &J) -> usize {
        self.received.get(job).copied().unwrap_or(0)
    }

    /// How many pushes were acknowledged.
    pub fn acknowledged_count(&self) -> usize {
        self.acknowledged_count
    }

    /// The acknowledged jobs that no worker has received. This excludes jobs that the store lists
    /// as in progress, because a queue library could still recover those.
    pub fn missing(&self) -> impl Iterator<Item = (&J, &P)> {
        self.outstanding.iter().filter(|(job, _)| !self.held.contains(*job))
    }

    /// The jobs that workers have received more than once.
    pub fn repeated(&self) -> impl Iterator<Item = &J> {
        self.received.iter().filter(|(_, times)| **times > 1).map(|(job, _)| job)
    }

    /// Describes each kind of violation, once the workers have had the time to receive all jobs.
    /// `is_delivered_once` selects the jobs that the store must not deliver twice.
    pub fn violations(&self, is_delivered_once: impl Fn(&J) -> bool) -> Vec<String> {
        let seen = self.received.keys().chain(&self.held);
        let invented = seen.filter(|job| !self.was_pushed(job));
        let duplicated = self.repeated().filter(|job| is_delivered_once(job));
        let violations = [
            describe("LOST", "acknowledged jobs", self.missing().map(|(job, _)| job)),
            describe("INVENTED", "jobs that were refused or never pushed", invented),
            describe("TWICE", "jobs that the store may hand out only once", duplicated),
            describe("BACK", "jobs that were done", self.revived.iter()),
        ];
        violations.into_iter().flatten().collect()
    }
}

fn describe(kind: &str, what: &str, mut jobs: impl Iterator<Item: Display>) -> Option<String> {
    let example = jobs.next()?;
    let count = 1 + jobs.count();
    Some(format!("{kind}: {count} {what}, such as {example}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACKNOWLEDGED: Outcome<()> = Outcome::Acknowledged(());

    #[test]
    fn an_acknowledged_job_must_reach_a_worker_or_stay_in_the_store() {
        let mut jobs = Jobs::default();
        jobs.record_push(1, ACKNOWLEDGED);
        jobs.record_push(2, Outcome::Unknown);
        jobs.record_push(3, ACKNOWLEDGED);
        assert_eq!(jobs.violations(|_| true), ["LOST: 2 acknowledged jobs, such as 1"]);

        jobs.record_received(1);
        jobs.record_held([3].into(), &jobs.done());
        assert_eq!(jobs.violations(|_| true), [""; 0]);
    }

    #[test]
    fn a_job_that_is_received_before_its_acknowledgement_is_not_lost() {
        let mut jobs = Jobs::default();
        jobs.record_push(1, Outcome::Unknown);
        assert_eq!(jobs.record_received(1), None);
        jobs.record_push(1, ACKNOWLEDGED);
        assert_eq!(jobs.violations(|_| true), [""; 0]);
    }

    #[test]
    fn a_refused_job_or_one_from_another_queue_is_reported_as_invented() {
        let mut jobs = Jobs::<_>::default();
        jobs.record_push("1 of list", Outcome::Refused);
        jobs.record_push("2 of list", Outcome::Unknown);
        jobs.record_received("1 of list");
        jobs.record_received("2 of list");
        jobs.record_held(["2 of stream"].into(), &jobs.done());
        assert!(jobs.violations(|_| true)[0].starts_with("INVENTED: 2 "), "{jobs:?}");
    }

    #[test]
    fn a_finished_job_must_not_be_listed_as_in_progress() {
        let mut jobs = Jobs::default();
        jobs.record_push(1, ACKNOWLEDGED);
        jobs.record_received(1);
        jobs.record_done(1);
        jobs.record_held([1].into(), &jobs.done());
        assert!(jobs.violations(|_| true)[0].starts_with("BACK: 1 "), "{jobs:?}");
    }
}
