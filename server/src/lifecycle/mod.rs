//! `oarlock serve`: runs one node, with its groups, its peer server and its Redis front end.

mod args;
mod clients;
mod discovery;
mod end;
mod exposure;
mod gate;
mod identity;
mod monitoring;
mod saved_users;
pub(crate) mod settings;
mod tls;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use anyhow::Context as _;
use oarlock::{Site, SiteOptions};
use oarlock_kvserver::resp::{FrontEnd, RespListener, RespOptions};
use oarlock_kvserver::{KvExtras, KvOptions, Level};
use oarlock_raft::{Cluster, Options, PeerId};
use oarlock_rpc::tcp::{Credentials, Secret};
use oarlock_shards::node::{ShardedNode, group_dirs};
use oarlock_storage::{DiskOptions, DiskPersister};

pub(crate) use self::args::Args;
use self::clients::{allow_own_passwords, resp_options, rpc_on_client_address};
use self::discovery::Rejoin;
use self::end::{linger_if_removed, stop_reason, wait_for_end};
use self::monitoring::Monitoring;
use self::tls::Tls;
use super::backup::schedule::Schedule;
use super::member::hints::hints;
use super::member::list::MemberList;
use super::member::reach::Prober;
use super::{backup, health};
use crate::cmd::shared::join;
use crate::cmd::shared::member::Member;
use crate::cmd::shared::node_service::NodeService;
use crate::cmd::shared::process::{logging, memory, open_files};
use oarlock_cli::access::Connector;
use oarlock_cli::secret::{read_password, read_secret};
use oarlock_cli::signals;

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
    serve(args).map_err(|error| if error.is::<Rejoin>() { Rejoin::start_again() } else { error })
}

fn serve(mut args: Args) -> anyhow::Result<()> {
    memory::settle(args.memory)?;
    let _logging = logging::start(&args.log).context("cannot start the thread that logs")?;
    backup::refuse_to_serve(&args.dir)?;
    args.backups.check(&args.dir)?;
    check_memory_for_scripts();
    let password = args.password_file.as_deref().map(read_password).transpose()?;
    let rescue_password = args.rescue_password_file.as_deref().map(read_password).transpose()?;
    let secret = args.secret_file.as_deref().map(read_secret).transpose()?;
    let mut tls = Tls::load(&args.tls)?;

    let mut monitoring = Monitoring::open(&args.http, tls.server())?;
    let mut discovery = identity::settle(&mut args, secret.as_ref(), &monitoring.startup)?;
    logging::name_node(args.id, !group_dirs(&args.dir).is_empty());
    let list = MemberList::new(own_member(&args), args.listen_host.clone(), &args.peers)?;
    let site = site_options(&args, &list, secret.clone(), password.as_deref())?;

    // Bind all addresses first: if one is in use, nothing on disk is touched.
    let client_listener = oarlock::listen_on_all(&args.client_addr, args.listen_host.as_deref())?;
    tls.bind(args.listen_host.as_deref())?;
    let (mut cluster, persister, peer_listener) = Site::prepare(&site)?.split();
    discovery.as_mut().map_or(Ok(()), |discovery| discovery.complete(&mut cluster))?;
    memory::log_limit();
    // Up to here a signal ends the process at once, so that a hanging name lookup cannot delay a
    // stop.
    let stop_requests = signals::stop_requests().context("cannot listen for signals")?;

    let identity = peer_listener.identity();
    let groups = open_groups(&args, &list, cluster, persister, identity.cluster_id)?;
    let node =
        Arc::new(NodeService::new(site.id, Arc::clone(&groups), Prober { identity, secret }));
    let to_clients = groups.to_clients().with("Node", Arc::clone(&node) as _);
    let to_peers = tls.add_service(groups.to_peers().with("Node", Arc::clone(&node) as _));
    let to_peers = to_peers.with("Backups", schedule_backups(&args, &groups, &node)?);
    let bound_for_clients = client_listener.local_addrs()?;
    let bound_for_peers = peer_listener.local_addrs()?;
    let (peer_server, dismissals) = match discovery {
        Some(discovery) => {
            discovery.run(&groups, &node.monitor, peer_listener, Arc::new(to_peers))?
        }
        None => (peer_listener.serve(Arc::new(to_peers))?, crossbeam_channel::never()),
    };

    let room = open_files::make_room_for_node(RespOptions::default().clients_max);
    let front = FrontEnd::new(groups.store(), tls.limit(resp_options(room.clients, password)));
    allow_own_passwords(&args, &front, rescue_password.as_deref());
    let (other, rpc_server) =
        rpc_on_client_address(identity, to_clients, room.rpc_connections, Arc::clone(&front));
    tls.watch(&list.client_addrs(args.id, &args.client_addr)[&site.id], &node.monitor);
    monitoring.start(&node.monitor, &front, &args)?;
    let unguarded = tls.without_client_certificates(&bound_for_clients)?;
    let resp_tls = tls.start(&front, &rpc_server, groups.first())?;
    let resp = RespListener::start_with_tls(client_listener, front.clone(), Some(other), resp_tls)?;
    log_start(&args, identity.cluster_id, &bound_for_clients, &bound_for_peers);
    exposure::warn_if_open(&unguarded, &front, groups.first())?;
    warn_of_differences(&args, &list, &groups);

    let ended = wait_for_end(&groups, &args, &stop_requests, &dismissals);
    node.monitor.set_stopping();
    #[cfg(feature = "stages")]
    write_stages();
    let reason = stop_reason(&groups, &args);
    let began = Instant::now();
    resp.shutdown();
    linger_if_removed(reason.as_ref(), &groups, &stop_requests);

    rpc_server.shutdown();
    peer_server.shutdown();
    groups.kill();

    if let Some(reason) = reason {
        return Err(reason.into());
    }
    ended?;
    log::info!("stopped in {:.1?}", began.elapsed());
    Ok(())
}

/// Starts this node's members of all groups.
fn open_groups(
    args: &Args,
    list: &MemberList,
    cluster: Cluster,
    persister: DiskPersister,
    cluster_id: u64,
) -> anyhow::Result<Arc<ShardedNode>> {
    let options = kv_options(args, list.client_addrs(args.id, &args.client_addr));
    let disk = disk_options(args, cluster_id);
    let persister = Box::new(persister);
    Ok(Arc::new(ShardedNode::open_with(
        cluster,
        persister,
        options,
        &args.dir,
        disk,
        kv_extras(args),
        args.placement.options(),
    )?))
}

fn log_start(args: &Args, cluster_id: u64, for_clients: &[SocketAddr], for_peers: &[SocketAddr]) {
    log::info!(
        "node {} of cluster {cluster_id} serves clients on {} and other nodes on {}; its data is in {}",
        args.id,
        joined(for_clients),
        joined(for_peers),
        args.dir.display()
    );
    if args.secret_file.is_none() {
        exposure::warn_of_missing_secret(for_peers);
    }
}

/// Warns where the command line disagrees with the cluster. With `--members` the leader resolves that.
fn warn_of_differences(args: &Args, list: &MemberList, groups: &ShardedNode) {
    if !args.discovery.is_given() {
        for hint in hints(args.id, list, &groups.first().replicated().raft().configuration()) {
            log::warn!("{hint}");
        }
    }
}

/// Starts the schedule of backups, and lets the node's health show it.
fn schedule_backups(
    args: &Args,
    groups: &Arc<ShardedNode>,
    node: &Arc<NodeService>,
) -> anyhow::Result<Arc<Schedule>> {
    let services = groups.to_clients().with("Node", Arc::clone(node) as _);
    let schedule =
        Schedule::start(&args.backups, (groups, services), (node.cluster_id, &args.dir))?;
    let me = args.id;
    let watched = Arc::clone(&schedule);
    node.monitor.add_source(move |notes| health::backups::note(me, &watched, notes));
    Ok(schedule)
}

fn own_member(args: &Args) -> Member {
    let client_addr = Some(args.client_addr.clone());
    Member { id: args.id, peer_addr: args.peer_addr.clone(), client_addr }
}

/// How this node connects to the client addresses of other nodes.
fn own_connector(args: &Args, password: Option<&str>) -> anyhow::Result<Connector> {
    let credentials = password.map(|it| Credentials::new(Credentials::DEFAULT_USER, it));
    Connector::new(credentials, args.tls.files_for_others())
}

fn site_options(
    args: &Args,
    list: &MemberList,
    secret: Option<Secret>,
    password: Option<&str>,
) -> anyhow::Result<SiteOptions> {
    let cluster_id = match &args.join {
        Some(addr) => join::cluster_to_join(
            &args.dir,
            args.id,
            addr,
            args.cluster_id,
            &own_connector(args, password)?,
        )
        .map_err(|error| args.tls.explain_for_joining(error))?,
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

fn kv_options(args: &Args, client_addrs: BTreeMap<PeerId, String>) -> KvOptions {
    if args.lease_reads.is_some() {
        log::warn!(
            "--lease-reads has no effect: a leader always asks the other nodes before it answers a read"
        );
    }
    KvOptions {
        raft: Options { may_found: !(args.no_bootstrap || args.founded), ..Options::default() },
        client_addrs,
        forward: true,
        snapshot_log_bytes: Some(args.snapshot_log_bytes),
        ..KvOptions::default()
    }
}

fn disk_options(args: &Args, cluster_id: u64) -> DiskOptions {
    DiskOptions {
        cluster_id: Some(cluster_id),
        segment_bytes: args.segment_bytes,
        ..DiskOptions::new(args.id)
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
        log::error!("no stages in {}: {error}", path.display());
    }
}

/// Formats addresses for a log line.
fn joined(addresses: &[SocketAddr]) -> String {
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ")
}
