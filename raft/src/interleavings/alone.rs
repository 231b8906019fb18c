//! Interleaving tests with a cluster of one peer. They cover the callers' threads, the election
//! thread, the log writer and the applier.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use oarlock_rpc_core::promise;
use oarlock_sync::model::explore;
use oarlock_sync::thread;

use super::disk::{Disk, Platter};
use super::{Append, List, NEVER, Prompt, SCHEDULES, Told, options};
use crate::cluster::Peers;
use crate::{Change, PeerId, Replicated, SubmitError, TakeSnapshotError};

pub(super) type DiskOf = fn(&Platter) -> Disk;

/// Starts a peer and waits until it leads. Returns the peer, its state machine and its disk.
fn leader(disk: DiskOf) -> (Replicated<List>, List, Platter) {
    let (peer, list, platter) = peer(disk);
    let (_, leader) = peer.wait_for_leader((0, None), far_off());
    assert!(leader.is_some() || peer.raft().stopped().is_some(), "it elects itself");
    (peer, list, platter)
}

fn peer(disk: DiskOf) -> (Replicated<List>, List, Platter) {
    let list = List::default();
    let platter = Platter::default();
    let peer = Replicated::open(
        PeerId(1),
        Peers::new(),
        Box::new(disk(&platter)),
        list.clone(),
        options(),
    );
    (peer.expect("an empty disk opens"), list, platter)
}

/// A deadline that never comes.
pub(super) fn far_off() -> Instant {
    deadline_in(NEVER)
}

#[expect(clippy::disallowed_methods, reason = "a scene has a clock of its own")]
pub(super) fn deadline_in(timeout: Duration) -> Instant {
    oarlock_sync::now() + timeout
}

/// Two callers submit two commands each. All commands get their results in log order. Every thread
/// must be woken by a notification, and not by the expiry of a timeout.
pub(super) fn callers(disk: DiskOf) {
    let (peer, list, platter) = leader(disk);
    let prompt = Prompt::begin();
    let callers: Vec<_> = (0..2u64)
        .map(|caller| {
            let peer = peer.clone();
            let platter = platter.clone();
            thread::spawn(move || {
                for nth in 0..2 {
                    let before = peer.submit(&Append(caller * 10 + nth)).expect("it leads");
                    assert!(platter.held().last.index >= before as u64, "answered, not on disk");
                }
            })
        })
        .collect();
    let seen = peer.read(List::items).expect("it leads");
    for caller in callers {
        caller.join().expect("a caller");
    }

    prompt.end();
    assert!(list.items().starts_with(&seen), "{seen:?} is no beginning");
    let mut items: Vec<_> = list.items().iter().map(|(_, item)| *item).collect();
    items.sort_unstable();
    assert_eq!(items, [0, 1, 10, 11]);
    peer.kill();
    assert!(platter.held().closed, "killed, and its disk is in use");
}

/// One caller submits three commands in a single call, while another caller submits two. All
/// commands get their results. Every thread must be woken by a notification, and not by the expiry
/// of a timeout.
pub(super) fn together(disk: DiskOf) {
    let (peer, list, platter) = leader(disk);
    let prompt = Prompt::begin();
    let notified = Told::default();
    let caller = thread::spawn({
        let peer = peer.clone();
        move || [7, 8].map(|item| peer.submit(&Append(item)).expect("it leads"))
    });
    let (promise, all_told) = promise();
    let tells: Vec<_> = (0..3).map(|_| notified.expect()).collect();
    let rest = Mutex::new((tells, Some(promise)));
    peer.submit_all_with(&[Append(1), Append(2), Append(3)], move |nth, answer| {
        answer.expect("it leads");
        let mut rest = rest.lock().expect("no thread panics with it");
        assert_eq!(nth + rest.0.len(), 3, "answered in order");
        rest.0.pop().expect("one for each")();
        if nth == 2
            && let Some(promise) = rest.1.take()
        {
            promise.keep(());
        }
    });
    all_told.wait().expect("all are answered");
    let places = caller.join().expect("a caller");
    prompt.end();
    notified.check();
    assert!(places[0] < places[1]);
    let mut items: Vec<_> = list.items().iter().map(|(_, item)| *item).collect();
    let first = items.iter().position(|item| *item == 1).expect("it was applied");
    assert_eq!(items[first..first + 3], [1, 2, 3], "together");
    items.sort_unstable();
    assert_eq!(items, [1, 2, 3, 7, 8]);
    peer.kill();
    assert!(platter.held().closed, "killed, and its disk is in use");
}

/// The peer is killed, or its disk breaks, while commands and a read are in flight. Every caller is
/// answered exactly once.
pub(super) fn killed(disk: DiskOf) {
    let (peer, list, platter) = peer(disk);
    let notified = Told::default();
    let caller = thread::spawn({
        let peer = peer.clone();
        let notified = notified.clone();
        let list = list.clone();
        let platter = platter.clone();
        move || {
            peer.wait_for_leader((0, None), far_off());
            for item in 0..2 {
                let tell = notified.expect();
                let list = list.clone();
                let platter = platter.clone();
                peer.submit_with(&Append(item), move |answer| {
                    tell();
                    if let Ok(place) = answer {
                        assert_eq!(list.items()[place - 1].1, item);
                        assert!(platter.held().last >= list.items()[place - 1].0, "not on disk");
                    }
                });
            }
            let tell = notified.expect();
            peer.read_with(move |_| tell());
            let tell = notified.expect();
            peer.read_shortly_with(|list| Some(list.items()), List::items, move |_| tell());
        }
    });
    let waiter = thread::spawn({
        let peer = peer.clone();
        move || match peer.submit(&Append(7)) {
            Ok(_) | Err(SubmitError::Stopped { .. } | SubmitError::NotLeader { .. }) => {}
            Err(error) => panic!("{error}"),
        }
    });
    peer.wait_for_leader((0, None), far_off());
    peer.kill();
    assert!(platter.held().closed, "killed, and its disk is in use");
    caller.join().expect("a caller");
    waiter.join().expect("a caller");
    notified.check();
}

/// A caller reads the applied state while a command is applied and the peer is killed. The state
/// machine is dropped before `kill` returns.
pub(super) fn looked_at_and_killed() {
    let (peer, list, _) = leader(Disk::slow);
    let notified = Told::default();
    let looker = thread::spawn({
        let peer = peer.clone();
        let notified = notified.clone();
        move || {
            for _ in 0..2 {
                let tell = notified.expect();
                peer.read_shortly_with(
                    |list| Some(list.items()).filter(|items| !items.is_empty()),
                    List::items,
                    move |_| tell(),
                );
            }
        }
    });
    peer.submit_with(&Append(1), |_| {});
    peer.kill();
    assert_eq!(Arc::strong_count(&list.0), 1, "killed, and its state is there");
    looker.join().expect("a looker");
    notified.check();
}

/// A caller asks for a snapshot, which waits for the disk to finish another write. With
/// `with_kill`, the peer is killed meanwhile.
pub(super) fn snapshot(disk: DiskOf, with_kill: bool) {
    let (peer, _, platter) = leader(disk);
    peer.submit(&Append(1)).expect("it leads");
    let prompt = Prompt::begin();
    let waiter = thread::spawn({
        let peer = peer.clone();
        let platter = platter.clone();
        move || match peer.take_snapshot(NEVER) {
            Ok(index) => assert_eq!(platter.held().snapshot.index, index, "not on disk"),
            Err(TakeSnapshotError::Stopped(_)) if with_kill => {}
            Err(error) => panic!("{error}"),
        }
    });
    let writer = thread::spawn({
        let peer = peer.clone();
        move || peer.submit_with(&Append(2), |_| {})
    });
    if with_kill {
        peer.kill();
    }

    waiter.join().expect("a waiter");
    writer.join().expect("a writer");
    prompt.end();
    peer.kill();
}

/// Two threads kill the same peer. Each call returns only after the peer has closed its disk.
pub(super) fn killed_twice() {
    let (peer, _, platter) = peer(Disk::slow);
    let other = thread::spawn({
        let peer = peer.clone();
        let platter = platter.clone();
        move || {
            peer.kill();
            assert!(platter.held().closed, "killed, and its disk is in use");
        }
    });
    peer.kill();
    assert!(platter.held().closed, "killed, and its disk is in use");
    other.join().expect("the other");
}

/// The peer is killed during a membership change that cannot complete.
pub(super) fn change_and_kill() {
    let (peer, _, _) = leader(Disk::slow);
    let change = thread::spawn({
        let peer = peer.clone();
        move || {
            let change = Change::default().adding(PeerId(2), "nowhere");
            peer.change_membership(&change, NEVER).expect_err("no other peer is there");
        }
    });
    peer.kill();
    change.join().expect("the caller");
}

#[test]
fn callers_are_answered_by_notifications_alone() {
    explore(SCHEDULES, || callers(Disk::slow));
}

#[test]
fn commands_submitted_together_all_get_results() {
    explore(SCHEDULES, || together(Disk::slow));
}

#[test]
fn a_kill_completes_every_caller_exactly_once() {
    explore(SCHEDULES, || killed(Disk::slow));
}

#[test]
fn an_instant_persister_serves_callers_and_is_closed_by_a_kill_or_a_failure() {
    explore(SCHEDULES / 4, || callers(|platter| Disk::slow(platter).instant()));
    explore(SCHEDULES / 4, || snapshot(|platter| Disk::slow(platter).instant(), false));
    explore(SCHEDULES / 4, || killed(|platter| Disk::slow(platter).instant()));
    explore(SCHEDULES / 4, || killed(|platter| Disk::broken_at(platter, 3).instant()));
}

#[test]
fn a_disk_failure_completes_every_caller_exactly_once() {
    // Run the test three times, each time with a different write failing. The first write stores
    // the term and the vote, the second the no-op, and the third the first commands.
    for nth in 1..=3 {
        explore(SCHEDULES / 3, move || {
            killed(match nth {
                1 => |platter| Disk::broken_at(platter, 1),
                2 => |platter| Disk::broken_at(platter, 2),
                _ => |platter| Disk::broken_at(platter, 3),
            });
        });
    }
}

#[test]
fn the_state_machine_is_dropped_before_kill_returns() {
    explore(SCHEDULES, looked_at_and_killed);
}

#[test]
fn a_caller_that_waits_for_the_disk_sees_the_kill() {
    explore(SCHEDULES, || snapshot(Disk::slow, true));
}

#[test]
fn a_snapshot_is_durable_when_the_call_returns() {
    explore(SCHEDULES, || snapshot(Disk::slow, false));
}

#[test]
fn two_kills_both_wait_for_the_threads() {
    explore(SCHEDULES, killed_twice);
}

#[test]
fn a_caller_that_waits_for_a_membership_change_sees_the_kill() {
    explore(SCHEDULES, change_and_kill);
}
