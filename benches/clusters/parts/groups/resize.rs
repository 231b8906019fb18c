//! What writers notice while a cluster with placed groups grows from three nodes to six, and back.
//!
//! Each key has one writer, and its values are numbered. A write also returns the former value, so an
//! answered write that was lost shows even if its key is written again.

use std::fmt::Write as _;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use redis::Connection;

use super::scale::{REPLICAS, Scale};
use crate::document::grouped;
use crate::harness::groups::{self, holdings};
use crate::harness::nodes::Nodes;
use crate::harness::writers::{CLIENTS, PIPELINE, VALUE_BYTES, connect, fill};
use crate::plan::Plan;

/// A part of the run.
struct Phase {
    name: &'static str,
    time: Range<Instant>,
    /// How many replicas each node has at the end.
    replicas: String,
}

/// One write of a client.
struct TimedWrite {
    sent: Instant,
    answered: Instant,
    error: Option<String>,
}

/// A client that stays at one node.
struct Writer {
    redis: Connection,
    keys: Range<usize>,
    /// For each key, the number of the last value that was answered.
    answered: Vec<usize>,
    writes: Vec<TimedWrite>,
    lost: usize,
}

/// Sets its flag when it is dropped, so that the writers also end if a change fails.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Returns a row for each phase, and a line on lost writes.
pub(crate) fn to_six_and_back(plan: &Plan) -> String {
    let scale = Scale::of(plan);
    let mut nodes = groups::start(REPLICAS.into(), scale.groups, Some(REPLICAS), &plan.dir);
    fill(&nodes, scale.keys, value_of(0).as_bytes());
    nodes.wait_until_idle();

    let addrs: Vec<String> = nodes.addrs().collect();
    let first_key = |client: usize| client * scale.keys / CLIENTS;
    let writer =
        |nth: usize| Writer::new(&addrs[nth % addrs.len()], first_key(nth)..first_key(nth + 1));
    let mut writers: Vec<Writer> = (0..CLIENTS).map(writer).collect();

    let is_over = &AtomicBool::new(false);
    let phases = thread::scope(|scope| {
        let _ends_writers = SetOnDrop(is_over);
        for writer in &mut writers {
            scope.spawn(|| writer.write_until(is_over));
        }
        run_phases(plan, &mut nodes, scale.nodes - addrs.len())
    });
    writers.iter_mut().for_each(Writer::read_back);

    let timed: Vec<&TimedWrite> = writers.iter().flat_map(|writer| &writer.writes).collect();
    let errors: Vec<&String> = timed.iter().filter_map(|write| write.error.as_ref()).collect();
    let lost: usize = writers.iter().map(|writer| writer.lost).sum();
    let mut table = table(&phases, &timed);
    _ = writeln!(
        table,
        "\n{} keys of {VALUE_BYTES} B in {} groups: {} writes, {} errors, {lost} answered writes lost.",
        scale.keys,
        scale.groups,
        timed.len(),
        errors.len(),
    );
    if let Some(error) = errors.first() {
        _ = writeln!(table, "One of the errors: {error}");
    }
    assert!(lost == 0, "{table}");
    table
}

/// Adds `extra` nodes one by one and removes them again, with a rest before, between and after.
fn run_phases(plan: &Plan, nodes: &mut Nodes, extra: usize) -> Vec<Phase> {
    let rest_time = Duration::from_secs_f64(plan.seconds) * plan.rounds.div_ceil(4) as u32;
    let rest = |_: &mut Nodes| thread::sleep(rest_time);
    let mut phase = |name, work: &dyn Fn(&mut Nodes)| {
        let began = Instant::now();
        work(nodes);
        let time = began..Instant::now();
        let replicas: Vec<_> = holdings(nodes).iter().map(|it| it.replicas.to_string()).collect();
        Phase { name, time, replicas: replicas.join(" ") }
    };
    vec![
        phase("before", &rest),
        phase("growing", &|nodes| (0..extra).for_each(|_| nodes.add_member())),
        phase("grown", &rest),
        phase("shrinking", &|nodes| (0..extra).for_each(|_| nodes.remove_member())),
        phase("after", &rest),
    ]
}

fn table(phases: &[Phase], writes: &[&TimedWrite]) -> String {
    let seconds = |phase: &Phase| (phase.time.end - phase.time.start).as_secs_f64();
    let rate = |phase: &Phase| {
        let answered = writes.iter().filter(|it| phase.time.contains(&it.answered));
        f64::from(answered.filter(|it| it.error.is_none()).count() as u32) / seconds(phase)
    };

    let mut table = "| phase | s | replicas of each node then | writes a second | ÷ before | \
                     longest wait of any write, ms | errors |\n|---|---|---|---|---|---|---|\n"
        .to_owned();
    for (nth, phase) in phases.iter().enumerate() {
        // A write between two phases counts for the earlier one.
        let next = phases.get(nth + 1).map(|next| next.time.start);
        let meanwhile = writes.iter().filter(|write| {
            write.answered >= phase.time.start && next.is_none_or(|next| write.answered < next)
        });
        let longest = meanwhile.clone().map(|write| write.answered - write.sent).max();
        _ = writeln!(
            table,
            "| {} | {:.1} | {} | {} | {:.2} | {} | {} |",
            phase.name,
            seconds(phase),
            phase.replicas,
            grouped(rate(phase)),
            rate(phase) / rate(&phases[0]),
            longest.unwrap_or_default().as_millis(),
            meanwhile.filter(|write| write.error.is_some()).count(),
        );
    }
    table
}

fn value_of(number: usize) -> String {
    format!("{number:0VALUE_BYTES$}")
}

impl Writer {
    fn new(addr: &str, keys: Range<usize>) -> Self {
        let answered = vec![0; keys.len()];
        Self { redis: connect(addr), keys, answered, writes: Vec::new(), lost: 0 }
    }

    /// Sets random keys until `is_over` is set.
    fn write_until(&mut self, is_over: &AtomicBool) {
        while !is_over.load(Ordering::Relaxed) {
            let key = fastrand::usize(self.keys.clone());
            let number = self.writes.len() + 1;
            let mut command = redis::cmd("SET");
            command.arg(key).arg(value_of(number)).arg("GET");

            let sent = Instant::now();
            let reply = command.query(&mut self.redis);
            let error = reply.as_ref().err().map(ToString::to_string);
            self.writes.push(TimedWrite { sent, answered: Instant::now(), error });
            match reply {
                Ok(former) => {
                    self.check(key, former);
                    self.answered[key - self.keys.start] = number;
                }
                Err(error) => assert!(!error.is_io_error(), "a node that stays has hung up"),
            }
        }
    }

    fn read_back(&mut self) {
        let keys: Vec<usize> = self.keys.clone().collect();
        for batch in keys.chunks(PIPELINE) {
            let mut pipeline = redis::pipe();
            for key in batch {
                pipeline.get(key);
            }
            let found: Vec<_> = pipeline.query(&mut self.redis).expect("the reads succeed");
            batch.iter().zip(found).for_each(|(key, found)| self.check(*key, found));
        }
    }

    /// A higher number than the one that was answered is of a write that ended with an error.
    fn check(&mut self, key: usize, found: Option<usize>) {
        let answered = self.answered[key - self.keys.start];
        self.lost += usize::from(found.is_none_or(|found| found < answered));
    }
}
