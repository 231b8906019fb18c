//! Tests of how many change feed polls a node sends when several catch-ups overlap and the leader is slow to reply. A
//! catch-up waits until the node has the events of all acknowledged writes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;

use oarlock_front_end::listeners::change_feed::FeedBatch;
use oarlock_raft::{EntryId, Index};
use oarlock_rpc::{Completion, End, Method, codec};
use parking_lot::Mutex;

use super::*;
use crate::service::feed_poll::{FeedPoll, KV_FEED_POLL};
use crate::service::messages::KvReply;

/// A mock leader. It returns a higher read index for each request, and leaves change feed polls unanswered until the
/// test answers them.
#[derive(Default)]
struct SlowLeader {
    read_index: Mutex<Index>,
    catch_ups: Mutex<Vec<(Index, Completion)>>,
    other_questions: Mutex<Vec<Completion>>,
    is_transferring: AtomicBool,
}

impl End for SlowLeader {
    fn start(&self, method: Method, args: Vec<u8>, done: Completion) {
        if method == KV_FEED_POLL {
            return match FeedPoll::decode(&args).unwrap().through {
                Some(entry) => self.catch_ups.lock().push((entry.index, done)),
                None => self.other_questions.lock().push(done),
            };
        }
        *self.read_index.lock() += 1;
        let outcome = RequestOutcome::ReadIndex(EntryId::new(*self.read_index.lock(), 1));
        done.complete(codec::encode(&KvReply::Answers(outcome.into())).ok());
    }

    fn is_transferring(&self) -> bool {
        self.is_transferring.load(Ordering::SeqCst)
    }
}

impl SlowLeader {
    /// Removes the only unanswered catch-up poll, and returns the log index that it waits for and its completion.
    fn take_question(&self) -> (Index, Completion) {
        let mut open = std::mem::take(&mut *self.catch_ups.lock());
        assert_eq!(open.len(), 1, "each answer would be a copy of the same news");
        open.remove(0)
    }

    /// Answers the only unanswered catch-up poll, and returns the log index that it waited for.
    fn answer(&self) -> Index {
        let (through, done) = self.take_question();
        done.complete(encoded_batch(through));
        through
    }

    /// The number of unanswered polls of either kind.
    fn open_polls(&self) -> usize {
        self.catch_ups.lock().len() + self.other_questions.lock().len()
    }
}

fn encoded_batch(through: Index) -> Option<Vec<u8>> {
    let batch = FeedBatch {
        after: 0,
        through,
        events: Vec::new(),
        is_cut_short: false,
        changes_after: 0,
        settings_changes: 0,
    };
    batch.encode().ok()
}

fn start() -> (GroupClient, Arc<SlowLeader>) {
    let leader = Arc::new(SlowLeader::default());
    let end: Arc<dyn End> = Arc::clone(&leader) as _;
    let end_to = Box::new(move |_| Some(Arc::clone(&end)));
    let context = ClientContext::new(Duration::from_secs(2));
    context.hear_level(Level::HIGHEST);
    let client = GroupClient::start(1, &context, end_to).unwrap();
    client.hear(LeaderHint { leader: Some((1, PeerId(1))), ..LeaderHint::default() });
    (client, leader)
}

/// Begins `count` catch-ups. Each call of the returned function reports how many of them have succeeded and how many
/// have failed since its previous call.
fn catch_up(client: &GroupClient, count: usize) -> impl Fn() -> (usize, usize) + use<> {
    let (sender, results) = channel();
    for _ in 0..count {
        let sender = sender.clone();
        client.catch_up(Box::new(move |it| _ = sender.send(it.is_ok())));
    }
    move || {
        let (succeeded, failed): (Vec<_>, Vec<_>) = results.try_iter().partition(|it| *it);
        (succeeded.len(), failed.len())
    }
}

#[virtual_time::test]
fn catch_ups_that_arrive_during_a_poll_share_the_next_poll() {
    let (client, leader) = start();
    let ended = catch_up(&client, 50);
    assert_eq!(leader.answer(), 1);
    assert_eq!(ended(), (1, 0));
    assert_eq!(leader.answer(), 50);
    assert_eq!(ended(), (49, 0));
}

#[virtual_time::test]
fn a_lost_poll_does_not_fail_the_catch_ups_behind_it() {
    let (client, leader) = start();
    let ended = catch_up(&client, 3);
    leader.take_question().1.complete(None);
    assert_eq!(ended(), (0, 1));
    assert_eq!(leader.answer(), 3);
    assert_eq!(ended(), (2, 0));
}

/// Starts a client whose long poll is outstanding, while the transport reports a transfer.
fn start_receiving_long_reply() -> (GroupClient, Arc<SlowLeader>) {
    let (client, leader) = start();
    let _ended = catch_up(&client, 1);
    leader.answer();
    assert_eq!(leader.open_polls(), 1);
    leader.is_transferring.store(true, Ordering::SeqCst);
    (client, leader)
}

#[virtual_time::test]
fn a_long_message_crosses_the_link_once_while_clients_catch_up() {
    let (client, leader) = start_receiving_long_reply();
    let ended = catch_up(&client, 3);
    client.maintain(Instant::now() + Duration::from_secs(5));
    assert_eq!(leader.open_polls(), 1);

    // The next reply may be long too, so the catch-up poll is not accompanied by a long poll.
    let long_poll = leader.other_questions.lock().remove(0);
    long_poll.complete(encoded_batch(2));
    client.maintain(Instant::now());
    assert_eq!(leader.open_polls(), 1);

    assert_eq!(leader.answer(), 4);
    assert_eq!(ended(), (3, 0));
    assert_eq!(leader.other_questions.lock().len(), 1);
}

#[virtual_time::test]
fn a_long_message_crosses_the_link_once_when_the_leader_changes() {
    let (client, leader) = start_receiving_long_reply();
    let replicas = [PeerId(1), PeerId(2)].into();
    client.hear(LeaderHint { leader: Some((2, PeerId(2))), replicas, ..LeaderHint::default() });
    client.maintain(Instant::now());
    assert_eq!(leader.open_polls(), 1);
}

#[virtual_time::test]
fn a_long_message_crosses_the_link_once_although_the_reader_has_abandoned_its_poll() {
    let (client, leader) = start();
    let _ended = catch_up(&client, 1);
    leader.answer();

    // The reader abandons the poll after a timeout, as it does when it switches to the local replica.
    let later = Instant::now() + Duration::from_secs(5);
    client.maintain(later);
    assert_eq!(leader.open_polls(), 1);

    leader.is_transferring.store(true, Ordering::SeqCst);
    client.maintain(later);
    let ended = catch_up(&client, 1);
    assert_eq!(leader.open_polls(), 1, "another poll would fetch the same message again");

    // Once the reply has arrived, the abandoned poll no longer delays other polls.
    let abandoned_poll = leader.other_questions.lock().remove(0);
    abandoned_poll.complete(encoded_batch(1));
    leader.answer();
    assert_eq!(ended(), (1, 0));
    assert_eq!(leader.other_questions.lock().len(), 1);
}

#[virtual_time::test]
fn a_catch_up_stops_waiting_for_a_long_reply_when_its_transfer_stalls() {
    let (client, leader) = start_receiving_long_reply();
    let ended = catch_up(&client, 1);
    assert_eq!(leader.open_polls(), 1);

    leader.is_transferring.store(false, Ordering::SeqCst);
    client.maintain(Instant::now());
    leader.answer();
    assert_eq!(ended(), (1, 0));
}
