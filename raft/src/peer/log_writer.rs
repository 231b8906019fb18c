//! The log writer thread. It takes all queued mutations, makes them durable together (group
//! commit), and then sends the replies that were waiting for them. Other threads write this peer's
//! own snapshots to staging files, and this thread only makes them current.
//!
//! An *instant* persister is one that never blocks, such as the in-memory one. While the log writer
//! sleeps, it leaves such a persister in the peer's shared state. A thread that appends entries
//! then writes them itself, without waking the log writer. That saves three hand-offs between
//! threads per command.

use std::sync::Arc;
use std::time::Instant;

use crate::mutation::Until;
use crate::peer::{Shared, State};
use crate::rules::Due;
use crate::writer::LogWriter;

/// The thread's body: writes until the peer stops.
///
/// The error `NoSpace` leaves the log unchanged, so that write is retried later. Any other storage
/// error stops the peer, before a reply that depends on the failed write is sent. Retrying such a
/// write would be unsafe: after a failed sync, the operating system may have dropped the data, and
/// a second sync could succeed without it.
pub(crate) fn log_writer_thread(shared: &Arc<Shared>, writer: LogWriter) {
    let is_instant = writer.is_instant();
    let mut own = Some(writer);
    loop {
        let next = shared.wait(&shared.log_writer, |state, now| {
            let mut writer =
                own.take().or_else(|| state.lent_writer.take()).expect("it is kept or lent");
            let due = match writer.failure.take() {
                Some(error) => Due::Now(Err(error)),
                None => state.rules.writes_due(now).map(Ok),
            };
            let is_lent = is_instant && !matches!(due, Due::Now(_));
            *if is_lent { &mut state.lent_writer } else { &mut own } = Some(writer);
            due
        });
        let (Ok(work), Some(writer)) = (next, &mut own) else { break };
        match work.and_then(|work| Ok((work.through, writer.write(work.steps)?))) {
            Ok((through, written)) => shared.on_written(through, written),
            Err(error) => return shared.fail(&error),
        }
    }

    // Take back the persister if it was lent, so that it is closed before this thread exits. It
    // must be dropped outside the lock.
    let lent = shared.state.lock().lent_writer.take();
    drop(lent);
}

impl Shared {
    /// Writes the entries that a step has queued, if the log writer has lent its persister.
    pub(super) fn write_instantly(&self, state: &mut State, now: Instant) {
        let Some(writer) = state.lent_writer.as_mut().filter(|it| it.failure.is_none()) else {
            return;
        };
        // If replies are waiting for the disk, leave the write to the log writer, because only that
        // thread sends those replies afterwards.
        let work = state.outbox.is_empty().then(|| state.rules.take_instant_write());
        let Some(work) = work.flatten() else { return };

        match writer.write(work.steps) {
            Ok(written) => drop(state.record_write(work.through, written, now)),
            Err(error) => writer.failure = Some(error),
        }
        self.durable.notify_all();
        if !state.rules.mutations().has(Until::All(work.through)) || !state.rules.has_room() {
            self.log_writer.notify_all();
        }
    }
}
