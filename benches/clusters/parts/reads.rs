//! Linearizable gets at the leader and at a follower, which first asks the leader for a read index.

use std::fmt::Write as _;

use crate::document::grouped;
use crate::harness::load::{Figures, closed_loop, measure, median_of, median_ratio};
use crate::harness::nodes::Nodes;
use crate::harness::system::System;
use crate::plan::Plan;

const CLIENTS: [&str; 2] = ["1", "64"];

/// Returns the table of rates and latencies, with all clients connected to one node.
pub(crate) fn at_leader_and_follower(plan: &Plan) -> String {
    let nodes = Nodes::start(System::Oarlock, 3, &plan.dir);
    let (leader, term) = nodes.leadership();
    let follower = (leader + 1) % 3;

    let mut table = "| clients | at the leader, per second | p50 ms | at a follower, per second | \
                     p50 ms | follower ÷ leader |\n|---|---|---|---|---|---|\n"
        .to_owned();
    for clients in CLIENTS {
        let gets_at = |node: usize| {
            let addr = nodes.addr(node);
            measure(plan, &nodes, &[&closed_loop(clients, "100")[..], &["--addr", &addr]].concat())
        };
        let mut at_leader = Vec::new();
        let mut at_follower = Vec::new();
        for _ in 0..plan.rounds {
            at_leader.push(gets_at(leader));
            at_follower.push(gets_at(follower));
        }

        let share = median_ratio(&at_follower, &at_leader, "get");
        _ = writeln!(
            table,
            "| {clients} | {} | {} | {share:.2} |",
            rate_and_latency(&at_leader),
            rate_and_latency(&at_follower),
        );
    }

    assert_eq!(nodes.leadership(), (leader, term), "the leader changed during the measurement");
    table
}

/// Two cells of the table: the median rate and the median latency.
fn rate_and_latency(rounds: &[Figures]) -> String {
    let rate = median_of(rounds, |figures| figures.per_second("get"));
    let latency = median_of(rounds, |figures| figures.latency("get", "p50_ms"));
    format!("{} | {latency:.3}", grouped(rate))
}
