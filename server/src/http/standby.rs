//! A standby's HTTP server: `/livez`, `/readyz` and `/metrics`.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use oarlock_rpc::tcp::Accepting;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

use super::message::{Request, Response, exchange};
use super::routes::UNAVAILABLE;
use super::{connections, listen, metrics};
use crate::error::Error;
use crate::health::finding::capitalized;
use oarlock_backup::restore::Status;

/// The values that one scrape reports.
#[derive(Debug)]
struct Scrape {
    is_ready: bool,
    lag: Option<Duration>,
    keys: Option<u64>,
}

/// Serves the probes and the metrics of a standby at `address` until the result is dropped.
pub fn serve_standby_http(address: &str, status: Arc<Status>) -> Result<Accepting, Error> {
    let (listener, _) = listen(address)?;
    let respond = move |request: &Request| match &*request.path {
        "/livez" => Response::text("200 OK", "The standby is running."),
        "/readyz" => match status.problem() {
            Some(problem) => Response::text(UNAVAILABLE, &format!("{}.", capitalized(&problem))),
            None => Response::text("200 OK", "The standby is following the archived log."),
        },
        "/metrics" => metrics::respond(Scrape {
            is_ready: status.problem().is_none(),
            lag: status.lag(),
            keys: status.keys(),
        }),
        _ => {
            Response::text("404 Not Found", "The available paths are /livez, /readyz and /metrics.")
        }
    };
    connections::accept(listener, move |socket| exchange(socket, &respond))
        .map_err(|reason| Error::io("cannot start the thread for HTTP", reason))
}

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let lag_seconds = self.lag.map(|lag| lag.as_secs());
        for (name, help, value) in [
            (
                "standby_ready",
                "1 if the standby is following the log",
                Some(u64::from(self.is_ready)),
            ),
            ("standby_lag_seconds", "The age of the standby's data", lag_seconds),
            ("standby_keys", "The number of keys that the standby has", self.keys),
        ] {
            if let Some(value) = value {
                let mut gauge = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
                gauge.encode_gauge(&value.cast_signed())?;
            }
        }
        Ok(())
    }
}
