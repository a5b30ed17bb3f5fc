//! Verification of X.509 v1 certificates, which Java accepts but `webpki` cannot parse.
//!
//! Before OpenSSL 3.2, the `openssl x509 -req` command in Kafka's documentation and most guides produced such
//! certificates. They have no extensions, so only the validity period and the signature are checked.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error};
use webpki::RawPublicKeyEntity;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;
use x509_parser::x509::X509Version;

use crate::explain;

pub(crate) struct V1Certificate<'a>(X509Certificate<'a>);

impl<'a> V1Certificate<'a> {
    /// Parses an X.509 v1 certificate. Returns `None` for any other version or for malformed input.
    pub(crate) fn parse(certificate: &'a CertificateDer<'_>) -> Option<Self> {
        let (rest, parsed) = X509Certificate::from_der(certificate).ok()?;
        (rest.is_empty() && parsed.version() == X509Version::V1 && parsed.extensions().is_empty())
            .then_some(V1Certificate(parsed))
    }

    /// Verifies that the certificate is valid at `now` and was signed directly by one of `authorities`. CAs with name
    /// constraints are not accepted as issuers.
    pub(crate) fn verify(
        &self,
        authorities: &[CertificateDer<'_>],
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), Error> {
        let validity = self.0.validity();
        let now_s = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if now_s < validity.not_before.timestamp() {
            return Err(CertificateError::NotValidYet.into());
        }
        if now_s > validity.not_after.timestamp() {
            return Err(CertificateError::Expired.into());
        }
        let has_signed = |(_, issuer): (_, X509Certificate<'_>)| {
            issuer.subject().as_raw() == self.0.issuer().as_raw()
                && matches!(issuer.name_constraints(), Ok(None))
                && is_valid_signature(
                    &issuer,
                    algorithms.all,
                    self.0.tbs_certificate.as_ref(),
                    &self.0.signature_value.data,
                )
        };
        let is_issued = authorities.iter().filter_map(|ca| X509Certificate::from_der(ca).ok()).any(has_signed);
        if is_issued { Ok(()) } else { Err(CertificateError::UnknownIssuer.into()) }
    }

    pub(crate) fn public_key(&self) -> SubjectPublicKeyInfoDer<'a> {
        self.0.tbs_certificate.subject_pki.raw.into()
    }
}

/// Verifies a TLS 1.2 handshake signature by a certificate of any version.
pub(crate) fn verify_tls12_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    match V1Certificate::parse(certificate) {
        Some(v1) => match algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme) {
            Some((_, algorithms)) if is_valid_signature(&v1.0, algorithms, message, signed.signature()) => {
                Ok(HandshakeSignatureValid::assertion())
            }
            _ => Err(CertificateError::BadSignature.into()),
        },
        None => crypto::verify_tls12_signature(message, certificate, signed, algorithms),
    }
    .map_err(|error| explain::rejection(error, certificate, &[], &[]))
}

/// Verifies a TLS 1.3 handshake signature by a certificate of any version.
pub(crate) fn verify_tls13_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    match V1Certificate::parse(certificate) {
        Some(v1) => crypto::verify_tls13_signature_with_raw_key(message, &v1.public_key(), signed, algorithms),
        None => crypto::verify_tls13_signature(message, certificate, signed, algorithms),
    }
    .map_err(|error| explain::rejection(error, certificate, &[], &[]))
}

/// Returns whether `signature` is a valid signature of `message` by the key of `signer`, under any of `algorithms`.
fn is_valid_signature(
    signer: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
    RawPublicKeyEntity::try_from(&key).is_ok_and(|key| {
        algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
    })
}
