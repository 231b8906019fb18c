//! Answers each path of the HTTP address.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use oarlock_kvserver::resp::{FrontEnd, NotAllowed};

use super::history::History;
use super::message::{Request, Response};
use super::queues::QueueFinder;
use super::startup::Startup;
use super::{access, console, metrics};
use crate::health::assessment::Node;
use crate::health::monitor::Monitor;

pub(super) const UNAVAILABLE: &str = "503 Service Unavailable";

#[derive(Default)]
pub(super) struct Routes {
    /// Empty while the node starts.
    pub(super) node: OnceLock<Arc<RunningNode>>,
    pub(super) startup: Arc<Startup>,
    /// The HTTP address as the operator configured it.
    pub(super) address: String,
}

/// The components of a running node from which the responses are built.
pub(super) struct RunningNode {
    pub(super) monitor: Arc<Monitor>,
    pub(super) front: Arc<FrontEnd>,
    pub(super) history: History,
    pub(super) queues: QueueFinder,
}

impl Routes {
    /// `certificate_name` is the common name in the certificate of `client`, if it has shown one.
    pub(super) fn respond(
        &self,
        request: &Request,
        client: SocketAddr,
        certificate_name: Option<&str>,
    ) -> Response {
        self.respond_with(request, client, |node| {
            match access::check(
                &node.front,
                request.authorization.as_deref(),
                certificate_name,
                client,
            ) {
                Ok(()) => node.console(&request.path),
                Err(NotAllowed::UsersUnknown) => node.console_without_keys(
                    &request.path,
                    "The node cannot check users before it has found a leader.",
                ),
                Err(refusal) => ask_for_login(&refusal),
            }
        })
    }

    /// Handles a request to a node without a certificate.
    ///
    /// If the node requires no password either, it withholds keys when the `Host` header may name a third party's
    /// website. This protects against DNS rebinding (see `access::is_foreign`).
    pub(super) fn respond_in_plaintext(&self, request: &Request, client: SocketAddr) -> Response {
        let is_foreign = |node: &Arc<RunningNode>| {
            let is_foreign_to = |nodes: &[Node]| {
                access::is_foreign(
                    &request.host,
                    nodes.iter().filter_map(|it| it.client_addr.as_deref()).chain([&*self.address]),
                )
            };
            !node.front.needs_password()
                && is_foreign_to(&[])
                && is_foreign_to(&node.monitor.health().nodes)
        };
        if !self.node.get().is_some_and(is_foreign) {
            return self.respond(request, client, None);
        }
        let why = "A cluster without a password shows keys only if the URL uses one of the node's own host names. \
             Open the console at the node's address.";
        self.respond_with(request, client, |node| node.console_without_keys(&request.path, why))
    }

    /// Handles a plaintext request to a node that has a certificate. The console gets 403 instead of a login prompt, so
    /// that no browser is asked to send a password in plaintext.
    pub(super) fn respond_without_console(
        &self,
        request: &Request,
        client: SocketAddr,
    ) -> Response {
        let why =
            "This node has a certificate: open the console with https:// at the same address.";
        self.respond_with(request, client, |_| Response::text("403 Forbidden", why))
    }

    /// Handles the paths that need no login, and passes all others to `console`.
    fn respond_with(
        &self,
        request: &Request,
        client: SocketAddr,
        console: impl FnOnce(&RunningNode) -> Response,
    ) -> Response {
        match (&*request.path, self.node.get()) {
            _ if request.asks_stop_turn => self.stop_turn(client),
            ("/livez", _) => Response::text("200 OK", "The node runs."),
            ("/metrics", None) => metrics::for_starting_node(self.startup.wait().reason),
            (_, None) => Response::text(UNAVAILABLE, &self.startup.wait().sentence),
            ("/readyz", Some(node)) => node.readiness(&request.query),
            ("/metrics", Some(node)) => metrics::scrape(&node.monitor, node.front.figures()),
            (_, Some(node)) => console(node),
        }
    }

    fn stop_turn(&self, client: SocketAddr) -> Response {
        if !client.ip().to_canonical().is_loopback() {
            return Response::text(
                "403 Forbidden",
                "Send this request from the node's machine, to a loopback address.",
            );
        }
        // A node that is not serving yet may stop at once, because no majority depends on it.
        let Some(node) = self.node.get().filter(|node| !node.monitor.ask_stop_turn()) else {
            return Response::text("200 OK", "This node may be stopped now.");
        };

        let health = node.monitor.health();
        if health.verdict.may_stop.contains(&health.node) {
            return Response::text(UNAVAILABLE, "This node waits for its turn.");
        }
        Response::text(UNAVAILABLE, &health.verdict.sentence)
    }
}

impl RunningNode {
    fn readiness(&self, query: &str) -> Response {
        let readiness = self.monitor.health().readiness;
        let is_ready = match query {
            "" => readiness.is_ready,
            "voter" => readiness.is_healthy_voter,
            _ => return Response::text("400 Bad Request", "Ask for /readyz or /readyz?voter."),
        };
        let status = if is_ready { "200 OK" } else { UNAVAILABLE };
        Response::text(status, &readiness.sentence)
    }

    fn console(&self, path: &str) -> Response {
        match path {
            "/api/state" => console::state(&self.monitor, &self.history, Ok(&self.front)),
            "/api/queues" => {
                let longest = self.queues.longest(self.monitor.local_members());
                console::queues(&longest, &self.monitor.groups_elsewhere())
            }
            _ => console::file(path).unwrap_or_else(|| {
                Response::text(
                    "404 Not Found",
                    "The available paths are /, /livez, /readyz and /metrics.",
                )
            }),
        }
    }

    /// Serves the console without keys and user names: only what `oarlock health` and `/metrics` also reveal without a
    /// password.
    ///
    /// This is the fallback for a node that cannot authenticate users because it has had no leader since it started.
    /// The console is needed most in that situation.
    fn console_without_keys(&self, path: &str, why: &str) -> Response {
        match path {
            "/api/state" => console::state(&self.monitor, &self.history, Err(why)),
            _ => console::file(path).unwrap_or_else(|| Response::text(UNAVAILABLE, why)),
        }
    }
}

fn ask_for_login(refusal: &NotAllowed) -> Response {
    let why =
        format!("The console is closed: {refusal}. The user of --password-file is `default`.");
    Response::text("401 Unauthorized", &why)
        .with_header(r#"WWW-Authenticate: Basic realm="Oarlock", charset="UTF-8""#)
}
