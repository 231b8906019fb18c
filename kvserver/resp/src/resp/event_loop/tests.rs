//! The scheduling policy of an event loop.

use std::thread;

use rustix::process::getpriority_process;
use thread_priority::NormalThreadSchedulePolicy::{Batch, Other};
use thread_priority::ThreadSchedulePolicy::Normal;
use thread_priority::thread_schedule_policy;

use super::scheduling::{set_policy, use_batch_scheduling, with_default_scheduling};

/// The simulated kernel sets a policy of its own, so this runs on real threads.
#[test]
fn threads_started_by_an_event_loop_do_not_inherit_batch_scheduling() {
    let scheduling = || (thread_schedule_policy().unwrap(), getpriority_process(None).unwrap());
    let event_loop = thread::spawn(move || {
        let original = scheduling();
        let expected = if original == (Normal(Other), 0) { (Normal(Batch), 0) } else { original };
        use_batch_scheduling();
        assert_eq!(scheduling(), expected);

        let mut child_scheduling = None;
        with_default_scheduling(|| child_scheduling = thread::spawn(scheduling).join().ok());
        assert_eq!(child_scheduling, Some(original));
        assert_eq!(scheduling(), expected);
    });
    event_loop.join().unwrap();
}

#[virtual_time::test]
fn threads_started_by_an_event_loop_inherit_a_policy_that_the_user_chose() {
    let policy = || thread_schedule_policy().unwrap();
    let event_loop = thread::spawn(move || {
        assert!(set_policy(Batch));
        use_batch_scheduling();

        let mut child_scheduling = None;
        with_default_scheduling(|| child_scheduling = thread::spawn(policy).join().ok());
        assert_eq!(child_scheduling, Some(Normal(Batch)));
    });
    event_loop.join().unwrap();
}
