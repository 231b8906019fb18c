//! The supervisor thread makes this node's replicas match the controller's desired state.
//!
//! The supervisor creates and deletes replicas (`hosting`). For the groups that this node leads, it changes their
//! members and transfers their leadership (`leading`). While this node leads group 1, the supervisor also executes the
//! decisions of the replica planner (`leading`), and migrates slots between groups (`moves`). With a single group, the
//! thread sleeps.

pub(super) mod directories;
pub(super) mod hosting;
pub(super) mod leading;
mod moves;
mod room;

use std::sync::Arc;

use crossbeam_channel::{Receiver, after, never, select};
use oarlock_kvserver::resp::Store as _;
use oarlock_rpc::promise;
use oarlock_sync::threads::{ScopedJoinHandle, Thread};

use self::hosting::Hosting;
use self::room::Reclaimer;
use super::local_groups::LocalGroups;
use super::view::PollInterval;
use crate::config::FIRST;

/// Checks the groups periodically and at each of the `wakeups`, until `stop` is closed.
pub(super) fn run(mut hosting: Hosting, wakeups: &Receiver<()>, stop: &Receiver<()>) {
    let groups = &Arc::clone(&hosting.groups);
    hosting.start_stored_replicas();

    Thread::scope(|scope| {
        // Wait for group 1 on a separate thread. That can take long, and meanwhile this node's other replicas must keep
        // voting, and the loop below must report their failures.
        let catch_up = Thread::needed("groups-catch-up");
        if let Err(error) = catch_up.spawn_scoped(scope, || catch_up_once(groups, stop)) {
            hosting.fail(format!("cannot start a thread: {error}"));
        }

        let mut poll_interval = PollInterval::default();
        let mut reclaimer = Reclaimer::default();
        let mut migrator: Option<ScopedJoinHandle<'_, ()>> = None;
        loop {
            Thread::checkpoint();
            hosting.report_failed_replicas();
            let is_current = groups.host.is_current();
            let view = groups.view.get();
            if is_current {
                hosting.reconcile_replicas();
                leading::lead(groups);
                reclaimer.look(groups, &view);
            }

            let is_migrating = migrator.as_ref().is_some_and(|thread| !thread.is_finished());
            if is_current && !is_migrating && view.controller.may_migrate() && groups.leads(FIRST) {
                // If the thread cannot be started, the next check tries again.
                let controller = Arc::clone(&view.controller);
                let thread = Thread::needed("groups-migrator");
                let migrate = move || moves::carry_out(groups, &controller, stop);
                migrator = thread.spawn_scoped(scope, migrate).ok();
            }

            let has_work = view.groups().len() > 1
                || hosting.has_replicas()
                || !view.controller.desired().leaving.is_empty();
            let next_check = if has_work { after(poll_interval.interval(&view)) } else { never() };
            select! {
                recv(wakeups) -> _ => {}
                recv(next_check) -> _ => {}
                recv(stop) -> _ => return,
            }
        }
    });
}

/// Waits until this node has applied everything that group 1 has committed so far, and then marks the node as current.
fn catch_up_once(groups: &LocalGroups, stop: &Receiver<()>) {
    const PAUSE: std::time::Duration = std::time::Duration::from_millis(50);

    let has_caught_up = || {
        let (promise, awaited) = promise();
        groups.first_client.catch_up(Box::new(|result| promise.keep(result)));
        matches!(awaited.wait(), Some(Ok(())))
    };

    Thread::checkpoint();
    while groups.first.replicated().raft().stopped().is_none() {
        if has_caught_up() {
            groups.host.set_current();
            return groups.view.wake_watchers();
        }
        _ = stop.recv_timeout(PAUSE);
    }
}
