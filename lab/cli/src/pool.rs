//! The worker threads that execute a schedule. Each runs one test process at a time.

use std::num::NonZeroUsize;

use crossbeam_channel::{Receiver, Sender, bounded, select, unbounded};
use oarlock_sync::threads::Thread;

use super::job::{Case, Run, RunSettings};
use super::schedule::{Schedule, ScheduledRun};

/// Why the work ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    Done,
    /// The user interrupted it.
    Interrupted,
}

/// Executes the schedule, `jobs` runs at a time, and calls `on_run` for each finished run. A
/// message on `stop_requests` kills the running tests.
///
/// # Errors
///
/// If a run cannot be started or its log cannot be written. The other runs are then killed.
pub(crate) fn run_all(
    settings: &RunSettings,
    cases: &[Case],
    schedule: &Schedule,
    jobs: NonZeroUsize,
    stop_requests: &Receiver<()>,
    mut on_run: impl FnMut(ScheduledRun, &Run),
) -> anyhow::Result<Ended> {
    let (events, finished) = unbounded();
    // Nothing is sent on this channel: dropping `stop` tells all workers to stop.
    let (stop, stopped) = bounded::<()>(0);
    Thread::scope(|scope| {
        for number in 0..jobs.get() {
            let events = events.clone();
            let stopped = stopped.clone();
            Thread::optional(format!("lab-{number}"))
                .spawn_scoped(scope, move || work(settings, cases, schedule, &stopped, &events))?;
        }
        drop(events);

        let mut stop = Some(stop);
        let mut ended = Ok(Ended::Done);
        loop {
            select! {
                recv(finished) -> event => match event {
                    Ok((next, Ok(run))) => {
                        schedule.took(next.case, run.took);
                        on_run(next, &run);
                    }
                    Ok((_, Err(error))) => {
                        stop = None;
                        ended = Err(error);
                    }
                    Err(_) => return ended,
                },
                recv(stop_requests) -> _ => {
                    stop = None;
                    ended = ended.and(Ok(Ended::Interrupted));
                }
            }
            if stop.is_none() {
                schedule.close();
            }
        }
    })
}

type Event = (ScheduledRun, anyhow::Result<Run>);

fn work(
    settings: &RunSettings,
    cases: &[Case],
    schedule: &Schedule,
    stopped: &Receiver<()>,
    events: &Sender<Event>,
) {
    while let Some(next) = schedule.next() {
        let run = settings.run(&cases[next.case], next.round, stopped).transpose();
        let Some(run) = run else { return };
        if settings.fail_fast && run.as_ref().is_ok_and(Run::has_failed) {
            // Close the schedule here, before any worker takes another run.
            schedule.close();
        }
        if events.send((next, run)).is_err() {
            return;
        }
    }
}
