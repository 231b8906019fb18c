//! Tests of what happens when a thread panics, fails or is dropped.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use super::*;

const SOON: Duration = Duration::from_secs(10);

struct LossRecorder(Sender<String>);

impl LossHandler for LossRecorder {
    fn on_loss(&self, lost: &LostThread) {
        self.0.send(lost.to_string()).unwrap();
    }
}

/// A handler of `supervisor`, and the losses that it hears of.
fn record_losses(supervisor: &ThreadSupervisor) -> (Arc<LossRecorder>, Receiver<String>) {
    let (sender, losses) = channel();
    let recorder = Arc::new(LossRecorder(sender));
    supervisor.stop_on_loss(&recorder);
    (recorder, losses)
}

fn panicking(builder: Builder) -> Thread {
    builder.spawn(|| panic!("on purpose")).unwrap()
}

#[test]
fn only_the_first_needed_thread_that_panics_is_reported() {
    let supervisor = ThreadSupervisor::default();
    let _entered = supervisor.enter();
    let (_recorder, losses) = record_losses(&supervisor);

    drop(panicking(Thread::optional("request")));
    drop(Thread::needed("done").spawn(|| ()).unwrap());
    assert_eq!(supervisor.lost(), None);

    drop(panicking(Thread::needed("first")));
    drop(panicking(Thread::needed("second")));
    assert_eq!(losses.try_iter().collect::<Vec<_>>(), ["thread first panicked: on purpose"]);
    assert_eq!(supervisor.lost().unwrap().name(), "first");

    let (_late_recorder, losses) = record_losses(&supervisor);
    assert_eq!(losses.try_recv().unwrap(), "thread first panicked: on purpose");
}

#[test]
fn the_other_loss_handlers_still_run_if_one_panics() {
    let supervisor = ThreadSupervisor::default();
    let _entered = supervisor.enter();
    let (_recorder_that_panics, unheard) = record_losses(&supervisor);
    drop(unheard);
    let (_recorder, losses) = record_losses(&supervisor);

    let panic = panicking(Thread::needed("first")).finish().unwrap();
    assert_eq!(losses.try_recv().unwrap(), "thread first panicked: on purpose");
    assert_eq!(panic.downcast_ref(), Some(&"on purpose"));
}

#[test]
fn a_child_thread_inherits_supervisor_and_group_and_its_error_is_reported_as_a_loss() {
    let [own, other] = [(); 2].map(|()| ThreadSupervisor::default());
    let _outer = other.enter();
    let entered = own.enter();
    let start = || drop(Thread::needed("inner").spawn_fallible(|| Err("no room")).unwrap());
    drop(log_scope::within(Some(3), || Thread::optional("outer").spawn(start).unwrap()));
    assert_eq!(own.lost().unwrap().to_string(), "thread inner of group 3 failed: no room");
    assert_eq!(other.lost(), None);

    drop(entered);
    drop(panicking(Thread::needed("later")));
    assert_eq!(other.lost().unwrap().name(), "later");
}

#[test]
fn a_panic_in_a_scope_is_reported_while_the_scope_still_waits() {
    let supervisor = ThreadSupervisor::default();
    let _entered = supervisor.enter();
    let (_recorder, losses) = record_losses(&supervisor);
    let (stop, stopped) = channel::<()>();

    let body = || {
        Thread::scope(|scope| {
            Thread::optional("inner").spawn_scoped(scope, move || stopped.recv()).unwrap();
            panic!("on purpose");
        });
    };
    let _thread = Thread::needed("outer").spawn(body).unwrap().stopped_by(move || drop(stop));
    assert_eq!(losses.recv_timeout(SOON).unwrap(), "thread outer panicked: on purpose");
}

#[test]
fn a_panic_is_handed_to_the_joiner_unless_the_owner_of_the_supervisor_reports_it() {
    assert!(panicking(Thread::needed("alone")).finish().is_some());

    let _entered = ThreadSupervisor::default().enter();
    assert!(panicking(Thread::needed("embedded")).finish().is_some());

    let _entered = ThreadSupervisor::reporting().enter();
    assert!(panicking(Thread::needed("reported")).finish().is_none());
    assert!(panicking(Thread::optional("request")).finish().is_some());
}

#[test]
fn a_thread_may_drop_its_own_handle() {
    let (hand_over, own_handle) = channel::<Thread>();
    let (has_dropped, is_dropped) = channel();
    let body = move || {
        drop(own_handle.recv().unwrap());
        has_dropped.send(()).unwrap();
    };
    hand_over.send(Thread::optional("itself").spawn(body).unwrap()).unwrap();
    is_dropped.recv_timeout(SOON).unwrap();
}
