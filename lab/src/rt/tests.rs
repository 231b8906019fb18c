//! Tests of the runtime: the same seed reproduces the same run, and each kind of failure reports
//! the source lines involved.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::monitor::Monitor;
use super::supervisor::supervise;
use super::task::{FOR_REPLY, Process, Wait, Window, WindowHook};
use super::thread::{crash, enter};
use super::world::Settings;
use super::*;
use crate::raw_mutex::RawMutex;

const MINUTE: Duration = Duration::from_secs(60);
const MILLISECOND: Duration = Duration::from_millis(1);

/// The failure's message, or the empty string if `test` passes.
fn run(seed: u64, is_real_time: bool, test: impl FnOnce() + Send + 'static) -> String {
    let outcome = supervise(Settings { seed, is_real_time, ..Settings::default() }, test);
    outcome.failure.map_or_default(|failure| failure.message)
}

/// The place `lines` lines below the caller, as messages name it.
#[track_caller]
fn below(lines: u32) -> String {
    format!("{}:{}", file!(), std::panic::Location::caller().line() + lines)
}

#[track_caller]
fn assert_says(message: &str, parts: &[&str]) {
    for part in parts {
        assert!(message.contains(part), "{part:?} is missing in:\n{message}");
    }
}

/// The order in which four threads got one lock.
fn order_of_threads(seed: u64) -> Vec<u64> {
    let result = Arc::new(RawMutex::new(Vec::new()));
    let kept = Arc::clone(&result);
    let failure = run(seed, false, move || {
        let order = &Mutex::new(Vec::new());
        scope(|scope| {
            for thread in 0..4 {
                scope.spawn(move || (0..8).for_each(|_| order.lock().push(thread)));
            }
        });
        kept.lock().clone_from(&order.lock());
    });
    assert_eq!(failure, "");
    result.lock().clone()
}

#[test]
fn a_seed_repeats_the_order_of_threads_and_other_seeds_differ() {
    let orders: Vec<_> = (0..10).map(order_of_threads).collect();
    assert_eq!(orders, (0..10).map(order_of_threads).collect::<Vec<_>>());
    assert_eq!(orders.iter().collect::<BTreeSet<_>>().len(), 10);
}

#[test]
fn the_clock_jumps_to_each_deadline() {
    let failure = run(1, false, || {
        let began = now();
        let (_sender, receiver) = channel::<()>();
        assert_eq!(receiver.recv_timeout(MINUTE), Err(RecvTimeoutError::Timeout));
        drop(Condvar::new().wait_timeout(Mutex::new(()).lock(), MILLISECOND));
        assert_eq!(began.elapsed(), MINUTE + MILLISECOND);
    });
    assert_eq!(failure, "");
}

fn use_everything() {
    let (sender, receiver) = sync_channel(0);
    let shared = Arc::new((Mutex::new(0), Condvar::new()));
    let theirs = Arc::clone(&shared);
    let thread = spawn(move || {
        for number in 1..=20 {
            sender.send(number).unwrap();
            *theirs.0.lock() = number;
            theirs.1.notify_one();
        }
        sender.send(0)
    });
    sleep(MILLISECOND);
    assert_eq!(*shared.0.lock(), 0, "a sender waits for the receiver");
    assert_eq!(receiver.iter().take(20).sum::<i32>(), 210);
    let mut last = shared.0.lock();
    while *last < 20 {
        last = shared.1.wait(last);
    }
    drop(receiver);
    assert_eq!(thread.join(), Err(SendError(0)));
}

#[test]
fn channels_and_condvars_work_in_virtual_time_in_real_time_and_outside_a_run() {
    (0..20).for_each(|seed| assert_eq!(run(seed, false, use_everything), "", "seed {seed}"));
    assert_eq!(run(1, true, use_everything), "");
    use_everything();
}

#[test]
fn a_panic_in_any_thread_fails_the_test_at_once() {
    for is_real_time in [false, true] {
        let line = below(2);
        let failure = run(1, is_real_time, || {
            spawn(|| panic!("out of {}", "range"));
            sleep(MINUTE);
        });
        assert!(failure.starts_with(&format!("out of range\n  at {line}")), "{failure}");
    }
}

#[test]
fn a_deadlock_names_the_lines_that_hold_and_await_each_lock() {
    let [taken, wanted] = [below(5), below(7)];
    let failure = run(1, false, || {
        let a = Mutex::new(());
        let b = Mutex::new(());
        let cross = |first: &Mutex<()>, second: &Mutex<()>| {
            let _first = first.lock();
            sleep(MILLISECOND);
            let _second = second.lock();
        };
        scope(|scope| {
            scope.spawn(|| cross(&a, &b));
            cross(&b, &a);
        });
    });
    let holder = format!("taken at {taken}\n    is held by a thread of the test, which waits");
    let awaited = format!("awaited at {wanted}");
    assert_says(&failure, &[&format!("a deadlock: at {wanted}"), "2 times", &holder, &awaited]);
}

#[test]
fn a_lock_that_is_taken_twice_fails_at_once() {
    let failure = run(1, true, || {
        let mutex = Mutex::new(());
        let _both = (mutex.lock(), mutex.lock());
    });
    assert_says(&failure, &["a deadlock", "which it holds itself"]);
}

#[test]
fn a_hang_tells_where_each_thread_waits() {
    let line = below(3);
    let failure = run(1, false, || {
        let (_sender, receiver) = channel::<()>();
        _ = receiver.recv();
    });
    assert_says(&failure, &["all threads wait", &format!("an empty channel at {line}")]);
    assert_says(&run(1, false, || sleep(3 * MINUTE)), &["not done after 120s", "sleeps at"]);
}

#[test]
fn a_thread_that_prints_without_end_is_ended_but_not_one_that_sleeps_in_between() {
    let line = below(3);
    let failure = run(1, false, || {
        loop {
            count_printed_line();
        }
    });
    assert_says(&failure, &[&format!("prints without end at {line}")]);

    let prints_much = || {
        for _ in 0..3 {
            (0..9000).for_each(|_| count_printed_line());
            sleep(MILLISECOND);
        }
    };
    assert_eq!(run(1, false, prints_much), "");
}

#[test]
fn a_lock_that_is_held_during_a_call_is_named_first() {
    let line = below(5);
    let failure = run(1, false, || {
        let state = Arc::new(Mutex::new(()));
        let caller = Arc::clone(&state);
        spawn(move || {
            let _held = caller.lock();
            Monitor::new(()).wait(Wait::new(FOR_REPLY), |()| None::<()>);
        });
        sleep(MILLISECOND);
        drop(state.lock());
    });
    let cause = format!("the lock taken at {line} is held during a call, and then: a deadlock");
    assert!(failure.starts_with(&cause), "{failure}");
}

#[test]
fn a_busy_loop_is_named() {
    let line = below(3);
    let failure = run(1, false, || {
        let is_done = Mutex::new(false);
        enter(&Process::new(2), || while !*is_done.lock() {});
    });
    assert_says(&failure, &["a busy loop", "S2", &line]);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn a_thread_that_sleeps_outside_the_runtime_is_named() {
    let line = below(2);
    let failure = run(1, false, || {
        sleep(MILLISECOND);
        std::thread::sleep(MINUTE);
    });
    assert_says(&failure, &[&format!("sleeps or waits outside the runtime, after {line}")]);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn a_thread_of_the_standard_library_is_named() {
    let line = below(3);
    let failure = run(1, false, || {
        let mutex = Mutex::new(());
        _ = std::thread::spawn(move || drop(mutex.lock())).join();
    });
    assert_says(&failure, &[&format!("a thread that the runtime does not know is at {line}")]);

    let failure = run(1, false, || {
        std::thread::spawn(|| sleep(MINUTE));
        panic!("no leader");
    });
    assert_says(&failure, &["no leader", "A thread was started with `std::thread`"]);
}

#[test]
fn a_crash_ends_the_threads_of_its_server_and_no_others() {
    for is_real_time in [false, true] {
        let failure = run(1, is_real_time, || {
            let processes = [Process::new(0), Process::new(1)];
            let [crashed, running] = processes.each_ref().map(|process| {
                let (sender, receiver) = sync_channel(0);
                enter(process, || spawn(move || while sender.send(()).is_ok() {}));
                receiver
            });
            crash(&processes[0]);
            assert!(crashed.count() <= 1);
            assert_eq!(running.take(3).count(), 3);
            assert_eq!(enter(&processes[0], || ()), None);
        });
        assert_eq!(failure, "");
    }
}

#[test]
fn each_lock_acquisition_through_one_helper_is_a_separate_stall_window() {
    struct Recorder(Arc<RawMutex<Vec<Window>>>);
    impl WindowHook for Recorder {
        fn pass(&self, _: usize, window: Window) {
            self.0.lock().push(window);
        }
    }

    let windows = Arc::new(RawMutex::new(Vec::new()));
    let recorder = Recorder(Arc::clone(&windows));
    let failure = run(1, false, move || {
        let process = Process::new(0);
        process.window_hook.get_or_init(|| Box::new(recorder));
        let state = Mutex::new(());
        let helper = || drop(state.lock());
        enter(&process, || {
            for _ in 0..5 {
                sleep(MILLISECOND);
                helper();
                helper();
                sleep(MILLISECOND);
                helper();
            }
        });
    });
    assert_eq!(failure, "");
    let windows = windows.lock();
    assert!(
        windows.iter().collect::<BTreeSet<_>>().len() == 3 && *windows == windows[..3].repeat(5)
    );
}
