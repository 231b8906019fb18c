//! A gateway's HTTP address: `/livez`, `/readyz` and `/metrics`.

use std::sync::Arc;
use std::time::Duration;

use oarlock_rpc::tcp::{Accepting, Listener};
use oarlock_shards::node::gateway::RunningGateway;

use super::message::{Request, Response, exchange};
use super::routes::UNAVAILABLE;
use super::{connections, metrics};
use crate::error::Error;
use crate::health::finding::capitalized;

/// How long a stopping gateway waits for the requests in progress, so that a restart fails no readiness probe.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(500);

/// Serves HTTP on `listener` until the result is dropped.
pub(crate) fn open(listener: Listener, gateway: &RunningGateway) -> Result<Accepting, Error> {
    let bound = listener.local_addr().map_err(|it| Error::io("cannot read a bound address", it))?;
    log::info!("the metrics are at http://{bound}/metrics");

    let front = Arc::clone(gateway.front());
    let figures = gateway.watcher();
    let respond = move |request: &Request| match (&*request.path, figures()) {
        ("/livez", _) => Response::text("200 OK", "The gateway runs."),
        ("/readyz", figures) => match figures.trouble {
            Some(trouble) => Response::text(UNAVAILABLE, &format!("{}.", capitalized(&trouble))),
            None => Response::text("200 OK", "The gateway reaches a leader of every group."),
        },
        ("/metrics", figures) => metrics::for_gateway(figures, front.figures()),
        _ => {
            Response::text("404 Not Found", "The available paths are /livez, /readyz and /metrics.")
        }
    };
    connections::accept_with_grace(listener, SHUTDOWN_GRACE, move |socket| {
        exchange(socket, &respond)
    })
    .map_err(|reason| Error::io("cannot start the thread for HTTP", reason))
}
