//! Certificates of X.509 version 1, which `webpki` does not read. `openssl x509 -req` makes them before OpenSSL 3.2, as Kafka's manual and most
//! guides have it, and Java takes them. They have no extensions: there is nothing to check but their time and who has signed them.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error};
use webpki::RawPublicKeyEntity;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;
use x509_parser::x509::X509Version;

pub(crate) struct Version1<'a>(X509Certificate<'a>);

impl<'a> Version1<'a> {
    /// `None` of any other.
    pub(crate) fn read(certificate: &'a CertificateDer<'_>) -> Option<Self> {
        let (rest, read) = X509Certificate::from_der(certificate).ok()?;
        (rest.is_empty() && read.version() == X509Version::V1 && read.extensions().is_empty()).then_some(Version1(read))
    }

    /// Whether it is valid now, and one of these has signed it itself. Not one that may vouch for some names only.
    pub(crate) fn verify(
        &self,
        authorities: &[CertificateDer<'_>],
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), Error> {
        let (validity, now_s) = (self.0.validity(), i64::try_from(now.as_secs()).unwrap_or(i64::MAX));
        if now_s < validity.not_before.timestamp() {
            return Err(CertificateError::NotValidYet.into());
        }
        if now_s > validity.not_after.timestamp() {
            return Err(CertificateError::Expired.into());
        }
        let has_signed = |(_, issuer): (_, X509Certificate<'_>)| {
            issuer.subject().as_raw() == self.0.issuer().as_raw()
                && matches!(issuer.name_constraints(), Ok(None))
                && is_signed(&issuer, algorithms.all, self.0.tbs_certificate.as_ref(), &self.0.signature_value.data)
        };
        let is_issued = authorities.iter().filter_map(|one| X509Certificate::from_der(one).ok()).any(has_signed);
        if is_issued { Ok(()) } else { Err(CertificateError::UnknownIssuer.into()) }
    }

    pub(crate) fn verify_tls12_signature(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        let of_scheme = algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        match of_scheme.is_some_and(|(_, algorithms)| is_signed(&self.0, algorithms, message, signed.signature())) {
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

/// Whether the key of a certificate has signed a message, in any of these ways.
fn is_signed(
    by: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = SubjectPublicKeyInfoDer::from(by.public_key().raw);
    RawPublicKeyEntity::try_from(&key).is_ok_and(|key| {
        algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
    })
}
