//! Reloads renewed TLS files, logs each renewal, and logs a warning when a certificate is about to expire.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use oarlock_rpc::tcp::{TlsError, TlsServer};
use parking_lot::Mutex;

use super::expiry::{self, Expiries};
use super::host::Host;
use crate::health::certificate::{Expiry, WARNING_PERIOD};
use oarlock_sync::display::Utc;

const DAY: Duration = Duration::from_hours(24);

/// When the certificates in use expire, and whether the files that are now on disk could be loaded.
pub(super) struct Validity {
    authorities: Option<PathBuf>,
    expiries: Mutex<Expiries>,
    refusal: Mutex<Option<TlsError>>,
}

impl Validity {
    pub(super) fn new(server: &TlsServer, authorities: Option<PathBuf>) -> Self {
        let expiries = Mutex::new(expiry::of(server, authorities.as_deref()));
        Self { authorities, expiries, refusal: Mutex::default() }
    }

    /// Why the files on disk were rejected at the last check, if they were.
    pub(super) fn refusal(&self) -> Option<TlsError> {
        self.refusal.lock().clone()
    }

    pub(super) fn expiry(&self) -> Expiry {
        self.expiries.lock().most_urgent(SystemTime::now())
    }

    fn update(&self, server: &TlsServer) {
        let expiries = expiry::of(server, self.authorities.as_deref());
        *self.expiries.lock() = expiries;
    }
}

pub(super) struct Renewal {
    server: Arc<TlsServer>,
    validity: Arc<Validity>,
    host: Option<Arc<Host>>,
    /// Whether the last check rejected the files.
    was_refused: bool,
    /// The earliest time at which the next expiry warning is logged.
    warns_at: SystemTime,
}

impl Renewal {
    /// Begins with the current certificate of `server`, and checks that it names `host`.
    pub(super) fn new(
        server: Arc<TlsServer>,
        validity: Arc<Validity>,
        host: Option<Arc<Host>>,
    ) -> Self {
        if let Some(host) = &host {
            host.check(&server);
        }
        Self {
            warns_at: validity.expiry().at - WARNING_PERIOD,
            server,
            validity,
            host,
            was_refused: false,
        }
    }

    /// Describes how long the certificate is valid, for use in a log line.
    pub(super) fn validity(&self) -> String {
        format!("the {} is valid until {}", self.validity.expiry().of.noun(), self.end())
    }

    fn end(&self) -> impl std::fmt::Display {
        Utc(self.validity.expiry().at)
    }

    /// Reads the files, and logs what has changed.
    pub(super) fn look(&mut self, now: SystemTime) {
        let renewed = self.server.renew();
        let earlier = self.validity.refusal();
        // `renew` does not validate files that have just changed until the next check, and returns `Ok(false)`
        // meanwhile. Keep reporting an earlier rejection until then.
        let was_refused = std::mem::replace(&mut self.was_refused, renewed.is_err());
        if renewed != Ok(false) || !was_refused {
            *self.validity.refusal.lock() = renewed.clone().err();
        }
        match renewed {
            Ok(true) => {
                self.validity.update(&self.server);
                *self = Self::new(
                    Arc::clone(&self.server),
                    Arc::clone(&self.validity),
                    self.host.take(),
                );
                log::info!("loaded the renewed TLS files; {}", self.validity());
            }
            Err(error) if earlier.as_ref() != Some(&error) => {
                log::warn!("the previous TLS files stay in use: {error}");
            }
            Ok(false) | Err(_) => {}
        }

        if now < self.warns_at {
            return;
        }
        let Expiry { at: expires_at, of } = self.validity.expiry();
        let noun = of.noun();
        let advice = of.advice();
        if now < expires_at {
            log::warn!("the {noun} for TLS expires at {}; {advice}", self.end());
            self.warns_at = expires_at.min(now + DAY);
        } else {
            log::error!(
                "the {noun} for TLS expired at {}, so clients cannot connect; {advice}",
                self.end()
            );
            self.warns_at = now + DAY;
        }
    }
}
