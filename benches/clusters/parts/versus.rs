//! Puts and gets compared with etcd and ZooKeeper, for several numbers of clients.

use std::fmt::Write as _;

use crate::document::grouped;
use crate::harness::load::{Figures, closed_loop, measure, median_of, median_ratio};
use crate::harness::nodes::Nodes;
use crate::harness::system::System;
use crate::plan::Plan;

const CLIENTS: [&str; 4] = ["1", "16", "64", "256"];

/// The other stores. Each is measured only if it is installed.
const OTHERS: [System; 2] = [System::Etcd, System::ZooKeeper];

/// The kinds of request to measure. Each has its name in the table, its name in the output of
/// `oarlock bench`, and the percentage of reads to ask for.
pub(super) const REQUESTS: [(&str, &str, &str); 2] = [("put", "set", "0"), ("get", "get", "100")];

/// The number of warm-up measurements for each kind of request, whose results are discarded. Java's
/// JIT compiler needs about this many before ZooKeeper runs at full speed.
const WARM_UP_TURNS: usize = 15;

/// Returns the table of rates, latencies and processor times.
pub(crate) fn puts_and_gets(plan: &Plan) -> String {
    let mut systems = vec![System::Oarlock];
    systems.extend(OTHERS.iter().filter(|other| other.version().is_some()));
    let clusters: Vec<Nodes> =
        systems.iter().map(|&system| Nodes::start(system, 3, &plan.dir)).collect();

    for (_, _, reads) in REQUESTS {
        for cluster in clusters.iter().cycle().take(clusters.len() * WARM_UP_TURNS) {
            measure(plan, cluster, &closed_loop("64", reads));
        }
    }

    let mut table = heading(&systems);
    for (name, kind, reads) in REQUESTS {
        for clients in CLIENTS {
            let by_system = take_turns(plan, &clusters, &closed_loop(clients, reads));
            for (&system, rounds) in systems.iter().zip(&by_system) {
                _ = write!(
                    table,
                    "| {name} | {clients} | {} | {} | {:.2} | {:.2} | {:.0} |",
                    system.name(),
                    grouped(median_of(rounds, |f| f.per_second(kind))),
                    median_of(rounds, |f| f.latency(kind, "p50_ms")),
                    median_of(rounds, |f| f.latency(kind, "p99_ms")),
                    median_of(rounds, |f| f.server_us),
                );
                for other in &by_system[1..] {
                    let ratio = (system == System::Oarlock)
                        .then(|| format!("{:.1}", median_ratio(rounds, other, kind)));
                    _ = write!(table, " {} |", ratio.unwrap_or_default());
                }
                table.push('\n');
            }
        }
    }
    table
}

/// In each round, measures each of the `clusters` once, one after the other. Returns each cluster's
/// figures for all rounds.
fn take_turns(plan: &Plan, clusters: &[Nodes], flags: &[&str]) -> Vec<Vec<Figures>> {
    let mut by_cluster = vec![Vec::new(); clusters.len()];
    for _ in 0..plan.rounds {
        for (cluster, rounds) in clusters.iter().zip(&mut by_cluster) {
            rounds.push(measure(plan, cluster, flags));
        }
    }
    by_cluster
}

/// The versions, and the head of the table with a column of ratios for each other store.
fn heading(systems: &[System]) -> String {
    let versions: Vec<_> = systems.iter().filter_map(|system| system.version()).collect();
    let ratios = systems[1..].iter().map(|other| format!(" Oarlock ÷ {} |", other.name()));
    let ratios: String = ratios.collect();
    format!(
        "Versions: {}.\n\n\
         | request | clients | system | per second | p50 ms | p99 ms | server CPU, µs each |{ratios}\n\
         |---|---|---|---|---|---|---|{}\n",
        versions.join(", "),
        "---|".repeat(systems.len() - 1),
    )
}
