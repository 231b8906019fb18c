//! Compares two rates that are measured in turns.

use crate::document::{grouped, median};
use crate::plan::Plan;

/// A fifth of the plan's rounds, which is three by default.
pub(crate) fn rounds(plan: &Plan) -> usize {
    plan.rounds.div_ceil(5)
}

/// Measures the rates of two loads alternately, over several rounds. Returns three cells of a
/// table: the median rate of each load, and the median of the ratio of the first rate to the
/// second.
pub(super) fn compare<L>(plan: &Plan, loads: [L; 2], rate_of: impl Fn(&L) -> f64) -> String {
    let round = |_| loads.each_ref().map(&rate_of);
    let rounds: Vec<[f64; 2]> = (0..rounds(plan)).map(round).collect();

    let rate = |nth: usize| grouped(median(rounds.iter().map(|rates| rates[nth]).collect()));
    let ratio = median(rounds.iter().map(|[first, second]| first / second).collect());
    format!("{} | {} | {ratio:.2}", rate(0), rate(1))
}
