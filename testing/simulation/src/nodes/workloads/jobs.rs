//! Runs one job queue per node. Each has a worker that blocks at that node, and a producer that
//! pushes at random nodes.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use oarlock_cli::resp::{Command, Reply};
use oarlock_kernel::{Host, elapsed};
use oarlock_messaging::Outcome as PushOutcome;
use parking_lot::Mutex;

use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::client::{Client, Clients, Outcome, TAGS, text_of};
use crate::nodes::world::{Fault, Phase, World, name_of, note};

const POP_TIMEOUT: Duration = secs(3);

/// A blocked worker must be served within this time after a push, even at a node that is lagging.
const WAKE_UP_MAX: Duration = secs(2);

/// Once the faults have ended, a popped job that never reached its worker must return to its queue within this time.
/// The store returns such a job when its lease expires, which takes ten seconds.
const RETURN_MAX: Duration = secs(20);

/// If a worker's connection is reset shortly after the reply to a pop, the node returns the job to its queue. This
/// duration is slightly longer than that window.
const HOLD: Duration = millis(1500);

struct Queue {
    world: &'static World,
    node: Host,
    key: String,
    jobs: Mutex<Jobs>,
}

#[derive(Default)]
struct Jobs {
    /// The jobs are numbered from 1.
    history: oarlock_messaging::Jobs<u64, Push>,
    /// For each job that the worker left unread in its socket, when the worker died.
    dropped_at: BTreeMap<u64, Duration>,
    /// The last time at which a pop ended with an unknown outcome. That pop may have taken any job that was pushed
    /// earlier, and such a job is out of the queue until its lease expires.
    last_doubt: Duration,
}

impl Jobs {
    /// Whether the job of `push` is certain to have stayed in the queue, because no pop with an unknown outcome can
    /// have taken it. Such a pop may still take effect a few seconds after its error, so the push must be well after
    /// the last one.
    fn was_in_queue(&self, push: &Push) -> bool {
        self.last_doubt.is_zero() || push.sent_at > self.last_doubt + secs(10)
    }
}

#[derive(Clone, Copy, Debug)]
struct Push {
    sent_at: Duration,
    answered_at: Duration,
}

pub(super) fn run(world: &'static World) {
    let queue_of = |(&node, tag): (&Host, &str)| Queue {
        world,
        node,
        key: format!("{tag}jobs"),
        jobs: Mutex::default(),
    };
    let queues: Vec<Queue> = world.plan.fronts.iter().zip(TAGS).map(queue_of).collect();
    thread::scope(|scope| {
        for queue in &queues {
            scope.spawn(|| queue.produce());
            scope.spawn(|| queue.work());
        }
    });
}

impl Queue {
    fn produce(&self) {
        let mut clients = Clients::new(self.world);
        for job in (1..).take_while(|_| self.world.has_faults()) {
            self.jobs.lock().history.record_push(job, PushOutcome::Unknown);
            let sent_at = elapsed();
            if clients.any().ask(&format!("LPUSH {} {job}", self.key)).is_done() {
                let mut jobs = self.jobs.lock();
                if jobs.history.times_received(&job) == 0 {
                    let push = Push { sent_at, answered_at: elapsed() };
                    jobs.history.record_push(job, PushOutcome::Acknowledged(push));
                }
            }
            self.world.pause(millis(20)..millis(900));
        }
    }

    fn work(&self) {
        let mut client = Client::new(self.world, self.node);
        while self.world.is_before(Phase::Healed) {
            self.pop(&mut client);
        }

        // Permit the loss of a job if its worker died without reading the reply, and the node exited at about the same
        // time. A node that shuts down treats every job whose reply reached the client's socket as delivered. A node
        // that is killed may never see the connection reset.
        let mut jobs = self.jobs.lock();
        for (job, at) in std::mem::take(&mut jobs.dropped_at) {
            let faults = self.world.faults_during(at.saturating_sub(HOLD)..at + HOLD);
            if faults.into_iter().any(|fault| fault.ends(self.node)) {
                jobs.history.allow_loss(&job);
            }
        }
        drop(jobs);

        let deadline = elapsed() + RETURN_MAX;
        while self.jobs.lock().history.missing().next().is_some() && elapsed() < deadline {
            self.pop(&mut client);
        }
        let lost: BTreeMap<u64, Push> =
            self.jobs.lock().history.missing().map(|(job, push)| (*job, *push)).collect();
        self.world.require(Invariant::NoJobIsLost, lost.is_empty(), || {
            format!("the worker at {} has never got {lost:?} of {}", name_of(self.node), self.key)
        });
    }

    fn pop(&self, client: &mut Client) {
        let began = elapsed();
        let command = Command::from_text(&format!("BRPOP {} {}", self.key, POP_TIMEOUT.as_secs()));
        let outcome = match client.send(&[command]) {
            Ok(()) if self.dies_before_reading(client) => Outcome::Disconnected,
            Ok(()) => client.receive(),
            Err(outcome) => outcome,
        };

        match outcome {
            Outcome::Done(Reply::Null) => self.check_time_out(began),
            Outcome::Done(reply) => self.arrive(&reply, began),
            Outcome::Refused(_) => self.world.pause(millis(50)..millis(200)),
            Outcome::Unknown | Outcome::Disconnected => self.jobs.lock().last_doubt = elapsed(),
        }
    }

    /// Occasionally simulates a worker that is killed with an unread reply in its socket, which
    /// resets the connection. Returns whether it did so.
    fn dies_before_reading(&self, client: &mut Client) -> bool {
        if !self.world.has_faults() || !self.world.permille(60) {
            return false;
        }
        let reply = client.peek().filter(|reply| reply.starts_with("*2"));
        let Some(job) = reply.and_then(|reply| reply.lines().last()?.parse().ok()) else {
            return false;
        };

        let mut jobs = self.jobs.lock();
        if jobs.dropped_at.contains_key(&job) {
            return false;
        }
        jobs.dropped_at.insert(job, elapsed());
        drop(jobs);
        note(format_args!("the worker of {} dies with job {job} unread", self.key));
        client.disconnect();
        true
    }

    fn arrive(&self, reply: &Reply, began: Duration) {
        let job = reply.items().get(1).and_then(|job| text_of(job).parse().ok());
        let mut jobs = self.jobs.lock();
        let was_sent = job.is_some_and(|job| jobs.history.was_pushed(&job));
        self.world
            .require(Invariant::NoJobIsLost, was_sent, || format!("{reply:?} was never pushed"));

        let job = job.expect("it was just checked");
        if let Some(push) = jobs.history.record_received(job).filter(|push| jobs.was_in_queue(push))
        {
            self.check_wake_up(began.max(push.answered_at));
        }
        self.world.count(if jobs.history.times_received(&job) == 1 {
            Counter::WaitersServed
        } else {
            Counter::JobsRepeated
        });
        if jobs.dropped_at.contains_key(&job) {
            self.world.count(Counter::JobsReturned);
        }
    }

    /// Checks that the blocked worker received its job soon after `due_since`, the time from which a job was available.
    /// The check is skipped in runs that change the groups, and if there was a fault during the wait or just before it.
    /// The only fault that does not skip the check is a full disk on the worker's node. Such a node cannot store new
    /// log entries, but it can still reach the leaders, and so must still serve the worker.
    fn check_wake_up(&self, due_since: Duration) {
        let now = elapsed();
        let time = due_since.saturating_sub(WAKE_UP_MAX)..now;
        let faults = self.world.faults_during(time.clone());
        if faults.into_iter().all(|fault| fault == Fault::FullDisk(self.node))
            && !self.world.plan.changes_groups()
        {
            self.world.require_unless(
                self.world.slowdown(time),
                Invariant::PopsTimeOutOnlyWithoutJobs,
                now < due_since + WAKE_UP_MAX,
                || {
                    format!(
                        "the worker at {} has been blocked despite a job since {due_since:?}",
                        name_of(self.node)
                    )
                },
            );
        }
    }

    fn check_time_out(&self, began: Duration) {
        let now = elapsed();
        let time = began.saturating_sub(POP_TIMEOUT)..now;
        let is_slow =
            self.world.is_delayed(self.node, time.clone()) || self.world.slowdown(time).is_some();
        let pushed_before = if is_slow { began } else { now.saturating_sub(WAKE_UP_MAX) };

        let jobs = self.jobs.lock();
        let is_in_queue = |push: &Push| jobs.was_in_queue(push) && push.answered_at < pushed_before;
        let waiting = jobs.history.missing().find(|(_, push)| is_in_queue(push));
        self.world.require(Invariant::PopsTimeOutOnlyWithoutJobs, waiting.is_none(), || {
            format!(
                "BRPOP {} of {began:?} at {} returns nil despite {waiting:?}",
                self.key,
                name_of(self.node)
            )
        });
    }
}
