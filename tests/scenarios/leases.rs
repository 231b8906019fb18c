//! Workers wait in blocking pops at one node, while numbered jobs are pushed at another node.
//! Killing the workers' node must not lose a job, and restarting it gracefully must not deliver a
//! job twice.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use parking_lot::Mutex;
use redis::Commands as _;

use crate::support::processes::{Nodes, info_number, wait_for};

const WORKERS: usize = 16;
const RESTARTS: usize = 4;

/// The maximum number of runs of the test. By chance, every popped job may already be confirmed at
/// each kill. Such a run does not exercise redelivery, so the test is repeated.
const RUNS_MAX: usize = 10;

/// The number of jobs that the producer pushes at a time. The workers pop the same number between
/// two restarts.
const ROUND_JOBS: usize = 100;

/// What the producer and the workers share.
#[derive(Default)]
struct Queue {
    is_pushing_over: AtomicBool,
    is_over: AtomicBool,
    next_job: AtomicU64,
    acknowledged: Mutex<Vec<u64>>,
    received: Mutex<Vec<u64>>,
}

impl Queue {
    /// Keeps the list short and the workers busy. A push that fails is not repeated.
    fn produce(&self, mut connection: redis::Connection) {
        while !self.is_pushing_over.load(Ordering::SeqCst) {
            if connection.llen("jobs").is_ok_and(|len: usize| len < ROUND_JOBS) {
                let first = self.next_job.fetch_add(ROUND_JOBS as u64, Ordering::SeqCst);
                let jobs: Vec<u64> = (first..).take(ROUND_JOBS).collect();
                if connection.lpush::<_, _, ()>("jobs", &jobs).is_ok() {
                    self.acknowledged.lock().extend(jobs);
                }
            }
        }
    }

    fn work(&self, address: &str) {
        let client = redis::Client::open(format!("redis://{address}/")).expect("an address");
        while !self.is_over.load(Ordering::SeqCst) {
            let mut connection = wait_for("the workers' node", || client.get_connection().ok());
            while !self.is_over.load(Ordering::SeqCst)
                && let Ok(popped) = connection.brpop::<_, Option<(String, u64)>>("jobs", 0.2)
            {
                self.received.lock().extend(popped.map(|(_, job)| job));
            }
        }
    }

    fn wait_for_more_jobs(&self) {
        let enough = self.received.lock().len() + ROUND_JOBS;
        wait_for("more jobs", || (self.received.lock().len() >= enough).then_some(()));
    }
}

/// Ends the threads of a test, also if it fails.
struct EndOnDrop<'a>(&'a Queue);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.is_pushing_over.store(true, Ordering::SeqCst);
        self.0.is_over.store(true, Ordering::SeqCst);
    }
}

/// Whether the list is empty, and no popped job is still unconfirmed. An unconfirmed job could be
/// put back into the list.
fn is_drained(connection: &mut redis::Connection) -> Option<bool> {
    // `INFO` shows only what the node has applied, so it is sent between two linearizable reads.
    let len_before: usize = connection.llen("jobs").ok()?;
    let pending = info_number(connection, "pending_deliveries")?;
    let len_after: usize = connection.llen("jobs").ok()?;
    Some(len_before == 0 && pending == 0 && len_after == 0)
}

/// The outcome of a run: which jobs were lost or redelivered.
struct Outcome {
    /// The acknowledged jobs that no worker has received.
    lost: Vec<u64>,
    /// How many jobs were redelivered.
    repeated: usize,
    /// How many jobs the store has put back into the list, because no node confirmed their delivery.
    returned: u64,
}

/// Stops the workers' node with `stop` several times, the first time while it is the leader. Before
/// each stop, the test waits until the node has popped jobs whose delivery is not yet confirmed.
fn work_through_restarts(stop: fn(&mut Nodes, usize)) -> Outcome {
    let mut nodes = Nodes::start();
    let first_leader = nodes.leadership();
    let workers_node = first_leader.id;
    let other_node = workers_node % 3 + 1;
    let address = nodes.client_addr(workers_node);

    let queue = Queue::default();
    thread::scope(|scope| {
        let _end = EndOnDrop(&queue);
        let connection = nodes.redis(other_node);
        let producer = scope.spawn(|| queue.produce(connection));
        for _ in 0..WORKERS {
            scope.spawn(|| queue.work(&address));
        }

        for _ in 0..RESTARTS {
            queue.wait_for_more_jobs();
            let mut connection = nodes.redis(workers_node);
            wait_for("a delivery that is not confirmed", || {
                info_number(&mut connection, "pending_deliveries").filter(|&count| count > 0)
            });
            stop(&mut nodes, workers_node);
            nodes.start_node(workers_node);
        }
        queue.is_pushing_over.store(true, Ordering::SeqCst);
        producer.join().expect("the producer does not fail");

        let mut connection = nodes.redis(other_node);
        wait_for("the last job", || is_drained(&mut connection)?.then_some(()));
    });

    nodes.leadership_after(first_leader);
    let returned = info_number(&mut nodes.redis(other_node), "returned_elements");
    let returned = returned.expect("the other node answers");

    let received = queue.received.into_inner();
    let distinct: BTreeSet<u64> = received.iter().copied().collect();
    let mut lost = queue.acknowledged.into_inner();
    lost.retain(|job| !distinct.contains(job));
    Outcome { lost, repeated: received.len() - distinct.len(), returned }
}

#[virtual_time::test]
fn every_acknowledged_job_arrives_although_the_workers_node_is_killed() {
    let has_returned_jobs = |_| {
        let Outcome { lost, repeated, returned } =
            work_through_restarts(|nodes, id| nodes.kill(id));
        eprintln!("{repeated} jobs came twice after {RESTARTS} kills with {WORKERS} workers");
        assert_eq!(lost, [0; 0]);
        returned > 0
    };
    assert!((0..RUNS_MAX).any(has_returned_jobs), "no kill has left a delivery unconfirmed");
}

#[virtual_time::test]
fn a_graceful_restart_of_the_workers_node_redelivers_no_job() {
    let Outcome { lost, repeated, .. } = work_through_restarts(Nodes::terminate);
    assert_eq!((lost, repeated), (Vec::new(), 0));
}
