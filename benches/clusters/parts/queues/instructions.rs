//! The instructions that one node needs for a command, by thread, compared with those of one Redis or Valkey.
//!
//! Unlike a rate, these counts are reproducible on a busy machine. They exclude the kernel and memory copies.

use std::fmt::Write as _;

use super::connect;
use super::rates::{load_script, single_commands};
use super::redis_benchmark::{Load, NOT_INSTALLED, is_installed};
use crate::document::grouped;
use crate::harness::callgrind::{Callgrind, Count};
use crate::harness::nodes::Nodes;
use crate::harness::system::System;
use crate::plan::Plan;

/// A command is sent this many times before it is counted, so that most of its keys or elements exist.
const FILLING_COUNT: usize = 200_000;
/// Scripts take long under Valgrind, and use few keys.
const SCRIPTS_FILLING_COUNT: usize = 10_000;

const COUNTED: usize = 12_800;

/// A server under callgrind.
struct Counted {
    node: Nodes,
    callgrind: Callgrind,
}

/// Returns the table.
pub(crate) fn beside_redis(plan: &Plan) -> String {
    if !is_installed() {
        return NOT_INSTALLED.to_owned();
    }
    if !Callgrind::is_installed() {
        return "Not measured: install `valgrind`.\n".to_owned();
    }
    let servers = [System::Oarlock, System::Redis].map(|system| Counted::start(system, plan));
    let [hash, _] = servers.each_ref().map(|it| load_script(&it.node.addr(0)));

    let other = System::Redis.version().unwrap_or_default();
    let mut table = format!(
        "| instructions for a command | event loop | applier | all threads | {other}, all threads |\n|---|---|---|---|---|\n"
    );
    let rows = single_commands(&hash).into_iter().filter(|(_, load)| load.clients > 1);
    for (name, load) in rows.take(if plan.is_test { 1 } else { usize::MAX }) {
        let [ours, theirs] = servers.each_ref().map(|it| it.count(&load, plan));
        let is_loop = |thread: &Count| thread.functions.contains("::EventLoop");
        let is_applier =
            |thread: &Count| !is_loop(thread) && thread.functions.contains("keyspace::execute");
        let cells = [
            sum(&ours, is_loop),
            sum(&ours, is_applier),
            sum(&ours, |_| true),
            sum(&theirs, |_| true),
        ];
        _ = writeln!(table, "| {name} | {} |", cells.join(" | "));
    }
    table
}

impl Counted {
    fn start(system: System, plan: &Plan) -> Self {
        let callgrind = Callgrind::new(&plan.dir);
        let node = Nodes::start_through(system, callgrind.wrapper(), &plan.dir);

        // Under Valgrind every command would enter the slow log.
        let mut quiet = redis::cmd("CONFIG");
        quiet.arg(&["SET", "slowlog-log-slower-than", "-1"]);
        quiet.exec(&mut connect(&node.addr(0))).expect("the slow log can be turned off");
        Self { node, callgrind }
    }

    fn count(&self, load: &Load, plan: &Plan) -> Vec<Count> {
        let addr = self.node.addr(0);
        let is_script = load.command.starts_with("EVALSHA");
        let count = if is_script { SCRIPTS_FILLING_COUNT } else { FILLING_COUNT };
        Load { count, clients: 16, depth: 64, ..load.clone() }.rate_at(&addr, plan);

        let counted = Load { count: COUNTED, ..load.clone() };
        self.callgrind.count(|| _ = counted.rate_at(&addr, plan))
    }
}

/// The instructions of the chosen `threads` for one command, to the nearest hundred.
#[expect(clippy::cast_precision_loss, reason = "the counts are far below 2^52")]
fn sum(threads: &[Count], is_chosen: impl Fn(&Count) -> bool) -> String {
    let all: u64 = threads.iter().filter(|it| is_chosen(it)).map(|it| it.instructions).sum();
    assert!(all > 0, "no such thread has run; does the program have its symbols?");
    grouped((all as f64 / COUNTED as f64 / 100.0).round() * 100.0)
}
