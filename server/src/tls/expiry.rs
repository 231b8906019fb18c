//! Determines when a node's TLS will stop working, because its certificate or a certificate authority (CA) expires.
//!
//! If `--tls-ca` contains several CAs, only those that have signed the node's certificate are considered. If none has,
//! all are considered. The latest expiry among the considered CAs is used. So during a CA rotation, the old CA causes
//! no warning once the node has a certificate from the new one.
//!
//! An intermediate CA certificate is called *spare* if clients can do without it when it expires. That is the case if
//! the node's certificate can be verified using only intermediates that expire later. If the chain's root is not in
//! `--tls-ca`, this module does not know what the clients trust, and assumes that they may trust any of those later
//! intermediates.

use std::path::Path;
use std::time::SystemTime;

use oarlock_rpc::tcp::{TlsServer, certificate_end, normalized_pem};
use oarlock_sync::text_file;
use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor as verify;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;

use super::host::shown_by;
use crate::health::certificate::{Expiry, Holder, WARNING_PERIOD};

/// The earliest expiry among all certificates, and the earliest among those that are not spare.
pub(super) struct Expiries {
    earliest: Expiry,
    earliest_needed: Expiry,
}

impl Expiries {
    /// Returns the expiry to report. That is normally the earliest one. But if a certificate that clients need is about
    /// to expire, its expiry is reported, even if a spare intermediate expires earlier.
    pub(super) fn most_urgent(&self, now: SystemTime) -> Expiry {
        if self.earliest_needed.at < now + WARNING_PERIOD {
            self.earliest_needed
        } else {
            self.earliest
        }
    }
}

/// Computes the expiry times for `server`, whose CA certificates are in the file `authorities`.
pub(super) fn of(server: &TlsServer, authorities: Option<&Path>) -> Expiries {
    let own = Expiry { at: server.expires_at(), of: Holder::Node };
    let only_own = Expiries { earliest: own, earliest_needed: own };
    let Some(shown) = shown_by(server) else { return only_own };
    let Some((leaf, intermediates)) = shown.cert.split_first() else { return only_own };

    let algorithms = server.config().crypto_provider().signature_verification_algorithms.all;
    let is_verified = |trusted: &[CertificateDer<'_>], between: &[CertificateDer<'_>]| {
        let leaf = ParsedCertificate::try_from(leaf);
        leaf.and_then(|it| verify(&it, &roots_of(trusted), between, UnixTime::now(), algorithms))
            .is_ok()
    };
    let all = authorities.map_or_default(read);
    let has_root = is_any_named(&all, &shown.cert);
    let expiry_of = |at| {
        let later = intermediates.iter().filter(|it| certificate_end(it) > Some(at));
        let later: Vec<_> = later.cloned().collect();
        let is_spare = is_verified(if has_root { &all } else { &later }, &later);
        Expiry { at, of: if is_spare { Holder::Spare } else { Holder::Intermediate } }
    };
    let mut others: Vec<_> =
        intermediates.iter().filter_map(|it| certificate_end(it)).map(expiry_of).collect();

    let signers = all.iter().filter(|it| is_verified(std::slice::from_ref(*it), intermediates));
    let signers: Vec<_> = signers.cloned().collect();
    let counted = if signers.is_empty() { all } else { signers };
    let ends: Option<Vec<_>> = counted.iter().map(|it| certificate_end(it)).collect();
    others.extend(ends.into_iter().flatten().max().map(|at| Expiry { at, of: Holder::Authority }));

    Expiries {
        earliest: others.iter().copied().fold(own, Expiry::min),
        earliest_needed: others
            .into_iter()
            .filter(|it| it.of != Holder::Spare)
            .fold(own, Expiry::min),
    }
}

fn roots_of(authorities: &[CertificateDer<'_>]) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authorities.iter().cloned());
    roots
}

/// Whether the subject name of one of the `authorities` appears in a certificate of `chain`. This approximates whether
/// the chain leads to one of them. Unlike a real verification, it still works after a certificate has expired.
fn is_any_named(authorities: &[CertificateDer<'_>], chain: &[CertificateDer<'_>]) -> bool {
    let is_named = |name: &[u8]| {
        !name.is_empty() && chain.iter().any(|it| it.windows(name.len()).any(|bytes| bytes == name))
    };
    roots_of(authorities).roots.iter().any(|root| is_named(&root.subject))
}

/// Reads the certificates from a file that the server has already loaded. Returns none for a pipe, because the server
/// has consumed its contents.
fn read(path: &Path) -> Vec<CertificateDer<'static>> {
    let text = path.is_file().then(|| text_file::read(path).ok()).flatten().unwrap_or_default();
    CertificateDer::pem_slice_iter(normalized_pem(&text).as_bytes()).flatten().collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use oarlock_rpc::tcp::{ClientCertificates, TlsFiles};
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

    use super::*;

    type Authority = CertifiedIssuer<'static, KeyPair>;

    fn params(last_year: i32) -> CertificateParams {
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, last_year.to_string());
        params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
        params
    }

    fn authority(last_year: i32, parent: Option<&Authority>) -> Authority {
        let mut params = params(last_year);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        match parent {
            Some(parent) => CertifiedIssuer::signed_by(params, key, parent).unwrap(),
            None => CertifiedIssuer::self_signed(params, key).unwrap(),
        }
    }

    /// What ends first at a node whose certificate from `signer` ends in 2300, and in which year.
    fn first_end(signer: &Authority, chain: &str, bundle: &[&Authority]) -> (Holder, String) {
        let dir = tempfile::tempdir().unwrap();
        let save = |name: &str, text: String| {
            fs::write(dir.path().join(name), text).unwrap();
            Some(dir.path().join(name))
        };
        let key = KeyPair::generate().unwrap();
        let own = params(2300).signed_by(&key, signer).unwrap();
        let as_saved =
            |it: &&Authority| ["\u{feff}", it.pem().trim()].concat().replace('\n', "\r\n");
        let ca = save("ca", bundle.iter().map(as_saved).collect());
        let files = TlsFiles::new(
            save("crt", own.pem() + chain),
            save("key", key.serialize_pem()),
            ca.clone(),
        );

        let server = TlsServer::load(files, ClientCertificates::Required).unwrap();
        let expiry = of(&server, ca.as_deref()).most_urgent(SystemTime::now());
        (expiry.of, oarlock_sync::display::Utc(expiry.at).to_string()[..4].to_owned())
    }

    #[test]
    fn the_expiry_of_a_ca_counts_unless_a_later_ca_has_replaced_it() {
        let [old, other, new] = [2100, 2200, 2400].map(|year| authority(year, None));
        let end = |holder, year: &str| (holder, year.to_owned());
        assert_eq!(first_end(&old, "", &[&old]), end(Holder::Authority, "2100"));
        assert_eq!(first_end(&old, "", &[&old, &new]), end(Holder::Authority, "2100"));
        assert_eq!(first_end(&new, "", &[&old, &new]), end(Holder::Node, "2300"));
        assert_eq!(first_end(&new, "", &[&other, &old]), end(Holder::Authority, "2200"));

        let between = authority(2150, Some(&new));
        assert_eq!(first_end(&between, &between.pem(), &[&new]), end(Holder::Intermediate, "2150"));
    }

    #[test]
    fn an_expired_intermediate_ca_is_spare_only_if_clients_can_verify_without_it() {
        let [root, client_ca] = [2400, 2500].map(|year| authority(year, None));
        let expired = authority(2001, Some(&root));
        let below = authority(2350, Some(&expired));
        let beside = authority(2360, Some(&root));
        for (signer, trusted, holder) in [
            (&expired, &root, Holder::Intermediate),
            (&expired, &client_ca, Holder::Intermediate),
            (&below, &root, Holder::Intermediate),
            (&below, &client_ca, Holder::Spare),
            (&beside, &root, Holder::Spare),
        ] {
            let chain = [signer.pem(), expired.pem()].concat();
            assert_eq!(first_end(signer, &chain, &[trusted]), (holder, "2001".to_owned()));
        }
    }
}
