//! The migrator's rules: which step follows which answer.

use std::collections::{BTreeMap, VecDeque};

use crate::config::GroupId;
use crate::group::messages::{Command, Cursor, MoveProgress, Release, Step};
use crate::placement::{Move, Placement};

/// After so many pages in a row that did not lower the backlog, clients write faster than the migrator copies. Then the old
/// group releases the slots anyway: the pause is longer, but the move ends.
const STALLS_MAX: u32 = 8;

/// The moves between two groups, one after the other. Migrations do not wait for each other, so a group that is down holds up
/// only its own moves.
#[derive(Debug)]
pub struct Migration {
    moves: VecDeque<Move>,
    page_bytes: u32,
    /// Of the first move; `None` until a step of it was answered.
    step: Option<Step>,
    lowest_backlog: u64,
    stalls: u32,
    /// Each page of this move that did not lower the backlog makes the next ones twice as large.
    growth: u32,
}

impl Migration {
    /// The migrations that lead to the next configuration.
    pub fn all(placement: &Placement, page_bytes: u32) -> Vec<Self> {
        let mut by_groups: BTreeMap<_, VecDeque<Move>> = BTreeMap::new();
        for each in placement.moves() {
            by_groups.entry((each.from, each.to)).or_default().push_back(each);
        }
        let migration = |moves| Self {
            moves,
            page_bytes,
            step: None,
            lowest_backlog: u64::MAX,
            stalls: 0,
            growth: 1,
        };
        by_groups.into_values().map(migration).collect()
    }

    /// What to send to which group, until it answers; `None` once all moves are done.
    pub fn call(&self) -> Option<(GroupId, Command)> {
        let of = self.moves.front()?;
        // The first export does not release: the new group may be down.
        let first = || self.export(Cursor::default(), Release::No);
        let (group, step) = match (of.from, self.step.clone().unwrap_or_else(first)) {
            (None, _) => (of.to, Step::Create),
            (_, step @ Step::Install(_)) => (of.to, step),
            (Some(from), step) => (from, step),
        };
        Some((group, Command::Step(of.clone(), step)))
    }

    /// Takes the answer to the last [`call`](Self::call). If the group refused, the call stays the same.
    pub fn advance(&mut self, progress: MoveProgress) -> Result<(), String> {
        self.step = match progress {
            MoveProgress::Exported(page) => {
                if page.to.is_copied {
                    self.stalls =
                        if page.backlog < self.lowest_backlog { 0 } else { self.stalls + 1 };
                    self.growth = self.growth.saturating_mul(if self.stalls > 0 { 2 } else { 1 });
                    self.lowest_backlog = self.lowest_backlog.min(page.backlog);
                }
                Some(Step::Install(page))
            }
            MoveProgress::Wants(cursor) => {
                let is_outrun = self.stalls >= STALLS_MAX;
                Some(
                    self.export(cursor, if is_outrun { Release::Now } else { Release::IfComplete }),
                )
            }
            MoveProgress::Arrived => Some(Step::Delete { page_bytes: self.page_bytes }),
            MoveProgress::Done => {
                self.moves.pop_front();
                (self.lowest_backlog, self.stalls, self.growth) = (u64::MAX, 0, 1);
                None
            }
            MoveProgress::Refused(why) => return Err(why),
        };
        Ok(())
    }

    fn export(&self, from: Cursor, release: Release) -> Step {
        Step::Export { from, page_bytes: self.page_bytes.saturating_mul(self.growth), release }
    }
}
