//! Verification of X.509 v1 certificates, which Java accepts but `webpki` cannot parse.
//!
//! Before OpenSSL 3.2, the `openssl x509 -req` command in Kafka's documentation and most guides produced such
//! certificates. They have no extensions, so only the validity period and the signature are checked.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error};
use webpki::RawPublicKeyEntity;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;
use x509_parser::x509::X509Version;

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

    pub(crate) fn verify_tls12_signature(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        let scheme_algorithms = algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        match scheme_algorithms
            .is_some_and(|(_, algorithms)| is_valid_signature(&self.0, algorithms, message, signed.signature()))
        {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    pub(crate) fn verify_tls13_signature(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &self.public_key(), signed, algorithms)
    }

    pub(crate) fn public_key(&self) -> SubjectPublicKeyInfoDer<'a> {
        self.0.tbs_certificate.subject_pki.raw.into()
    }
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
