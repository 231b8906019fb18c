//! Runs an event loop under Linux's scheduling policy `SCHED_BATCH`.
//!
//! A thread with that policy does not preempt other threads when it wakes up, but waits for a free
//! processor. So an event loop does not interrupt the Raft threads that its clients wait for.

use std::cell::Cell;

use rustix::process::getpriority_process;
use thread_priority::NormalThreadSchedulePolicy::{self, Batch, Other};
use thread_priority::ThreadSchedulePolicy::Normal;
use thread_priority::{
    ThreadPriority, set_thread_priority_and_policy, thread_native_id, thread_schedule_policy,
};

/// The crate `thread_priority` always sets a niceness together with the policy. It maps this
/// priority to niceness 0.
const PRIORITY_OF_NICENESS_0: u8 = 47;

thread_local! {
    /// Whether this module switched the thread to `SCHED_BATCH`. False if the user chose the
    /// policy.
    static IS_SWITCHED: Cell<bool> = const { Cell::new(false) };
}

/// Switches the current thread to `SCHED_BATCH`. Does nothing if the user started the process with
/// another policy or niceness than the default, or if the system refuses.
pub(in crate::resp) fn use_batch_scheduling() {
    let is_default = thread_schedule_policy().is_ok_and(|policy| policy == Normal(Other))
        && getpriority_process(None) == Ok(0);
    IS_SWITCHED.set(is_default && set_policy(Batch));
}

/// Runs `action` under the default policy. Threads that `action` starts inherit the policy, and
/// must not be delayed as the event loop is.
pub(super) fn with_default_scheduling(action: impl FnOnce()) {
    if !IS_SWITCHED.get() {
        return action();
    }

    set_policy(Other);
    action();
    set_policy(Batch);
}

/// Sets the current thread's policy, and returns whether that succeeded.
pub(super) fn set_policy(policy: NormalThreadSchedulePolicy) -> bool {
    let priority = PRIORITY_OF_NICENESS_0.try_into().expect("the priority is below 100");
    let priority = ThreadPriority::Crossplatform(priority);
    let result = set_thread_priority_and_policy(thread_native_id(), priority, Normal(policy));
    if let Err(error) = &result {
        log::debug!(target: "CLNT", "an event loop's scheduling policy cannot be set: {error:?}");
    }
    result.is_ok()
}
