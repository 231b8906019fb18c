//! The migrator's logic, without I/O: which step of a move to send next, given the last answer.

use std::collections::{BTreeMap, VecDeque};

use crate::config::GroupId;
use crate::group::messages::{Command, Cursor, MoveProgress, Release, Step};
use crate::placement::{Move, Placement};

/// The number of consecutive stalls after which the migrator stops trying to catch up. A *stall* is a page after which
/// the number of changed keys that remain to be sent has not reached a new low.
///
/// The migrator then concludes that clients write faster than it copies, and tells the old group to stop serving the
/// slots anyway. Clients must wait until all remaining keys are copied, but the move ends.
const STALLS_MAX: u32 = 8;

/// What a migration does with each of its moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Goal {
    /// Carries the move out.
    Finish,
    /// Cancels the move, so that the old group keeps the slots. If the old group has already stopped serving them,
    /// finishes the move instead.
    Withdraw,
    /// Deletes the records that a withdrawn move has copied to the new group.
    Discard,
}

/// All moves from one group to another, carried out one after the other.
///
/// Migrations do not wait for each other, so a group that is down holds up only its own moves.
#[derive(Debug)]
pub struct Migration {
    /// The moves that are not done yet. The first is the current one.
    moves: VecDeque<Move>,
    goal: Goal,
    /// The moves that were withdrawn.
    kept: Vec<Move>,
    /// The size of a page, until a stall makes pages grow.
    page_bytes: u32,
    /// The next step of the current move; `None` until its first step has been answered.
    step: Option<Step>,
    catch_up: CatchUp,
}

/// Tracks whether the current move copies changed keys faster than clients change them.
///
/// The *backlog* is the number of changed keys that the old group has yet to export. A *stall* is a page after which
/// the backlog is not below its lowest value so far.
#[derive(Debug)]
struct CatchUp {
    lowest_backlog: u64,
    stalls_in_a_row: u32,
    /// Multiplies the size of pages. Each stall doubles it.
    page_factor: u32,
}

impl CatchUp {
    fn new() -> Self {
        Self { lowest_backlog: u64::MAX, stalls_in_a_row: 0, page_factor: 1 }
    }

    /// Records the backlog that remained after a page.
    fn record(&mut self, backlog: u64) {
        if backlog < self.lowest_backlog {
            self.lowest_backlog = backlog;
            self.stalls_in_a_row = 0;
        } else {
            self.stalls_in_a_row += 1;
            self.page_factor = self.page_factor.saturating_mul(2);
        }
    }

    /// When the old group is to release the slots.
    fn release(&self) -> Release {
        if self.stalls_in_a_row >= STALLS_MAX { Release::Now } else { Release::IfComplete }
    }
}

impl Migration {
    /// The migrations that lead to the next configuration: one for each pair of old and new owner.
    pub fn all(placement: &Placement, page_bytes: u32) -> Vec<Self> {
        Self::of(placement.moves(), Goal::Finish, page_bytes)
    }

    /// The migrations that bring `moves` to their `goal`.
    pub fn of(moves: Vec<Move>, goal: Goal, page_bytes: u32) -> Vec<Self> {
        let mut by_groups: BTreeMap<_, VecDeque<Move>> = BTreeMap::new();
        for slot_move in moves {
            by_groups.entry((slot_move.from, slot_move.to)).or_default().push_back(slot_move);
        }

        let migration = |moves| Self {
            moves,
            goal,
            kept: Vec::new(),
            page_bytes,
            step: None,
            catch_up: CatchUp::new(),
        };
        by_groups.into_values().map(migration).collect()
    }

    /// The moves that have been withdrawn so far, whose slots stay with their old group.
    pub fn kept(&self) -> &[Move] {
        &self.kept
    }

    /// The next command, and the group to send it to; `None` once all moves are done. The caller
    /// repeats the command until the group answers.
    pub fn call(&self) -> Option<(GroupId, Command)> {
        let current = self.moves.front()?;
        let (group, step) = match (current.from, &self.step) {
            (None, _) => (current.to, Step::Create),
            _ if self.goal == Goal::Discard => {
                (current.to, Step::Discard { page_bytes: self.page_bytes })
            }
            (Some(from), None) if self.goal == Goal::Withdraw => (from, Step::Withdraw),
            // The first export never tells the old group to stop serving the slots. The new group has not replied yet
            // and may be down, in which case no group would serve them.
            (Some(from), None) => (from, self.export(Cursor::default(), Release::No)),
            (Some(_), Some(step @ Step::Install(_))) => (current.to, step.clone()),
            (Some(from), Some(step)) => (from, step.clone()),
        };
        Some((group, Command::Step(current.clone(), step)))
    }

    /// Takes the group's answer to the last [`call`](Self::call), and chooses the next step.
    ///
    /// If the group refused the step, returns its reason, and the next call is the same again.
    pub fn advance(&mut self, progress: MoveProgress) -> Result<(), String> {
        self.step = match progress {
            MoveProgress::Exported(page) => {
                if page.to.is_copied {
                    self.catch_up.record(page.backlog);
                }
                Some(Step::Install(page))
            }
            MoveProgress::Wants(cursor) => Some(self.export(cursor, self.catch_up.release())),
            MoveProgress::Arrived => Some(Step::Delete { page_bytes: self.page_bytes }),
            MoveProgress::Kept if self.goal == Goal::Discard => None,
            MoveProgress::Done | MoveProgress::Kept => {
                let is_kept = matches!(progress, MoveProgress::Kept);
                self.kept.extend(self.moves.pop_front().filter(|_| is_kept));
                self.catch_up = CatchUp::new();
                None
            }
            MoveProgress::Refused(reason) => return Err(reason),
        };
        Ok(())
    }

    fn export(&self, from: Cursor, release: Release) -> Step {
        let page_bytes = self.page_bytes.saturating_mul(self.catch_up.page_factor);
        Step::Export { from, page_bytes, release }
    }
}
