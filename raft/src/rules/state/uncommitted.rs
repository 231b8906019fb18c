//! When a leader has appended the commands that are not committed yet.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crate::types::Index;

/// Which commands are *overdue* after how long without a commit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OverdueRule {
    pub(crate) is_awaited: fn(&[u8]) -> bool,
    pub(crate) age: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Uncommitted {
    /// With `None`, no entry is ever overdue.
    pub(crate) rule: Option<OverdueRule>,
    /// The index of each awaited command, and when it is overdue. Both ascend.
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
