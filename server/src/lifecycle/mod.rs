//! The life cycle of a node. The thread `node` starts the node's components in order, waits for a reason to exit, and
//! stops them.
//!
//! The components are the other modules of this crate: `admin` (the `Node.…` methods and their permissions),
//! `discovery` (the node's id and cluster), `reports` (polls the other nodes), `health`, `http`, `backup` and `tls`. A
//! program that embeds a node uses `server`, `handle`, `error` and `config`.
//!
//! | file | job |
//! |---|---|
//! | `checks`, `memory`, `open_files` | what the process and the directory allow |
//! | `identity`, `member_list` | who the node and the other members are |
//! | `groups`, `clients`, `monitoring` | start the replicas, the client address, and health and HTTP |
//! | `first_users` | the users of a new cluster |
//! | `saver` | the snapshots and RDB files that clients ask for |
//! | `exposure`, `hints` | the warnings at the start |
//! | `end`, `saved_users` | what a running node waits for, and does meanwhile |

mod checks;
mod clients;
mod end;
mod exposure;
mod first_users;
mod groups;
mod hints;
mod identity;
mod member_list;
pub(crate) mod memory;
mod monitoring;
pub(crate) mod open_files;
mod saved_users;
mod saver;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use oarlock_kvserver::resp::{Exchange, FrontEnd, MasterNaming, RespListener, RespOptions};
use oarlock_node::{Site, listen_on_all};
use oarlock_shards::node::ShardedNode;

use self::clients::{ClientLimits, allow_own_passwords, rpc_on_client_address};
use self::end::{linger_if_removed, stop_reason, wait_for_end};
use self::groups::{Groups, site_options};
use self::hints::hints;
use self::identity::Settled;
use self::member_list::MemberList;
use self::monitoring::Monitoring;
use self::saver::NodeSaver;
use crate::admin::reach::Prober;
use crate::admin::service::NodeService;
use crate::admin::usage::UsageService;
use crate::admin::writes::WriteCounter;
use crate::capacity::Meter;
use crate::config::{Config, Member, address_or_port};
use crate::error::Error;
use crate::handle::{Handle, Serving, Stage};
use crate::health;
use crate::health::monitor::Monitor;
use crate::reports;
use crate::reports::reporter::Reporter;
use crate::tls::Tls;
use crate::unix_socket;
use oarlock_backup::schedule::rounds::Rounds;
use oarlock_backup::schedule::{self, Schedule};

/// Runs a node until `handle` stops it, or until it cannot go on.
#[expect(
    clippy::too_many_lines,
    reason = "the order of the start and of the stop is read best in one place"
)]
pub(crate) fn run(config: &Config, handle: &Handle) -> Result<(), Error> {
    checks::before_start(config)?;
    let mut tls = Tls::load(config.tls.as_ref())?;
    let mut monitoring = Monitoring::open(config.http_addr.as_deref(), tls.server())?;
    let Some(Settled { own, mut discovery }) =
        identity::settle(config, &monitoring.startup, handle)?
    else {
        return Ok(());
    };
    handle.set_node_id(own.id);
    let me = Member::new(own.id, &own.peer_addr, Some(own.client_addr.clone()));
    let list = MemberList::new(me, config.listen_host.clone(), &own.peers)?;
    let site = site_options(config, &own, &list)?;

    // Bind all addresses first: if one is in use, nothing on disk is touched.
    let listen = |addr| listen_on_all(addr, config.listen_host.as_deref());
    let client_listener = listen(&own.client_addr)?;
    let sentinel_listener = config.sentinel_addr.as_deref().map(listen).transpose()?;
    tls.bind(config.listen_host.as_deref())?;
    let unix_listener =
        config.unix_socket.as_ref().map(|it| unix_socket::listen(&it.path, it.mode)).transpose()?;
    let (mut cluster, persister, peer_listener) = Site::prepare(&site)?.split();
    discovery.as_mut().map_or(Ok(()), |discovery| discovery.complete(&mut cluster))?;
    exposure::close_to_others(&config.dir);
    let _memory_log = memory::log_limits();
    handle.enter(Stage::Starting);

    let identity = peer_listener.identity();
    let unreadable = |reason| Error::io("cannot read a bound address", reason);
    let serving = Serving {
        id: own.id,
        cluster_id: identity.cluster_id,
        client_addrs: client_listener.local_addrs().map_err(unreadable)?,
        peer_addrs: peer_listener.local_addrs().map_err(unreadable)?,
    };

    let schedule =
        Arc::new(Schedule::new(config.for_backups(), identity.cluster_id).map_err(Error::Config)?);
    let rounds = Arc::new(Rounds::default());
    let archiving = schedule::start_archive(
        &schedule,
        config.for_backups(),
        identity.cluster_id,
        own.id,
        &rounds,
    );
    let archiving =
        archiving.map_err(|reason| Error::io("cannot start the thread for the archive", reason))?;
    let groups = Groups::open(config, &own, &list, cluster, persister, &schedule)?;
    let monitor = Monitor::new(own.id, Arc::clone(&groups), Arc::clone(&rounds));
    monitor.add_source(move |notes| notes.cluster_id = identity.cluster_id);
    let reporter =
        Arc::new(Reporter { monitor: Arc::clone(&monitor), schedule, tls_address: tls.address() });
    let prober = Prober { identity, secret: config.secret.clone() };
    let node =
        Arc::new(NodeService::new(site.id, Arc::clone(&groups), prober, Arc::clone(&reporter)));
    schedule_backups(config, &groups, &node, &reporter, &rounds)?;

    let room = open_files::connection_limits(RespOptions::default().clients_max);
    let limits = ClientLimits {
        clients: room.clients,
        rpc_connections: room.rpc_connections,
        bytes_per_client: tls.bytes_per_client(),
    };
    let front = FrontEnd::new(groups.store(), limits.resp_options(config.password.clone()));
    groups.first().limit_replies_to_peers(Arc::clone(front.reply_budget()));
    if config.shows_one_master {
        front.show_one_master();
    }
    reporter.schedule.fence_on_promotion(&front);
    first_users::start(config, &front, &groups)?;
    let services = groups.to_clients().with("Node", Arc::clone(&node) as _);
    front.save_with(NodeSaver::new(Arc::clone(&groups), services, &config.dir));
    let exchange = Exchange::new(site.id, Arc::clone(&front));
    let sentinel_addr = config.sentinel_addr.as_deref().and_then(address_or_port);
    let naming = MasterNaming::new(site.id, Arc::clone(&front), sentinel_addr);
    let raft = groups.first().replicated().raft().clone();
    let usage =
        UsageService { front: Arc::clone(&front), store: groups.store(), raft: raft.clone() };
    let usage = Arc::new(usage);
    let writes = Arc::new(WriteCounter::new(Arc::clone(&front), raft));

    let to_clients = groups.to_clients().with("Node", Arc::clone(&node) as _);
    let to_clients = to_clients.with("Writes", Arc::clone(&writes) as _);
    let to_clients = to_clients.with("Usage", Arc::clone(&usage) as _);
    let to_peers = groups.to_peers().with("Node", Arc::clone(&node) as _);
    let to_peers = to_peers.with("Writes", Arc::clone(&writes) as _);
    let to_peers = to_peers.with("Usage", usage as _);
    let to_peers = to_peers.with("Clients", Arc::clone(&exchange) as _);
    let to_peers = to_peers.with("Master", Arc::clone(&naming) as _);
    let to_peers = Arc::new(to_peers);
    let (peer_server, mut discovery_handle) = if let Some(discovery) = discovery {
        let (server, discovery_handle) =
            discovery.run(&groups, &monitor, peer_listener, to_peers)?;
        (server, Some(discovery_handle))
    } else {
        let server = peer_listener.serve(to_peers)?;
        let raft = groups.first().replicated().raft().clone();
        health::other_cluster::watch(&monitor, raft, server.foreign_peers().clone());
        (server, None)
    };

    allow_own_passwords(config, &front);
    let (other, rpc_server) =
        rpc_on_client_address(identity, to_clients, limits, &front, writes, &groups);
    let _following = limits.follow_memory(&front, &rpc_server);
    tls.watch(&list.client_addrs(own.id, &own.client_addr)[&site.id], &monitor);
    monitoring.start(&monitor, &front, config)?;
    let reports = reports::thread::start(&reporter, rounds, Arc::clone(&front))
        .map_err(|reason| Error::io("cannot start the thread for reports", reason))?;
    let heartbeat = groups.first().heartbeat();
    let exchange = exchange
        .start(heartbeat)
        .map_err(|reason| Error::io("cannot start the thread that counts clients", reason))?;
    let unguarded = tls.without_client_certificates(&serving.client_addrs).map_err(unreadable)?;
    let resp_tls = tls.start(&front, &rpc_server, groups.first())?;
    let resp = RespListener::start_with_tls(client_listener, front.clone(), Some(other), resp_tls);
    let resp = resp.map_err(|reason| Error::io("cannot start the threads for clients", reason))?;
    let as_sentinel = sentinel_listener.map_or(Ok(()), |listener| resp.serve_as_sentinel(listener));
    as_sentinel
        .map_err(|reason| Error::io("cannot start the threads for Sentinel clients", reason))?;
    let on_unix_socket = unix_listener.map_or(Ok(()), |listener| resp.serve_unix_socket(listener));
    on_unix_socket
        .map_err(|reason| Error::io("cannot start the thread for the Unix socket", reason))?;
    let naming_section = Arc::clone(&naming).start(heartbeat);

    log_start(config, &serving);
    exposure::warn_if_open(&unguarded, &front, groups.first())?;
    exposure::advise_if_open(&unguarded, &front, &monitor);
    warn_of_differences(config, own.id, &list, &groups);
    handle.enter(Stage::Serving(serving));

    let ended = wait_for_end(
        &groups,
        &naming,
        &monitor,
        config,
        handle.stop_requests(),
        discovery_handle.as_mut(),
    );
    handle.enter(Stage::Stopping);
    monitor.set_stopping();
    let reason = stop_reason(&groups, config);
    let began = Instant::now();
    naming.withdraw();
    resp.shutdown();
    linger_if_removed(reason.as_ref(), &groups, handle.stop_requests());

    rpc_server.shutdown();
    peer_server.shutdown();
    groups.kill();
    drop((reports, exchange, naming_section, archiving));
    reporter.schedule.wait_until_idle();

    if let Some(reason) = reason {
        return Err(reason.into());
    }
    ended?;
    log::info!("stopped in {:.1?}", began.elapsed());
    Ok(())
}

fn log_start(config: &Config, Serving { id, cluster_id, client_addrs, peer_addrs }: &Serving) {
    log::info!(
        "node {id} of cluster {cluster_id} serves clients on {} and other nodes on {}; its data is in {}",
        joined(client_addrs),
        joined(peer_addrs),
        config.dir.display()
    );
    if let Some(socket) = &config.unix_socket {
        log::info!("this node also serves clients on {}", socket.path.display());
    }
    if let Some(addr) = &config.sentinel_addr {
        log::info!("this node is a Sentinel on {addr}");
    }
    if config.secret.is_none() {
        exposure::warn_of_missing_secret(peer_addrs);
    }
}

/// Warns about differences between the configured fixed members and the cluster's membership. With a member list, the
/// leader resolves such differences itself.
fn warn_of_differences(config: &Config, me: u64, list: &MemberList, groups: &ShardedNode) {
    if !config.has_listed_members() {
        let configuration = groups.first().replicated().raft().configuration();
        for hint in hints(me, list, &configuration, &config.program) {
            log::warn!("{hint}");
        }
    }
}

/// Starts the backup schedule, and adds its state to the node's health report.
fn schedule_backups(
    config: &Config,
    groups: &Arc<ShardedNode>,
    node: &Arc<NodeService>,
    Reporter { monitor, schedule, .. }: &Reporter,
    rounds: &Arc<Rounds>,
) -> Result<(), Error> {
    let me = node.me.0;
    let watched = Arc::clone(schedule);
    let started_at = Instant::now();
    monitor
        .add_source(move |notes| health::backups::note(me, &watched, started_at.elapsed(), notes));

    health::disk_limit::watch(monitor, Meter::new(config, Some(Arc::clone(schedule))));

    let services = groups.to_clients().with("Node", Arc::clone(node) as _);
    let started =
        schedule::start(schedule, config.for_backups(), node.cluster_id, groups, rounds, services);
    started.map_err(|reason| Error::io("cannot start the thread for backups", reason))
}

/// Formats addresses for a log line.
fn joined(addresses: &[SocketAddr]) -> String {
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ")
}
