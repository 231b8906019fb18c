//! Reads at followers, and the slow-command slot at the leader, on whole nodes and the simulated network.

use std::sync::mpsc;
use std::time::Duration;

use oarlock_keyspace::users::User;
use oarlock_keyspace::{Answer, Answers, Batch, Callers, Level, LoginCheck, Op, OpError, Protocol};
use oarlock_rpc::{Completion, Service as _, codec};

use crate::KvServer;
use crate::server::tests::{Cluster, append, disturbed_client, get, steady, text};
use crate::service::messages::{KV_REQUEST, KvCall, KvReply, Request};
use crate::service::request::{Action, RequestOutcome, Scheduling, ServiceRequest};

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

/// Only servers of earlier releases send this reply, and only for reads.
#[virtual_time::test]
fn write_answered_with_read_there_is_sent_again() {
    let cluster = steady_cluster();
    let client = disturbed_client(&cluster, |_, _, _, done| {
        done.complete(Some(codec::encode(&KvReply::ReadThere).unwrap()));
    });
    assert_eq!(client.execute(append("k", "w")).unwrap()[0], Answer::Integer(2));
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

/// Returns a cluster with changed settings, whose leader has committed the raise to level 3 but has not applied it. The
/// leader's applier is blocked before that entry, as it would be during the replay of a long log. Dropping the returned
/// `Sender` unblocks it.
fn cluster_before_its_raise() -> (Cluster, mpsc::Sender<()>) {
    let cluster = Cluster::start_holding(Some(Level::TWO), 3, steady());
    let leader = &cluster.servers[cluster.leader()];
    leader.client().execute(append("k", "v")).unwrap();
    let words = ["config", "set", "maxmemory", "1gb"].map(Into::into).into();
    let set = Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words };
    leader.client().execute(vec![set]).unwrap();

    let (release, released) = mpsc::channel::<()>();
    let (stopping, stopped) = mpsc::channel();
    let replicated = leader.replicated();
    replicated.read_with(move |_| {
        stopping.send(()).unwrap();
        _ = released.recv();
    });
    stopped.recv_timeout(LONG).unwrap();
    replicated.submit_with(&Request::raise_level(Level::THREE), drop);
    while replicated.status().commit_index < replicated.status().last_index {
        std::thread::yield_now();
    }
    (cluster, release)
}

fn request_by_deleted_user(ops: Vec<Op>) -> ServiceRequest {
    let deleted = User::with_all_rights("app").as_caller(0, LoginCheck::None);
    ServiceRequest::new(Action::Execute(ops), None).on_behalf_of(Some(Callers::of(1, deleted)))
}

#[virtual_time::test]
fn a_leader_with_an_unapplied_level_raise_keeps_the_caller_metadata_of_a_write() {
    let (cluster, release) = cluster_before_its_raise();
    let (sender, outcome) = mpsc::channel();
    let client = cluster.servers[cluster.leader()].client();
    client.submit(request_by_deleted_user(append("k", "w")), move |it| _ = sender.send(it));
    drop(release);

    let denied = RequestOutcome::Answered(vec![Answer::Error(OpError::LoginIsGone)].into());
    assert_eq!(outcome.recv_timeout(LONG).unwrap().unwrap(), denied);
}

#[virtual_time::test]
fn a_leader_with_an_unapplied_level_raise_serves_no_call_whose_metadata_was_removed() {
    let (cluster, release) = cluster_before_its_raise();
    let call = request_by_deleted_user(get("k")).encode_forwarded(Level::TWO).unwrap();
    let (sender, replies) = mpsc::channel();
    let reply = Completion::new(move |reply: Option<Vec<u8>>| sender.send(reply).unwrap());
    cluster.servers[cluster.leader()].services().handle(KV_REQUEST.name, &call, reply).unwrap();
    drop(release);

    let reply: KvReply = codec::decode(&replies.recv_timeout(LONG).unwrap().unwrap()).unwrap();
    assert_eq!(reply.higher_level(), Some(Level::THREE), "{reply:?}");
}

#[virtual_time::test]
fn an_ordinary_request_overtakes_requests_that_wait_for_the_slow_command_slot() {
    let cluster = steady_cluster();
    let leader = &cluster.servers[cluster.leader()];
    leader.replicated().submit(&Request::raise_level(Level::HIGHEST)).unwrap().unwrap();

    // The applier stands still until all requests have arrived, as it does during a long script.
    let (release, released) = mpsc::channel::<()>();
    leader.replicated().read_with(move |_| _ = released.recv());

    let (sender, executed) = mpsc::channel();
    for (name, takes_turn) in [('a', true), ('b', true), ('c', true), ('p', false)] {
        let mut batch = Batch::default();
        batch.takes_turn = takes_turn;
        batch.push(1, false);
        let sender = sender.clone();
        let done = move |result: Result<_, _>| sender.send((name, result.is_ok())).unwrap();
        leader.client().execute_shared(vec![Op::Index], batch, done);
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
    leader.replicated().submit(&Request::raise_level(Level::HIGHEST)).unwrap().unwrap();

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

#[virtual_time::test]
fn scripts_use_the_slow_command_slot_at_a_level_without_fast_attempts() {
    let words = vec!["EVAL".into(), "return 1".into(), "0".into()];
    let script = Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words };
    let scheduling = |ops| {
        let request = ServiceRequest::new(Action::Execute(ops), None);
        [Level::ONE, Level::TWO].map(|level| request.scheduling(level))
    };
    assert_eq!(scheduling(vec![script]), [Scheduling::Slot, Scheduling::FastAttempt]);
    assert_eq!(scheduling(get("k")), [Scheduling::AtOnce; 2]);
    assert_eq!(scheduling(Action::AskReadIndex.into_ops()), [Scheduling::AtOnce; 2]);
}
