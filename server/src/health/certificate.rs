//! The gauge and the findings for a node's certificate.

use std::time::{Duration, SystemTime};

use oarlock_rpc::tcp::TlsError;

use super::finding::{Finding, Kind, Severity, capitalized};
use super::monitor::{Gauge, Notes};
use oarlock_sync::display::Utc;

/// The health report and the log start warning this long before an [`Expiry`].
pub(crate) const WARNING_PERIOD: Duration = Duration::from_hours(14 * 24);

/// The earliest expiry among the certificates that a node's TLS depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Expiry {
    pub(crate) at: SystemTime,
    pub(crate) of: Holder,
}

/// Whose certificate expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Holder {
    Node,
    /// An intermediate CA certificate that follows the node's certificate in `--tls-cert`.
    Intermediate,
    /// An intermediate CA certificate that clients may not need, such as a cross-signed root.
    Spare,
    /// A CA certificate in `--tls-ca`.
    Authority,
}

impl Holder {
    pub(crate) fn noun(self) -> &'static str {
        match self {
            Self::Node => "certificate",
            Self::Intermediate | Self::Spare => "intermediate authority",
            Self::Authority => "certificate authority",
        }
    }

    /// The advice for the operator, as part of a sentence.
    pub(crate) fn advice(self) -> &'static str {
        match self {
            Self::Node | Self::Intermediate | Self::Spare => {
                "renew its files, --tls-cert and --tls-key"
            }
            Self::Authority => {
                "add a new certificate authority (CA) to --tls-ca and to all clients, and then use it to sign the \
                 certificates of nodes and clients"
            }
        }
    }
}

/// Adds the expiry gauge to the `notes` of node `me`, and a finding if `expiry` is near or has passed.
pub(crate) fn note(me: u64, expiry: Expiry, now: SystemTime, notes: &mut Notes) {
    let expires_at = expiry.at;
    notes.resources.certificate_expires_at =
        expires_at.duration_since(SystemTime::UNIX_EPOCH).ok().map(|it| it.as_secs());
    notes.gauges.push(Gauge {
        name: "certificate_expiry_timestamp_seconds",
        help: "When the TLS certificate expires, or its CA certificate if that is earlier",
        value: expires_at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs_f64(),
    });

    let (kind, severity, verb) = match expires_at.duration_since(now) {
        Ok(left) if left > WARNING_PERIOD => return,
        Ok(_) => (Kind::CertificateExpires, Severity::Warning, "expires"),
        Err(_) if expiry.of == Holder::Spare => {
            (Kind::CertificateExpired, Severity::Warning, "has expired")
        }
        Err(_) => (Kind::CertificateExpired, Severity::Critical, "has expired"),
    };
    let end = Utc(expires_at);
    let sentence = format!("The {} of node {me} {verb} at {end}.", expiry.of.noun());
    let fix = format!(
        "{}. The node reloads the files without a restart.",
        capitalized(expiry.of.advice())
    );
    notes.findings.push(Finding { severity, ..Finding::new(kind, sentence, fix) });
}

/// The finding that node `me` cannot use the files that are on its disk now.
pub(crate) fn renewal_refused(me: u64, error: &TlsError) -> Finding {
    let sentence = format!(
        "Node {me} still uses its previous TLS files, and would fail to restart with the new ones: {error}."
    );
    Finding::new(
        Kind::RenewalRefused,
        sentence,
        "Correct those files before the node is restarted.",
    )
}

/// The finding that the certificate of node `me` does not name the `host` that is advertised to clients.
pub(crate) fn lacks_host(me: u64, host: &str) -> Finding {
    let sentence = format!(
        "The certificate of node {me} does not name {host}, by which clients are told to reach it."
    );
    let fix = "Sign one with that host in its subjectAltName, and replace the files of --tls-cert and --tls-key. \
         The node reloads them without a restart.";
    Finding::new(Kind::CertificateLacksHost, sentence, fix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_a_finding_from_two_weeks_before_it_expires() {
        let end = SystemTime::UNIX_EPOCH + 10 * WARNING_PERIOD;
        let kind_at = |now| {
            let mut notes = Notes::default();
            note(1, Expiry { at: end, of: Holder::Node }, now, &mut notes);
            notes.findings.first().map(|finding| (finding.kind, finding.severity))
        };
        let second = Duration::from_secs(1);
        assert_eq!(kind_at(end - WARNING_PERIOD - second), None);
        assert_eq!(kind_at(end - second), Some((Kind::CertificateExpires, Severity::Warning)));
        assert_eq!(kind_at(end + second), Some((Kind::CertificateExpired, Severity::Critical)));
    }

    #[test]
    fn the_expiry_of_an_intermediate_ca_is_critical_unless_it_is_spare() {
        for (of, severity) in
            [(Holder::Intermediate, Severity::Critical), (Holder::Spare, Severity::Warning)]
        {
            let mut notes = Notes::default();
            note(1, Expiry { at: SystemTime::UNIX_EPOCH, of }, SystemTime::now(), &mut notes);
            assert_eq!(notes.findings[0].severity, severity);
        }
    }
}
