//! Parses the fields of an X.509 certificate (RFC 5280) that rustls checks but does not expose.
//!
//! Nothing here verifies that a certificate is signed by a trusted certificate authority (CA).

use std::fmt;
use std::time::{Duration, SystemTime};

use x509_parser::asn1_rs::Tag;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ExtendedKeyUsage;
use x509_parser::time::ASN1Time;
use x509_parser::x509::{X509Name, X509Version};

/// A time in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Date(ASN1Time);

impl Date {
    /// This time; one before 1970 counts as 1970.
    pub(super) fn time(self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(self.0.timestamp().try_into().unwrap_or(0))
    }
}

impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = self.0.to_datetime();
        let (hour, minute, second) = time.to_hms();
        write!(f, "{} {hour:02}:{minute:02}:{second:02} UTC", time.date())
    }
}

/// A certificate's fields.
pub(super) struct Certificate<'a> {
    /// Whether it is an X.509 version 1 certificate, which rustls accepts only for a CA.
    pub(super) is_version_1: bool,
    /// The name of the CA that signed it, in DER.
    pub(super) issuer: &'a [u8],
    pub(super) not_before: Date,
    pub(super) not_after: Date,
    /// The subject's common name. It is `None` if the subject has several, because the name determines the client's
    /// permissions and must be unambiguous.
    pub(super) common_name: Option<&'a str>,
    pub(super) is_for_servers: bool,
    pub(super) is_for_clients: bool,
}

impl<'a> Certificate<'a> {
    pub(super) fn parse(der: &'a [u8]) -> Option<Self> {
        let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
        Some(Self {
            is_version_1: certificate.version() == X509Version::V1,
            issuer: certificate.tbs_certificate.issuer.as_raw(),
            not_before: Date(certificate.validity().not_before),
            not_after: Date(certificate.validity().not_after),
            common_name: only_common_name(&certificate.tbs_certificate.subject),
            is_for_servers: has_purpose(&certificate, |purposes| purposes.server_auth),
            is_for_clients: has_purpose(&certificate, |purposes| purposes.client_auth),
        })
    }
}

/// When the certificate in `der` expires. `None` if it cannot be parsed.
pub fn certificate_end(der: &[u8]) -> Option<SystemTime> {
    Some(Certificate::parse(der)?.not_after.time())
}

fn only_common_name<'a>(subject: &X509Name<'a>) -> Option<&'a str> {
    let mut names = subject.iter_common_name();
    let name = names.next().filter(|_| names.next().is_none())?;
    let tag = name.attr_value().tag();
    let is_text = matches!(tag, Tag::Utf8String | Tag::PrintableString | Tag::Ia5String);
    name.as_str().ok().filter(|_| is_text)
}

/// Checks the extended key usage. A certificate without that extension is valid for all purposes, and one with a
/// malformed extension for none.
fn has_purpose(
    certificate: &X509Certificate<'_>,
    is_listed: fn(&ExtendedKeyUsage<'_>) -> bool,
) -> bool {
    certificate.extended_key_usage().is_ok_and(|list| list.is_none_or(|list| is_listed(list.value)))
}
