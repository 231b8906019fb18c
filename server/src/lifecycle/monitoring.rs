//! Starts the parts that let an operator watch a node: its monitor of health, and its HTTP address.

use std::sync::Arc;

use anyhow::Context as _;
use oarlock_kvserver::resp::FrontEnd;
use oarlock_rpc::tcp::TlsServer;

use super::args::Args;
use crate::cmd::health::monitor::{Monitor, Watching};
use crate::cmd::http::{HttpArgs, HttpServer, Startup};

/// Dropping this value closes the HTTP address, and ends the threads.
pub(super) struct Monitoring {
    http: Option<HttpServer>,
    pub(super) startup: Arc<Startup>,
    watching: Option<Watching>,
}

impl Monitoring {
    /// Opens the HTTP address. Its probes answer from now on, while the node may still wait for the
    /// other nodes, or read its directory.
    pub(super) fn open(args: &HttpArgs, tls: Option<Arc<TlsServer>>) -> anyhow::Result<Self> {
        let startup = Arc::default();
        Ok(Self { http: args.open(tls, &startup)?, startup, watching: None })
    }

    /// Begins to watch the cluster, and to show its health.
    pub(super) fn start(
        &mut self,
        monitor: &Arc<Monitor>,
        front: &Arc<FrontEnd>,
        args: &Args,
    ) -> anyhow::Result<()> {
        monitor.set_has_member_list(args.discovery.is_given());
        let placement = args.placement.options();
        monitor.add_source(move |notes| {
            notes.replace_after = Some(placement.replace_after);
            notes.lacks_zone = placement.zone.is_none();
        });
        let watching = monitor.watch(front, args.dir.clone());
        self.watching = Some(watching.context("cannot start the thread that watches the health")?);
        self.http.as_mut().map_or(Ok(()), |http| http.show(monitor, front))
    }
}
