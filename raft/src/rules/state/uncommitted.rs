//! Tracks how long a leader's commands have been uncommitted. See "Overdue entries" in
//! `rules/reads.rs`.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crate::types::Index;

/// A command that `is_awaited` selects is *overdue* once it has been uncommitted for `age`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OverdueRule {
    pub(crate) is_awaited: fn(&[u8]) -> bool,
    pub(crate) age: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Uncommitted {
    /// With `None`, no entry is ever overdue.
    pub(crate) rule: Option<OverdueRule>,
    /// The index of each tracked command, and the time at which it becomes overdue. Both are
    /// ascending.
    appends: VecDeque<(Index, Instant)>,
}

impl Uncommitted {
    /// Notes that `command` is appended `now`, at `index`.
    pub(crate) fn note(&mut self, index: Index, command: &[u8], now: Instant) {
        let rule = self.rule.filter(|rule| (rule.is_awaited)(command));
        self.appends.extend(rule.map(|rule| (index, now + rule.age)));
    }

    pub(crate) fn forget_through(&mut self, index: Index) {
        let count = self.appends.partition_point(|(last, _)| *last <= index);
        self.appends.drain(..count);
    }

    /// The indexes of the overdue entries, in ascending order.
    pub(crate) fn overdue(&self, now: Instant) -> impl Iterator<Item = Index> {
        self.appends.iter().take_while(move |(_, at)| *at <= now).map(|(index, _)| *index)
    }
}
