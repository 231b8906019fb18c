//! `oarlock serve`: one node.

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
use oarlock_kvserver::{KvOptions, KvServer};
use oarlock_raft::{LeadershipTransferError, Options, PeerId, Stopped};
use oarlock_rpc::Router;
use oarlock_rpc::tcp::{FIRST_BYTE, Identity, Secret, ServerOptions, TcpServer};
use oarlock_shards::node::ShardedNode;
use oarlock_storage::{DiskOptions, DiskPersister};

use super::backup;
use super::member::hints::hints;
use super::member::list::MemberList;
use super::member::reach::Reacher;
use super::shared::join;
use super::shared::member::{Member, check_address, check_host};
use super::shared::node_service::NodeService;
use super::shared::process::{logging, open_files, signals};
use super::shared::secret::{first_line_of, read_secret};
use super::shared::unauthenticated::{StatusOnly, is_from_here};

/// How long a leader that is told to stop tries to pass its leadership on: far longer than it takes
/// where it can be done.
const HAND_OVER_TIMEOUT: Duration = Duration::from_millis(500);

/// Run one node of a cluster. The same command line starts it again.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// This node's number, from 1. No other node ever gets it.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    id: u64,
    /// This node's directory; made if it does not exist.
    #[arg(long)]
    dir: PathBuf,
    /// Where clients connect. With 0.0.0.0 or [::] this is every address of the machine, and clients that ask for the
    /// cluster's nodes are told no host for this one.
    #[arg(long, value_name = "HOST:PORT", value_parser = check_address)]
    client_addr: String,
    /// Where the other nodes connect: written as in their lists of --peer. So it is not 0.0.0.0: see --listen-host.
    #[arg(long, value_name = "HOST:PORT", value_parser = check_address)]
    peer_addr: String,
    /// Listen on this address of the machine, with the ports above, if the machine does not have those addresses itself:
    /// 0.0.0.0 in a container.
    #[arg(long, value_name = "HOST", value_parser = check_host)]
    listen_host: Option<String>,
    /// Another node: its number and its --peer-addr, and its --client-addr behind a slash, which cluster-aware clients are
    /// told. Give it once for each node; this node may be among them, so that one list does for all.
    #[arg(long = "peer", value_name = "ID=HOST:PORT[/HOST:PORT]")]
    peers: Vec<Member>,
    /// Join the running cluster of which a node listens for clients at this address. Then make this node a member with
    /// `oarlock member add` or `replace`. A node that has its directory starts again with the same command line, whether
    /// or not a node answers there.
    #[arg(long, value_name = "HOST:PORT", value_parser = check_address, conflicts_with = "peers")]
    join: Option<String>,
    /// Never bootstrap a new cluster: the cluster exists already. If this node's directory is
    /// empty, the node waits for a leader.
    #[arg(long, alias = "founded")]
    no_bootstrap: bool,
    /// Tells this cluster from others; by default taken from the directory, or made of the members.
    #[arg(long)]
    cluster_id: Option<u64>,
    /// The length of a segment of the log. A small disk is used better with small ones.
    #[arg(long, value_name = "BYTES", default_value_t = 16 << 20,
          value_parser = clap::value_parser!(u64).range(64 << 10..=1 << 30))]
    segment_bytes: u64,
    /// Write the state down once the log behind the last snapshot is longer than this, and than half
    /// of that snapshot. The less, the less memory and the shorter a restart, and the more is written.
    #[arg(long, value_name = "BYTES", default_value_t = 8 << 20,
          value_parser = clap::value_parser!(u64).range(64 << 10..))]
    snapshot_log_bytes: u64,
    /// Without effect: a leader always asks the other nodes before it answers a read. Accepted for command lines that have it.
    #[arg(long, value_name = "MAX_DRIFT_PERCENT",
          value_parser = clap::value_parser!(u32).range(0..=50))]
    lease_reads: Option<u32>,
    /// A file whose first line is the password that clients must give (`AUTH`). With one, `oarlock put`, `member` and the
    /// like work on this machine only; others may still ask for the status.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// A file whose first line is the secret of the nodes: 64 hexadecimal digits, as `openssl rand -hex 32` writes them. With
    /// it nodes encrypt what they say to each other, and refuse all that do not have it. Give the same to every node or none
    /// to any, and stop all of them before you change it.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Stop when standard input ends, which it does with the program that started this node.
    #[arg(long, hide = true)]
    stop_with_stdin: bool,
}

/// How often a node without writes sees whether its directory is still there; with them, each write does.
const LOOK_AT_DIRECTORY_EVERY: Duration = Duration::from_secs(2);

/// How long a node that was removed still answers the clients that are connected to it.
const FAREWELL: Duration = Duration::from_secs(1);

pub(crate) fn run(args: Args) -> anyhow::Result<()> {
    let _logging = logging::start().context("cannot start the thread that logs")?;
    backup::refuse(&args.dir)?;
    let password = args.password_file.as_deref().map(read_password).transpose()?;
    let secret = args.secret_file.as_deref().map(read_secret).transpose()?;
    let own = Member {
        id: args.id,
        peer_addr: args.peer_addr.clone(),
        client_addr: Some(args.client_addr.clone()),
    };
    let list = MemberList::new(own, args.listen_host.clone(), &args.peers)?;
    let site = site_options(&args, &list, secret.clone())?;
    // Both addresses first: if one is taken, nothing on disk is touched.
    let client_listener = oarlock::listen_on_all(&args.client_addr, args.listen_host.as_deref())?;
    let (cluster, persister, peer_listener) = Site::prepare(&site)?.split();
    // Until here a signal ends the process at once: a name server that is down holds up no stop.
    let requests = signals::stop_requests().context("cannot listen for signals")?;
    let identity = peer_listener.identity();
    let client_addrs = list.client_addrs(args.id, &args.client_addr);
    let options = kv_options(&args, client_addrs);
    let disk = DiskOptions {
        cluster_id: Some(identity.cluster_id),
        segment_bytes: args.segment_bytes,
        ..DiskOptions::new(args.id)
    };
    let groups =
        Arc::new(ShardedNode::open(cluster, Box::new(persister), options, &args.dir, disk)?);
    let kv = groups.first();
    let node =
        Arc::new(NodeService::new(site.id, Arc::clone(&groups), Reacher { identity, secret }));
    let [to_clients, to_peers] =
        [groups.to_clients(), groups.to_peers()].map(|to| to.with("Node", Arc::clone(&node) as _));
    let listens = (client_listener.local_addrs()?, peer_listener.local_addrs()?);
    let peer_server = peer_listener.serve(Arc::new(to_peers))?;
    let room = open_files::make_room_for_node(RespOptions::default().clients_max);
    let (other, rpc_servers) =
        other_protocol(identity, to_clients, node, room.others, password.is_some());
    let front = FrontEnd::new(groups.store(), resp_options(room.clients, password));
    let resp = RespListener::start(client_listener, front, Some(other))?;
    log::info!(
        "node {} of cluster {} serves clients on {}, peers on {}, from {}",
        args.id,
        identity.cluster_id,
        texts(&listens.0),
        texts(&listens.1),
        args.dir.display()
    );
    for hint in hints(args.id, &list, &kv.replicated().raft().configuration()) {
        log::warn!("{hint}");
    }

    let ended = wait_for_end(&groups, &args, &requests);
    #[cfg(feature = "stages")]
    write_stages();
    let reason = kv.replicated().raft().stopped();
    let began = Instant::now();
    resp.shutdown();
    say_farewell(reason.as_ref(), &groups, &requests);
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

/// Waits until the node is to stop, or has. An error says why it cannot go on.
fn wait_for_end(groups: &ShardedNode, args: &Args, requests: &Receiver<()>) -> anyhow::Result<()> {
    let (kv, dir) = (groups.first(), args.dir.display());
    let stdin_ended = if args.stop_with_stdin { stdin_end()? } else { never() };
    let failed = kv.replicated().raft().stop_signal();
    let look = tick(LOOK_AT_DIRECTORY_EVERY);
    loop {
        select! {
            recv(requests) -> _ => {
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
            recv(look) -> _ => {
                if matches!(DiskPersister::read_identity(&args.dir), Ok(None)) {
                    bail!("{dir} was removed, moved away or unmounted while the node ran: it has stopped");
                }
            }
        }
    }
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

/// Serves connections to the client address that speak the protocol of nodes. Behind it are two servers: one for
/// everything, and one for the status alone, which programs on other machines get if clients need a password.
fn other_protocol(
    identity: Identity,
    to_clients: Router,
    node: Arc<NodeService>,
    connections_max: usize,
    has_password: bool,
) -> (OtherProtocol, [Arc<TcpServer>; 2]) {
    let to_unauthenticated = Router::new().with("Node", Arc::new(StatusOnly(node)));
    let servers = [to_clients, to_unauthenticated].map(|service| {
        let mut options = ServerOptions::new(identity).serve_clients(Arc::new(service));
        options.connections_max = connections_max;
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

/// The command that had this node removed may know no other node to hear from that it is done. And the other groups may
/// need its vote until they have removed it too.
fn say_farewell(reason: Option<&Stopped>, groups: &ShardedNode, requests: &Receiver<()>) {
    if reason == Some(&Stopped::removed()) {
        let mut led_at = Instant::now();
        while requests.recv_timeout(FAREWELL).is_err() && led_at.elapsed() < 10 * FAREWELL {
            match groups.is_needed() {
                Some(true) => led_at = Instant::now(),
                Some(false) => {}
                None => break,
            }
        }
    }
}

fn resp_options(clients_max: usize, password: Option<String>) -> RespOptions {
    let usual = RespOptions::default();
    // A machine with little memory needs it for other things.
    let memory = rustix::system::sysinfo();
    let memory = (memory.totalram as usize).saturating_mul(memory.mem_unit as usize);
    let clients_bytes_max = usual.clients_bytes_max.min(memory / 4);
    RespOptions { clients_max, clients_bytes_max, password, ..usual }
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
        raft: Options { may_found: !args.no_bootstrap, ..Options::default() },
        client_addrs,
        forward: true,
        snapshot_log_bytes: Some(args.snapshot_log_bytes),
        ..KvOptions::default()
    }
}

/// Writes down when each write passed each stage, where the environment says.
#[cfg(feature = "stages")]
fn write_stages() {
    let Some(path) = std::env::var_os("OARLOCK_STAGES") else { return };
    if let Err(error) = oarlock_sync::stages::write(std::path::Path::new(&path)) {
        log::error!("no stages in {}: {error}", PathBuf::from(path).display());
    }
}

/// Lets another node lead before this one stops, so that clients hardly notice.
fn transfer_leadership(kv: &KvServer) {
    match kv.replicated().transfer_leadership(HAND_OVER_TIMEOUT) {
        Ok(leader) => log::info!("node {leader} leads now"),
        Err(LeadershipTransferError::NotLeader { .. }) => {}
        Err(error) => log::info!("leadership is not passed on: {error}"),
    }
}

/// Addresses as the log has them.
fn texts(addresses: &[SocketAddr]) -> String {
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ")
}

/// A channel that gets a message when standard input ends.
fn stdin_end() -> std::io::Result<Receiver<()>> {
    let (sender, receiver) = bounded(1);
    std::thread::Builder::new().name("stdin".to_owned()).spawn(move || {
        let mut byte = [0; 64];
        while std::io::stdin().read(&mut byte).is_ok_and(|count| count > 0) {}
        // Fails if the node is stopping already.
        let _ = sender.send(());
    })?;
    Ok(receiver)
}
