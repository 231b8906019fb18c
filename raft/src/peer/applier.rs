//! The applier thread, which passes committed entries to the service in order and exactly once. It
//! does not hold the peer's lock while the service runs, so the service may block.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use oarlock_sync::threads::Thread;
use oarlock_sync::{Mutex, large_work};

use crate::error::{self, StateMachinePanic, Stopped};
use crate::peer::Shared;
use crate::rules::ApplyWork;
use crate::types::Index;

/// The service's side of the applier: a state machine, or the labs' apply channel.
pub(crate) trait Sink: Send + 'static {
    /// Handles one piece of work. An error ends the applier.
    fn take(&mut self, work: ApplyWork, shared: &Shared) -> Result<Taken, ServiceGone>;

    /// Called once when the applier ends.
    fn end(&mut self, shared: &Shared);
}

/// Shares a sink behind a mutex, so that other threads can read it while the applier is idle.
///
/// Dropping this value drops the sink, even if a reading thread holds the mutex's `Arc`. So a state machine never
/// outlives its applier, and has closed its files when the peer has been killed.
pub(crate) struct SharedSink<S>(pub(crate) Arc<Mutex<Option<S>>>);

#[expect(clippy::disallowed_methods, reason = "this is not the peer's lock")]
impl<S: Sink> Sink for SharedSink<S> {
    fn take(&mut self, work: ApplyWork, shared: &Shared) -> Result<Taken, ServiceGone> {
        self.0.lock().as_mut().ok_or(ServiceGone)?.take(work, shared)
    }

    fn end(&mut self, shared: &Shared) {
        if let Some(sink) = &mut *self.0.lock() {
            sink.end(shared);
        }
    }
}

impl<S> Drop for SharedSink<S> {
    fn drop(&mut self) {
        #[expect(clippy::disallowed_methods, reason = "this is not the peer's lock")]
        let sink = self.0.lock().take();
        drop(sink);
    }
}

/// How much of a piece of work is done.
pub(crate) enum Taken {
    All,
    /// Only the entries up to this index were applied. The rest are part of the applier's next
    /// batch.
    UpTo(Index),
}

/// The service has gone away, or could not handle its work and has stopped the peer.
#[derive(Debug)]
pub(crate) struct ServiceGone;

pub(crate) fn applier_thread(shared: &Arc<Shared>, mut sink: impl Sink) {
    let _returns_permit = large_work::Scope::enter();
    let mut applied = shared.look(|rules, _| rules.last_applied());
    while let Ok(work) = shared.take(&shared.committed, |rules, now| rules.apply_due(applied, now))
    {
        let last_index = match &work {
            ApplyWork::Entries(entries) => entries.last().map(|entry| entry.id.index),
            ApplyWork::Restore(snapshot) => Some(snapshot.meta.last_included.index),
            _ => None,
        };
        match catch_unwind(AssertUnwindSafe(|| sink.take(work, shared))) {
            Ok(Ok(Taken::All)) => applied = last_index.unwrap_or(applied),
            Ok(Ok(Taken::UpTo(index))) => applied = index,
            Ok(Err(ServiceGone)) => break,
            Err(panic) => {
                let text = error::text_of(&*panic);
                let at = last_index.map_or_else(String::new, |last| {
                    format!(" at log entries {} to {last}", applied + 1)
                });
                let reason = format!("the state machine panicked{at}: {text}");
                shared.stop(Stopped(reason.clone()));
                // Fail the waiting callers. A second panic in their callbacks must not hide the
                // first.
                drop(catch_unwind(AssertUnwindSafe(|| sink.end(shared))));
                Thread::report_failure(reason);
                resume_unwind(Box::new(StateMachinePanic(panic)));
            }
        }
    }
    sink.end(shared);
}
