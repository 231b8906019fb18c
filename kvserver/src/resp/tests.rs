//! Front ends on real nodes, one of which lags behind the others.

#[path = "../../resp/src/resp/tests/line_client.rs"]
mod line_client;

use std::assert_matches;
use std::io::BufReader;
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use oarlock_front_end::{BatchDone, BatchResult, ExecuteError, KeyCounts, Listeners, NodeStatus};
use oarlock_keyspace::{Answer, Op, OpError, Settings};
use oarlock_rpc::{codec, promise};
use oarlock_sync::threads::Thread;
use parking_lot::Mutex;

use self::line_client::{Client, WAIT_TIMEOUT};
use super::gateway::GatewayLink;
use super::*;
use crate::LocalClient;
use crate::server::tests::{Cluster, get, steady};
use crate::service::messages::{KV_REQUEST, KvCall, KvReply};

const NOAUTH: &str = "-NOAUTH Authentication required.";
const PERMISSION_REVOKED: &str =
    "-NOPERM the user has lost the right to this command, or to its keys or channels";

/// A store whose copy of the ACL no longer changes. It simulates a node that lags without knowing it.
struct Frozen {
    client: Arc<LocalClient>,
    settings: Mutex<Settings>,
    /// Newer settings that the node suddenly applies during its next request or `INFO keyspace`.
    late_settings: Mutex<Option<Settings>>,
    /// The error with which its next request fails.
    failure: Mutex<Option<ExecuteError>>,
    is_keeping_up: AtomicBool,
    /// Whether the node's own reads and catch-ups never finish, as behind an endless slow command.
    is_busy: AtomicBool,
}

impl Frozen {
    fn apply_late_settings(&self) {
        if let Some(settings) = self.late_settings.lock().take() {
            *self.settings.lock() = settings;
        }
    }
}

impl Store for Frozen {
    fn execute_with(&self, ops: Vec<Op>, done: Done) {
        if !self.is_busy.load(Ordering::SeqCst) {
            self.client.execute_with(ops, done);
        }
    }

    /// Never completes once the cluster has a newer ACL, because success would claim that the copy is current.
    fn catch_up(&self, done: CaughtUp) {
        if self.is_busy.load(Ordering::SeqCst) {
            return;
        }
        let client = Arc::clone(&self.client);
        let changes = self.settings.lock().changes();
        self.client.catch_up(move |result| {
            if client.settings().changes() == changes {
                done(result);
            }
        });
    }

    fn execute_batch(&self, request: BatchRequest, done: BatchDone) {
        let failure = self.failure.lock().take();
        if let Some(error) = failure {
            return done(BatchResult::Whole(Err(error)));
        }
        self.apply_late_settings();
        self.client.execute_batch(request, done);
    }

    fn key_counts(&self) -> KeyCounts {
        self.apply_late_settings();
        self.client.key_counts()
    }

    fn may_lag(&self) -> bool {
        true
    }

    fn is_keeping_up(&self) -> bool {
        self.is_keeping_up.load(Ordering::SeqCst)
    }

    fn settings(&self) -> Settings {
        self.settings.lock().clone()
    }

    fn status(&self) -> NodeStatus {
        self.client.status()
    }

    fn listeners(&self) -> Option<Arc<Listeners>> {
        Store::listeners(&*self.client)
    }
}

impl Client {
    #[track_caller]
    fn wait_for(&mut self, line: &str, holds: impl Fn(&str) -> bool) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !holds(&self.ask(line)) {
            assert!(Instant::now() < deadline, "{line}: {}", self.ask(line));
            std::thread::yield_now();
        }
    }
}

/// The port of one node.
struct Node {
    front: Arc<FrontEnd>,
    listener: RespListener,
}

impl Node {
    fn on(store: Arc<dyn Store>) -> Self {
        let front = FrontEnd::new(store, RespOptions::default());
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        Self { listener: RespListener::start(socket, Arc::clone(&front), None).unwrap(), front }
    }

    fn connect(&self) -> Client {
        let stream = TcpStream::connect(self.listener.local_addr()).unwrap();
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        Client(BufReader::new(stream))
    }
}

/// A cluster with the user `app`, and an admin's connection to its leader.
struct Fixture {
    admin: Client,
    leader: Node,
    cluster: Cluster,
}

impl Fixture {
    fn new() -> Self {
        let cluster = Cluster::new(3, steady());
        let leader = Node::on(cluster.servers[cluster.leader()].client());
        let mut admin = leader.connect();
        assert_eq!(admin.ask("ACL SETUSER admin on >a ~* &* +@all; AUTH admin a"), "+OK");
        assert_eq!(admin.ask("ACL SETUSER app on >a ~* &* +@all"), "+OK");

        // Wait until all nodes have caught up. A node that has not applied the raise of the feature level would tell a
        // clerk to resend its request.
        let applied = cluster.servers[cluster.leader()].status().last_applied;
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while cluster.servers.iter().any(|it| it.status().last_applied < applied) {
            assert!(Instant::now() < deadline, "a node does not catch up");
            std::thread::yield_now();
        }
        Self { admin, leader, cluster }
    }

    fn settings(&self) -> Settings {
        self.cluster.servers[self.cluster.leader()].client().settings()
    }

    /// Returns a follower's store that has the current ACL, and will never see a later change of it.
    fn frozen_store(&self) -> Arc<Frozen> {
        let client = self.cluster.servers[self.cluster.a_follower()].client();
        client.execute(get("k")).unwrap();
        let settings = Mutex::new(self.settings());
        Arc::new(Frozen {
            client,
            settings,
            late_settings: Mutex::default(),
            failure: Mutex::default(),
            is_keeping_up: AtomicBool::new(true),
            is_busy: AtomicBool::new(false),
        })
    }

    fn frozen_node(&self) -> Node {
        Node::on(self.frozen_store())
    }

    /// A client of such a follower, after it has given the commands in `lines`.
    fn frozen_client(&self, lines: &str) -> (Node, Client) {
        let node = self.frozen_node();
        let mut client = node.connect();
        assert!(client.ask(lines).starts_with('+'), "{lines}");
        (node, client)
    }
}

#[virtual_time::test]
fn a_revoked_permission_is_denied_at_a_node_with_a_stale_acl() {
    let mut fixture = Fixture::new();
    let mut cases = vec![
        ("-set", "PING", "SET k v", PERMISSION_REVOKED),
        ("-get", "PING", "GET k", PERMISSION_REVOKED),
        ("resetkeys ~other", "PING", "LPUSH q job", PERMISSION_REVOKED),
        ("-@blocking", "PING", "BLPOP q 0", PERMISSION_REVOKED),
        ("resetchannels", "PING", "PUBLISH news m", PERMISSION_REVOKED),
        ("-del", "MULTI; SET k v; DEL j", "EXEC", PERMISSION_REVOKED),
        ("-acl", "PING", "ACL SETUSER app +@all", PERMISSION_REVOKED),
        ("-config", "PING", "CONFIG GET maxmemory", PERMISSION_REVOKED),
        // These leave the command allowed, and must not disturb it.
        ("-flushall", "PING", "INCR n", ":1"),
        ("-exists", "PING", "WATCH k", "+OK"),
        ("resetpass off", "PING", "INCR n", ":2"),
    ];
    if cfg!(feature = "scripts") {
        let script = r#"EVAL "return redis.call('set', 'k', 'v')" 0"#;
        cases.push(("-set", "PING", script, "ACL failure in script"));
    }

    for (rules, before, command, expected) in cases {
        fixture.admin.ask("ACL SETUSER app on >a ~* &* +@all");
        let (_node, mut app) = fixture.frozen_client(&format!("AUTH app a; {before}"));
        assert_eq!(fixture.admin.ask(&format!("ACL SETUSER app {rules}")), "+OK");

        let reply = app.ask(command);
        assert!(reply.contains(expected), "after {rules}, {command} gives {reply}");
        assert_eq!(fixture.admin.ask("EXISTS k q"), ":0", "after {rules}, {command} has written");
    }
}

#[virtual_time::test]
fn an_out_of_step_node_grants_nothing_by_a_diverged_acl_with_the_current_version() {
    let [mut fixture, mut diverged] = [(); 2].map(|()| Fixture::new());
    fixture.admin.ask("ACL SETUSER app -set");
    diverged.admin.ask("ACL SETUSER app -del");
    assert_eq!(fixture.settings().changes(), diverged.settings().changes());

    let store = fixture.frozen_store();
    *store.settings.lock() = diverged.settings();
    store.is_keeping_up.store(false, Ordering::SeqCst);
    let node = Node::on(store);
    assert_eq!(node.connect().ask("AUTH app a; SET k v"), PERMISSION_REVOKED);
}

#[virtual_time::test]
fn a_node_serves_a_gateway_while_its_refresh_of_the_acl_waits_for_a_slow_command() {
    let fixture = Fixture::new();
    let store = fixture.frozen_store();
    let node = Node::on(Arc::clone(&store) as Arc<dyn Store>);
    let refusal = |node: &Node, password: &str| {
        let claim = Claim::Password("app", password.as_bytes());
        GatewayLink::new(Arc::clone(&node.front), claim, node.listener.local_addr()).user().err()
    };

    // The change makes the node suspect that its copy of the ACL is stale.
    assert_eq!(node.connect().ask("AUTH admin a; ACL SETUSER app >new"), "+OK");
    store.is_busy.store(true, Ordering::SeqCst);
    assert_eq!(refusal(&node, "a"), None);

    let unknown = Some(NotAllowed::UsersUnknown);
    assert_eq!(refusal(&node, "new"), unknown, "a stale copy must not refuse a gateway");
    let restarted = Node::on(Arc::clone(&store) as Arc<dyn Store>);
    assert_eq!(refusal(&restarted, "a"), unknown, "the replica has never caught up");
    store.is_keeping_up.store(false, Ordering::SeqCst);
    assert_eq!(refusal(&node, "a"), unknown, "the replica is out of step");
}

#[virtual_time::test]
fn an_unconfirmed_gateway_cannot_use_a_password_that_only_a_stale_replica_has() {
    let fixture = Fixture::new();
    let store = fixture.frozen_store();
    let node = Node::on(Arc::clone(&store) as Arc<dyn Store>);
    assert_eq!(node.connect().ask("AUTH app a"), "+OK");
    let other = Node::on(fixture.frozen_store() as Arc<dyn Store>);
    assert_eq!(other.connect().ask("AUTH admin a; ACL SETUSER app <a >new"), "+OK");

    let expectations = [("a", Some(NotAllowed::WrongPassword)), ("new", None)];
    for (password, refusal) in expectations {
        let claim = Claim::Password("app", password.as_bytes());
        let link =
            GatewayLink::unconfirmed(Arc::clone(&node.front), claim, node.listener.local_addr());
        assert_eq!(link.user().err(), Some(NotAllowed::UsersUnknown));

        let (sender, receiver) = std::sync::mpsc::channel();
        link.after_users(move || sender.send(()).unwrap());
        receiver.recv_timeout(WAIT_TIMEOUT).unwrap();
        assert_eq!(link.user().err(), refusal);
    }
}

#[virtual_time::test]
fn a_denial_leaves_the_other_commands_of_the_request_alone() {
    let mut fixture = Fixture::new();
    let (_node, mut app) = fixture.frozen_client("AUTH app a");
    fixture.admin.ask("ACL SETUSER app -set");

    app.send("INCR n\r\nSET k v\r\nINCR n");
    let replies = [(); 3].map(|()| app.reply());
    assert_eq!(replies, [":1", PERMISSION_REVOKED, ":2"]);

    // The node has learnt from the denial.
    assert_eq!(app.ask("SET k v"), "-NOPERM User app has no permissions to run the 'set' command");
}

#[virtual_time::test]
fn a_node_with_a_stale_acl_denies_a_deleted_user_even_if_its_name_is_reused() {
    let mut fixture = Fixture::new();
    let (_node, mut app) = fixture.frozen_client("AUTH app a");
    fixture.admin.ask("ACL DELUSER app; ACL SETUSER app on >b ~* +@all");

    assert_eq!(app.ask("SET k v"), NOAUTH);
    assert_eq!(app.ask("PING"), "", "the connection is closed");
    assert_eq!(fixture.admin.ask("EXISTS k"), ":0");
}

#[virtual_time::test]
fn a_deleted_user_that_has_logged_in_during_an_election_does_not_go_on_as_the_default_user() {
    let mut fixture = Fixture::new();
    let store = fixture.frozen_store();
    let node = Node::on(Arc::clone(&store) as Arc<dyn Store>);
    let mut app = node.connect();
    *store.failure.lock() = Some(ExecuteError::NoLeader { reason: "election".to_owned() });
    assert_eq!(app.ask("AUTH app a"), "+OK");

    fixture.admin.ask("ACL DELUSER app");
    assert_eq!(app.ask("INCR n"), "", "the connection is closed");
    assert_eq!(fixture.admin.ask("EXISTS n"), ":0");
}

#[virtual_time::test]
fn a_deleted_users_connection_does_not_become_the_default_user_when_that_gets_nopass() {
    let mut fixture = Fixture::new();
    fixture.admin.ask("ACL SETUSER default >secret");
    let store = fixture.frozen_store();
    let node = Node::on(Arc::clone(&store) as Arc<dyn Store>);
    let mut app = node.connect();
    *store.failure.lock() = Some(ExecuteError::NoLeader { reason: "election".to_owned() });
    assert_eq!(app.ask("AUTH app a"), "+OK");
    fixture.admin.ask("ACL DELUSER app");
    assert_eq!(app.ask("INCR n"), NOAUTH);

    fixture.admin.ask("ACL SETUSER default nopass");
    *store.settings.lock() = fixture.settings();
    assert_eq!(app.ask("INCR n"), "", "the connection is closed");
    assert_eq!(fixture.admin.ask("EXISTS n"), ":0");
}

#[virtual_time::test]
fn a_user_that_is_deleted_between_two_commands_of_one_time_slice_is_disconnected() {
    let mut fixture = Fixture::new();
    for command in ["PING", "RESET"] {
        fixture.admin.ask("ACL SETUSER app on >a ~* +@all");
        let store = fixture.frozen_store();
        let node = Node::on(Arc::clone(&store) as Arc<dyn Store>);
        let mut app = node.connect();
        assert_eq!(app.ask("AUTH app a"), "+OK");
        fixture.admin.ask("ACL DELUSER app");

        *store.late_settings.lock() = Some(fixture.settings());
        app.send(&format!("INFO keyspace\r\n{command}\r\nINCR n"));
        assert!(app.reply().starts_with("# Keyspace"));
        assert_eq!([app.reply(), app.reply()], ["", ""], "{command}");
    }
}

#[virtual_time::test]
fn a_node_with_a_stale_acl_rejects_a_removed_password_and_a_disabled_default_user() {
    let mut fixture = Fixture::new();
    let (node, mut old) = fixture.frozen_client("SET k v");
    let other_node = fixture.frozen_node();
    fixture.admin.ask("ACL SETUSER app >b <a; ACL SETUSER default off");

    // The front end produces this error itself, without asking any group. So the error must not count as proof that the
    // store accepts the client's login.
    let mut new = node.connect();
    assert!(new.ask("SET k v EX").starts_with('-'));
    assert_eq!(node.connect().ask("GET k"), NOAUTH);
    assert_eq!(new.ask("GET k"), NOAUTH);
    assert_eq!(old.ask("GET k"), "v", "as in Redis, a login outlasts the rule `off`");

    assert!(other_node.connect().ask("AUTH app a").starts_with("-WRONGPASS"));
    assert_eq!(other_node.connect().ask("AUTH app b; GET k"), "v");
}

#[virtual_time::test]
fn a_command_behind_a_pipeline_is_checked_against_the_acl_that_arrives_meanwhile() {
    let mut fixture = Fixture::new();
    for command in ["BLPOP q 0", "CONFIG GET maxmemory"] {
        fixture.admin.ask("ACL SETUSER app +@all; DEL n q; RPUSH q job");
        let store = fixture.frozen_store();
        let node = Node::on(Arc::clone(&store) as Arc<dyn Store>);
        let mut app = node.connect();
        assert_eq!(app.ask("AUTH app a"), "+OK");
        assert_eq!(fixture.admin.ask("ACL SETUSER app -blpop -config"), "+OK");

        *store.late_settings.lock() = Some(fixture.settings());
        app.send(&format!("INCR n\r\n{command}"));
        assert_eq!(app.reply(), ":1");
        let reply = app.reply();
        assert!(reply.starts_with("-NOPERM User app"), "{command} gives {reply}");
        assert_eq!(fixture.admin.ask("LLEN q"), ":1");
    }
}

#[virtual_time::test]
fn an_answer_of_the_store_does_not_confirm_a_password_that_no_read_has_checked() {
    let mut fixture = Fixture::new();
    let store = fixture.frozen_store();
    let node = Node::on(Arc::clone(&store) as Arc<dyn Store>);
    assert_eq!(fixture.admin.ask("ACL SETUSER app >b <a"), "+OK");

    // Make the read of the ACL from the leader fail. The next request, for `CONFIG GET`, succeeds.
    *store.failure.lock() = Some(ExecuteError::Busy);
    let mut app = node.connect();
    app.send("AUTH app a\r\nCONFIG GET maxmemory");
    assert_eq!(app.reply(), "+OK");
    assert!(app.reply().starts_with("maxmemory"));

    assert_eq!(app.ask("ACL WHOAMI"), "", "the connection is closed");
}

#[virtual_time::test]
fn a_subscription_reads_the_users_again_if_that_has_failed_for_the_command_before() {
    let fixture = Fixture::new();
    let store = fixture.frozen_store();
    let node = Node::on(Arc::clone(&store) as Arc<dyn Store>);
    let mut app = node.connect();
    *store.failure.lock() = Some(ExecuteError::NoLeader { reason: "election".to_owned() });
    app.send("AUTH app a\r\nSUBSCRIBE news");
    assert_eq!(app.reply(), "+OK");
    assert_eq!(app.reply(), "subscribe news :1");
}

#[virtual_time::test]
fn clerks_and_tools_lose_revoked_permissions_at_a_node_with_a_stale_acl() {
    let mut fixture = Fixture::new();
    let node = fixture.frozen_node();
    let visitor =
        || Visitor::new(Arc::clone(&node.front), Claim::Password("app", b"a"), String::new());
    let follower = fixture.cluster.end("visitor", fixture.cluster.a_follower());
    let read_as = |visitor: &Visitor| {
        let args = codec::encode(&KvCall::reading(get("k"))).unwrap();
        let args = visitor.check_call(KV_REQUEST.name, &args)?.into_owned();
        let (promise, reply) = promise();
        follower.start(KV_REQUEST, args, oarlock_rpc::Completion::new(|it| promise.keep(it)));
        Ok(codec::decode::<KvReply>(&reply.wait().flatten().unwrap()).unwrap())
    };
    let answered = |answer| Ok(KvReply::Answers(vec![answer].into()));

    let clerk = visitor();
    assert_eq!(read_as(&clerk), answered(Answer::Nil));
    fixture.admin.ask("ACL SETUSER app -get");
    assert_eq!(read_as(&clerk), answered(Answer::Error(OpError::RightIsGone)));

    assert_eq!(clerk.check(AdminRight::Backup), Ok(()));
    fixture.admin.ask("ACL SETUSER app -@admin");
    assert_matches!(clerk.check(AdminRight::Backup), Err(NotAllowed::NoRight(_)));

    fixture.admin.ask("ACL SETUSER app +get resetpass");
    assert_eq!(read_as(&visitor()), Err(NotAllowed::WrongPassword));
}

#[virtual_time::test]
fn a_stalled_node_serves_blocked_clients_from_the_leader_and_sends_other_clients_away() {
    const JOBS: usize = 30;
    const FIND_MASTER: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";

    let mut fixture = Fixture::new();
    let follower = fixture.cluster.a_follower();
    let node = Node::on(fixture.cluster.servers[follower].client());
    let [mut subscriber, mut observer, mut app] = [(); 3].map(|()| node.connect());
    assert_eq!(subscriber.ask("SUBSCRIBE news"), "subscribe news :1");
    assert_eq!(app.ask("AUTH app a"), "+OK");
    let mut workers: Vec<Client> = (0..JOBS).map(|_| node.connect()).collect();
    for worker in &mut workers {
        worker.send("BLPOP jobs 0");
    }
    observer.wait_for("INFO clients", |info| info.contains(&format!("blocked_clients:{JOBS}\r")));
    assert!(observer.ask(FIND_MASTER).starts_with("127.0.0.1"));

    fixture.cluster.starve(follower);
    let applied = fixture.cluster.servers[follower].status().last_applied;
    fixture
        .admin
        .ask(&format!("RPUSH jobs{}; PUBLISH news m; ACL DELUSER app", " job".repeat(JOBS)));

    for worker in &mut workers {
        assert_eq!(worker.reply(), "jobs job");
    }
    assert_eq!(observer.ask(FIND_MASTER), "*-1");
    // The message was published before the ACL change, so it may be delivered. It may also be withheld, if both arrive
    // in the same batch of the change feed.
    let mut reply = subscriber.reply();
    if reply == "message news m" {
        reply = subscriber.reply();
    }
    assert_eq!(reply, "", "this node cannot tell who may get the next message");
    assert_eq!(app.ask("CLIENT LIST"), "", "the node has read the users from the leader");
    assert!(
        fixture.cluster.servers[follower].status().last_applied <= applied + 1,
        "it has not lagged"
    );

    fixture.cluster.feed(follower);
    observer.wait_for(FIND_MASTER, |reply| reply.starts_with("127.0.0.1"));
}

#[cfg(feature = "scripts")]
#[virtual_time::test]
fn a_worker_is_woken_while_the_messages_of_its_node_wait_for_a_change_of_users() {
    // With the long messages, the job is not in the first batch of the change feed.
    for message_bytes in [1, 600_000] {
        let mut fixture = Fixture::new();
        let follower = fixture.cluster.a_follower();
        let node = Node::on(fixture.cluster.servers[follower].client());
        let [mut subscriber, mut worker, mut observer] = [(); 3].map(|()| node.connect());
        assert_eq!(subscriber.ask("SUBSCRIBE news"), "subscribe news :1");
        worker.send("BLPOP jobs 0");
        observer.wait_for("INFO clients", |info| info.contains("blocked_clients:1\r"));

        fixture.cluster.starve(follower);
        fixture.admin.ask("ACL SETUSER other on");
        let publish = format!("EVAL \"redis.call('PUBLISH','c',('m'):rep({message_bytes}))\" 0");
        for _ in 0..3 {
            assert_eq!(fixture.admin.ask(&publish), "$-1");
        }
        fixture.admin.ask("RPUSH jobs job");

        let pushed_at = Instant::now();
        assert_eq!(worker.reply(), "jobs job");
        let waited = pushed_at.elapsed();
        assert!(waited.as_millis() < 1200, "{waited:?} behind messages of {message_bytes} bytes");
    }
}

#[virtual_time::test]
fn monitor_and_sync_are_checked_against_the_acl_of_the_leader() {
    let mut fixture = Fixture::new();
    for command in ["MONITOR", "SYNC"] {
        let store = fixture.frozen_store();
        let node = Node::on(Arc::clone(&store) as Arc<dyn Store>);
        let mut app = node.connect();
        assert_eq!(app.ask("AUTH app a; REPLCONF RDB-ONLY 1"), "+OK");
        assert_eq!(fixture.admin.ask(&format!("ACL SETUSER app -{command}")), "+OK");

        *store.failure.lock() = Some(ExecuteError::Busy);
        for code in ["-TRYAGAIN", "-NOPERM"] {
            let reply = app.ask(command);
            assert!(reply.starts_with(code), "{command} gives {reply}");
        }
    }
}

#[virtual_time::test]
fn a_node_that_is_cut_off_disconnects_its_monitors() {
    let fixture = Fixture::new();
    let follower = fixture.cluster.a_follower();
    let node = Node::on(fixture.cluster.servers[follower].client());
    let mut monitor = node.connect();
    monitor.wait_for("MONITOR", |reply| reply == "+OK");

    fixture.cluster.connect(follower, false);
    assert_eq!(monitor.reply(), "");
}

#[virtual_time::test]
#[cfg(feature = "scripts")]
fn only_the_leader_shows_the_calls_of_a_script_and_each_once() {
    let mut fixture = Fixture::new();
    let follower = Node::on(fixture.cluster.servers[fixture.cluster.a_follower()].client());
    let [mut at_leader, mut at_follower] = [fixture.leader.connect(), follower.connect()];
    assert_eq!([at_leader.ask("MONITOR"), at_follower.ask("MONITOR")], ["+OK"; 2]);

    // The script exceeds its fast attempt, and runs again in the slow-command slot.
    let script = "redis.call('incr','n') for i=1,1500000 do end return redis.call('get','n')";
    assert_eq!(fixture.admin.ask(&format!("EVAL \"{script}\" 0")), "1");
    fixture.admin.ask("ECHO end");
    assert!(at_leader.reply().contains("EVAL"));
    for expected in [r#"[0 lua] "incr" "n""#, r#"[0 lua] "get" "n""#, r#""ECHO" "end""#] {
        let line = at_leader.reply();
        assert!(line.ends_with(expected), "{line}");
    }

    let applied = fixture.cluster.servers[fixture.cluster.leader()].status().last_applied;
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while fixture.cluster.servers.iter().any(|it| it.status().last_applied < applied) {
        assert!(Instant::now() < deadline, "a node does not catch up");
        std::thread::yield_now();
    }
    follower.connect().ask("ECHO end");
    assert!(at_follower.reply().ends_with(r#""ECHO" "end""#));
}

#[virtual_time::test]
fn a_node_whose_applier_lags_invalidates_the_keys_of_its_tracking_clients() {
    let mut fixture = Fixture::new();
    let follower = fixture.cluster.a_follower();
    let node = Node::on(fixture.cluster.servers[follower].client());
    let mut tracking = node.connect();
    tracking.wait_for("HELLO 3; CLIENT TRACKING ON", |reply| reply == "+OK");
    assert_eq!(tracking.ask("GET k"), "_");

    // The follower applies no entry during this read.
    let told = fixture.cluster.node(follower).replicated.read_stale(|_| {
        fixture.admin.ask("SET k v");
        tracking.reply()
    });
    assert_eq!(told.unwrap(), "invalidate k");
}

#[virtual_time::test]
fn a_node_that_gets_no_entries_reads_the_changes_and_messages_at_another_replica() {
    let mut fixture = Fixture::new();
    let follower = fixture.cluster.a_follower();
    let client = fixture.cluster.servers[follower].client();
    let node = Node::on(Arc::clone(&client) as Arc<dyn Store>);
    let [mut subscriber, mut tracking] = [(); 2].map(|()| node.connect());
    assert_eq!(subscriber.ask("SUBSCRIBE news"), "subscribe news :1");
    tracking.wait_for("HELLO 3; CLIENT TRACKING ON", |reply| reply == "+OK");

    fixture.cluster.starve(follower);
    fixture.admin.ask("PUBLISH news m");
    assert_eq!(subscriber.reply(), "message news m");
    assert!(!client.is_keeping_up());

    assert_eq!(tracking.ask("GET k"), "_");
    fixture.admin.ask("SET k v");
    assert_eq!(tracking.reply(), "invalidate k");
}

#[cfg(feature = "scripts")]
#[virtual_time::test]
fn a_follower_tracks_the_reads_of_scripts_and_knows_whose_write_it_applies() {
    const EXTEND: &str = r#"EVAL "redis.call('set', 'k', 1) return redis.call('get', 'k')" 0"#;

    let cluster = Cluster::new(3, steady());
    let node = Node::on(cluster.servers[cluster.a_follower()].client());
    let [mut tracking, mut writer] = [node.connect(), node.connect()];
    writer.wait_for("CONFIG SET tracking-table-max-keys 9", |reply| reply == "+OK");

    assert_eq!(
        tracking
            .ask(&format!("HELLO 3; CLIENT TRACKING ON OPTOUT NOLOOP; {EXTEND}; {EXTEND}; PING")),
        "+PONG"
    );
    writer.ask(EXTEND);
    assert_eq!(tracking.reply(), "invalidate k");

    assert_eq!(tracking.ask(&format!("CLIENT TRACKING ON OPTOUT; {EXTEND}")), "1");
    for _ in 0..3 {
        assert_eq!(tracking.ask(EXTEND), "1");
        assert_eq!(tracking.reply(), "invalidate k");
    }

    tracking.ask(r#"EVAL_RO "return redis.call('get', 'read')" 1 unread"#);
    tracking.ask("CLIENT CACHING NO; GET unwanted");
    writer.ask("MSET unread 1 unwanted 1 read 1");
    assert_eq!(tracking.reply(), "invalidate read");
}

#[virtual_time::test]
fn a_port_disconnects_its_clients_when_its_node_loses_a_thread() {
    let cluster = Cluster::new(1, steady());
    let server = &cluster.servers[0];
    let node = Node::on(server.client());
    let mut client = node.connect();
    assert_eq!(client.ask("PING"), "+PONG");

    let _entered = server.replicated().raft().thread_supervisor().enter();
    let _lost = Thread::needed("lost").spawn_fallible(|| Err("the test ends it")).unwrap();
    assert_eq!(client.reply(), "");
}
