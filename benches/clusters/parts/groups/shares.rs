//! What each of six nodes with placed groups stores and works, beside three nodes with one group.

use std::fmt::Write as _;

use super::scale::{REPLICAS, Scale};
use crate::document::{grouped, median};
use crate::harness::groups::{self, holdings};
use crate::harness::nodes::Nodes;
use crate::harness::writers::{DEPTH, Turn, VALUE_BYTES, fill, put_at_leaders};
use crate::plan::Plan;

/// A node's data, snapshots and directory in megabytes, and its processor time for a put in microseconds:
/// without pipelines, and with them.
type Costs = [f64; 5];

/// The turns of one cluster without pipelines, and with them.
type Turns = [Vec<Turn>; 2];

/// Returns a row for each node. A share is of the mean of the three nodes.
pub(crate) fn six_against_three(plan: &Plan) -> String {
    let scale = Scale::of(plan);
    let small = groups::start(REPLICAS.into(), 1, None, &plan.dir);
    let large = groups::start(scale.nodes, scale.groups, Some(REPLICAS), &plan.dir);
    let clusters = [small, large];
    for nodes in &clusters {
        fill(nodes, scale.keys, &[b'v'; VALUE_BYTES]);
    }

    let mut turns = [Turns::default(), Turns::default()];
    for _ in 0..plan.rounds {
        for (nodes, turns) in clusters.iter().zip(&mut turns) {
            for (turns, depth) in turns.iter_mut().zip([1, DEPTH]) {
                turns.push(put_at_leaders(plan, nodes, scale.keys, depth));
            }
        }
    }
    let costs = [0, 1].map(|nth| costs_of(&clusters[nth], &turns[nth]));
    let baseline = [0, 1, 2, 3, 4].map(|nth| mean(costs[0].iter().map(|node| node[nth])));

    let mut table =
        "| nodes | node | replicas | leads | data, MB | share | snapshots, MB | share | \
                     directory, MB | share | processor µs a put | share | with pipelines | share |\n\
                     |---|---|---|---|---|---|---|---|---|---|---|---|---|---|\n"
            .to_owned();
    for (nodes, costs) in clusters.iter().zip(&costs) {
        for (node, (held, node_costs)) in holdings(nodes).iter().zip(costs).enumerate() {
            let size = costs.len();
            _ = write!(table, "| {size} | {} | {} | {} |", node + 1, held.replicas, held.leaders);
            for (cost, whole) in node_costs.iter().zip(baseline) {
                let share = if whole > 0.0 { format!("{:.2}", cost / whole) } else { "-".into() };
                _ = write!(table, " {cost:.1} | {share} |");
            }
            table.push('\n');
        }
    }

    let rate = |turns: Vec<Turn>| grouped(median(turns.iter().map(|it| it.per_second).collect()));
    let [[of_small, small_piped], [of_large, large_piped]] = turns.map(|turns| turns.map(rate));
    _ = writeln!(
        table,
        "\nThree nodes with one group take {of_small} puts a second, and {} nodes with {} groups \
         take {of_large}. With {DEPTH} puts at a time they take {small_piped} and {large_piped}.",
        scale.nodes, scale.groups
    );
    table
}

/// The costs of each node. The processor time is a mean, because only some turns have a snapshot.
fn costs_of(nodes: &Nodes, turns: &Turns) -> Vec<Costs> {
    #[expect(clippy::cast_precision_loss, reason = "the sizes are far below 2^52")]
    let megabytes = |bytes: u64| bytes as f64 / 1e6;

    nodes.wait_until_idle();
    let held = holdings(nodes);
    let of_node = |node: usize| {
        let [plain, pipelined] = turns.each_ref().map(|turns| {
            let time = mean(turns.iter().map(|turn| turn.node_us[node] * turn.per_second));
            time / mean(turns.iter().map(|turn| turn.per_second))
        });
        [
            megabytes(held[node].data_bytes),
            megabytes(nodes.snapshot_bytes(node)),
            megabytes(nodes.directory_bytes(node)),
            plain,
            pipelined,
        ]
    };
    (0..held.len()).map(of_node).collect()
}

fn mean(values: impl Iterator<Item = f64>) -> f64 {
    let (sum, count) = values.fold((0.0, 0.0), |(sum, count), value| (sum + value, count + 1.0));
    sum / count
}
