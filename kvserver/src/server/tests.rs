//! Whole nodes on the simulated network: forwarding, elections, lost messages, restarts.

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::Instant;

use oarlock_front_end::{ClerkError, ExecuteError};
use oarlock_keyspace::{Answer, Op};
use oarlock_labrpc::Network;
use oarlock_rpc::{Completion, End, Method, UnknownMethod, codec};
use oarlock_sessions::table::ClientId;
use oarlock_storage::{MemoryPersister, MemoryRoom};

use super::*;
use crate::service::clerk::Clerk;
use crate::service::messages::{KV_REQUEST, KV_STATUS, KvCall, Request};

/// Connected nodes, each with its durable state in memory.
pub(crate) struct Cluster {
    network: Network,
    pub(crate) servers: Vec<KvServer>,
    persisters: Vec<MemoryPersister>,
    options: KvOptions,
    /// Counts how often a node has been opened, so that the ends of each start have unique names.
    generation: usize,
}

impl Cluster {
    /// Starts `n` nodes, and waits until their leader accepts commands.
    pub(crate) fn new(n: usize, options: KvOptions) -> Self {
        let cluster = Self::start(n, options);
        cluster.leader();
        cluster
    }

    /// Starts `n` nodes, without waiting for a leader.
    pub(crate) fn start(n: usize, options: KvOptions) -> Self {
        let network = Network::new(7);
        let persisters = (0..n).map(|_| MemoryPersister::new()).collect();
        let mut cluster = Self { network, servers: vec![], persisters, options, generation: 0 };
        for me in 0..n {
            let server = cluster.open(me);
            cluster.servers.push(server);
        }
        cluster
    }

    fn open(&mut self, me: usize) -> KvServer {
        self.generation += 1;
        let n = self.persisters.len();
        let peers = (0..n).map(|other| {
            let name = format!("{me}>{other}#{}", self.generation);
            (PeerId(other as u64), self.end(&name, other))
        });
        let peers: BTreeMap<_, _> = peers.collect();
        self.persisters[me] = self.persisters[me].copy();
        let persister = Box::new(self.persisters[me].clone());
        let id = PeerId(me as u64);
        let members = oarlock_raft::Cluster::of(id, peers);
        let server = KvServer::open(id, members, persister, self.options.clone()).unwrap();
        self.network.add_server(me, Arc::new(server.services()));
        server
    }

    pub(crate) fn end(&self, name: &str, server: usize) -> Arc<dyn End> {
        let end = self.network.make_end(name);
        self.network.connect(name, server);
        self.network.enable(name, true);
        end
    }

    /// Adds `server`, which belongs to a group other than group 1, to this cluster's network, and returns a connection
    /// to it.
    pub(crate) fn end_to_further(&self, name: &str, server: &KvServer) -> Arc<dyn End> {
        self.network.add_server(self.servers.len(), Arc::new(server.services()));
        self.end(name, self.servers.len())
    }

    pub(crate) fn clerk(&self, name: &str) -> Clerk {
        self.clerk_of(name, 0..self.servers.len())
    }

    fn clerk_of(&self, name: &str, servers: impl IntoIterator<Item = usize>) -> Clerk {
        let ends = servers.into_iter().map(|s| self.end(&format!("{name}>{s}"), s));
        Clerk::new(ends.collect())
    }

    /// Waits for a leader that accepts commands. While a new cluster is bootstrapped, the followers
    /// already know their leader, but the leader rejects commands and does not yet name itself.
    pub(crate) fn leader(&self) -> usize {
        let deadline = Instant::now() + Duration::from_secs(10);
        let mut asked = 0;
        loop {
            let replicated = self.servers[asked].replicated();
            let (_, leader) = replicated.wait_for_leader((0, None), deadline);
            let leader = usize::try_from(leader.expect("a leader within ten seconds").0).unwrap();
            if leader == asked {
                return leader;
            }
            asked = leader;
        }
    }

    pub(crate) fn node(&self, nth: usize) -> &Node {
        &self.servers[nth].inner.node
    }

    pub(crate) fn a_follower(&self) -> usize {
        (self.leader() + 1) % self.servers.len()
    }

    /// Lets the leader's heartbeats reach `node`, but no entries from now on, as if its disk were full.
    pub(crate) fn starve(&self, node: usize) {
        let services = self.servers[node].services();
        self.network.add_server(node, Arc::new(WithoutLargeEntries(services)));
        let ballast = append("ballast", &"x".repeat(16 * LARGE_ENTRY_BYTES));
        self.servers[self.leader()].client().execute(ballast).unwrap();
    }

    /// Sets the free space on the disks of all followers.
    pub(crate) fn set_room_of_followers(&self, room: MemoryRoom) {
        let leader = self.leader();
        for node in (0..self.servers.len()).filter(|node| *node != leader) {
            self.persisters[node].set_room(room);
        }
    }

    /// Undoes `starve`, so that entries reach `node` again.
    pub(crate) fn feed(&self, node: usize) {
        self.network.add_server(node, Arc::new(self.servers[node].services()));
    }

    /// Cuts a node off from the other nodes, or connects it again. Clerks can always reach it.
    /// Works only until a node is restarted.
    pub(crate) fn connect(&self, node: usize, connected: bool) {
        for other in (0..self.servers.len()).filter(|other| *other != node) {
            for (from, to) in [(node, other), (other, node)] {
                // Node `from` made its ends in generation `from + 1`.
                self.network.enable(format!("{from}>{to}#{}", from + 1), connected);
            }
        }
    }
}

const LARGE_ENTRY_BYTES: usize = 32 << 10;

/// A service that drops every `AppendEntries` call with a large entry. The follower then cannot accept any later entry
/// either.
struct WithoutLargeEntries(Router);

impl Service for WithoutLargeEntries {
    fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        if method == "Raft.AppendEntries" && args.len() > LARGE_ENTRY_BYTES {
            return Ok(());
        }
        self.0.handle(method, args, reply)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for server in &self.servers {
            server.kill();
        }
        self.network.shutdown();
    }
}

/// Options for tests in which the leader must not change. The election time-out is so long that a
/// busy machine causes no election.
pub(crate) fn steady() -> KvOptions {
    let election_timeout = Duration::from_millis(1500)..=Duration::from_secs(2);
    let raft = Options { election_timeout, ..Options::default() };
    KvOptions { raft, ..KvOptions::default() }
}

pub(crate) fn append(key: &str, text: &str) -> Vec<Op> {
    let bytes = |text: &str| text.as_bytes().to_vec().into();
    vec![Op::Append { key: bytes(key), value: bytes(text) }]
}

pub(crate) fn get(key: &str) -> Vec<Op> {
    vec![Op::Get { key: key.as_bytes().to_vec().into() }]
}

pub(crate) fn text(answer: &Answer) -> String {
    match answer {
        Answer::Bytes(bytes) => String::from_utf8(bytes.to_vec()).unwrap(),
        Answer::Nil => String::new(),
        other => panic!("{other:?}"),
    }
}

/// Checks that `value` has the tokens `<client>.<n>;` for all n below `count`, once each and in
/// order.
#[track_caller]
fn check_appends(value: &str, client: usize, count: usize) {
    let mine: Vec<&str> = value
        .split_terminator(';')
        .filter(|token| token.starts_with(&format!("{client}.")))
        .collect();
    let expected: Vec<String> = (0..count).map(|n| format!("{client}.{n}")).collect();
    assert_eq!(mine, expected);
}

#[virtual_time::test]
fn a_clerk_puts_appends_and_gets() {
    let cluster = Cluster::new(3, KvOptions::lab(None));
    let mut clerk = cluster.clerk("a");
    assert_eq!(clerk.get("k"), "");
    clerk.append("k", "1");
    clerk.append("k", "2");
    assert_eq!(clerk.get("k"), "12");
    clerk.put("k", "3");
    assert_eq!(cluster.clerk("b").get("k"), "3");

    let deadline = Instant::now() + Duration::from_secs(5);
    assert_eq!(clerk.get_until(b"none", deadline).unwrap(), None);
    assert_eq!(clerk.append_until(b"k", b"45", deadline).unwrap(), 3);
    let add = vec![Op::IncrBy { key: b"k".to_vec().into(), by: 1 }];
    let answers = clerk.execute_until(add, deadline).unwrap();
    assert_eq!(answers[0], Answer::Integer(346));
}

#[virtual_time::test]
fn a_follower_forwards_for_its_own_client_and_for_a_clerk() {
    let cluster = Cluster::new(3, KvOptions::default());
    let follower = cluster.a_follower();
    let client = cluster.servers[follower].client();
    assert_eq!(client.execute(append("k", "ab")).unwrap()[0], Answer::Integer(2));
    assert_eq!(text(&client.execute(get("k")).unwrap()[0]), "ab");
    let mut clerk = cluster.clerk_of("only", [follower]);
    clerk.append("k", "c");
    assert_eq!(clerk.get("k"), "abc");
}

#[virtual_time::test]
fn a_request_made_before_there_is_a_leader_waits_for_one() {
    let cluster = Cluster::start(3, KvOptions::default());
    std::thread::scope(|scope| {
        for server in &cluster.servers {
            let client = server.client();
            scope.spawn(move || {
                assert!(client.execute(append("k", "x")).is_ok());
                assert!(client.execute(get("k")).is_ok());
            });
        }
    });
    assert_eq!(cluster.clerk("reader").get("k"), "xxx");
}

/// A connection that passes the client's first `Kv.Request` to the function `disturb`, and lets all other calls
/// through.
struct Disturbed {
    inner: Arc<dyn End>,
    member: PeerId,
    disturb: Arc<Disturb>,
    /// The number of requests so far, over all ends of the client.
    calls: Arc<AtomicUsize>,
}

/// A function that handles a call instead of the network. Its arguments are the target member, the real connection to
/// that member, the call's arguments and its completion.
type Disturb = dyn Fn(PeerId, &Arc<dyn End>, Vec<u8>, Completion) + Send + Sync;

impl End for Disturbed {
    fn start(&self, method: Method, args: Vec<u8>, done: Completion) {
        if method.name == KV_REQUEST.name && self.calls.fetch_add(1, Ordering::SeqCst) == 0 {
            (self.disturb)(self.member, &self.inner, args, done);
        } else {
            self.inner.start(method, args, done);
        }
    }
}

/// A client at a follower of `cluster`. Its first call to the leader is passed to `disturb` instead of being sent.
pub(crate) fn disturbed_client(
    cluster: &Cluster,
    disturb: impl Fn(PeerId, &Arc<dyn End>, Vec<u8>, Completion) + Send + Sync + 'static,
) -> LocalClient {
    let disturb: Arc<Disturb> = Arc::new(disturb);
    let calls = Arc::new(AtomicUsize::new(0));
    client_with_ends(cluster, move |member, inner| {
        let disturb = Arc::clone(&disturb);
        let calls = Arc::clone(&calls);
        Arc::new(Disturbed { inner, member, disturb, calls })
    })
}

/// A client at a follower of `cluster`. Each of its connections to another member is passed through `wrap`, which may
/// replace it.
pub(crate) fn client_with_ends(
    cluster: &Cluster,
    wrap: impl Fn(PeerId, Arc<dyn End>) -> Arc<dyn End> + Send + Sync + 'static,
) -> LocalClient {
    let follower = &cluster.servers[cluster.a_follower()].inner;
    let node = &follower.node;
    let raft = node.replicated.raft().clone();
    let end_to = move |member| Some(wrap(member, raft.end_to(member)?));
    let node = Arc::new(Node {
        me: node.me,
        end_to: Box::new(end_to),
        replicated: node.replicated.clone(),
        queue: Arc::clone(&node.queue),
        level_manager: Arc::clone(&node.level_manager),
        limits: Arc::clone(&node.limits),
        workload: Arc::clone(&node.workload),
        reporter: StatusReporter::new(&KvMachine::default(), BTreeMap::new(), None),
        listeners: Arc::clone(&node.listeners),
        change_feed: Arc::default(),
        is_first_group: false,
        freshness: SharedFreshness::default(),
        pauses: Arc::default(),
        reply_budget: Arc::default(),
        on_new_leader: std::sync::OnceLock::new(),
    });
    let client = LocalClient::start(node, Duration::from_secs(5)).unwrap();
    std::thread::spawn(client.leader_watcher());
    client
}

/// The test disconnects the leader only after the request has been sent to it. Otherwise the first attempt would
/// already go to the next leader.
#[virtual_time::test]
fn a_request_that_a_vanished_leader_never_answers_goes_to_the_next_one() {
    let cluster = Cluster::new(3, KvOptions::default());
    // The other nodes can elect another leader only after the bootstrap entry is committed.
    cluster.clerk("first").put("first", "write");

    let (tell, asked) = mpsc::channel();
    let client = disturbed_client(&cluster, move |member, _, _, done| {
        std::mem::forget(done);
        tell.send(member).unwrap();
    });
    std::thread::scope(|scope| {
        let executing = scope.spawn(|| client.execute(append("k", "x")));
        // If the follower has meanwhile become the leader, it sends no call.
        if let Ok(PeerId(leader)) = asked.recv_timeout(Duration::from_secs(3)) {
            cluster.connect(usize::try_from(leader).unwrap(), false);
        }
        assert_eq!(executing.join().unwrap().unwrap()[0], Answer::Integer(1));
    });
}

#[virtual_time::test]
fn session_lost_during_a_request_makes_its_result_unknown() {
    let limits = Limits { sessions: 1, ..Limits::default() };
    let cluster = Cluster::new(3, KvOptions { limits, ..steady() });
    // The request is executed, another client evicts the session, and the reply is lost.
    let client = disturbed_client(&cluster, |_, leader, args, done| {
        let then = Arc::clone(leader);
        let executed = Completion::new(move |_| {
            let client = ClientId::random(2);
            let request = Request { client, seq: 1, acked_below: 1, ops: append("other", "x") };
            let forwarded = Some(crate::Forwarded::default());
            let call = KvCall { forwarded, request };
            let evicted = Completion::new(move |_| drop(done));
            then.start(KV_REQUEST, codec::encode(&call).unwrap(), evicted);
        });
        leader.start(KV_REQUEST, args, executed);
    });

    let error = client.execute(append("k", "x")).unwrap_err();
    assert!(error.may_have_taken_effect(), "{error}");
    assert_eq!(cluster.clerk("reader").get("k"), "x");
    assert_eq!(client.execute(append("k", "y")).unwrap()[0], Answer::Integer(2));
}

#[virtual_time::test]
fn follower_that_does_not_forward_executes_nothing() {
    let cluster = Cluster::new(3, KvOptions::lab(None));
    let mut clerk = cluster.clerk_of("only", [cluster.a_follower()]);
    let deadline = Instant::now() + Duration::from_millis(200);
    assert_eq!(clerk.put_until(b"k", b"v", deadline), Err(ClerkError::NotExecuted));
}

#[virtual_time::test]
fn appends_continue_through_a_leader_change_and_none_is_repeated() {
    let cluster = Cluster::new(3, KvOptions::default());
    let leader = cluster.leader();
    let follower = cluster.a_follower();
    let client = cluster.servers[follower].client();
    client.execute(append("k", "0.0;")).unwrap();

    std::thread::scope(|scope| {
        let appending = scope.spawn(move || {
            for n in 1..200 {
                client.execute(append("k", &format!("0.{n};"))).unwrap();
            }
        });
        cluster.connect(leader, false);
        appending.join().unwrap();
        cluster.connect(leader, true);
    });

    let value = text(&cluster.servers[leader].client().execute(get("k")).unwrap()[0]);
    check_appends(&value, 0, 200);
}

#[virtual_time::test]
fn without_a_majority_the_error_says_whether_a_write_may_take_effect() {
    let options = KvOptions { request_timeout: Duration::from_millis(900), ..KvOptions::default() };
    let cluster = Cluster::new(3, options);
    let leader = cluster.leader();
    let client = cluster.servers[leader].client();
    client.execute(append("k", "a")).unwrap();

    for node in 0..3 {
        cluster.connect(node, false);
    }
    let error = client.execute(append("k", "b")).unwrap_err();
    assert!(error.may_have_taken_effect(), "it was appended: {error}");

    // By now the node has noticed that it is cut off.
    let error = client.execute(append("k", "c")).unwrap_err();
    assert_matches!(error, ExecuteError::NoLeader { .. }, "{error}");
    let error = client.execute(get("k")).unwrap_err();
    assert_matches!(error, ExecuteError::NoLeader { .. }, "{error}");

    for node in 0..3 {
        cluster.connect(node, true);
    }
    let value = cluster.clerk("later").get("k");
    assert!(value == "a" || value == "ab", "{value}");
}

#[virtual_time::test]
fn on_an_unreliable_network_every_append_takes_effect_once() {
    let cluster = Cluster::new(3, KvOptions::default());
    cluster.leader();
    cluster.network.set_reliable(false);
    std::thread::scope(|scope| {
        for (id, server) in cluster.servers.iter().enumerate() {
            for thread in 0..2 {
                let client = server.client();
                scope.spawn(move || {
                    for n in 0..15 {
                        client.execute(append("k", &format!("{}.{n};", id * 2 + thread))).unwrap();
                    }
                });
            }
        }
        let mut clerk = cluster.clerk("clerk");
        scope.spawn(move || (0..15).for_each(|n| clerk.append("k", &format!("6.{n};"))));
    });
    cluster.network.set_reliable(true);
    let value = cluster.clerk("reader").get("k");
    for client in 0..7 {
        check_appends(&value, client, 15);
    }
}

#[virtual_time::test]
fn evicted_session_is_renewed_and_no_append_is_lost_or_repeated() {
    let limits = Limits { sessions: 1, ..Limits::default() };
    let cluster = Cluster::new(3, KvOptions { limits, ..KvOptions::default() });
    let mut a = cluster.clerk("a");
    let mut b = cluster.clerk("b");
    let client = cluster.servers[0].client();
    for n in 0..10 {
        a.append("k", &format!("0.{n};"));
        b.append("k", &format!("1.{n};"));
        client.execute(append("k", &format!("2.{n};"))).unwrap();
    }
    let value = a.get("k");
    (0..3).for_each(|id| check_appends(&value, id, 10));
}

#[virtual_time::test]
fn killed_nodes_answer_pending_requests_and_restart_with_their_state() {
    let options = KvOptions { snapshot_log_bytes: Some(1000), ..KvOptions::default() };
    let mut cluster = Cluster::new(3, options);
    let client = cluster.servers[cluster.leader()].client();
    for n in 0..60 {
        client.execute(append("k", &format!("0.{n};"))).unwrap();
    }

    for server in &cluster.servers {
        server.kill();
        assert!(server.replicated().raft().stopped().is_some());
    }
    assert_eq!(client.execute(get("k")), Err(ExecuteError::Stopped));
    assert_eq!(client.execute(append("k", "late")), Err(ExecuteError::Stopped));
    assert!(cluster.persisters.iter().any(|p| p.snapshot().is_some()), "a snapshot was taken");

    for me in 0..3 {
        cluster.servers[me] = cluster.open(me);
    }
    let value = cluster.clerk("reader").get("k");
    check_appends(&value, 0, 60);
}

#[virtual_time::test]
fn leader_reports_its_state_and_its_members() {
    let cluster = Cluster::new(3, steady());
    let leader = cluster.leader();
    cluster.servers[0].client().execute(append("key", "value")).unwrap();
    cluster.servers[leader].set_client_addr(PeerId(1), "host:1".to_owned());

    let end = cluster.end("status", leader);
    let reply = end.call(KV_STATUS, vec![]).wait().unwrap();
    let status: NodeStatus = codec::decode(&reply).unwrap();
    assert_eq!(status.leader, Some(PeerId(leader as u64)));
    assert_eq!((status.keys, status.data_bytes, status.sessions), (1, 8, 1));
    assert_eq!(status.members.len(), 3);
    assert_eq!(status.members[1].client_addr.as_deref(), Some("host:1"));
    let known = status.members.iter().filter(|m| m.match_index.is_some()).count();
    assert_eq!(known, 2, "the leader knows the match index of both followers");
}
