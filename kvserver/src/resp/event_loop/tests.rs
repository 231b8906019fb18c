//! The account of the clients' memory, and the scheduling policy of an event loop.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use rustix::process::getpriority_process;
use thread_priority::NormalThreadSchedulePolicy::{Batch, Other};
use thread_priority::ThreadSchedulePolicy::Normal;
use thread_priority::thread_schedule_policy;

use super::memory::{COUNTED_BYTES_MIN, ClientMemory};
use super::scheduling::{set_policy, use_batch_scheduling, with_default_scheduling};

#[test]
fn only_the_event_loop_above_its_fair_share_exceeds_the_memory_limit() {
    const UNIT: usize = COUNTED_BYTES_MIN;
    let total = Arc::new(AtomicUsize::new(0));
    let mut heavy = ClientMemory::new(Arc::clone(&total), 10 * UNIT, 2);
    let mut light = ClientMemory::new(Arc::clone(&total), 10 * UNIT, 2);
    let mut counted = [0; 4];

    heavy.update(3 * UNIT, &mut counted[0]);
    heavy.update(5 * UNIT, &mut counted[1]);
    light.update(2 * UNIT, &mut counted[2]);
    light.update(UNIT - 1, &mut counted[3]);
    assert!(!heavy.is_exceeded() && !light.is_exceeded(), "the small client is not counted");

    light.update(UNIT, &mut counted[3]);
    assert!(heavy.is_exceeded() && !light.is_exceeded());

    heavy.update(0, &mut counted[1]);
    assert!(!heavy.is_exceeded());

    drop((heavy, light));
    assert_eq!(total.load(Ordering::Relaxed), 0);
}

#[test]
fn threads_started_by_an_event_loop_do_not_inherit_batch_scheduling() {
    let scheduling = || (thread_schedule_policy().unwrap(), getpriority_process(None).unwrap());
    let event_loop = thread::spawn(move || {
        let original = scheduling();
        let expected = if original == (Normal(Other), 0) { (Normal(Batch), 0) } else { original };
        use_batch_scheduling();
        assert_eq!(scheduling(), expected);

        let mut of_child = None;
        with_default_scheduling(|| of_child = thread::spawn(scheduling).join().ok());
        assert_eq!(of_child, Some(original));
        assert_eq!(scheduling(), expected);
    });
    event_loop.join().unwrap();
}

#[test]
fn threads_started_by_an_event_loop_inherit_a_policy_that_the_user_chose() {
    let policy = || thread_schedule_policy().unwrap();
    let event_loop = thread::spawn(move || {
        assert!(set_policy(Batch));
        use_batch_scheduling();

        let mut of_child = None;
        with_default_scheduling(|| of_child = thread::spawn(policy).join().ok());
        assert_eq!(of_child, Some(Normal(Batch)));
    });
    event_loop.join().unwrap();
}
