//! Checks the guarantees of docs/use/queues.md for job queues and pub/sub during a round's faults.
//!
//! Producers push numbered jobs into four kinds of queue, and publish numbered messages. Workers
//! and subscribers wait for them at random nodes. No worker crashes, so every acknowledged job must
//! arrive.

mod clients;
mod connection;
mod jobs;

use std::fmt;
use std::mem;
use std::net::SocketAddr;
use std::ops::AddAssign;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::bail;
use fastrand::Rng;
use oarlock_messaging::MessageOrder;

use self::clients::{CREATE_GROUP, Client, Shared, Subscriber};
use self::connection::Connection;
use self::jobs::{Job, JobCounts, Queue};
use crate::clients::join;
use crate::record::CallResult;

const PRODUCERS: usize = 2;
const WORKERS_PER_QUEUE: usize = 3;
const SUBSCRIBERS: usize = 2;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What the queues' clients did in a round or a campaign.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct QueueCounts {
    pub(crate) jobs: JobCounts,
    /// The sum over all subscribers.
    pub(crate) messages_received: usize,
}

impl AddAssign for QueueCounts {
    fn add_assign(&mut self, other: Self) {
        self.jobs.acknowledged += other.jobs.acknowledged;
        self.jobs.repeated += other.jobs.repeated;
        self.messages_received += other.messages_received;
    }
}

impl fmt::Display for QueueCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let JobCounts { acknowledged, repeated } = self.jobs;
        let messages = self.messages_received;
        write!(f, "{acknowledged} jobs, {repeated} taken twice; {messages} messages received")
    }
}

/// The threads of the queues' clients. Dropping this tells them to stop.
pub(crate) struct Queues {
    shared: Arc<Shared>,
    nodes: Vec<SocketAddr>,
    rng: Rng,
    producers: Vec<JoinHandle<()>>,
    consumers: Vec<JoinHandle<()>>,
}

impl Queues {
    /// Waits for up to `limit` until the cluster accepts the queue commands, and then starts the
    /// clients.
    pub(crate) fn start(nodes: Vec<SocketAddr>, rng: Rng, limit: Duration) -> anyhow::Result<Self> {
        let shared = Arc::default();
        let mut queues = Self { shared, nodes, rng, producers: Vec::new(), consumers: Vec::new() };
        queues.create_group(limit)?;

        for producer in 0..PRODUCERS {
            let thread = queues.spawn(move |client| client.produce(producer));
            queues.producers.push(thread);
        }
        for queue in Queue::ALL.repeat(WORKERS_PER_QUEUE) {
            let thread = queues.spawn(move |client| client.work(queue));
            queues.consumers.push(thread);
        }
        for _ in 0..SUBSCRIBERS {
            let thread = queues.spawn(Client::listen);
            queues.consumers.push(thread);
        }
        Ok(queues)
    }

    /// Creates the stream's consumer group.
    fn create_group(&mut self, limit: Duration) -> anyhow::Result<()> {
        let deadline = Instant::now() + limit;
        let mut connection = Connection::new(&self.nodes, self.rng.fork());
        loop {
            match connection.call(CREATE_GROUP) {
                CallResult::Answered(_) => return Ok(()),
                // An earlier attempt took effect, but its reply was lost.
                CallResult::Unexpected(text) if text.contains("BUSYGROUP") => return Ok(()),
                result if Instant::now() >= deadline => bail!("{CREATE_GROUP}: {result:?}"),
                _ => thread::sleep(POLL_INTERVAL),
            }
        }
    }

    fn client(&mut self) -> Client {
        let connection = Connection::new(&self.nodes, self.rng.fork());
        Client { shared: Arc::clone(&self.shared), connection, rng: self.rng.fork() }
    }

    fn spawn(&mut self, run: impl FnOnce(&mut Client) + Send + 'static) -> JoinHandle<()> {
        let mut client = self.client();
        thread::spawn(move || run(&mut client))
    }

    /// Stops the producers, gives the workers up to `limit` for the remaining jobs, and adds a
    /// message to `failures` for each violated guarantee. The cluster must be healed.
    pub(crate) fn finish(
        mut self,
        limit: Duration,
        do_slots_move: bool,
        failures: &mut Vec<String>,
    ) -> QueueCounts {
        self.shared.stops_producers.store(true, Ordering::Relaxed);
        join(mem::take(&mut self.producers), failures);
        if !self.wait_for_missing_jobs(limit) {
            failures.push("cannot read back the jobs that were taken".to_owned());
        }
        self.shared.stops_consumers.store(true, Ordering::Relaxed);
        join(mem::take(&mut self.consumers), failures);

        let jobs = self.shared.jobs.lock();
        failures.extend(jobs.violations(Job::is_delivered_once));
        let jobs = JobCounts {
            acknowledged: jobs.acknowledged_count(),
            repeated: jobs.repeated().count(),
        };

        let messages = self.shared.messages.lock();
        let subscribers = mem::take(&mut *self.shared.subscribers.lock());
        let messages_received = subscribers.iter().map(|it| it.received.len()).sum();
        let mut order = (!do_slots_move).then(MessageOrder::default);
        let check = |Subscriber { subscription, pinged_at, received }| {
            messages.check_connection(subscription, &received, pinged_at, order.as_mut())
        };
        failures.extend(subscribers.into_iter().try_for_each(check).err());

        failures.extend(self.shared.unexpected.lock().iter().cloned());
        QueueCounts { jobs, messages_received }
    }

    /// Waits until every job whose push was acknowledged has reached a worker, or is listed by the store as in
    /// progress. This can take a while: if the reply to a pop is lost, the job returns to its queue only after 10 s.
    /// Returns whether at least one query for the jobs in progress got a reply.
    fn wait_for_missing_jobs(&mut self, limit: Duration) -> bool {
        let deadline = Instant::now() + limit;
        let mut client = self.client();
        let mut has_answer = false;
        while Instant::now() < deadline {
            // Copy the set of finished jobs before asking the store which jobs are in progress. A job that finishes
            // after this point may legitimately still appear in the store's reply.
            let done = self.shared.jobs.lock().done();
            let Some(held) = client.read_held_jobs() else { continue };
            has_answer = true;

            let mut jobs = self.shared.jobs.lock();
            jobs.record_held(held, &done);
            if jobs.missing().next().is_none() {
                break;
            }
            drop(jobs);
            thread::sleep(POLL_INTERVAL);
        }
        has_answer
    }
}

impl Drop for Queues {
    fn drop(&mut self) {
        self.shared.stops_producers.store(true, Ordering::Relaxed);
        self.shared.stops_consumers.store(true, Ordering::Relaxed);
    }
}
