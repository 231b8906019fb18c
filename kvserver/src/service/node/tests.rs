//! Reads at followers, and the slow-command slot at the leader, on whole nodes and the simulated network.

use std::sync::mpsc;
use std::time::Duration;

use oarlock_keyspace::{Answers, Batch, Level, Op};
use oarlock_rpc::{Completion, codec};

use crate::server::tests::{Cluster, append, get, steady, text};
use crate::service::messages::{KV_REQUEST, KvCall, KvReply, Request};
use crate::service::request::{Action, RequestOutcome, ServiceRequest};
use crate::{ClientId, KvServer};

const LONG: Duration = Duration::from_secs(10);

fn steady_cluster() -> Cluster {
    let cluster = Cluster::new(3, steady());
    cluster.servers[cluster.leader()].client().execute(append("k", "v")).unwrap();
    cluster
}

#[virtual_time::test]
fn a_clerk_that_asks_a_follower_gets_the_leaders_answer() {
    let cluster = steady_cluster();
    let end = cluster.end("clerk", cluster.a_follower());
    let (sender, replies) = mpsc::channel();
    let done = Completion::new(move |reply: Option<Vec<u8>>| sender.send(reply).unwrap());
    end.start(KV_REQUEST, codec::encode(&KvCall::reading(get("k"))).unwrap(), done);

    let bytes = replies.recv_timeout(LONG).unwrap().expect("a reply");
    let reply: KvReply = codec::decode(&bytes).unwrap();
    let KvReply::Answers(answers) = reply else { panic!("{reply:?}") };
    assert_eq!(text(&answers[0]), "v");
}

#[virtual_time::test]
fn read_at_any_node_sees_each_write_that_any_node_has_answered() {
    let cluster = steady_cluster();
    let clients: Vec<_> = cluster.servers.iter().map(KvServer::client).collect();
    let mut expected = "v".to_owned();
    for n in 0..100 {
        let piece = format!(".{n}");
        clients[n % 3].execute(append("k", &piece)).unwrap();
        expected += &piece;
        for client in &clients {
            assert_eq!(text(&client.execute(get("k")).unwrap()[0]), expected);
        }
    }
}

/// A node of release 0.5.0 sends such a call while its replica has applied no entry.
#[virtual_time::test]
fn a_call_whose_metadata_was_omitted_is_not_executed_and_gets_the_level() {
    let cluster = steady_cluster();
    let leader = &cluster.servers[cluster.leader()];
    let request =
        Request { client: ClientId::random(0), seq: 1, acked_below: 1, ops: append("k", "w") };
    let assumes_level_one = Some((0_u64, 0_u64, 1_u64));
    let call = codec::encode_as::<KvCall>(&(assumes_level_one, request)).unwrap();
    let end = cluster.end("lagging node", cluster.leader());

    let reply: KvReply = codec::decode(&end.call(KV_REQUEST, call).wait().unwrap()).unwrap();
    assert_eq!(reply, KvReply::Answers(RequestOutcome::LevelIsHigher(Level::HIGHEST).into()));
    assert_eq!(text(&leader.client().execute(get("k")).unwrap()[0]), "v");
}

#[virtual_time::test]
fn an_ordinary_request_overtakes_requests_that_wait_for_the_slow_command_slot() {
    let cluster = steady_cluster();
    let leader = &cluster.servers[cluster.leader()];

    // The applier stands still until all requests have arrived, as it does during a long script.
    let (release, released) = mpsc::channel::<()>();
    leader.replicated().read_with(move |_| _ = released.recv());

    let (sender, executed) = mpsc::channel();
    for (name, takes_slow_slot) in [('a', true), ('b', true), ('c', true), ('p', false)] {
        let mut batch = Batch::default();
        batch.takes_slow_slot = takes_slow_slot;
        batch.push(1, false);
        let sender = sender.clone();
        let done = move |result: Result<_, _>| sender.send((name, result.is_ok())).unwrap();
        leader
            .client()
            .submit(ServiceRequest::new(Action::Execute(vec![Op::Index]), Some(batch)), done);
    }
    drop(release);

    let order: Vec<_> = (0..4).map(|_| executed.recv_timeout(LONG).unwrap()).collect();
    assert_eq!(order, [('a', true), ('p', true), ('b', true), ('c', true)]);
}

/// `KEYS` with a pattern that exceeds the step budget of a fast attempt, but takes little time.
fn long_ops() -> Vec<Op> {
    vec![Op::Keys { pattern: vec![b'x'; 1000].into() }; 110]
}

#[virtual_time::test]
fn slow_requests_without_a_batch_use_the_slow_command_slot_and_take_effect_once() {
    let cluster = steady_cluster();
    let leader = &cluster.servers[cluster.leader()];

    let (release, released) = mpsc::channel::<()>();
    leader.replicated().read_with(move |_| _ = released.recv());

    let (sender, executed) = mpsc::channel();
    for (name, is_long) in [("a", true), ("b", true), ("p", false)] {
        let keys = if is_long { long_ops() } else { long_ops()[..1].to_vec() };
        let sender = sender.clone();
        let done = move |result: Result<Answers, _>| sender.send(result.unwrap().len()).unwrap();
        leader.client().execute_with([append("k", name), keys].concat(), done);
    }
    drop(release);

    let lengths: Vec<_> = (0..3).map(|_| executed.recv_timeout(LONG).unwrap()).collect();
    assert_eq!(lengths, [2, 111, 111]);
    let read = leader.client().execute([get("k"), long_ops()].concat()).unwrap();
    assert_eq!(text(&read[0]), "vpab");
}
