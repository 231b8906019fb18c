//! A cluster's own certificate authority (CA), and the node certificate that it signs.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use anyhow::ensure;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SerialNumber,
};
use x509_parser::extensions::GeneralName;
use x509_parser::pem::parse_x509_pem;

const DAY: Duration = Duration::from_hours(24);
const AUTHORITY_DAYS: u32 = 3650;
const NODE_DAYS: u32 = 730;

pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    end: SystemTime,
}

impl Authority {
    /// Creates a self-signed CA certificate for `key`, in PEM format.
    pub(super) fn new_certificate(key: &KeyPair) -> anyhow::Result<String> {
        // Make the name unique: clients look up a CA by its name, and may trust the CAs of several clusters.
        let name = format!("Oarlock authority {:08x}", getrandom::u32()?);
        let end = SystemTime::now() + DAY * AUTHORITY_DAYS;
        let mut params = params(&name, Vec::new(), end)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Ok(params.self_signed(key)?.pem())
    }

    pub(super) fn new(certificate: &str, key: KeyPair) -> anyhow::Result<Self> {
        let (_, pem) = parse_x509_pem(certificate.as_bytes())?;
        let parsed = pem.parse_x509()?;
        let public_key = &parsed.public_key().subject_public_key.data;
        ensure!(
            **public_key == *key.public_key_raw(),
            "its key is not the one in ca.key. If you use your own certificate authority, have it \
             sign the certificate, and list the machines in node/members yourself"
        );

        let end = parsed.validity().not_after.to_datetime().into();
        ensure!(end > SystemTime::now(), "the certificate authority has expired");
        Ok(Self { issuer: Issuer::from_ca_cert_pem(certificate, key)?, end })
    }

    /// Signs a node certificate for `key` and the hosts `names`. Returns it in PEM format, with its expiry time.
    pub(super) fn sign(
        &self,
        key: &KeyPair,
        names: &BTreeSet<String>,
    ) -> anyhow::Result<(String, SystemTime)> {
        let end = self.end.min(SystemTime::now() + DAY * NODE_DAYS);
        let mut params = params("oarlock-node", names.iter().cloned().collect(), end)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        // A strict client requires it (RFC 5280, 4.2.1.1).
        params.use_authority_key_identifier_extension = true;
        Ok((params.signed_by(key, &self.issuer)?.pem(), end))
    }
}

fn params(name: &str, hosts: Vec<String>, end: SystemTime) -> anyhow::Result<CertificateParams> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::CommonName, name);
    // By default the serial number is derived from the key, so a renewed certificate would repeat it.
    params.serial_number = Some(SerialNumber::from(getrandom::u64()?));
    // The clock of another machine may be behind.
    params.not_before = (SystemTime::now() - DAY).into();
    params.not_after = end.into();
    Ok(params)
}

/// The hosts that `certificate` names.
pub(super) fn names_in(certificate: &str) -> anyhow::Result<BTreeSet<String>> {
    let (_, pem) = parse_x509_pem(certificate.as_bytes())?;
    let parsed = pem.parse_x509()?;
    let extension = parsed.subject_alternative_name()?;

    let host_of = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(host) => Some(host.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    };
    Ok(extension.iter().flat_map(|it| &it.value.general_names).filter_map(host_of).collect())
}
