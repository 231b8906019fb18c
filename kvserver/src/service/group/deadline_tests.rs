//! Tests of when a request's deadline clock stops. They use a leader that answers only workload probes, and never the
//! request itself.

use std::assert_matches;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};

use oarlock_keyspace::Answers;
use oarlock_rpc::{Completion, End, Method, codec};
use parking_lot::Mutex;

use super::*;
use crate::service::workload::{KV_WORKLOAD, Workload};

const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
struct SlowLeader {
    is_transferring: AtomicBool,
    cannot_serve: AtomicBool,
    open_calls: Mutex<Vec<Completion>>,
}

impl End for SlowLeader {
    fn start(&self, method: Method, _: Vec<u8>, done: Completion) {
        if method == KV_WORKLOAD {
            let cannot_serve = self.cannot_serve.load(Ordering::SeqCst);
            let workload = if cannot_serve { Workload::NoService } else { Workload::Usual };
            done.complete(codec::encode(&workload).ok());
        } else {
            self.open_calls.lock().push(done);
        }
    }

    fn is_transferring(&self) -> bool {
        self.is_transferring.load(Ordering::SeqCst)
    }
}

fn start(is_transferring: bool) -> (GroupClient, Arc<SlowLeader>) {
    let leader =
        Arc::new(SlowLeader { is_transferring: is_transferring.into(), ..SlowLeader::default() });
    let end: Arc<dyn End> = Arc::clone(&leader) as _;
    let end_to = Box::new(move |_| Some(Arc::clone(&end)));
    let context = ClientContext::new(TIMEOUT);
    context.hear_level(crate::Level::HIGHEST);
    let client = GroupClient::start(1, &context, end_to).unwrap();
    client.hear(LeaderHint { leader: Some((1, PeerId(1))), ..LeaderHint::default() });
    (client, leader)
}

fn write(client: &GroupClient, is_slow_command: bool) -> Receiver<Result<Answers, ExecuteError>> {
    let mut batch = Batch::default();
    batch.push(1, false);
    batch.takes_slow_slot = is_slow_command;
    let (sender, result) = channel();
    let ops = vec![Op::GetDel { key: "k".into() }];
    client.execute(ops, Some(batch), Box::new(move |it| _ = sender.send(it)));
    result
}

#[virtual_time::test]
fn the_deadline_clock_stops_only_while_bytes_are_transferred() {
    let (client, leader) = start(true);
    let result = write(&client, false);
    assert!(result.recv_timeout(TIMEOUT * 5).is_err());

    leader.is_transferring.store(false, Ordering::SeqCst);
    let ended = result.recv_timeout(TIMEOUT * 2);
    assert_matches!(ended, Ok(Err(ExecuteError::UnknownResult { .. })));
}

#[virtual_time::test]
fn the_deadline_clock_stops_while_a_slow_command_or_its_reply_may_be_decoded() {
    let (client, _leader) = start(false);
    assert!(write(&client, true).recv_timeout(TIMEOUT * 5).is_err());
}

#[virtual_time::test]
fn a_node_tells_a_gateway_of_a_transfer_between_itself_and_the_leader() {
    for (is_transferring, expected) in [(false, Workload::Usual), (true, Workload::Working)] {
        let (client, _leader) = start(is_transferring);
        let (sender, reply) = channel();
        client.tell_workload(false, false, Completion::new(move |it| _ = sender.send(it)));
        assert_eq!(reply.recv().unwrap(), codec::encode(&expected).ok());
    }
}

#[virtual_time::test]
fn the_deadline_clock_of_a_throttled_gateway_stops_only_while_the_leader_can_serve() {
    for (cannot_serve, expected) in [(false, Workload::Working), (true, Workload::NoService)] {
        let (client, leader) = start(false);
        leader.cannot_serve.store(cannot_serve, Ordering::SeqCst);
        let (sender, reply) = channel();
        client.tell_workload(false, true, Completion::new(move |it| _ = sender.send(it)));
        assert_eq!(reply.recv().unwrap(), codec::encode(&expected).ok());
    }
}

/// A node holds a gateway's change of settings until all groups have it, so a slow command in any group delays the reply.
#[virtual_time::test]
fn a_node_tells_a_gateway_that_it_waits_for_a_slow_command_of_another_group() {
    for (cannot_serve, expected) in [(false, Workload::Working), (true, Workload::NoService)] {
        let (client, leader) = start(false);
        leader.cannot_serve.store(cannot_serve, Ordering::SeqCst);
        client.context.long_work.note_working_leader();
        let (sender, reply) = channel();
        client.tell_workload(false, false, Completion::new(move |it| _ = sender.send(it)));
        assert_eq!(reply.recv().unwrap(), codec::encode(&expected).ok());
    }
}
