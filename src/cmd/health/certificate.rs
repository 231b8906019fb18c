//! The gauge and the findings for a node's certificate.

use std::time::{Duration, SystemTime};

use super::finding::{Finding, Kind};
use super::monitor::{Gauge, Notes};

const WARNING_PERIOD: Duration = Duration::from_secs(14 * 24 * 3600);

/// Adds to the `notes` of node `me`, whose certificate `expires_at` that time.
pub(crate) fn note(me: u64, expires_at: SystemTime, now: SystemTime, notes: &mut Notes) {
    notes.gauges.push(Gauge {
        name: "certificate_expiry_timestamp_seconds",
        help: "When the certificate for TLS expires",
        value: expires_at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs_f64(),
    });

    let (kind, verb) = match expires_at.duration_since(now) {
        Ok(left) if left > WARNING_PERIOD => return,
        Ok(_) => (Kind::CertificateExpires, "expires"),
        Err(_) => (Kind::CertificateExpired, "has expired"),
    };
    let end = humantime::format_rfc3339_seconds(expires_at.max(SystemTime::UNIX_EPOCH));
    let sentence = format!("The certificate of node {me} {verb} at {end}.");
    let cure =
        "Replace the files of --tls-cert and --tls-key. The node takes them without a restart.";
    notes.findings.push(Finding::new(kind, sentence, cure));
}

/// The finding that the certificate of node `me` does not name the `host` that its clients are told.
pub(crate) fn lacks_host(me: u64, host: &str) -> Finding {
    let sentence = format!(
        "The certificate of node {me} does not name {host}, by which clients are told to reach it."
    );
    let cure = "Sign one with that host in its subjectAltName, and replace the files of --tls-cert and \
                --tls-key. The node takes them without a restart.";
    Finding::new(Kind::CertificateLacksHost, sentence, cure)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_a_finding_from_two_weeks_before_its_end() {
        let end = SystemTime::UNIX_EPOCH + 10 * WARNING_PERIOD;
        let kind_at = |now| {
            let mut notes = Notes::default();
            note(1, end, now, &mut notes);
            notes.findings.first().map(|finding| finding.kind)
        };
        let second = Duration::from_secs(1);
        assert_eq!(kind_at(end - WARNING_PERIOD - second), None);
        assert_eq!(kind_at(end - second), Some(Kind::CertificateExpires));
        assert_eq!(kind_at(end + second), Some(Kind::CertificateExpired));
    }
}
