//! Takes renewed files for TLS, and tells the log of them and of a certificate that is about to expire.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use humantime::format_rfc3339_seconds;
use oarlock_rpc::tcp::{TlsError, TlsServer};

use super::host::Host;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// From this long before its end, the log warns of a certificate once a day.
const WARNING_PERIOD: Duration = DAY.saturating_mul(14);

pub(super) struct Renewal {
    server: Arc<TlsServer>,
    host: Option<Arc<Host>>,
    /// The last error that was logged, if the files have not changed since.
    logged: Option<TlsError>,
    /// No warning of the certificate's end is due before this time.
    warns_at: SystemTime,
}

impl Renewal {
    /// Begins with the current certificate of `server`, and checks that it names `host`.
    pub(super) fn new(server: Arc<TlsServer>, host: Option<Arc<Host>>) -> Self {
        if let Some(host) = &host {
            host.check(&server);
        }
        Self { warns_at: server.expires_at() - WARNING_PERIOD, server, host, logged: None }
    }

    /// A clause for the log.
    pub(super) fn validity(&self) -> String {
        format!("the certificate is valid until {}", self.end())
    }

    fn end(&self) -> impl std::fmt::Display {
        format_rfc3339_seconds(self.server.expires_at())
    }

    /// Reads the files, and logs what has changed.
    pub(super) fn look(&mut self, now: SystemTime) {
        match self.server.renew() {
            Ok(true) => {
                *self = Self::new(Arc::clone(&self.server), self.host.take());
                log::info!("took the renewed files for TLS; {}", self.validity());
            }
            Err(error) if self.logged.as_ref() != Some(&error) => {
                log::warn!("the earlier files for TLS stay in use: {error}");
                self.logged = Some(error);
            }
            Err(_) => {}
            Ok(false) => self.logged = None,
        }

        if now < self.warns_at {
            return;
        }
        let expires_at = self.server.expires_at();
        if now < expires_at {
            log::warn!("the certificate for TLS expires at {}; renew its files", self.end());
            self.warns_at = expires_at.min(now + DAY);
        } else {
            log::error!(
                "the certificate for TLS expired at {}, so no client can connect; renew its files",
                self.end()
            );
            self.warns_at = now + DAY;
        }
    }
}
