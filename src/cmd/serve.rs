//! `oarlock serve`: runs one node, with its groups, its peer server and its Redis front end.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use crossbeam_channel::{Receiver, bounded, never, select, tick};
use oarlock::{Site, SiteOptions};
use oarlock_kvserver::resp::{FrontEnd, OtherProtocol, RespListener, RespOptions};
use oarlock_kvserver::{KvExtras, KvOptions, KvServer, Level};
use oarlock_raft::{LeadershipTransferError, Options, PeerId, Stopped};
use oarlock_rpc::Router;
use oarlock_rpc::tcp::{FIRST_BYTE, Identity, Secret, ServerOptions, TcpServer};
use oarlock_shards::node::ShardedNode;
use oarlock_storage::{DiskOptions, DiskPersister};

use super::backup;
use super::member::hints::hints;
use super::member::list::MemberList;
use super::member::reach::Prober;
use super::shared::join;
use super::shared::member::{Member, check_address, check_host};
use super::shared::node_service::NodeService;
use super::shared::process::{logging, memory, open_files, signals};
use super::shared::secret::{first_line_of, read_secret};
use super::shared::unauthenticated::{StatusOnly, is_from_here};
use super::shared::{level, size};

/// How long a stopping leader tries to transfer its leadership. A transfer that can succeed takes
/// far less.
const HAND_OVER_TIMEOUT: Duration = Duration::from_millis(500);

/// Run one node of a cluster. The same command line starts it again.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// This node's id, from 1. No other node of the cluster may ever have it.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    id: u64,
    /// This node's data directory; created if it does not exist.
    #[arg(long)]
    dir: PathBuf,
    /// The address for clients. With 0.0.0.0 or [::] the node listens on all addresses of the
    /// machine, and cluster-aware clients are told only its port.
    #[arg(long, value_name = "HOST:PORT", value_parser = check_address)]
    client_addr: String,
    /// The address for the other nodes, as they have it in --peer. They cannot connect to 0.0.0.0:
    /// see --listen-host.
    #[arg(long, value_name = "HOST:PORT", value_parser = check_address)]
    peer_addr: String,
    /// Listen on this host, with the ports above, if the machine does not have the hosts above
    /// itself: 0.0.0.0 in a container, for example.
    #[arg(long, value_name = "HOST", value_parser = check_host)]
    listen_host: Option<String>,
    /// Another node: its id, its --peer-addr and, after a slash, its --client-addr for
    /// cluster-aware clients. Give the flag once for each node. This node may be among them, so
    /// that all nodes can share one list.
    #[arg(long = "peer", value_name = "ID=HOST:PORT[/HOST:PORT]")]
    peers: Vec<Member>,
    /// Join a running cluster, given the client address of one of its nodes. Then make this node a
    /// member with `oarlock member add` or `replace`. A node that has joined restarts with the same
    /// command line, even if no node answers at this address.
    #[arg(long, value_name = "HOST:PORT", value_parser = check_address, conflicts_with = "peers")]
    join: Option<String>,
    /// Never bootstrap a new cluster: the cluster exists already. If this node's directory is
    /// empty, the node waits for a leader.
    #[arg(long)]
    no_bootstrap: bool,
    /// Another name for --no-bootstrap.
    #[arg(long)]
    founded: bool,
    /// The cluster's id; by default read from the directory, or derived from the members.
    #[arg(long)]
    cluster_id: Option<u64>,
    /// The length of a log segment. Small segments make better use of a small disk.
    #[arg(long, value_name = "BYTES", default_value_t = 16 << 20,
          value_parser = clap::value_parser!(u64).range(64 << 10..=1 << 30))]
    segment_bytes: u64,
    /// Take a snapshot when the log since the last snapshot is longer than this, and longer than
    /// half of that snapshot. A lower value saves memory and shortens restarts, but writes more to
    /// the disk.
    #[arg(long, value_name = "BYTES", default_value_t = 8 << 20,
          value_parser = clap::value_parser!(u64).range(64 << 10..))]
    snapshot_log_bytes: u64,
    /// The memory that this node may use, such as 2G. Without it, the node takes the least of the
    /// machine's memory, its container's limit and `ulimit`. The data may be larger than this.
    #[arg(long, value_name = "SIZE", value_parser = size::parse)]
    memory: Option<usize>,
    /// Has no effect: a leader always confirms its leadership with a majority before it answers a
    /// read. Accepted so that existing command lines keep working.
    #[arg(long, value_name = "MAX_DRIFT_PERCENT",
          value_parser = clap::value_parser!(u32).range(0..=50))]
    lease_reads: Option<u32>,
    /// A file whose first line is the password that clients must give (`AUTH`). With a password,
    /// `oarlock put`, `oarlock member` and the like work only on this machine; other machines can
    /// still ask for the status.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// A file whose first line is the nodes' shared secret: 64 hexadecimal digits, as from `openssl
    /// rand -hex 32`. Nodes then encrypt their connections, and reject nodes without the secret.
    /// Give all nodes the same secret or none, and stop all of them before you change it.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Keep the cluster from rising above this level, so that its nodes can go back to an earlier
    /// version: 1 is the level of 0.1.0. The cluster rises once no node has this flag.
    #[arg(long, value_name = "LEVEL", value_parser = level::parse)]
    hold_level: Option<u32>,
    /// Stop when standard input closes, which happens when the parent process ends.
    #[arg(long, hide = true)]
    stop_with_stdin: bool,
}

/// How often an idle node checks that its directory still exists. Every write checks it too.
const DIRECTORY_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How long a removed node keeps answering the programs that are connected to it.
const LINGER: Duration = Duration::from_secs(1);

/// How long a removed node waits for another group that needs it and has no leader.
const LINGER_LEADERLESS_MAX: Duration = Duration::from_secs(10);

/// Warns if a script within its limits could end this node. The check takes the memory for a
/// moment, so it runs before other threads need theirs.
fn check_memory_for_scripts() {
    if let Err(error) = oarlock_lua::check_memory() {
        log::warn!(
            "the largest scripts need {} MiB, which this process cannot get: {error}. Such a script \
             would stop this node; if clients run scripts, raise the limits (ulimit -d, ulimit -v)",
            oarlock_lua::PROCESS_BYTES_MAX >> 20
        );
    }
}

pub(crate) fn run(args: Args) -> anyhow::Result<()> {
    memory::settle(args.memory)?;
    let _logging = logging::start().context("cannot start the thread that logs")?;
    backup::refuse_to_serve(&args.dir)?;
    check_memory_for_scripts();
    let password = args.password_file.as_deref().map(read_password).transpose()?;
    let secret = args.secret_file.as_deref().map(read_secret).transpose()?;

    let list = MemberList::new(own_member(&args), args.listen_host.clone(), &args.peers)?;
    let site = site_options(&args, &list, secret.clone())?;

    // Bind both addresses first: if one is in use, nothing on disk is touched.
    let client_listener = oarlock::listen_on_all(&args.client_addr, args.listen_host.as_deref())?;
    let (cluster, persister, peer_listener) = Site::prepare(&site)?.split();
    memory::log_limit();
    // Up to here a signal ends the process at once, so that a hanging name lookup cannot delay a
    // stop.
    let stop_requests = signals::stop_requests().context("cannot listen for signals")?;

    let identity = peer_listener.identity();
    let client_addrs = list.client_addrs(args.id, &args.client_addr);
    let options = kv_options(&args, client_addrs);
    let disk = DiskOptions {
        cluster_id: Some(identity.cluster_id),
        segment_bytes: args.segment_bytes,
        ..DiskOptions::new(args.id)
    };
    let extras = kv_extras(&args);
    let groups =
        ShardedNode::open_with(cluster, Box::new(persister), options, &args.dir, disk, extras)?;
    let groups = Arc::new(groups);
    let kv = groups.first();

    let node =
        Arc::new(NodeService::new(site.id, Arc::clone(&groups), Prober { identity, secret }));
    let [to_clients, to_peers] =
        [groups.to_clients(), groups.to_peers()].map(|to| to.with("Node", Arc::clone(&node) as _));
    let bound_for_clients = client_listener.local_addrs()?;
    let bound_for_peers = peer_listener.local_addrs()?;
    let peer_server = peer_listener.serve(Arc::new(to_peers))?;

    let room = open_files::make_room_for_node(RespOptions::default().clients_max);
    let (other, rpc_servers) =
        rpc_on_client_address(identity, to_clients, node, room.rpc_connections, password.is_some());
    let front = FrontEnd::new(groups.store(), resp_options(room.clients, password));
    let resp = RespListener::start(client_listener, front, Some(other))?;
    log::info!(
        "node {} of cluster {} serves clients on {}, peers on {}, from {}",
        args.id,
        identity.cluster_id,
        joined(&bound_for_clients),
        joined(&bound_for_peers),
        args.dir.display()
    );
    for hint in hints(args.id, &list, &kv.replicated().raft().configuration()) {
        log::warn!("{hint}");
    }

    let ended = wait_for_end(&groups, &args, &stop_requests);
    #[cfg(feature = "stages")]
    write_stages();
    let reason = kv.replicated().raft().stopped();
    let began = Instant::now();
    resp.shutdown();
    linger_if_removed(reason.as_ref(), &groups, &stop_requests);

    for server in &rpc_servers {
        server.shutdown();
    }
    peer_server.shutdown();
    groups.kill();

    if let Some(reason) = reason {
        return Err(reason.into());
    }
    ended?;
    log::info!("stopped in {:.1?}", began.elapsed());
    Ok(())
}

/// Waits until the node is told to stop, or has stopped by itself. An error says why it cannot go
/// on.
fn wait_for_end(
    groups: &ShardedNode,
    args: &Args,
    stop_requests: &Receiver<()>,
) -> anyhow::Result<()> {
    let kv = groups.first();
    let dir = args.dir.display();
    let stdin_ended = if args.stop_with_stdin { stdin_end()? } else { never() };
    let failed = kv.replicated().raft().stop_signal();
    let directory_check = tick(DIRECTORY_CHECK_INTERVAL);
    loop {
        select! {
            recv(stop_requests) -> _ => {
                log::info!("told to stop");
                transfer_leadership(kv);
                groups.hand_over();
                return Ok(());
            }
            recv(stdin_ended) -> _ => {
                log::info!("the program that started this node has ended: stopping");
                return Ok(());
            }
            recv(failed) -> _ => return Ok(()),
            recv(groups.failed()) -> why => bail!(why?),
            recv(directory_check) -> _ => {
                if matches!(DiskPersister::read_identity(&args.dir), Ok(None)) {
                    bail!("{dir} was removed, moved away or unmounted while the node ran: it has stopped");
                }
            }
        }
    }
}

fn own_member(args: &Args) -> Member {
    let client_addr = Some(args.client_addr.clone());
    Member { id: args.id, peer_addr: args.peer_addr.clone(), client_addr }
}

fn site_options(
    args: &Args,
    list: &MemberList,
    secret: Option<Secret>,
) -> anyhow::Result<SiteOptions> {
    let cluster_id = match &args.join {
        Some(addr) => join::cluster_to_join(&args.dir, args.id, addr, args.cluster_id)?,
        None => args.cluster_id,
    };
    Ok(SiteOptions {
        id: PeerId(args.id),
        members: list.members.iter().map(|(&id, member)| (id, member.address())).collect(),
        dir: args.dir.clone(),
        cluster_id,
        joins: args.join.is_some(),
        listen_host: list.listen_host.clone(),
        secret,
        segment_bytes: Some(args.segment_bytes),
    })
}

/// Serves Oarlock's own RPC protocol on the client address, with two servers. One offers all
/// methods. The other offers only the status, and gets the connections from other machines if
/// clients need a password.
fn rpc_on_client_address(
    identity: Identity,
    to_clients: Router,
    node: Arc<NodeService>,
    connections_max: usize,
    has_password: bool,
) -> (OtherProtocol, [Arc<TcpServer>; 2]) {
    let to_unauthenticated = Router::new().with("Node", Arc::new(StatusOnly(node)));
    let servers = [to_clients, to_unauthenticated].map(|service| {
        let mut options = ServerOptions::new(identity).serve_clients(Arc::new(service));
        options.connections_max = connections_max.min(memory::rpc_connections_max());
        Arc::new(TcpServer::unbound(options))
    });

    let [clients, unauthenticated] = servers.clone();
    let serve = move |stream: TcpStream| {
        let server =
            if !has_password || is_from_here(&stream) { &clients } else { &unauthenticated };
        server.serve_stream(stream);
    };
    (OtherProtocol { first_byte: FIRST_BYTE, serve: Arc::new(serve) }, servers)
}

/// Keeps a removed node running a little longer. The `oarlock member` command that removed it may
/// know no other node to ask for the result, and the other groups may need its vote until they have
/// removed it too.
fn linger_if_removed(reason: Option<&Stopped>, groups: &ShardedNode, stop_requests: &Receiver<()>) {
    if reason == Some(&Stopped::removed()) {
        let mut led_at = Instant::now();
        while stop_requests.recv_timeout(LINGER).is_err()
            && led_at.elapsed() < LINGER_LEADERLESS_MAX
        {
            match groups.is_needed() {
                Some(true) => led_at = Instant::now(),
                Some(false) => {}
                None => break,
            }
        }
    }
}

fn resp_options(clients_max: usize, password: Option<String>) -> RespOptions {
    /// Each event loop has its own requests in flight, whose answers need room.
    const CLIENTS_BYTES_PER_EVENT_LOOP: usize = 64 << 20;

    let defaults = RespOptions::default();
    let clients_bytes_max = defaults.clients_bytes_max.min(memory::clients_bytes_max());
    let threads = defaults.threads.min(clients_bytes_max / CLIENTS_BYTES_PER_EVENT_LOOP).max(1);
    RespOptions { clients_max, clients_bytes_max, password, threads, ..defaults }
}

fn read_password(file: &Path) -> anyhow::Result<String> {
    match first_line_of(file, "password")? {
        line if line.is_empty() => bail!("{} has no password in its first line", file.display()),
        password => Ok(password),
    }
}

fn kv_options(args: &Args, client_addrs: BTreeMap<PeerId, String>) -> KvOptions {
    if args.lease_reads.is_some() {
        log::warn!(target: "CLNT", "--lease-reads has no effect: a leader always asks the other nodes before it answers a read");
    }
    KvOptions {
        raft: Options { may_found: !(args.no_bootstrap || args.founded), ..Options::default() },
        client_addrs,
        forward: true,
        snapshot_log_bytes: Some(args.snapshot_log_bytes),
        ..KvOptions::default()
    }
}

fn kv_extras(args: &Args) -> KvExtras {
    let mut extras = KvExtras::default();
    extras.hold_level = args.hold_level.map(Level::new);
    extras
}

/// Writes the times at which each write passed each stage to the file named by `OARLOCK_STAGES`.
#[cfg(feature = "stages")]
fn write_stages() {
    let Some(path) = std::env::var_os("OARLOCK_STAGES") else { return };
    if let Err(error) = oarlock_sync::stages::write(std::path::Path::new(&path)) {
        log::error!("no stages in {}: {error}", PathBuf::from(path).display());
    }
}

/// Transfers the leadership before this node stops, so that clients do not wait for an election.
fn transfer_leadership(kv: &KvServer) {
    match kv.replicated().transfer_leadership(HAND_OVER_TIMEOUT) {
        Ok(leader) => log::info!("node {leader} leads now"),
        Err(LeadershipTransferError::NotLeader { .. }) => {}
        Err(error) => log::info!("leadership is not passed on: {error}"),
    }
}

/// Formats addresses for a log line.
fn joined(addresses: &[SocketAddr]) -> String {
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ")
}

/// A channel that gets a message when standard input ends.
fn stdin_end() -> std::io::Result<Receiver<()>> {
    let (sender, receiver) = bounded(1);
    std::thread::Builder::new().name("stdin".to_owned()).spawn(move || {
        let mut discarded = [0; 64];
        while std::io::stdin().read(&mut discarded).is_ok_and(|count| count > 0) {}
        // Sending fails only if the node is already stopping.
        let _ = sender.send(());
    })?;
    Ok(receiver)
}
