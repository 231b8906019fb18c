//! Several groups: how long writes wait while a third of the slots move, and what idle groups cost.

use std::fmt::Write as _;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use oarlock_kvserver::key_slot;
use oarlock_rpc::tcp::{EndOptions, TcpEnd};
use oarlock_rpc::{End as _, codec};
use oarlock_shards::Slots;
use oarlock_shards::node::{GROUPS_CALL, GroupsCall, GroupsReply};
use redis::{Commands as _, Connection};

use crate::document::grouped;
use crate::nodes::{Nodes, System};
use crate::{Plan, median};

const CLIENTS: usize = 64;
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// The node that is asked may hear of a new owner later than clients do.
const SEEN_WITHIN: Duration = Duration::from_millis(50);

/// A write: its slot, when it was sent, and when it was answered.
type Write = (u16, Instant, Instant);

/// Slots that got their new owner between two moments.
type Arrival = (Slots, Instant, Instant);

pub(crate) fn tables(plan: &Plan) -> String {
    let mut table = format!(
        "### Groups\n\n{CLIENTS} clients write while a third group is added. The *pause* of 256 slots is the longest wait \
         of a write to them when they change their owner. Times in ms.\n\n\
         | keys | value | moved in s | writes a second | pause, median | longest | longest wait of all writes | as long \
         before |\n|---|---|---|---|---|---|---|---|\n"
    );
    let states: &[_] =
        if plan.is_test { &[(1000, 256)] } else { &[(100_000, 256), (1_000_000, 1024)] };
    for &(keys, value_bytes) in states {
        _ = writeln!(table, "| {keys} | {value_bytes} B | {}", moves(plan, keys, value_bytes));
    }
    let groups = if plan.is_test { 2 } else { 16 };
    let share = idle(plan, groups);
    _ = writeln!(table, "\n{groups} idle groups on three nodes take {share:.1} % of one core.");
    table
}

fn all_rounds(plan: &Plan) -> Duration {
    Duration::from_secs_f64(plan.seconds) * plan.rounds as u32
}

fn add_group(nodes: &Nodes) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_oarlock"));
    command.args(["group", "add", "--addr", &nodes.addr(0)]).stderr(Stdio::null());
    assert!(command.output().expect("the program starts").status.success(), "a group is added");
}

fn connect(nodes: &Nodes, client: usize) -> Connection {
    let client = redis::Client::open(format!("redis://{}/", nodes.addr(client % 3)));
    client.and_then(|client| client.get_connection()).expect("it listens")
}

fn idle(plan: &Plan, groups: usize) -> f64 {
    let nodes = Nodes::start(System::Oarlock, 3, &plan.dir);
    (1..groups).for_each(|_| add_group(&nodes));
    let time = all_rounds(plan);
    // The leaders are spread first.
    thread::sleep(time / 3);
    let before = nodes.cpu();
    thread::sleep(time);
    nodes.cpu().saturating_sub(before).div_duration_f64(time) * 100.0
}

/// The rest of a line of the table.
fn moves(plan: &Plan, keys: usize, value_bytes: usize) -> String {
    let (nodes, value) = (&Nodes::start(System::Oarlock, 3, &plan.dir), &vec![b'v'; value_bytes]);
    add_group(nodes);
    let redis = &mut connect(nodes, 0);
    for batch in 0..keys / 1000 {
        let mut pipeline = redis::pipe();
        (0..1000).for_each(|key| _ = pipeline.set(batch * 1000 + key, value));
        pipeline.exec(redis).expect("it takes writes");
    }
    let is_over = &AtomicBool::new(false);
    let write = move |mut redis: Connection| {
        let mut writes: Vec<Write> = Vec::new();
        while !is_over.load(Ordering::Relaxed) {
            let (key, sent) = (fastrand::usize(..keys).to_string(), Instant::now());
            let () = redis.set(&key, value).expect("no client sees an error");
            writes.push((key_slot(key.as_bytes()), sent, Instant::now()));
        }
        writes
    };
    let (writes, arrivals, began, ended) = thread::scope(|scope| {
        let connections = (0..CLIENTS).map(|client| connect(nodes, client));
        let clients: Vec<_> = connections.map(|redis| scope.spawn(move || write(redis))).collect();
        thread::sleep(all_rounds(plan));
        let began = Instant::now();
        let adding = scope.spawn(|| add_group(nodes));
        let arrivals = watch(nodes, || adding.is_finished());
        let ended = Instant::now();
        is_over.store(true, Ordering::Relaxed);
        let writes = clients.into_iter().flat_map(|client| client.join().expect("it has ended"));
        (writes.collect::<Vec<_>>(), arrivals, began, ended)
    });
    let longest = |is_counted: &dyn Fn(&Write) -> bool| {
        let waits = writes.iter().filter(|write| is_counted(write));
        waits.map(|(_, sent, answered)| (*answered - *sent).as_secs_f64() * 1e3).fold(0.0, f64::max)
    };
    let pause = |(slots, after, before): &Arrival| {
        longest(&|(slot, sent, answered)| {
            slots.contains(slot) && *answered + SEEN_WITHIN >= *after && sent <= before
        })
    };
    let (pauses, took) = (arrivals.iter().map(pause).collect::<Vec<_>>(), ended - began);
    let count = writes.iter().filter(|write| write.1 >= began).count() as u32;
    format!(
        "{:.1} | {} | {:.0} | {:.0} | {:.0} | {:.0} |",
        took.as_secs_f64(),
        grouped(f64::from(count) / took.as_secs_f64()),
        median(pauses.clone()),
        pauses.iter().copied().fold(0.0, f64::max),
        longest(&|write| write.2 >= began),
        longest(&|write| write.2 < began && write.2 + took >= began),
    )
}

/// Notes when the third group gets which slots, by the 256 that move together.
fn watch(nodes: &Nodes, is_done: impl Fn() -> bool) -> Vec<Arrival> {
    let end = TcpEnd::connect(EndOptions::client(nodes.addr(0))).expect("an address");
    let (mut arrivals, mut looked): (Vec<Arrival>, _) = (Vec::new(), Instant::now());
    loop {
        let (is_last, asked) = (is_done(), Instant::now());
        let reply =
            end.call(GROUPS_CALL, codec::encode(&GroupsCall(None)).expect("it fits")).wait();
        let GroupsReply(report) = codec::decode(&reply.expect("an answer")).expect("a report");
        let report = report.expect("the first group has a leader");
        for slots in report.groups.iter().skip(2).flat_map(|group| &group.slots) {
            for start in slots.clone().filter(|slot| *slot == slots.start || slot % 256 == 0) {
                if !arrivals.iter().any(|(known, ..)| known.contains(&start)) {
                    let moved = start..slots.end.min((start / 256 + 1) * 256);
                    arrivals.push((moved, looked, Instant::now()));
                }
            }
        }
        if is_last {
            return arrivals;
        }
        looked = asked;
        thread::sleep(LOOK_EVERY);
    }
}
