//! Tests the router of a running node with two groups. The router thread normally starts every round of calls except a
//! request's first. The test takes the place of that thread, so it can observe those rounds.

use std::assert_matches;
use std::sync::atomic::{AtomicBool, Ordering};

use crossbeam_channel::{bounded, unbounded};
use oarlock_kvserver::resp::Done;
use oarlock_kvserver::resp::Protocol;
use oarlock_kvserver::sharding::{Action, ClientContext, GroupClient, LeaderHint, ReplicaHealth};
use oarlock_kvserver::{
    Answer, Batch, ClientId, KV_REQUEST, KvCall, KvReply, Level, Request, key_slot,
};
use oarlock_raft::{Cluster, Connect, PeerId};
use oarlock_rpc::{Completion, End, Method, Service, codec};

use super::clerk_service::ClerkService;
use super::*;
use crate::config::FIRST;
use crate::node::group_clients::Client;
use crate::node::links::Links;
use crate::node::tests::single_node::{SingleNode, WAIT_TIMEOUT};
use crate::node::view::SharedView;

const SECOND: GroupId = GroupId(2);
const OF_FIRST: &str = "b";
const OF_SECOND: &str = "a";

const SCRIPT: &str = "return 1";
const HASH: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";

struct TestRouter {
    router: Router,
    next_rounds: Receiver<NextRound>,
    single: SingleNode,
}

impl TestRouter {
    fn new() -> Self {
        Self::with(|single| Arc::clone(&single.groups().clients))
    }

    fn with(clients_of: impl FnOnce(&SingleNode) -> Arc<GroupClients>) -> Self {
        let single = SingleNode::with_two_groups();
        let view = single.groups().view.get();
        let owners = [OF_FIRST, OF_SECOND].map(|key| view.likely_owner(key_slot(key.as_bytes())));
        assert_eq!(owners, [FIRST, SECOND]);
        Self::from_parts(clients_of(&single), single)
    }

    fn from_parts(clients: Arc<GroupClients>, single: SingleNode) -> Self {
        let (sender, next_rounds) = unbounded();
        let router = Router { clients, next_rounds: sender, scripts: Arc::default() };
        Self { router, next_rounds, single }
    }

    /// Begins a request with `send`, and runs its rounds. Returns its answers and the number of rounds.
    fn run(&self, send: impl FnOnce(Done)) -> (Vec<Answer>, usize) {
        let (sender, result) = bounded(1);
        send(Box::new(move |result| sender.send(result).unwrap()));

        let mut rounds = 1;
        loop {
            select! {
                recv(result) -> result => return (result.unwrap().unwrap().to_vec(), rounds),
                recv(self.next_rounds) -> round => self.router.start_round(round.unwrap().request),
                default(WAIT_TIMEOUT) => panic!("the request has no result after {rounds} rounds"),
            }
            rounds += 1;
        }
    }

    fn command(&self, words: &[&str]) -> (Vec<Answer>, usize) {
        self.run(|done| self.router.execute_transactions(vec![command(words)], Vec::new(), done))
    }

    fn keys_in(&self, group: GroupId) -> u64 {
        self.single.node.member_of(group).unwrap().status().keys
    }
}

fn command(words: &[&str]) -> Op {
    let words = words.iter().map(|word| (*word).into()).collect();
    Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words }
}

fn increment(key: &str) -> Op {
    Op::IncrBy { key: key.into(), by: 1 }
}

fn reply_of(service: &dyn Service, call: &KvCall) -> Answers {
    let (sender, reply) = bounded(1);
    let slot = Completion::new(move |reply: Option<Vec<u8>>| sender.send(reply).unwrap());
    service.handle(KV_REQUEST.name, &codec::encode(call).unwrap(), slot).unwrap();

    match codec::decode(&reply.recv_timeout(WAIT_TIMEOUT).unwrap().expect("a reply")).unwrap() {
        KvReply::Answers(answers) => answers,
        other => panic!("{call:?} was answered with {other:?}"),
    }
}

#[virtual_time::test]
fn a_request_that_the_first_group_hands_back_is_routed_and_takes_effect_once() {
    let test = TestRouter::new();
    let mut batch = Batch::default();
    batch.push(2, false);

    // Send the request straight to group 1, as a node does that has not yet learned of the second group.
    let (sender, was_handed_back) = bounded(1);
    let (answers, _) = test.run(|done| {
        let route = test.router.route_if_handed_back(Vec::new(), OnResult::Whole(done));
        let action = Action::Execute(vec![increment(OF_FIRST), increment(OF_SECOND)]);
        test.router.clients.first.submit(
            ServiceRequest::new(action, Some(batch)),
            move |outcome| {
                sender.send(matches!(outcome, Ok(RequestOutcome::HandedBack(_)))).unwrap();
                route(outcome);
            },
        );
    });

    assert!(was_handed_back.recv().unwrap());
    assert_eq!(answers, [Answer::Integer(1), Answer::Integer(1)]);
    assert_eq!([FIRST, SECOND].map(|group| test.keys_in(group)), [1, 1]);
}

/// The way to a node's services for its peers.
struct Way(oarlock_rpc::Router);

impl End for Way {
    fn start(&self, method: Method, args: Vec<u8>, done: Completion) {
        self.0.handle(method.name, &args, done).unwrap();
    }
}

/// Clients that share nothing with the node but a copy of its placement.
fn clients_without_replica(single: &SingleNode) -> Arc<GroupClients> {
    clients_through(Arc::new(Way(single.node.to_peers())), single)
}

fn clients_through(way: Arc<dyn End>, single: &SingleNode) -> Arc<GroupClients> {
    let links = Links::new(Cluster::of(PeerId(9), [(PeerId(1), way)].into()).connect);
    let to_first = links.connect(PeerId(1), "").unwrap();
    let replica = single.groups().member(SECOND).unwrap().id;
    let to_second = links.end_to(SECOND, replica).unwrap();

    let context = ClientContext::new(WAIT_TIMEOUT);
    context.hear_level(Level::HIGHEST);
    let start = |group: GroupId, replica, end: Arc<dyn End>| {
        let end_to = Box::new(move |_| Some(Arc::clone(&end)));
        let client = GroupClient::start(group.0, &context, end_to).unwrap();
        let mut hint = LeaderHint::default();
        hint.replicas = vec![replica];
        client.hear(hint);
        Arc::new(client)
    };
    let view = SharedView::unwatched();
    view.update(|view| view.controller = Arc::clone(&single.groups().view.get().controller));
    let clients = GroupClients::new(view, start(FIRST, PeerId(1), to_first));
    add_client(&clients, SECOND, start(SECOND, replica, to_second));
    clients
}

fn add_client(clients: &GroupClients, group: GroupId, calls: Arc<GroupClient>) {
    let client =
        Client { group, calls, first_generation: 0, replica_health: ReplicaHealth::Doubtful };
    clients.others.write().insert(group, client);
}

#[virtual_time::test]
fn a_router_without_any_replica_reaches_all_groups() {
    let test = TestRouter::with(clients_without_replica);
    let ops = vec![increment(OF_FIRST), increment(OF_SECOND), increment(OF_SECOND), Op::DbSize];
    let (answers, _) = test.run(|done| test.router.execute_transactions(ops, Vec::new(), done));

    assert_eq!(answers, [1, 1, 2, 2].map(Answer::Integer));
    assert_eq!([FIRST, SECOND].map(|group| test.keys_in(group)), [1, 1]);
}

#[virtual_time::test]
fn a_clerks_call_that_the_first_group_rejects_takes_effect_once_however_often_it_is_sent() {
    let test = TestRouter::new();
    let first = test.single.node.first().service();
    let clerks = ClerkService { first: Arc::clone(&first), router: test.router.clone() };
    let call = |seq| {
        let client = ClientId { born: 0, nonce: 7 };
        let request = Request { client, seq, acked_below: seq, ops: vec![increment(OF_SECOND)] };
        KvCall { forwarded: None, request }
    };

    let rejection = RequestOutcome::from_answers(reply_of(&*first, &call(1)));
    assert_matches!(rejection, RequestOutcome::NotRouted { index: 1.. });
    for (seq, count) in [(1, 1), (1, 1), (2, 2), (2, 2)] {
        assert_eq!(*reply_of(&clerks, &call(seq)), [Answer::Integer(count)]);
    }
}

#[virtual_time::test]
fn a_script_is_brought_to_another_group_in_a_round_of_its_own_and_only_once() {
    let one = || vec![Answer::Reply(":1\r\n".into())];

    let test = TestRouter::new();
    assert_eq!(test.command(&["EVAL", SCRIPT, "1", OF_FIRST]), (one(), 1));
    assert_eq!(test.command(&["EVALSHA", HASH, "1", OF_SECOND]), (one(), 2));
    assert_eq!(test.command(&["EVALSHA", HASH, "1", OF_SECOND]), (one(), 1));

    // The router learns from the error that the group has lost the script. It then searches once more.
    test.command(&["SCRIPT", "FLUSH"]);
    for expected_rounds in [1, 2] {
        let (answers, rounds) = test.command(&["EVALSHA", HASH, "1", OF_SECOND]);
        assert_matches!(&answers[..], [Answer::Reply(it)] if it.starts_with(b"-NOSCRIPT"));
        assert_eq!(rounds, expected_rounds);
    }
}

#[virtual_time::test]
fn a_script_that_may_have_to_be_copied_is_not_batched_with_its_groups_other_commands() {
    let test = TestRouter::new();
    let call = ["EVALSHA", HASH, "1", OF_SECOND];
    test.command(&["EVAL", SCRIPT, "1", OF_FIRST]);
    let destination = test.router.destination_of(&[command(&call)]);
    assert_eq!(destination, Destination::GroupAfterSearch(SECOND.0));

    test.command(&call);
    assert_eq!(test.router.destination_of(&[command(&call)]), Destination::Group(SECOND.0));
}

#[virtual_time::test]
fn the_call_of_a_script_that_no_group_has_leaves_the_other_scripts_known() {
    let test = TestRouter::new();
    let call = ["EVALSHA", HASH, "1", OF_SECOND];
    test.command(&["EVAL", SCRIPT, "1", OF_FIRST]);
    test.command(&call);

    for unknown in [&"0".repeat(40), "abc"] {
        let (answers, _) = test.command(&["EVALSHA", unknown, "1", OF_SECOND]);
        assert_matches!(&answers[..], [Answer::Reply(it)] if it.starts_with(b"-NOSCRIPT"));
        let destination = test.router.destination_of(&[command(&call)]);
        assert_eq!(destination, Destination::Group(SECOND.0), "{unknown}");
    }
}

/// Loses the first call that contains a `SCRIPT LOAD`.
struct LossyWay {
    way: Way,
    has_lost: AtomicBool,
}

impl End for LossyWay {
    fn start(&self, method: Method, args: Vec<u8>, done: Completion) {
        let is_load = args.array_windows().any(|word| word == b"LOAD");
        if is_load && !self.has_lost.swap(true, Ordering::SeqCst) {
            return done.complete(None);
        }
        self.way.start(method, args, done);
    }
}

#[virtual_time::test]
fn a_request_waits_until_its_script_has_been_loaded() {
    let single = SingleNode::with_two_groups();
    let way = Arc::new(LossyWay { way: Way(single.node.to_peers()), has_lost: false.into() });
    let clients = clients_through(Arc::clone(&way) as _, &single);
    hear_of_leader(&clients, FIRST);

    let test = TestRouter::from_parts(clients, single);
    test.command(&["EVAL", SCRIPT, "1", OF_FIRST]);
    let (answers, _) = test.command(&["EVALSHA", HASH, "1", OF_SECOND]);
    assert!(way.has_lost.load(Ordering::SeqCst));
    assert_eq!(answers, [Answer::Reply(":1\r\n".into())]);
}

/// The router asks only groups with a known leader for a script.
fn hear_of_leader(clients: &GroupClients, group: GroupId) {
    let mut hint = LeaderHint::default();
    hint.leader = Some((1, PeerId(1)));
    clients.present_or_departed(group).unwrap().hear(hint);
    assert!(clients.has_leader(group));
}

/// The leader of a group that is busy with a long script, and so completes no call.
#[derive(Default)]
struct BusyLeader(Mutex<Vec<Completion>>);

impl End for BusyLeader {
    fn start(&self, _: Method, _: Vec<u8>, done: Completion) {
        self.0.lock().push(done);
    }
}

#[virtual_time::test]
fn a_script_is_copied_without_waiting_for_a_busy_group() {
    const THIRD: GroupId = GroupId(3);
    let single = SingleNode::with_additional_groups(2);
    let clients = clients_without_replica(&single);
    let busy: Arc<dyn End> = Arc::new(BusyLeader::default());
    let end_to = Box::new(move |_| Some(Arc::clone(&busy)));
    let calls = GroupClient::start(THIRD.0, clients.context(), end_to).unwrap();
    add_client(&clients, THIRD, Arc::new(calls));
    hear_of_leader(&clients, FIRST);
    hear_of_leader(&clients, THIRD);

    let view = clients.view.get();
    let mut keys = (0..).map(|n: u32| n.to_string());
    let of_second = keys.find(|key| view.likely_owner(key_slot(key.as_bytes())) == SECOND).unwrap();
    let test = TestRouter::from_parts(clients, single);
    test.command(&["EVAL", SCRIPT, "1", OF_FIRST]);
    let began = Instant::now();
    let (answers, _) = test.command(&["EVALSHA", HASH, "1", &of_second]);

    assert_eq!(answers, [Answer::Reply(":1\r\n".into())]);
    assert!(began.elapsed() < WAIT_TIMEOUT / 2, "it took {:?}", began.elapsed());
}

#[virtual_time::test]
fn the_slots_of_each_group_are_listed_with_its_leader() {
    let test = TestRouter::new();
    let halves = vec![(0..8192, PeerId(1)), (8192..16384, PeerId(1))];
    assert_eq!(test.single.node.store().slot_leaders(), Some(halves));
}

#[virtual_time::test]
fn the_counts_of_keys_and_the_peak_of_memory_are_sums_over_the_groups() {
    let test = TestRouter::new();
    for key in [OF_FIRST, OF_SECOND] {
        test.command(&["SET", key, "value", "EX", "100000"]);
    }
    let peak_of =
        |group| test.single.node.member_of(group).unwrap().client().key_counts().data_bytes_peak;

    let counts = test.single.node.store().key_counts();
    assert_eq!((counts.keys[0], counts.expiring[0]), (2, 2));
    assert_eq!(counts.data_bytes_peak, peak_of(FIRST) + peak_of(SECOND));
}
