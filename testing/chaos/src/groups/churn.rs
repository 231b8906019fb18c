//! Keeps adding and removing Raft groups and moving hash slots while faults are injected. The faults then hit slot
//! migrations, group bootstraps and replica rebuilds at every stage. It is not a failure if a change is refused or
//! cancelled.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use fastrand::Rng;
use oarlock_processes::Program;
use oarlock_shards::node::{FIRST, Overview, REPLICAS_MAX, Report};

use super::checks::eventually;
use super::operator::Operator;

/// How many groups may have slots.
const GROUPS_MAX: usize = 4;
/// One change in this many is cancelled.
const CHANGES_PER_CANCEL: u32 = 4;
/// On average, one in this many changes sets a different number of replicas per group.
const CHANGES_PER_RESIZE: u32 = 6;

/// Sets the number of replicas per group in a new cluster, and distributes its slots over two
/// groups.
pub(crate) fn place(operator: Operator<'_>, replicas: u8) -> Result<(), String> {
    // A new cluster refuses this until all of its groups have a leader.
    eventually(|| operator.group(&format!("replicas {replicas}")))?;
    operator.group("add")
}

/// Runs random `oarlock group` commands until `stop` is set, and writes each command with its result to `log`. Returns
/// the number of successes for each subcommand.
pub(crate) fn churn(
    program: &Program,
    nodes: &[SocketAddr],
    replicas: Option<u8>,
    mut log: File,
    mut rng: Rng,
    stop: &AtomicBool,
) -> io::Result<BTreeMap<String, usize>> {
    let began = Instant::now();
    let mut counts = BTreeMap::new();
    while !stop.load(Ordering::Relaxed) {
        thread::sleep(Duration::from_millis(rng.u64(..200)));
        let operator = Operator { program, node: nodes[rng.usize(..nodes.len())] };
        let Some((report, overview)) = operator.state() else { continue };
        let change = choose(&report, &overview, replicas, &mut rng);

        let from = began.elapsed();
        for (what, result) in make(operator, &change, &mut rng) {
            let time = from..began.elapsed();
            writeln!(log, "{time:.1?} at {}: group {what}: {result:?}", operator.node)?;
            let subcommand = what.split(' ').next().unwrap_or(what);
            *counts.entry(subcommand.to_owned()).or_default() += usize::from(result.is_ok());
        }
    }
    Ok(counts)
}

/// Chooses the arguments of the next `oarlock group` command. It never sets fewer than `replicas`
/// replicas.
fn choose(report: &Report, overview: &Overview, replicas: Option<u8>, rng: &mut Rng) -> String {
    if let Some(count) = replicas {
        if overview.replicas != replicas && rng.bool() {
            return format!("replicas {count}");
        }
        if rng.u32(..CHANGES_PER_RESIZE) == 0 {
            let more = (count + rng.u8(1..=2)).min(REPLICAS_MAX).to_string();
            return format!("replicas {}", if rng.bool() { "all" } else { &more });
        }
    }

    let any = report.groups[rng.usize(..report.groups.len())].group;
    let with_slots = report.groups.iter().filter(|group| !group.slots.is_empty()).count();
    let first = rng.u16(..12_000);
    match rng.u8(..3) {
        0 if report.groups.len() > 1 => format!("move {first}-{} {}", first + 4000, any.0),
        1 if with_slots < GROUPS_MAX => "add".to_owned(),
        _ if any == FIRST && with_slots < GROUPS_MAX => "add".to_owned(),
        _ => format!("remove {}", any.0),
    }
}

/// Makes `change`, and sometimes cancels it, once or twice. Returns each command with its result.
fn make<'a>(
    operator: Operator<'_>,
    change: &'a str,
    rng: &mut Rng,
) -> Vec<(&'a str, Result<(), String>)> {
    let cancels = if rng.u32(..CHANGES_PER_CANCEL) == 0 { rng.usize(1..=2) } else { 0 };
    thread::scope(|scope| {
        let mut commands = vec![(change, scope.spawn(move || operator.group(change)))];
        for _ in 0..cancels {
            thread::sleep(Duration::from_millis(rng.u64(..1000)));
            commands.push(("cancel", scope.spawn(move || operator.group("cancel"))));
        }
        let results = commands.into_iter();
        results.map(|(what, it)| (what, it.join().expect("it only runs a command"))).collect()
    })
}
