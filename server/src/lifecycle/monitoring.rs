//! Starts the parts that let an operator watch a node: its monitor of health, and its HTTP address.

use std::sync::Arc;

use oarlock_kvserver::resp::FrontEnd;
use oarlock_rpc::tcp::TlsServer;

use crate::config::Config;
use crate::error::Error;
use crate::health::monitor::Monitor;
use crate::health::pause;
use crate::http::{HttpServer, Startup};

/// Dropping this value closes the HTTP address, and ends its threads.
pub(super) struct Monitoring {
    http: Option<HttpServer>,
    pub(super) startup: Arc<Startup>,
}

impl Monitoring {
    /// Opens the HTTP address. Health probes are answered from this point on, even while the node is still waiting for
    /// other nodes or reading its directory.
    pub(super) fn open(address: Option<&str>, tls: Option<Arc<TlsServer>>) -> Result<Self, Error> {
        let startup = Arc::default();
        let http = address.map(|address| HttpServer::open(address, tls, &startup)).transpose()?;
        Ok(Self { http, startup })
    }

    /// Starts the health monitor's checks, and attaches the running node to the HTTP server.
    pub(super) fn start(
        &mut self,
        monitor: &Arc<Monitor>,
        front: &Arc<FrontEnd>,
        config: &Config,
    ) -> Result<(), Error> {
        monitor.set_has_member_list(config.has_listed_members());
        let placement = config.placement.clone();
        monitor.add_source(move |notes| {
            notes.replace_after = Some(placement.replace_after);
            notes.lacks_zone = placement.zone.is_none();
        });
        monitor.watch(front, config.dir.clone());
        pause::watch(monitor, front);
        self.http.as_mut().map_or(Ok(()), |http| http.show(monitor, front))
    }
}
