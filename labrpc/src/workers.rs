//! The threads that run handlers which may block.
//!
//! The course's Go network starts a goroutine for each request. Threads are more expensive to start, so a worker that
//! has finished a job waits on a channel for the next one. If no worker is idle, a new one is started, so that a job
//! never queues behind a blocked handler.

use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded};
use oarlock_sync::threads::Thread;

use crate::state::Panic;

pub(crate) type Job = Box<dyn FnOnce() + Send>;

/// A pool that grows on demand. Dropping it lets the workers end after their current jobs.
pub(crate) struct Workers {
    /// A channel without a buffer: `try_send` succeeds only if a worker is waiting to receive.
    sender: Sender<Job>,
    receiver: Receiver<Job>,
    threads: Vec<Thread>,
    /// A worker ends when it has waited this long for a job.
    idle_max: Duration,
}

impl Workers {
    pub(crate) fn new(idle_max: Duration) -> Self {
        let (sender, receiver) = bounded(0);
        Self { sender, receiver, threads: Vec::new(), idle_max }
    }

    /// Gives `job` to an idle worker, or else to a new one.
    pub(crate) fn run(&mut self, job: Job) {
        if let Err(refused) = self.sender.try_send(job) {
            self.spawn(refused.into_inner());
        }
    }

    /// Waits until all workers have ended, except the calling thread. Returns the first panic.
    pub(crate) fn join(self) -> Option<Panic> {
        drop(self.sender);
        self.threads.into_iter().map(Thread::finish).fold(None, Option::or)
    }

    fn spawn(&mut self, first_job: Job) {
        let jobs = self.receiver.clone();
        let idle_max = self.idle_max;
        let work = move || {
            first_job();
            while let Ok(job) = jobs.recv_timeout(idle_max) {
                job();
            }
        };
        let worker = Thread::optional("labrpc-worker").spawn(work);

        self.threads.retain(|worker| !worker.is_finished());
        self.threads
            .push(worker.expect("the system has room for another thread").detached_on_drop());
    }
}

#[cfg(test)]
mod tests {
    use std::thread;
    use std::time::Instant;

    use super::*;

    const SOON: Duration = Duration::from_secs(5);

    /// Starts `count` jobs that block until the returned sender is dropped.
    fn start_blocked(workers: &mut Workers, count: usize) -> Sender<()> {
        let (release, released) = bounded::<()>(0);
        let (started, has_started) = bounded(count);
        for _ in 0..count {
            let released = released.clone();
            let started = started.clone();
            workers.run(Box::new(move || {
                started.send(()).unwrap();
                released.recv().unwrap_err();
            }));
        }
        for _ in 0..count {
            has_started.recv_timeout(SOON).expect("every job starts while the others block");
        }
        release
    }

    #[virtual_time::test]
    fn blocked_jobs_do_not_delay_other_jobs() {
        let mut workers = Workers::new(SOON);
        let release = start_blocked(&mut workers, 64);
        assert_eq!(workers.threads.len(), 64);
        drop(release);
        assert!(workers.join().is_none());
    }

    #[virtual_time::test]
    fn an_idle_worker_is_used_again() {
        let mut workers = Workers::new(SOON);
        let (ran, runs) = bounded(1);
        for _ in 0..2000 {
            let ran = ran.clone();
            workers.run(Box::new(move || ran.send(()).unwrap()));
            runs.recv_timeout(SOON).unwrap();
        }
        let count = workers.threads.len();
        assert!(count < 40, "{count} workers for 2000 jobs, one after the other");
        assert!(workers.join().is_none());
    }

    #[virtual_time::test]
    fn idle_workers_end_and_the_pool_goes_on() {
        let mut workers = Workers::new(Duration::from_millis(20));
        drop(start_blocked(&mut workers, 10));

        let deadline = Instant::now() + SOON;
        while !workers.threads.iter().all(Thread::is_finished) {
            assert!(Instant::now() < deadline, "an idle worker has not ended");
            thread::sleep(Duration::from_millis(1));
        }

        let release = start_blocked(&mut workers, 1);
        assert_eq!(workers.threads.len(), 1);
        drop(release);
        assert!(workers.join().is_none());
    }

    #[virtual_time::test]
    fn join_waits_for_running_jobs_and_not_for_the_idle_time() {
        let mut workers = Workers::new(SOON);
        let (finished, has_finished) = bounded(1);
        workers.run(Box::new(move || {
            thread::sleep(Duration::from_millis(20));
            finished.send(()).unwrap();
        }));

        let start = Instant::now();
        assert!(workers.join().is_none());
        assert_eq!(has_finished.try_recv(), Ok(()));
        assert!(start.elapsed() < SOON / 2);
    }
}
