//! The start of a node with `--members`: it finds its address and its place, and then hands its
//! store to the thread `discovery`.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use crossbeam_channel::{Receiver, Sender, bounded, select};
use oarlock::SiteListener;
use oarlock_cli::address::address_for_others;
use oarlock_cli::exit::UselessToRestart;
use oarlock_cli::signals;
use oarlock_kvserver::Level;
use oarlock_raft::{Cluster, Configuration, PeerId};
use oarlock_rpc::Service;
use oarlock_rpc::tcp::{Identity, Secret, ServerOptions, TcpServer};
use oarlock_shards::node::ShardedNode;

use super::list::{Flags, client_addr_beside, own_among};
use super::newcomer::Newcomer;
use super::notice::Notice;
use super::record::{Record, Store};
use super::redirect::Redirects;
use super::report::{Place, Report};
use super::rules::Obstacle;
use super::steward::{Dismissal, Memory, Steward};
use super::survey::{Desk, Survey};
use crate::cmd::health::monitor::Monitor;
use crate::cmd::http::Startup;
use crate::cmd::shared::member::Member;

/// How often a node looks for its own address while the list lacks it.
const LOOK_UP_PAUSE: Duration = Duration::from_millis(500);

/// What the command line says of this node.
pub(crate) struct Given<'a> {
    pub(crate) flags: &'a Flags,
    pub(crate) dir: &'a Path,
    pub(crate) peer_addr: Option<&'a str>,
    pub(crate) client_addr: Option<&'a str>,
    pub(crate) listen_host: Option<&'a str>,
    pub(crate) secret: Option<Secret>,
    pub(crate) hold_level: Option<u32>,
    pub(crate) may_bootstrap: bool,
    /// Is told what the node waits for.
    pub(crate) startup: &'a Startup,
    /// Gets a message when the program that started this node has ended.
    pub(crate) parent_ended: Receiver<()>,
}

/// A node that knows who it is, and has not started to serve.
pub(crate) struct Discovery {
    pub(crate) id: u64,
    pub(crate) cluster_id: u64,
    pub(crate) peer_addr: String,
    pub(crate) client_addr: String,
    flags: Flags,
    dir: PathBuf,
    secret: Option<Secret>,
    record: Record,
    desk: Arc<Desk>,
    redirects: Option<Arc<Redirects>>,
    /// While this lives, a request to stop ends the process at once.
    _is_starting: Sender<()>,
}

/// The node has ended in order to set its directory aside and join anew.
#[derive(Debug, thiserror::Error)]
#[error("this node must join anew")]
pub(crate) struct Rejoin;

impl Rejoin {
    /// Replaces this process by a new run of the same command line. Returns only if that fails.
    pub(crate) fn start_again() -> anyhow::Error {
        let mut arguments = std::env::args_os();
        let as_called = arguments.next().unwrap_or_default();
        // The program's file has another name here if an upgrade has replaced it.
        let program = std::env::current_exe().ok().filter(|program| program.exists());
        let mut command = Command::new(program.unwrap_or_else(|| as_called.clone().into()));
        let error = command.arg0(as_called).args(arguments).exec();
        anyhow!("cannot start again: {error}; start this node with the same command line")
    }
}

impl Discovery {
    /// Finds this node's addresses and its place. An empty node waits here until it has one.
    pub(crate) fn settle(given: Given<'_>) -> anyhow::Result<Self> {
        let Given { flags, dir, listen_host, secret, startup, .. } = given;
        flags.check()?;
        let is_starting = exit_on_stop_request(given.parent_ended)?;

        let peer_addr = match given.peer_addr {
            Some(address) => {
                address_for_others(address).map_err(|why| anyhow!("--peer-addr: {why}"))?
            }
            None => find_own_address(flags, startup)?,
        };
        let client_addr = match given.client_addr {
            Some(address) => address.to_owned(),
            None => client_addr_beside(&peer_addr)?,
        };

        // If an address is in use, nothing on disk is touched, and no other node counts on this one.
        let _for_clients = oarlock::listen_on_all(&client_addr, listen_host)?;
        let listener = oarlock::listen_on_all(&peer_addr, listen_host)?;
        let mut record = Record::open(dir)?;

        let advertised = address_for_others(&client_addr).ok();
        let own = Member { id: 0, peer_addr: peer_addr.clone(), client_addr: advertised };
        let highest = Level::HIGHEST.number();
        let desk = Desk::new(Report {
            standing: record.standing().clone(),
            address: own.address(),
            expect: flags.expect(),
            level: given.hold_level.map_or(highest, |hold| hold.min(highest)),
            ..Report::default()
        });

        let place = if let Some(place) = record.standing().place {
            place
        } else {
            log::info!("{} is empty: looking for the other nodes, as {peer_addr}", dir.display());
            let no_node = Identity { cluster_id: 0, node_id: 0 };
            let mut options = ServerOptions::new(no_node).serve_clients(desk.clone());
            options.secret.clone_from(&secret);
            let _server = TcpServer::listen(listener, options).context("cannot start a thread")?;

            let survey = Survey::new(secret.clone());
            let may_bootstrap = given.may_bootstrap;
            let record = &mut record;
            Newcomer { flags, dir, may_bootstrap, record, desk: &desk, survey, startup }
                .find_place()?
        };

        Ok(Self {
            id: place.node,
            cluster_id: place.cluster,
            peer_addr,
            client_addr,
            flags: flags.clone(),
            dir: dir.to_owned(),
            secret,
            record,
            desk,
            redirects: None,
            _is_starting: is_starting,
        })
    }

    /// Gives the `cluster` of the opened store its founders, and connections that follow members.
    /// Call this before Raft starts.
    pub(crate) fn complete(&mut self, cluster: &mut Cluster) -> anyhow::Result<()> {
        self.record.mark(Store::Used)?;

        let founders = self.record.standing().founded().into_iter().flat_map(|plan| &plan.founders);
        let addresses = (1..).map(PeerId).zip(founders.map(|(address, _)| address.clone()));
        cluster.initial = Configuration::of_voters_at(addresses.collect());

        let redirects = Redirects::new(Arc::clone(&cluster.connect));
        cluster.connect = redirects.clone();
        self.redirects = Some(redirects);
        Ok(())
    }

    /// Serves the peer address, also for nodes without an identity, and starts the thread `discovery`.
    /// The channel gets the reason if the node must end.
    pub(crate) fn run(
        self,
        groups: &Arc<ShardedNode>,
        monitor: &Monitor,
        listener: SiteListener,
        to_peers: Arc<dyn Service>,
    ) -> anyhow::Result<(TcpServer, Receiver<anyhow::Error>)> {
        let server = listener.serve_with_clients(to_peers, self.desk.clone())?;
        let Self { id, cluster_id, dir, mut record, .. } = self;
        let desk = Arc::clone(&self.desk);
        monitor.add_source(move |notes| notes.listing = Some(desk.listing()));

        let mut steward = Steward {
            flags: self.flags,
            place: Place { cluster: cluster_id, node: id },
            groups: Arc::clone(groups),
            desk: self.desk,
            redirects: self.redirects.expect("the cluster was completed"),
            survey: Survey::new(self.secret),
            memory: Memory::default(),
        };

        let mut explain = move |dismissal| {
            match dismissal {
            Dismissal::SetAside(why) => {
                log::warn!("node {id} sets its directory aside, and joins anew: {why}");
                record.mark(Store::Leaving).err().unwrap_or_else(|| Rejoin.into())
            }
            Dismissal::Foreign { cluster, address } => UselessToRestart(format!(
                "{} holds node {id} of cluster {cluster_id}, but most listed nodes are of other \
                 clusters, such as {address} of cluster {cluster}. Correct the list; or, to join that \
                 cluster as a new node, name an empty --dir; or, if this directory was restored and is \
                 the one to keep, stop the others and empty their directories",
                dir.display()
            ))
            .into(),
        }
        };
        steward.check_if_alone().map_err(&mut explain)?;

        let (sender, dismissals) = bounded(1);
        let body = move || {
            let reason = explain(steward.run());
            // Sending fails only if the node is already stopping.
            let _ = sender.send(reason);
        };
        thread::Builder::new().name("discovery".to_owned()).spawn(body)?;
        Ok((server, dismissals))
    }
}

/// Ends the process at a request to stop, until the result is dropped. A container's first process
/// would otherwise ignore SIGTERM while it waits. Every step so far is safe against a crash.
fn exit_on_stop_request(parent_ended: Receiver<()>) -> anyhow::Result<Sender<()>> {
    let stop_requests = signals::stop_requests().context("cannot listen for signals")?;
    let (is_starting, has_started) = bounded(0);
    let body = move || {
        select! {
            recv(has_started) -> _ => {}
            recv(stop_requests) -> _ => std::process::exit(0),
            recv(parent_ended) -> _ => std::process::exit(0),
        }
    };
    thread::Builder::new().name("starting".to_owned()).spawn(body)?;
    Ok(is_starting)
}

/// This machine's address in the list. A name or a file may get it later than the node starts.
fn find_own_address(flags: &Flags, startup: &Startup) -> anyhow::Result<String> {
    let mut notice = Notice::default();
    loop {
        let why = match flags.look_up() {
            Ok(listed) => match own_among(&listed)? {
                Some(address) => {
                    startup.set_advancing();
                    return Ok(address);
                }
                None => format!(
                    "this machine has none of the members' addresses ({}). List it; or, if the others \
                     reach it by an address that it does not have itself, give that as --peer-addr, \
                     with --listen-host 0.0.0.0",
                    Vec::from_iter(listed).join(", ")
                ),
            },
            Err(error) => format!("{error:#}"),
        };
        ensure!(flags.may_change(), why);
        startup.set_waiting(Obstacle::NotListed.name(), &why);
        notice.set(Some(format!("this node waits for its address: {why}")));
        thread::sleep(LOOK_UP_PAUSE);
    }
}
