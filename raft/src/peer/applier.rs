//! The applier: gives what is committed to the service, in order, exactly once. It may block there
//! as long as it likes; it holds no lock meanwhile.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use crate::error::{self, StateMachinePanic, Stopped};
use crate::peer::Shared;
use crate::rules::ApplyWork;

/// Where committed work goes.
pub(crate) trait Sink: Send + 'static {
    /// Takes one piece of work. `Err` means that the service is gone: the applier ends.
    fn take(&mut self, work: ApplyWork, shared: &Shared) -> Result<(), ServiceGone>;

    /// Nothing more will come.
    fn end(&mut self, shared: &Shared);
}

/// The service is gone, or cannot take what comes; then the peer has been stopped for that reason.
#[derive(Debug)]
pub(crate) struct ServiceGone;

pub(crate) fn applier_thread(shared: &Arc<Shared>, mut sink: impl Sink) {
    let mut applied = shared.look(|rules, _| rules.last_applied());
    while let Ok(work) = shared.take(&shared.committed, |rules, now| rules.apply_due(applied, now))
    {
        let done = match &work {
            ApplyWork::Entries(entries) => entries.last().map(|entry| entry.id.index),
            ApplyWork::Restore(snapshot) => Some(snapshot.meta.last_included.index),
            _ => None,
        };
        match catch_unwind(AssertUnwindSafe(|| sink.take(work, shared))) {
            Ok(Ok(())) => {}
            Ok(Err(ServiceGone)) => break,
            Err(panic) => {
                let text = error::text_of(&*panic);
                let at = done.map_or_else(String::new, |last| {
                    format!(" at log entries {} to {last}", applied + 1)
                });
                shared.stop(Stopped(format!("the state machine panicked{at}: {text}")));
                // The callers that wait behind it are told. A further panic then is not the cause.
                drop(catch_unwind(AssertUnwindSafe(|| sink.end(shared))));
                resume_unwind(Box::new(StateMachinePanic(panic)));
            }
        }
        applied = done.unwrap_or(applied);
    }
    sink.end(shared);
}
