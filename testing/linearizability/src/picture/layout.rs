//! The positions of the boxes in a chart.
//!
//! The time axis is not to scale. It has one step for each moment at which an operation was called
//! or returned, because only overlaps matter.

use std::collections::BTreeMap;

use crate::history::History;

/// The target width of the median operation's box, in pixels. The distance between two positions on the time axis is
/// derived from it.
const BOX_WIDTH: usize = 130;
/// The limits of a step's width, in pixels.
const STEP_MIN: usize = 10;
const STEP_MAX: usize = 130;

/// The position of one operation's box.
pub(crate) struct BoxPosition {
    pub(crate) left: usize,
    pub(crate) right: usize,
    pub(crate) row: usize,
}

pub(crate) struct Layout {
    /// One for each operation that is drawn, in the same order.
    pub(crate) places: Vec<BoxPosition>,
    /// For each client: its number, its first row, and its number of rows. A client whose
    /// operations overlap has several rows.
    pub(crate) lanes: Vec<(usize, usize, usize)>,
    pub(crate) rows: usize,
    /// For each step of the axis: its x coordinate, and its time in nanoseconds.
    pub(crate) moments: Vec<(usize, u128)>,
    pub(crate) width: usize,
}

impl Layout {
    /// Lays out the operations `drawn`, which must be sorted by the time of their calls.
    pub(crate) fn new(history: &History, drawn: &[usize]) -> Self {
        let spans: Vec<(u128, Option<u128>)> = drawn
            .iter()
            .map(|&index| {
                let entry = history.entry(index);
                (entry.called.as_nanos(), entry.returned.map(|returned| returned.as_nanos()))
            })
            .collect();
        let mut times: Vec<u128> = spans.iter().map(|span| span.0).collect();
        times.extend(spans.iter().filter_map(|span| span.1));
        times.sort_unstable();
        times.dedup();
        let rank = |time: u128| times.partition_point(|&other| other < time);
        // An operation that never returned extends beyond the last moment.
        let ranks: Vec<(usize, usize)> = spans
            .iter()
            .map(|&(called, returned)| (rank(called), returned.map_or(times.len(), rank)))
            .collect();
        let mut widths: Vec<usize> = ranks.iter().map(|(from, to)| to - from).collect();
        widths.sort_unstable();
        let median = widths.get(widths.len() / 2).copied().unwrap_or(1).max(1);
        let step = (BOX_WIDTH / median).clamp(STEP_MIN, STEP_MAX);

        let mut by_client: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for (i, &index) in drawn.iter().enumerate() {
            by_client.entry(history.entry(index).client).or_default().push(i);
        }
        let mut rows = 0;
        let mut lanes = Vec::new();
        let mut row_of = vec![0; drawn.len()];
        for (client, operations) in by_client {
            // Each operation goes into the client's first row that is free by then.
            let mut busy_until: Vec<usize> = Vec::new();
            for i in operations {
                let (from, to) = ranks[i];
                let free = busy_until.iter().position(|&until| until <= from);
                let row = free.unwrap_or(busy_until.len());
                busy_until.resize(busy_until.len().max(row + 1), 0);
                busy_until[row] = to.max(from + 1);
                row_of[i] = rows + row;
            }
            lanes.push((client, rows, busy_until.len()));
            rows += busy_until.len();
        }
        let left = |rank: usize| rank * step + step / 2;
        let place = |((from, to), row)| BoxPosition { left: left(from), right: left(to), row };
        Self {
            places: ranks.into_iter().zip(row_of).map(place).collect(),
            lanes,
            rows,
            width: left(times.len()) + step,
            moments: times.into_iter().enumerate().map(|(i, time)| (left(i), time)).collect(),
        }
    }
}
