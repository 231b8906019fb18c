//! A large state: its memory, the downtime after all nodes are killed, and the cost of snapshots.

use std::cell::Cell;
use std::fmt::Write as _;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::large_state::{self, DiskTurns, Turns};
use crate::document::median;
use crate::harness::bare_writer::BareWriter;
use crate::harness::load::{self, Figures, median_of};
use crate::harness::nodes::Nodes;
use crate::harness::system::System;
use crate::plan::Plan;

/// The size of a state.
#[derive(Clone, Copy, PartialEq)]
struct Size {
    keys: u32,
    value_bytes: u32,
}

const TINY: Size = Size { keys: 2000, value_bytes: 256 };
const SMALL: Size = Size { keys: 100_000, value_bytes: 256 };
const LARGE: Size = Size { keys: 1_000_000, value_bytes: 1024 };

/// Flags with which a node takes no snapshot: its log never reaches 1 TiB.
const NO_SNAPSHOTS: [&str; 2] = ["--snapshot-log-bytes", "1099511627776"];

/// How long killed nodes may take to answer again.
const BACK_WITHIN: Duration = Duration::from_secs(120);

const MEMORY_HEAD: &str = "### Memory and restarts\n\n\
    Three nodes. 64 clients put every key, and then random keys. Memory is the resident memory of the \
    largest node in MiB: anonymous, and mapped from the program and the snapshot. Then all nodes are \
    killed, either right after puts or once no snapshot is being written. Downtime is the median time \
    from their restart to the first linearizable get.\n\n\
    | keys | value | anonymous | mapped | downtime s, after puts | when idle | anonymous after restart | mapped |\n\
    |---|---|---|---|---|---|---|---|\n";

/// Returns the three tables.
pub(crate) fn tables(plan: &Plan) -> String {
    // This comes first, because a disk stalls now and then after gigabytes were deleted from it.
    let small_state = small_state_table(plan);

    let mut memory = MEMORY_HEAD.to_owned();
    let mut large_state = String::new();
    let sizes: &[Size] = if plan.is_test { &[TINY] } else { &[SMALL, LARGE] };
    for &size in sizes {
        let mut nodes = Nodes::start(System::Oarlock, 3, &plan.dir);
        fill(&nodes, size);
        // Only the snapshots of the largest state last for whole turns.
        if sizes.last() == Some(&size) {
            large_state = large_state_table(plan, &nodes, size);
        }
        memory += &memory_row(plan, &mut nodes, size);
    }

    format!("{memory}\n{small_state}\n{large_state}")
}

/// Measures the memory and the restarts of `nodes`, which hold a state of `size`.
fn memory_row(plan: &Plan, nodes: &mut Nodes, size: Size) -> String {
    let seconds = if plan.is_test { 0.1 } else { 3.0 };
    let mut seed = 1000;
    let mut put_more = |nodes: &Nodes| {
        put(nodes, size, seconds, seed);
        seed += 1;
    };
    put_more(nodes);
    let running = nodes.resident();

    let mut median_downtime = |when_idle: bool| {
        let downtimes = (0..plan.rounds.min(3)).map(|_| {
            put_more(nodes);
            if when_idle {
                nodes.wait_until_idle();
            }
            downtime(nodes)
        });
        median(downtimes.collect())
    };
    let after_puts = median_downtime(false);
    let when_idle = median_downtime(true);
    let restarted = nodes.resident();

    format!(
        "| {} | {} B | {} | {} | {after_puts:.2} | {when_idle:.2} | {} | {} |\n",
        size.keys,
        size.value_bytes,
        running.anonymous_bytes >> 20,
        running.file_bytes >> 20,
        restarted.anonymous_bytes >> 20,
        restarted.file_bytes >> 20,
    )
}

/// Compares `usual`, which holds a state of `size`, with a cluster that takes no snapshots.
fn large_state_table(plan: &Plan, usual: &Nodes, size: Size) -> String {
    let seconds = if plan.is_test { 0.1 } else { 1.0 };
    let turns_a_round = if plan.is_test { 1 } else { 10 };
    let rounds_min = if plan.is_test { 1 } else { 3 };
    let turns_of_each_class = if plan.is_test { 0 } else { 5 };

    // The second cluster takes snapshots while it is filled, and none afterwards.
    let mut never = Nodes::start(System::Oarlock, 3, &plan.dir);
    fill(&never, size);
    never.wait_until_idle();
    never.start_again_with(&NO_SNAPSHOTS);

    // Each turn writes other keys, and both clusters get the same sequence of seeds.
    let usual_seed = Cell::new(1);
    let never_seed = Cell::new(1);
    let turn = |nodes: &Nodes, seed: &Cell<u32>| {
        seed.set(seed.get() + 1);
        put(nodes, size, seconds, seed.get())
    };

    let mut bare_writer = BareWriter::new(&plan.dir);
    let mut usual_turns = Turns::default();
    let mut never_turns = Turns::default();
    let mut disk_turns = DiskTurns::default();
    usual.wait_until_idle();
    for round in 1.. {
        usual_turns.take(usual, turns_a_round, || turn(usual, &usual_seed));
        never_turns.take(&never, turns_a_round, || turn(&never, &never_seed));

        let rate = usual_turns.written_bytes_per_second();
        for _ in 0..turns_a_round {
            disk_turns.alone.push(bare_writer.write(seconds));
            disk_turns.beside_bulk_writer.push(bare_writer.write_beside(seconds, rate));
        }

        if round >= rounds_min && usual_turns.are_enough(turns_of_each_class) {
            break;
        }
    }
    large_state::table(&usual_turns, &never_turns, &disk_turns, size.keys, size.value_bytes)
}

/// Compares puts into a small state with and without snapshots.
fn small_state_table(plan: &Plan) -> String {
    let plan = &plan.with_long_turns();
    let size = if plan.is_test { TINY } else { SMALL };
    let clusters = [
        ("as usual", Nodes::start(System::Oarlock, 3, &plan.dir)),
        ("never", Nodes::start_with(&NO_SNAPSHOTS, &plan.dir)),
    ];
    for (_, nodes) in &clusters {
        fill(nodes, size);
    }

    let mut by_cluster: [Vec<Figures>; 2] = Default::default();
    for round in 0..plan.rounds {
        for ((_, nodes), rounds) in clusters.iter().zip(&mut by_cluster) {
            let seed = u32::try_from(round).expect("there are few rounds");
            rounds.push(put(nodes, size, plan.seconds, seed));
        }
    }

    let mut table = format!(
        "### Puts while snapshots are taken\n\n\
         Two clusters of three nodes with {} keys of {} B take turns of {} s; one of them never takes \
         a snapshot. 64 clients put, for {} rounds.\n\n\
         | snapshots | per second | p99 ms | longest latency ms, median of the rounds | of all rounds |\n\
         |---|---|---|---|---|\n",
        size.keys, size.value_bytes, plan.seconds, plan.rounds
    );
    for ((name, _), rounds) in clusters.iter().zip(&by_cluster) {
        let longest = rounds.iter().map(|f| f.latency("set", "max_ms")).fold(0.0, f64::max);
        _ = writeln!(
            table,
            "| {name} | {:.0} | {:.2} | {:.0} | {longest:.0} |",
            median_of(rounds, |f| f.per_second("set")),
            median_of(rounds, |f| f.latency("set", "p99_ms")),
            median_of(rounds, |f| f.latency("set", "max_ms")),
        );
    }
    table
}

/// Puts every key once. A load of reads does that before it begins.
fn fill(nodes: &Nodes, size: Size) {
    run_load(nodes, size, &["--pipeline", "8", "--reads", "100", "--seconds", "0.1"]);
}

/// Puts random keys, which `seed` chooses.
fn put(nodes: &Nodes, size: Size, seconds: f64, seed: u32) -> Figures {
    run_load(nodes, size, &["--seconds", &seconds.to_string(), "--seed", &seed.to_string()])
}

fn run_load(nodes: &Nodes, size: Size, flags: &[&str]) -> Figures {
    let keys = size.keys.to_string();
    let bytes = size.value_bytes.to_string();
    let common = ["--clients", "64", "--warmup", "0", "--keys", &keys, "--value-bytes", &bytes];
    load::run(nodes, &[&common[..], flags].concat()).expect("every request is answered correctly")
}

/// Kills and restarts all nodes. Returns the seconds until a get is answered.
fn downtime(nodes: &mut Nodes) -> f64 {
    (0..3).for_each(|node| nodes.end(node, Signal::KILL));

    let began = Instant::now();
    (0..3).for_each(|node| nodes.start_node(node));
    let addr = nodes.addr(0);
    while !is_answered(&addr).unwrap_or(false) {
        assert!(began.elapsed() < BACK_WITHIN, "the nodes do not come back");
        std::thread::sleep(Duration::from_millis(5));
    }
    began.elapsed().as_secs_f64()
}

/// Whether a get of the first key is answered with a value.
fn is_answered(addr: &str) -> std::io::Result<bool> {
    let mut stream = TcpStream::connect(addr)?;
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    stream.write_all(b"*2\r\n$3\r\nGET\r\n$14\r\nbench:00000000\r\n")?;

    let mut reply = [0; 2];
    stream.read_exact(&mut reply)?;
    Ok(reply[0] == b'$' && reply[1] != b'-')
}
