//! The log writer: the one thread that writes the log. (Snapshots are written aside by others.) It takes everything queued, makes it
//! durable with one write and one sync (group commit), and then speaks for it.
//!
//! What has no room waits here, in order, and everything behind it; except for terms and votes,
//! which rest on nothing in front of them, and for a snapshot of our own, which makes the entries it
//! covers unnecessary and gives space back. No answer that rests on what waits is sent.

use std::collections::VecDeque;
use std::sync::Arc;

use oarlock_storage::{
    Batch, Persister, Snapshot, SnapshotStage, SnapshotWriter, StagedSnapshot, StorageError,
};

use crate::mutation::WriteStep;
use crate::peer::Shared;
use crate::rules::{Persisted, Rules, WriteReport};

/// The disk, and the snapshot a leader is sending.
pub(crate) struct LogWriter {
    persister: Box<dyn Persister>,
    stage: Arc<dyn SnapshotStage>,
    receiving: Option<Box<dyn SnapshotWriter>>,
    /// What is still to be written, oldest first. Empty after every visit but those that end for
    /// want of space.
    waiting: VecDeque<WriteStep>,
    /// How many bytes of the log were written when this was last asked.
    written_bytes: u64,
}

/// The thread's body: writes until the peer stops. The first storage error stops the peer for good, before anything that
/// rests on it is spoken.
pub(crate) fn log_writer_thread(shared: &Arc<Shared>, mut writer: LogWriter) {
    while let Ok(work) = shared.take(&shared.log_writer, Rules::writes_due) {
        match writer.write(work.steps) {
            Ok(written) => shared.on_written(work.through, written),
            Err(error) => return shared.fail(&error),
        }
    }
}

impl LogWriter {
    pub(crate) fn new(persister: Box<dyn Persister>) -> Self {
        let stage = persister.snapshot_stage();
        Self { stage, persister, receiving: None, waiting: VecDeque::new(), written_bytes: 0 }
    }

    /// Makes the steps durable, in order, behind those that wait.
    pub(crate) fn write(&mut self, steps: Vec<WriteStep>) -> Result<WriteReport, StorageError> {
        for step in steps {
            match step {
                WriteStep::Abandon => self.abandon(),
                step => self.waiting.push_back(step),
            }
        }
        let mut snapshot = None;
        let persisted = loop {
            match self.write_in_order(&mut snapshot) {
                Ok(()) => break Persisted::All,
                Err(StorageError::NoSpace { .. }) => {}
                Err(error) => return Err(error),
            }
            let fits = self.write_hard_state().and_then(|()| self.compact_first());
            match fits {
                Ok(Some(newest)) => snapshot = Some(newest),
                Ok(None) => break Persisted::HardState,
                Err(StorageError::NoSpace { .. }) => break self.persisted_so_far(),
                Err(error) => return Err(error),
            }
        };
        let written_bytes = self.persister.written_bytes();
        let log_bytes = written_bytes - std::mem::replace(&mut self.written_bytes, written_bytes);
        Ok(WriteReport { persisted, snapshot, has_room: self.persister.has_room(), log_bytes })
    }

    /// Gives back at once what pieces of a snapshot take of which the rest never comes, and writes no more of them: on a
    /// full disk others would wait behind them without end.
    fn abandon(&mut self) {
        let whole = self.waiting.iter().rposition(|step| matches!(step, WriteStep::Install(_)));
        if whole.is_none() {
            self.receiving = None;
        }
        let mut behind = self.waiting.split_off(whole.map_or(0, |at| at + 1));
        behind.retain(|step| !matches!(step, WriteStep::Receive { .. }));
        self.waiting.append(&mut behind);
    }

    /// Writes what waits, until nothing does or there is no room.
    fn write_in_order(&mut self, newest: &mut Option<Snapshot>) -> Result<(), StorageError> {
        while let Some(step) = self.waiting.front_mut() {
            match step {
                WriteStep::Persist(batch) => self.persister.persist(batch)?,
                WriteStep::Receive { meta, first, data } => {
                    if *first {
                        self.receiving = Some(self.stage.begin(meta.clone(), &[])?);
                        *first = false;
                    }
                    let writer = self.receiving.as_mut().expect("a first piece began it");
                    writer.write(data)?;
                }
                WriteStep::SetStorageId(storage_id) => self.persister.renumber(*storage_id)?,
                WriteStep::Abandon => unreachable!("it does not wait"),
                WriteStep::Install(replaced) => {
                    drop(std::mem::take(replaced));
                    let writer = self.receiving.as_mut().expect("pieces came before the last");
                    writer.complete()?;
                    self.persister.make_room(&Batch::default())?;
                    let writer = self.receiving.take().expect("it was just there");
                    *newest = Some(self.publish(writer.finish()?)?);
                }
                WriteStep::Compact(_) => {
                    self.persister.make_room(&Batch::default())?;
                    let Some(WriteStep::Compact(staged)) = self.waiting.pop_front() else {
                        unreachable!("it was just in front");
                    };
                    *newest = Some(self.publish(staged)?);
                    continue;
                }
            }
            self.waiting.pop_front();
        }
        Ok(())
    }

    /// Writes the newest term and vote of all that waits. To be ahead of entries does no harm: it
    /// only says less about the past than will be true.
    fn write_hard_state(&mut self) -> Result<(), StorageError> {
        let mut waiting = self.waiting.iter().rev();
        let Some(hard_state) = waiting.find_map(hard_state_of) else { return Ok(()) };
        self.persister.persist(&Batch { hard_state: Some(hard_state), ..Batch::default() })?;
        for step in &mut self.waiting {
            if let WriteStep::Persist(batch) = step {
                batch.hard_state = None;
            }
        }
        Ok(())
    }

    /// Makes the first snapshot of our own that waits behind nothing but entries current, ahead of
    /// them: those it covers need not be written any more. `None` if there is no such snapshot.
    fn compact_first(&mut self) -> Result<Option<Snapshot>, StorageError> {
        let before = self.waiting.iter().take_while(|s| matches!(s, WriteStep::Persist(_))).count();
        if !matches!(self.waiting.get(before), Some(WriteStep::Compact(_))) {
            return Ok(None);
        }
        let mut net = Batch::default();
        for step in self.waiting.drain(..before) {
            if let WriteStep::Persist(next) = step {
                add_up(&mut net, next);
            }
        }
        // Whatever happens from here on, this stands for the steps it was made of.
        self.waiting.push_front(WriteStep::Persist(net));
        self.persister.make_room(&Batch::default())?;
        let Some(WriteStep::Compact(staged)) = self.waiting.remove(1) else {
            unreachable!("it is behind the sum");
        };
        let last_included = staged.meta.last_included.index;
        let Some(WriteStep::Persist(net)) = self.waiting.front_mut() else {
            unreachable!("it was just put in front");
        };
        let truncation = Batch { truncate_from: net.truncate_from.take(), ..Batch::default() };
        net.entries.retain(|entry| entry.id.index > last_included);
        self.persister.save_state_and_snapshot(&truncation, staged).map(Some)
    }

    /// How far the work has come when something of it has no room.
    fn persisted_so_far(&self) -> Persisted {
        let has_hard_state = self.waiting.iter().any(|step| hard_state_of(step).is_some());
        if has_hard_state { Persisted::Nothing } else { Persisted::HardState }
    }

    fn publish(&mut self, staged: StagedSnapshot) -> Result<Snapshot, StorageError> {
        self.persister.save_state_and_snapshot(&Batch::default(), staged)
    }
}

fn hard_state_of(step: &WriteStep) -> Option<oarlock_storage::HardState> {
    match step {
        WriteStep::Persist(batch) => batch.hard_state,
        _ => None,
    }
}

/// Adds `later` to `net`, which is written before it.
fn add_up(net: &mut Batch, later: Batch) {
    if let Some(from) = later.truncate_from {
        let kept = net.entries.partition_point(|entry| entry.id.index < from);
        net.entries.truncate(kept);
        if net.entries.is_empty() {
            net.truncate_from = Some(net.truncate_from.map_or(from, |known| known.min(from)));
        }
    }
    net.entries.extend(later.entries);
}

#[cfg(test)]
mod tests;
