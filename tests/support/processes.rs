//! The program under test, and the usual cluster of these tests: three nodes, and those that join.

use std::ffi::OsStr;
use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};
use std::ops::{Deref, DerefMut, Range};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use oarlock_kernel::Host;
use oarlock_processes::{Addrs, Cluster, Leader, Program, Serve, Signal, member_status};
pub(crate) use oarlock_processes::{PATIENCE, free_ports, wait_for};

use super::clocks::with_clock_ahead;
use super::machine::{self, Share};

/// How many nodes bootstrap the cluster.
const INITIAL_NODES: usize = 3;

/// The log entry that completes the bootstrap.
const BOOTSTRAP_ENTRIES: u64 = 2;

/// How long a packet takes in virtual time. Computation takes almost no virtual time, so without latency a client that
/// never pauses would send far more commands in each second than a real one can.
const SIMULATED_LATENCY: Range<Duration> = Duration::from_micros(200)..Duration::from_micros(600);

/// Whether the current test runs in virtual time.
pub(crate) fn is_simulated() -> bool {
    Host::current().is_some()
}

/// In virtual time, the host that has the wall clock and the disk of node `id`.
pub(crate) fn host_of(id: usize) -> Host {
    Host::new(id.try_into().expect("a test has few nodes"))
}

/// The program under test. In virtual time, its processes run on the test's simulated kernel.
pub(crate) fn program() -> Program {
    let program = Program::new(env!("CARGO_BIN_EXE_oarlock"));
    if !is_simulated() {
        return program;
    }

    oarlock_kernel::share_network();
    oarlock_kernel::set_latency(SIMULATED_LATENCY);
    let variables = oarlock_kernel_preload::environment();
    variables.iter().fold(program, |program, (name, value)| program.with_env(name, value))
}

/// The program under test, with these arguments.
pub(crate) fn oarlock<S: AsRef<OsStr>>(args: impl IntoIterator<Item = S>) -> Command {
    let mut command = program().command();
    command.args(args);
    command
}

/// Runs the program to its end.
pub(crate) fn run(args: &[&str]) -> Output {
    program().run(args).expect("the program starts")
}

/// Runs the program, which must succeed, and returns what it prints.
#[track_caller]
pub(crate) fn run_ok(args: &[&str]) -> String {
    program().run_ok(args).expect("the program succeeds")
}

/// Runs the program, which must fail, and returns its error output.
#[track_caller]
pub(crate) fn run_err(args: &[&str]) -> String {
    let output = run(args);
    assert!(!output.status.success(), "{args:?} should fail");
    String::from_utf8(output.stderr).expect("text")
}

/// A Redis connection to `address`, once a node listens there.
#[track_caller]
pub(crate) fn redis_at(address: impl Display) -> redis::Connection {
    let client = redis::Client::open(format!("redis://{address}/")).expect("a good address");
    wait_for("a connection", || client.get_connection().ok())
}

/// The number that `INFO` shows as `field`. `None` if the node does not answer.
#[track_caller]
pub(crate) fn info_number(redis: &mut redis::Connection, field: &str) -> Option<u64> {
    let info: redis::InfoDict = redis::cmd("INFO").query(redis).ok()?;
    Some(info.get(field).expect("INFO has the field"))
}

/// Reserves the addresses of a node. Its client address is on `listen_host`, if that is given.
fn free_addrs(listen_host: Option<IpAddr>) -> Addrs {
    let Addrs { client, peer } = Addrs::free();
    Addrs { client: SocketAddr::new(listen_host.unwrap_or(client.ip()), client.port()), peer }
}

/// How nodes are started.
#[derive(Default)]
pub(crate) struct Start {
    /// For each node, a wrapper command that runs the node's command line; empty for none.
    pub(crate) through: [Vec<String>; INITIAL_NODES],
    /// Additional arguments for all three nodes.
    pub(crate) args: Vec<String>,
    /// For each node, how many seconds its wall clock is ahead.
    pub(crate) clocks_ahead: [i32; INITIAL_NODES],
    /// The client addresses that the nodes advertise, if those differ from the ones on which they listen.
    pub(crate) advertised: Option<[SocketAddr; INITIAL_NODES]>,
}

/// The three initial nodes of a cluster, and the nodes that join it, each in its own process.
/// Dropping this value kills them. It dereferences to its [`Cluster`].
pub(crate) struct Nodes {
    cluster: Cluster,
    start: Start,
    /// The addresses of the initial nodes at bootstrap, which their `--peer` arguments name.
    initial_addrs: [Addrs; INITIAL_NODES],
    /// Whether the initial nodes are started with `--join` too.
    do_all_join: bool,
    /// The node whose address is given to `--join`.
    joined: usize,
    /// The host on which the nodes listen, if it is not the host of their peer addresses.
    listen_host: Option<IpAddr>,
    _share: Share,
}

impl Deref for Nodes {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for Nodes {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}

impl Nodes {
    /// Starts three new nodes, and waits until each has received the leader's log. Without that
    /// wait, a test's first command could time out for lack of a leader. Also, the vote of a node
    /// that missed the bootstrap does not count until the node has the log.
    pub(crate) fn start() -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let nodes = Self::start_in(dir, Start::default());
        nodes.wait_for_bootstrap();
        nodes
    }

    /// Waits until each of the new nodes has the log.
    pub(crate) fn wait_for_bootstrap(&self) {
        wait_for("all nodes have the log", || {
            let leader = self.leader();
            let status = self.status(leader)?;
            let status = member_status(&status, leader);
            let last_index = status["last_index"].as_u64().filter(|it| *it >= BOOTSTRAP_ENTRIES)?;
            let mut followers =
                status["members"].as_array()?.iter().filter(|it| it["id"] != leader);
            followers.all(|follower| follower["match_index"] == last_index).then_some(())
        });
    }

    /// Waits until every follower has the leader's current log on its disk, and has acknowledged it.
    ///
    /// A test that then kills a node and relies on its directory needs this. The applied index does
    /// not show it, because a node applies committed entries before its own sync has finished.
    pub(crate) fn wait_until_stored(&self) {
        let leaders_status = || {
            let leader = self.leader();
            Some(member_status(&self.status(leader)?, leader).clone())
        };
        let last_index = wait_for("the last index", || leaders_status()?["last_index"].as_u64());

        wait_for("the followers have stored the log", || {
            let status = leaders_status()?;
            let mut followers =
                status["members"].as_array()?.iter().filter(|it| it["id"] != status["id"]);
            followers.all(|it| it["match_index"].as_u64() >= Some(last_index)).then_some(())
        });
    }

    /// Starts three new nodes, with their directories in `dir`.
    pub(crate) fn start_in(dir: tempfile::TempDir, start: Start) -> Self {
        Self::start_on(None, dir, start)
    }

    /// Like [`start_in`](Self::start_in). With a `listen_host`, the nodes serve clients on that host,
    /// and leave their peer addresses free for proxies.
    pub(crate) fn start_on(
        listen_host: Option<IpAddr>,
        dir: tempfile::TempDir,
        start: Start,
    ) -> Self {
        let share = machine::share();
        let cluster = Cluster::in_temp_dir(program(), dir);
        let initial_addrs = [(); INITIAL_NODES].map(|()| free_addrs(listen_host));
        let mut nodes = Self {
            cluster,
            start,
            initial_addrs,
            do_all_join: false,
            joined: 1,
            listen_host,
            _share: share,
        };
        (1..).zip(initial_addrs).for_each(|(id, addrs)| nodes.cluster.place(id, addrs));
        (1..=INITIAL_NODES).for_each(|id| nodes.start_node(id));
        nodes
    }

    /// The arguments that start node `id`: always the same.
    pub(crate) fn serve_args(&self, id: usize) -> Vec<String> {
        self.serve(id).args()
    }

    fn serve(&self, id: usize) -> Serve {
        let mut serve = self.cluster.serve(id);
        if let Some(host) = self.listen_host {
            serve = serve.flag("--listen-host", host);
        }
        if id > INITIAL_NODES || self.do_all_join {
            let other = if id == self.joined { 2 } else { self.joined };
            return serve.flag("--join", self.client_addr(other));
        }
        let peer_addr = |other: usize| self.initial_addrs[other - 1].peer;
        let serve = match self.start.advertised {
            None => serve.peers(INITIAL_NODES, peer_addr),
            Some(advertised) => {
                let flag = |(id, client)| format!("--peer={id}={}/{client}", peer_addr(id));
                serve.flags((1..).zip(advertised).map(flag))
            }
        };
        serve.flags(&self.start.args)
    }

    /// From now on the initial nodes are started with these arguments too.
    pub(crate) fn add_args(&mut self, args: &[&str]) {
        self.start.args.extend(args.iter().map(|&arg| arg.to_owned()));
    }

    /// From now on nodes join through node `id`, and not through node 1.
    pub(crate) fn join_by(&mut self, id: usize) {
        self.joined = id;
    }

    /// From now on the initial nodes are started with `--join` too.
    pub(crate) fn all_join(&mut self) {
        self.do_all_join = true;
    }

    /// Gives node `id`, which is down, new addresses for its next start. The other nodes are not
    /// told.
    pub(crate) fn relocate(&mut self, id: usize) {
        self.cluster.place(id, free_addrs(self.listen_host));
    }

    /// Reserves addresses for a new node without starting it, and returns its id.
    pub(crate) fn new_place(&mut self) -> usize {
        let id = self.cluster.ids().len() + 1;
        self.cluster.place(id, free_addrs(self.listen_host));
        id
    }

    /// Starts a new node with `--join`, and returns its id.
    pub(crate) fn start_joining(&mut self) -> usize {
        let id = self.new_place();
        self.start_node(id);
        id
    }

    pub(crate) fn start_node(&mut self, id: usize) {
        let through = self.start.through.get(id - 1).cloned().unwrap_or_default();
        self.start_node_through(id, &through);
    }

    /// Starts node `id` under the wrapper command `through`, or directly if `through` is empty.
    pub(crate) fn start_node_through(&mut self, id: usize, through: &[String]) {
        let seconds = self.start.clocks_ahead.get(id - 1).copied().unwrap_or(0);
        with_clock_ahead(host_of(id), seconds, |clock| {
            let program = program().through(through).through(clock);
            let command = self.serve(id).command(program.command());
            self.cluster.start(id, command).expect("the node starts");
        });
    }

    /// Starts one of the initial nodes with a wall clock that is ahead by `seconds`, also after later restarts.
    pub(crate) fn start_node_with_clock_ahead(&mut self, id: usize, seconds: i32) {
        self.start.clocks_ahead[id - 1] = seconds;
        self.start_node(id);
    }

    /// Sends node `id` a SIGTERM, and waits until it has exited with 0.
    #[track_caller]
    pub(crate) fn terminate(&mut self, id: usize) {
        self.cluster.terminate(id).expect("the node stops in order");
    }

    #[track_caller]
    pub(crate) fn signal(&self, id: usize, signal: Signal) {
        self.cluster.process(id).expect("the node is up").signal(signal);
    }

    /// Waits until node `id` has exited by itself, and returns its log.
    #[track_caller]
    pub(crate) fn last_words(&mut self, id: usize) -> String {
        wait_for("it ends by itself", || self.cluster.has_exited(id).then_some(()));
        self.log(id).text()
    }

    /// Where all the nodes' directories and logs are.
    pub(crate) fn path(&self) -> &Path {
        self.cluster.dir()
    }

    /// Where node `id` writes its log.
    pub(crate) fn log_of(&self, id: usize) -> PathBuf {
        self.log(id).path().to_owned()
    }

    pub(crate) fn client_addr(&self, id: usize) -> String {
        self.cluster.client_addr(id).to_string()
    }

    pub(crate) fn peer_addr(&self, id: usize) -> String {
        self.cluster.addrs(id).peer.to_string()
    }

    /// The memory of node `id` that is in use now, in KiB.
    pub(crate) fn resident_kib(&self, id: usize) -> u64 {
        self.status_field(id, "VmRSS").expect("the node runs")
    }

    /// How many threads node `id` has.
    pub(crate) fn threads(&self, id: usize) -> u64 {
        self.status_field(id, "Threads").expect("the node runs")
    }

    /// A Redis connection to node `id`, once it listens.
    #[track_caller]
    pub(crate) fn redis(&self, id: usize) -> redis::Connection {
        redis_at(self.client_addr(id))
    }

    /// The output of `oarlock status --json` at node `id`.
    pub(crate) fn full_status(&self, id: usize) -> Option<serde_json::Value> {
        self.cluster.full_status(id).ok()
    }

    /// The status of the first group, according to node `id`.
    pub(crate) fn status(&self, id: usize) -> Option<serde_json::Value> {
        self.cluster.status(id).ok()
    }

    /// The id of the leader, according to any running node.
    #[track_caller]
    pub(crate) fn leader(&self) -> usize {
        self.leadership().id
    }

    /// The leader and its term, according to any running node.
    #[track_caller]
    pub(crate) fn leadership(&self) -> Leader {
        self.cluster.wait_for_leader()
    }

    /// Waits for a leader of a later term than that of `earlier`, which shows that there was an
    /// election.
    #[track_caller]
    pub(crate) fn leadership_after(&self, earlier: Leader) -> Leader {
        wait_for("an election", || self.cluster.leader().filter(|it| it.term > earlier.term))
    }
}
