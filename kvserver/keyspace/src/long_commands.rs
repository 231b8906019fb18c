//! Tells other threads which slow command a keyspace is executing. This is not part of the replicated state.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use crate::commands::DATA_COMMANDS;
use crate::operation::Op;

/// The values of [`LongCommands::running`]. From `FIRST_ROW` on, they identify a row of the command table.
const NOTHING: usize = 0;
const TRANSACTION: usize = 1;
const OPERATION: usize = 2;
const FIRST_ROW: usize = 3;

/// The running slow command and counters of earlier ones.
#[derive(Debug, Default)]
pub struct LongCommands {
    running: AtomicUsize,
    begun: AtomicU64,
    overruns: AtomicU64,
    spared_keys: AtomicU64,
}

/// A guard that marks a slow command as running until it is dropped.
pub(crate) struct Running(Arc<LongCommands>);

impl LongCommands {
    /// The running slow command: a sequence number that identifies this execution, and the command's name.
    pub fn running(&self) -> Option<(u64, &'static str)> {
        let name = match self.running.load(Ordering::Acquire) {
            NOTHING => return None,
            TRANSACTION => "exec",
            OPERATION => "command",
            row => DATA_COMMANDS.rows()[row - FIRST_ROW].name,
        };
        Some((self.begun.load(Ordering::Relaxed), name))
    }

    /// How many slow commands were aborted because they exceeded a limit.
    pub fn overruns(&self) -> u64 {
        self.overruns.load(Ordering::Relaxed)
    }

    /// How often a lookup found a key that was past its deadline but still alive, because expiry was paused for a slow
    /// command.
    pub fn spared_keys(&self) -> u64 {
        self.spared_keys.load(Ordering::Relaxed)
    }

    pub(crate) fn count_spared_key(&self) {
        self.spared_keys.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_overrun(&self) {
        self.overruns.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn begin<B: AsRef<[u8]>>(self: &Arc<Self>, unit: &[Op<B>]) -> Running {
        let row_of = |op: &Op<B>| match op {
            Op::Keys { .. } => DATA_COMMANDS.find(b"keys"),
            _ => DATA_COMMANDS.find(op.words()?.first()?.as_ref()),
        };
        let running = match unit {
            [op] => row_of(op).map_or(OPERATION, |row| FIRST_ROW + usize::from(row.id)),
            _ => TRANSACTION,
        };
        self.begun.fetch_add(1, Ordering::Relaxed);
        self.running.store(running, Ordering::Release);
        Running(Arc::clone(self))
    }
}

impl Running {
    pub(crate) fn end(self, has_overrun: bool) {
        if has_overrun {
            self.0.count_overrun();
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.running.store(NOTHING, Ordering::Release);
    }
}
