//! The validity periods of the certificates in a listener's stores, for expiry warnings and metrics.

use std::collections::BTreeSet;

use rustls::pki_types::CertificateDer;

use crate::subject::subject;

/// The maximum number of certificates that are reported for one store. Those that expire first are kept.
const MAX_PER_STORE: usize = 200;

/// The identity and the validity period of a certificate. Values are ordered by their expiry time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CertificateValidity {
    /// The expiry time, in seconds since the Unix epoch.
    pub not_after_s: i64,
    /// The expiry time as text, in UTC.
    pub not_after: String,
    /// The length of the validity period in seconds.
    pub lifetime_s: i64,
    /// `keystore` for a certificate in the listener's own chain, or `truststore` for a trusted certificate.
    pub store: &'static str,
    /// The subject, such as `CN=broker,O=y`.
    pub subject: String,
    /// The serial number in hexadecimal, which distinguishes a renewed certificate from its predecessor.
    pub serial: String,
}

/// Describes the certificates of one store, once for each subject and serial number. Malformed ones are skipped.
pub(crate) fn of_store(store: &'static str, certificates: &[CertificateDer<'_>]) -> Vec<CertificateValidity> {
    let describe = |der: &CertificateDer<'_>| {
        let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
        let validity = certificate.validity();
        Some(CertificateValidity {
            not_after_s: validity.not_after.timestamp(),
            not_after: validity.not_after.to_string(),
            lifetime_s: validity.not_after.timestamp() - validity.not_before.timestamp(),
            store,
            subject: subject(der)?,
            serial: format!("{:X}", certificate.serial),
        })
    };
    let mut described: Vec<_> = certificates.iter().filter_map(describe).collect();
    described.sort();
    let mut seen = BTreeSet::new();
    described.retain(|certificate| seen.insert((certificate.subject.clone(), certificate.serial.clone())));
    described.truncate(MAX_PER_STORE);
    described
}
