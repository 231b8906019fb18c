//! The total rate of several independent groups in one process, compared with the rate of one
//! group.
//!
//! The groups share only the processors, the allocator and the disk.

use std::fmt::Write as _;
use std::path::Path;
use std::thread;

use super::ours::Ours;
use super::table::{ratios, say};
use super::turns::{Contender, Load, Plan};
use crate::document::{grouped, machine, median};

/// The numbers of groups that are compared with one group.
const COUNTS: [usize; 2] = [2, 4];
/// The numbers of callers per group that are measured.
const CALLERS: [u64; 3] = [1, 4, 16];

/// Returns a table of the commands per second of one group, and of several groups that run at once.
pub fn groups(plan: Plan, parent: &Path) -> String {
    let mut text = String::new();
    say(&mut text, &machine());
    let columns = COUNTS.map(|count| format!(" {count} groups | ÷ one group |")).concat();
    say(&mut text, &format!("\n| logs | callers of each | one group |{columns}"));
    say(&mut text, &format!("|---|---|---|{}", "---|".repeat(2 * COUNTS.len())));
    for (medium, on_disk) in [("in memory", false), ("on disk", true)] {
        for callers in CALLERS {
            let dir = tempfile::tempdir_in(parent).expect("a directory for the bench");
            let start = |count: usize| -> Vec<Contender> {
                let groups = (0..count).map(|nth| {
                    let dir = dir.path().join(format!("{count}-{nth}"));
                    Contender::new(Ours::start(on_disk.then_some(&*dir)))
                });
                groups.collect()
            };
            let mut sides: Vec<_> = [1].into_iter().chain(COUNTS).map(start).collect();
            let rates = take_turns(plan, callers, &mut sides);
            let mut line =
                format!("| {medium} | {callers} | {} |", grouped(median(rates[0].clone())));
            for several in &rates[1..] {
                let times = median(ratios(several, &rates[0]));
                _ = write!(line, " {} | {times:.2} |", grouped(median(several.clone())));
            }
            say(&mut text, &line);
        }
    }
    text
}

/// Compares several *sides*, each of which is a set of groups that run at the same time. Each round
/// measures the sides one after the other. Returns each side's total commands per second in each
/// round.
fn take_turns(plan: Plan, callers: u64, sides: &mut [Vec<Contender>]) -> Vec<Vec<f64>> {
    let mut rates = vec![Vec::new(); sides.len()];
    // The first round warms up.
    for round in 0..=plan.rounds {
        for (side, rates) in sides.iter_mut().zip(&mut rates) {
            let rate: f64 = thread::scope(|scope| {
                let turn = |group: &mut Contender| group.turn(Load::Callers(callers), plan.turn);
                let all: Vec<_> =
                    side.iter_mut().map(|group| scope.spawn(move || turn(group))).collect();
                all.into_iter().map(|one| one.join().expect("all are answered")).sum()
            });
            if round > 0 {
                rates.push(rate);
            }
        }
    }
    sides.iter().flatten().for_each(Contender::check);
    rates
}
