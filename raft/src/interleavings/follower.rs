//! Interleaving tests with a follower. They cover requests that arrive on network threads, replies
//! that wait for the disk, and callers that wait for a leader.

use std::sync::Arc;
use std::time::Duration;

use oarlock_rpc_core::codec::Wire;
use oarlock_rpc_core::{Awaited, Completion, End, Method, codec, promise};
use oarlock_sync::model::{deadlines_come_early, explore};
use oarlock_sync::thread;

use super::alone::{DiskOf, deadline_in, far_off};
use super::disk::{Disk, Platter};
use super::{List, PROMPTLY, Prompt, SCHEDULES, Told, options};
use crate::cluster::Peers;
use crate::message::{
    APPEND_ENTRIES, AppendEntriesArgs, AppendEntriesReply, AppendOutcome, REQUEST_VOTE,
    RequestVoteArgs, RequestVoteReply,
};
use crate::peer_header::PeerHeader;
use crate::types::{Entry, EntryKind, Index};
use crate::{EntryId, PeerId, Replicated};

const TIMEOUT: Duration = Duration::from_secs(1);

/// A connection to no peer.
struct Nowhere;

impl End for Nowhere {
    fn start(&self, _method: Method, _args: Vec<u8>, done: Completion) {
        drop(done);
    }
}

fn follower(disk: DiskOf, platter: &Platter) -> Replicated<List> {
    let nowhere = |id| (PeerId(id), Arc::new(Nowhere) as Arc<dyn End>);
    let peers = Peers::from([nowhere(2), nowhere(3)]);
    Replicated::open(PeerId(1), peers, Box::new(disk(platter)), List::default(), options())
        .expect("an empty disk opens")
}

/// Sends an `AppendEntries` with the entries `from..=to` of term 1. Checks that the term and the
/// acknowledged entries are on disk when the reply arrives.
fn append(
    peer: &Replicated<List>,
    from: Index,
    to: Index,
    platter: &Platter,
    notified: &Told,
    must_answer: bool,
) -> Awaited<()> {
    let entries = (from..=to).map(|index| Entry {
        id: EntryId::new(index, 1),
        tag: EntryKind::NoOp.tag(),
        data: Arc::<[u8]>::from([]).into(),
    });
    let prev_log = EntryId::new(from - 1, u64::from(from > 1));
    let args = AppendEntriesArgs {
        term: 1,
        leader_id: PeerId(2),
        prev_log,
        leader_commit: from - 1,
        entries: entries.collect(),
    };
    let peer = peer.clone();
    let platter = platter.clone();
    let tell = notified.expect();
    let service = peer.service();
    let (answered, answer) = promise();
    let done = Completion::new(move |reply| {
        // `status` would deadlock if this thread held the peer's lock.
        peer.status();
        tell();
        let _answered = answered;
        assert!(reply.is_some() || !must_answer, "not answered");
        let Some(reply) = reply.map(decode::<AppendEntriesReply>) else { return };
        let held = platter.held();
        assert_eq!(held.hard_state.current_term, 1, "the term is not on disk");
        if let AppendOutcome::Matched { index } = reply.outcome {
            assert!(held.last.index >= index, "{index} is not on disk");
        }
    });
    let bytes = message(&args);
    service.handle(APPEND_ENTRIES.name, &bytes, done).expect("a known method");
    answer
}

fn message(args: &impl Wire) -> Vec<u8> {
    let mut bytes = codec::encode(args).expect("it is short");
    PeerHeader::default().append_to(&mut bytes);
    bytes
}

fn decode<T: Wire>(bytes: Vec<u8>) -> T {
    let (reply, _) = PeerHeader::split(&bytes).expect("a reply with a card");
    codec::decode(reply).expect("a reply")
}

/// Sends a `RequestVote`. Checks that a granted vote is on disk when the reply arrives.
fn ask_for_vote(
    peer: &Replicated<List>,
    platter: &Platter,
    notified: &Told,
    must_answer: bool,
) -> Awaited<()> {
    let term = 1;
    let candidate_id = PeerId(2);
    let args = RequestVoteArgs {
        pre_vote: false,
        is_transfer: false,
        term,
        candidate_id,
        last_log: EntryId::default(),
    };
    let peer = peer.clone();
    let platter = platter.clone();
    let tell = notified.expect();
    let service = peer.service();
    let (answered, answer) = promise();
    let done = Completion::new(move |reply| {
        // `status` would deadlock if this thread held the peer's lock.
        peer.status();
        tell();
        let _answered = answered;
        assert!(reply.is_some() || !must_answer, "not answered");
        let Some(reply) = reply.map(decode::<RequestVoteReply>) else { return };
        if reply.vote_granted {
            assert_eq!(platter.held().hard_state.voted_for, Some(2), "the vote is not on disk");
        }
    });
    let bytes = message(&args);
    service.handle(REQUEST_VOTE.name, &bytes, done).expect("a known method");
    answer
}

/// Three network threads deliver requests. Unless the peer is killed, it answers all of them
/// without waiting for a timeout.
pub(super) fn requests(disk: DiskOf, with_kill: bool) {
    let platter = Platter::default();
    let notified = Told::default();
    let peer = follower(disk, &platter);
    let prompt = Prompt::begin();
    let mut network = Vec::new();
    for nth in 0..3u64 {
        let peer = peer.clone();
        let platter = platter.clone();
        let notified = notified.clone();
        network.push(thread::spawn(move || match nth {
            0 => vec![ask_for_vote(&peer, &platter, &notified, !with_kill)],
            1 => vec![
                append(&peer, 1, 2, &platter, &notified, !with_kill),
                append(&peer, 3, 3, &platter, &notified, !with_kill),
            ],
            // A duplicate of the first `AppendEntries`, which may arrive before or after the
            // original.
            _ => vec![append(&peer, 1, 2, &platter, &notified, !with_kill)],
        }));
    }

    if with_kill {
        peer.kill();
    }

    for thread in network {
        for answer in thread.join().expect("a network thread") {
            answer.wait();
        }
    }

    if !with_kill {
        assert_eq!(platter.held().last.index, 3);
        prompt.end();
        peer.kill();
    }
    notified.check();
}

/// A caller waits for a leader. Either a leader sends entries, or the peer is killed.
pub(super) fn leader_awaited(with_leader: bool) {
    let platter = Platter::default();
    let notified = Told::default();
    let peer = follower(Disk::slow, &platter);
    let prompt = Prompt::begin();
    let waiter = thread::spawn({
        let peer = peer.clone();
        // The peer forgets a silent leader after a timeout, so this wait needs a deadline.
        let deadline = deadline_in(TIMEOUT);
        move || peer.wait_for_leader((0, None), deadline)
    });
    if with_leader {
        let answer = append(&peer, 1, 1, &platter, &notified, false);
        answer.wait();
        let known = waiter.join().expect("the caller that waits");
        assert!(known == (1, Some(PeerId(2))) || deadlines_come_early());
        prompt.end();
        peer.kill();
    } else {
        peer.kill();
        waiter.join().expect("the caller that waits");
        prompt.end();
    }
    notified.check();
}

/// Entries arrive in several messages. A follower's applier pauses after each batch, and no thread
/// wakes it during the pause. It must still apply all committed entries in the end.
pub(super) fn applier_rests() {
    let platter = Platter::default();
    let notified = Told::default();
    let peer = follower(Disk::slow, &platter);

    // Each message commits the entries of the messages before it.
    for (from, to) in [(1, 2), (3, 4), (5, 5), (6, 6)] {
        append(&peer, from, to, &platter, &notified, true).wait();
    }

    // No other leader appears, so this call only serves as a sleep. It lasts longer than any pause
    // of the applier.
    peer.wait_for_leader((1, Some(PeerId(2))), deadline_in(PROMPTLY));
    let applied = peer.raft().status().last_applied;
    assert!(applied == 5 || deadlines_come_early(), "applied {applied}");
    peer.kill();
    notified.check();
}

/// A read waits for an entry that has not arrived yet, and that no message reports as committed.
/// With `with_kill`, the peer is killed meanwhile.
pub(super) fn reader_waits(with_kill: bool) {
    let platter = Platter::default();
    let notified = Told::default();
    let peer = follower(Disk::slow, &platter);
    let prompt = Prompt::begin();
    let reader = thread::spawn({
        let peer = peer.clone();
        move || peer.read_from_until(EntryId::new(3, 1), |_| (), far_off())
    });
    for (from, to) in [(1, 2), (3, 3)] {
        append(&peer, from, to, &platter, &notified, true).wait();
        if with_kill {
            peer.kill();
            break;
        }
    }

    let found = reader.join().expect("the reader");
    assert_eq!(found.is_err(), with_kill);
    prompt.end();
    peer.kill();
    notified.check();
}

#[test]
fn a_read_at_a_follower_is_woken() {
    explore(SCHEDULES, || reader_waits(false));
    explore(SCHEDULES, || reader_waits(true));
}

#[test]
fn a_paused_applier_wakes_by_itself() {
    explore(SCHEDULES, applier_rests);
}

#[test]
fn replies_wait_only_for_the_disk() {
    explore(SCHEDULES, || requests(Disk::slow, false));
}

#[test]
fn a_kill_drops_replies_that_wait_for_the_disk() {
    explore(SCHEDULES, || requests(Disk::slow, true));
}

#[test]
fn a_caller_that_waits_for_a_leader_is_woken() {
    explore(SCHEDULES, || leader_awaited(true));
    explore(SCHEDULES, || leader_awaited(false));
}
