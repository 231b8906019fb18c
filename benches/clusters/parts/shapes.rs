//! Oarlock alone: the cost of connections, pipelines, latency below the peak, and the sizes of
//! values and clusters.

use std::fmt::Write as _;

use crate::document::{grouped, median};
use crate::harness::bare_writer::BareWriter;
use crate::harness::load::{Figures, measure, median_of};
use crate::harness::nodes::Nodes;
use crate::harness::system::System;
use crate::plan::Plan;

fn rounds(plan: &Plan, nodes: &Nodes, flags: &[&str]) -> Vec<Figures> {
    (0..plan.rounds).map(|_| measure(plan, nodes, flags)).collect()
}

/// Compares gets with `PING`s, and pipelined puts with single puts. The loads take turns.
pub(crate) fn pings_and_pipelines(plan: &Plan) -> String {
    let nodes = Nodes::start(System::Oarlock, 3, &plan.dir);
    let crowd = if plan.is_test { "200" } else { "2000" };
    let gets = ["--reads", "100", "--keys", "1000"];
    let loads: [(&str, &str, &[&str]); 8] = [
        ("`PING`, 64 clients", "ping", &["--clients", "64", "--ping"]),
        ("get, 64 clients", "get", &[&["--clients", "64"], &gets[..]].concat()),
        ("`PING`, 256 clients", "ping", &["--clients", "256", "--ping"]),
        ("get, 256 clients", "get", &[&["--clients", "256"], &gets[..]].concat()),
        ("put, 16 clients", "set", &["--clients", "16"]),
        ("put, 16 clients, pipelines of 16", "set", &["--clients", "16", "--pipeline", "16"]),
        (
            "get, 16 clients, pipelines of 16",
            "get",
            &[&["--clients", "16", "--pipeline", "16"], &gets[..]].concat(),
        ),
        (&format!("put, {crowd} clients"), "set", &["--clients", crowd]),
    ];

    let mut rates = loads.map(|_| Vec::new());
    for _ in 0..plan.rounds {
        for ((_, kind, flags), rates) in loads.iter().zip(&mut rates) {
            rates.push(measure(plan, &nodes, flags).per_second(kind));
        }
    }

    // The arguments are positions in `loads`.
    let ratio = |one: usize, other: usize| {
        let both = rates[one].iter().zip(&rates[other]);
        median(both.map(|(one, other)| one / other).collect())
    };
    let pings_a_get_64 = ratio(0, 1);
    let pings_a_get_256 = ratio(2, 3);
    let pipeline_gain = ratio(5, 4);

    let mut table = "### Connections and pipelines\n\n\
                     A node answers a `PING` without the store, so its rate is the limit of the \
                     connections.\n\n| load | per second |\n|---|---|\n"
        .to_owned();
    for ((name, ..), rates) in loads.iter().zip(&rates) {
        _ = writeln!(table, "| {name} | {} |", grouped(median(rates.clone())));
    }
    _ = writeln!(
        table,
        "\n`PING`s are {pings_a_get_64:.2} times as fast as gets with 64 clients, and \
         {pings_a_get_256:.2} times with 256. Pipelines of 16 give {pipeline_gain:.1} times the puts."
    );
    table
}

/// Measures the latency of puts in an open loop, at half the rate that a closed loop reaches.
pub(crate) fn latency_at_half_the_peak(plan: &Plan) -> String {
    const PERMILLES: [(&str, usize); 5] =
        [("p50_ms", 500), ("p90_ms", 900), ("p99_ms", 990), ("p99.9_ms", 999), ("max_ms", 1000)];
    let nodes = Nodes::start(System::Oarlock, 3, &plan.dir);
    let mut bare = BareWriter::new(&plan.dir);

    let mut peaks = Vec::new();
    let mut open = Vec::new();
    let mut disk = Vec::new();
    let mut pings = Vec::new();
    for _ in 0..plan.rounds {
        let peak = measure(plan, &nodes, &["--clients", "64"]).per_second("set");
        nodes.wait_until_idle();
        disk.push(bare.write(plan.seconds));

        // The rate follows this round's peak, because the speed of the machine changes.
        let rate = format!("{:.0}", (peak / 2.0).max(1.0));
        let flags = ["--clients", "64", "--rate", &rate];
        open.push(measure(plan, &nodes, &flags));
        nodes.wait_until_idle();

        pings.push(std::thread::scope(|scope| {
            scope.spawn(|| bare.write(plan.seconds));
            measure(plan, &nodes, &[&flags[..], &["--ping"]].concat())
        }));
        peaks.push(peak);
    }

    let mut table = format!(
        "### Latency at half the peak\n\n64 clients send puts at half the peak of {:.0} a second, whether \
         or not earlier puts are answered. The bare writer writes and syncs 4 KiB at a time on the idle \
         disk. The `PING`s come at the rate of the puts, beside the bare writer; they do not touch the \
         store, so their delays are stalls of the machine.\n\n\
         | | p50 ms | p90 ms | p99 ms | p99.9 ms | longest ms |\n|---|---|---|---|---|---|\n",
        median(peaks)
    );
    let mut line = |name: &str, at: &dyn Fn((&str, usize)) -> f64| {
        let values = PERMILLES.map(|place| format!(" {:.2} |", at(place)));
        _ = writeln!(table, "| {name} |{}", values.concat());
    };
    line("puts", &|(name, _)| median_of(&open, |f| f.latency("set", name)));
    line("bare writer", &|(_, permille)| {
        median(disk.iter().map(|latencies| latencies.permille_ms(permille)).collect())
    });
    line("`PING`s", &|(name, _)| median_of(&pings, |f| f.latency("ping", name)));
    table
}

/// Measures puts for several sizes of values and of clusters.
pub(crate) fn values_and_sizes(plan: &Plan) -> String {
    let mut table = "### Values and clusters\n\nPuts by 64 clients.\n\n\
                     | nodes | value | per second | MB a second | p50 ms | p99 ms |\n\
                     |---|---|---|---|---|---|\n"
        .to_owned();
    let mut line = |nodes: &Nodes, size: usize, bytes: u32| {
        let flags = ["--clients", "64", "--keys", "1000", "--value-bytes", &bytes.to_string()];
        let figures = rounds(plan, nodes, &flags);
        let rate = median_of(&figures, |f| f.per_second("set"));
        _ = writeln!(
            table,
            "| {size} | {bytes} B | {} | {:.1} | {:.2} | {:.2} |",
            grouped(rate),
            rate * f64::from(bytes) / 1e6,
            median_of(&figures, |f| f.latency("set", "p50_ms")),
            median_of(&figures, |f| f.latency("set", "p99_ms")),
        );
    };

    let three = Nodes::start(System::Oarlock, 3, &plan.dir);
    for bytes in [64, 256, 1024, 4096, 16_384] {
        line(&three, 3, bytes);
    }
    drop(three);
    for size in [5, 7] {
        let nodes = Nodes::start(System::Oarlock, size, &plan.dir);
        line(&nodes, size, 256);
    }
    table
}
