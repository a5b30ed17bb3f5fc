//! Certificate verification that follows Java's rules: a certificate is accepted if a trusted CA issued it or if the
//! certificate itself is in the truststore.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;
use x509_parser::revocation_list::CertificateRevocationList;
use x509_parser::time::ASN1Time;
use x509_parser::x509::X509Version;

use chronik_config::ClientAuth;

use crate::explain;
use crate::version_1::{V1Certificate, verify_tls12_signature, verify_tls13_signature};

/// The trusted CAs, directly trusted certificates and revocations from a truststore.
#[derive(Debug)]
pub(crate) struct TrustedCertificates {
    /// The trust anchors. Only CA certificates are included, so that the owner of a trusted leaf certificate cannot
    /// issue certificates.
    roots: Arc<RootCertStore>,
    /// The CA certificates of `roots` in DER form. It is empty if the system's roots are used.
    authorities: Vec<CertificateDer<'static>>,
    directly_trusted: Vec<CertificateDer<'static>>,
    /// The subjects of all trusted certificates, which are sent to clients as acceptable issuers.
    subjects: Vec<DistinguishedName>,
    /// The revoked certificates, as (issuer, serial number). A CRL in the truststore is trusted without checking its
    /// signature or age.
    revoked: BTreeSet<(Vec<u8>, Vec<u8>)>,
}

impl TrustedCertificates {
    /// Indexes the contents of a truststore. Returns `None` if a certificate or CRL cannot be parsed.
    pub(crate) fn new(
        certificates: Vec<CertificateDer<'static>>,
        revocation_lists: &[CertificateRevocationListDer<'_>],
    ) -> Option<Self> {
        let mut trusted = TrustedCertificates::from_roots(RootCertStore::empty());
        for list in revocation_lists {
            let (_, list) = CertificateRevocationList::from_der(list).ok()?;
            let serials = list.iter_revoked_certificates().map(|entry| entry.serial().to_bytes_be());
            trusted.revoked.extend(serials.map(|serial| (list.issuer().as_raw().to_vec(), serial)));
        }
        let mut roots = RootCertStore::empty();
        let mut all = RootCertStore::empty();
        for certificate in &certificates {
            all.add(certificate.clone()).ok()?;
            if is_ca(certificate) && !trusted.is_revoked(certificate) {
                roots.add(certificate.clone()).ok()?;
                trusted.authorities.push(certificate.clone());
            }
        }
        Some(TrustedCertificates {
            roots: Arc::new(roots),
            directly_trusted: certificates,
            subjects: all.subjects(),
            ..trusted
        })
    }

    /// Returns all certificates of the truststore. It is empty if the system's roots are used.
    pub(crate) fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.directly_trusted
    }

    /// Loads the operating system's trusted root certificates.
    pub(crate) fn from_system() -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        TrustedCertificates::from_roots(roots)
    }

    fn from_roots(roots: RootCertStore) -> Self {
        let subjects = roots.subjects();
        let revoked = BTreeSet::new();
        TrustedCertificates {
            roots: Arc::new(roots),
            authorities: Vec::new(),
            directly_trusted: Vec::new(),
            subjects,
            revoked,
        }
    }

    /// Returns whether a CRL lists the certificate. If there are any revocations, a certificate that cannot be parsed
    /// counts as revoked.
    fn is_revoked(&self, certificate: &CertificateDer<'_>) -> bool {
        let is_listed = |(_, parsed): (_, X509Certificate<'_>)| {
            self.revoked.contains(&(parsed.issuer().as_raw().to_vec(), parsed.serial.to_bytes_be()))
        };
        !self.revoked.is_empty() && X509Certificate::from_der(certificate).ok().is_none_or(is_listed)
    }

    fn reject_revoked(&self, leaf: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>]) -> Result<(), Error> {
        match self.is_revoked(leaf) || intermediates.iter().any(|certificate| self.is_revoked(certificate)) {
            true => Err(CertificateError::Revoked.into()),
            false => Ok(()),
        }
    }

    /// Returns whether this exact certificate is in the truststore and is valid at `now`.
    fn is_directly_trusted(&self, certificate: &CertificateDer<'_>, now: UnixTime) -> bool {
        let is_valid = || {
            let now = ASN1Time::from_timestamp(i64::try_from(now.as_secs()).ok()?).ok()?;
            Some(X509Certificate::from_der(certificate).ok()?.1.validity().is_valid_at(now))
        };
        self.directly_trusted.contains(certificate) && is_valid().unwrap_or(false)
    }

    /// Returns whether the certificate has no DNS subject alternative names and its common name equals `host`, which
    /// Java accepts as a host name match.
    ///
    /// This fallback is disabled for the system's roots, which do not issue such certificates. It is also disabled if
    /// any trusted or intermediate certificate has name constraints, because the common name is not checked against
    /// them.
    fn matches_common_name(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
    ) -> bool {
        let (ServerName::DnsName(host), Ok((_, leaf))) = (host, X509Certificate::from_der(leaf)) else { return false };
        let is_host = |name: &GeneralName<'_>| matches!(name, GeneralName::DNSName(_));
        let has_no_dns_names = leaf
            .subject_alternative_name()
            .is_ok_and(|all| !all.is_some_and(|all| all.value.general_names.iter().any(is_host)));
        let is_unconstrained = |certificate: &CertificateDer<'_>| {
            X509Certificate::from_der(certificate)
                .is_ok_and(|(_, certificate)| matches!(certificate.name_constraints(), Ok(None)))
        };
        let name = leaf.subject().iter_common_name().last().and_then(|name| name.as_str().ok());
        has_no_dns_names
            && name.is_some_and(|name| name.eq_ignore_ascii_case(host.as_ref()))
            && !self.directly_trusted.is_empty()
            && self.directly_trusted.iter().all(is_unconstrained)
            && intermediates.iter().all(is_unconstrained)
    }
}

/// Returns whether a certificate may issue other certificates. An X.509 v1 certificate has no CA flag, so it counts as
/// a CA only if it is self-issued.
fn is_ca(certificate: &CertificateDer<'_>) -> bool {
    let Ok((_, certificate)) = X509Certificate::from_der(certificate) else { return false };
    let is_self_issued = certificate.subject().as_raw() == certificate.issuer().as_raw();
    certificate.version() == X509Version::V1 && is_self_issued || certificate.is_ca()
}

/// The verifier that a client applies to server certificates.
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    pub(crate) trusted: TrustedCertificates,
    /// Whether the certificate must match the host name (`ssl.endpoint.identification.algorithm`).
    pub(crate) verify_hostname: bool,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.trusted.reject_revoked(end_entity, intermediates)?;
        let parsed = ParsedCertificate::try_from(end_entity);
        let TrustedCertificates { roots, authorities, .. } = &self.trusted;
        let explained = |error| explain::rejection(error, end_entity, intermediates, authorities);
        match (V1Certificate::parse(end_entity), &parsed) {
            (None, Err(error)) => return Err(explained(error.clone())),
            _ if self.trusted.is_directly_trusted(end_entity, now) => {}
            (Some(v1), _) => v1.verify(authorities, now, &self.algorithms).map_err(explained)?,
            (None, Ok(parsed)) => {
                verify_server_cert_signed_by_trust_anchor(parsed, roots, intermediates, now, self.algorithms.all)
                    .map_err(explained)?;
            }
        }
        if self.verify_hostname && !self.trusted.matches_common_name(end_entity, intermediates, server_name) {
            verify_server_name(&parsed.or(Err(CertificateError::NotValidForName))?, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// The verifier that a listener applies to client certificates.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    trusted: TrustedCertificates,
    is_mandatory: bool,
    algorithms: WebPkiSupportedAlgorithms,
    /// The verifier for CA-issued certificates, or `None` if the truststore contains no CA.
    ca_verifier: Option<Arc<dyn ClientCertVerifier>>,
}

impl ClientVerifier {
    pub(crate) fn new(
        trusted: TrustedCertificates,
        auth: ClientAuth,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, Error> {
        let algorithms = provider.signature_verification_algorithms;
        let ca_verifier = match trusted.roots.is_empty() {
            true => None,
            false => {
                let builder = WebPkiClientVerifier::builder_with_provider(trusted.roots.clone(), provider);
                let verifier = builder.build().map_err(|e| Error::General(e.to_string()))?;
                Some(verifier as Arc<dyn ClientCertVerifier>)
            }
        };
        Ok(ClientVerifier { trusted, is_mandatory: auth == ClientAuth::Required, algorithms, ca_verifier })
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.trusted.subjects
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trusted.reject_revoked(end_entity, intermediates)?;
        if self.trusted.is_directly_trusted(end_entity, now) {
            return Ok(ClientCertVerified::assertion());
        }
        let explained = |error| explain::rejection(error, end_entity, intermediates, &self.trusted.authorities);
        if let Some(v1) = V1Certificate::parse(end_entity) {
            return v1
                .verify(&self.trusted.authorities, now, &self.algorithms)
                .map(|()| ClientCertVerified::assertion())
                .map_err(explained);
        }
        match &self.ca_verifier {
            Some(ca_verifier) => ca_verifier.verify_client_cert(end_entity, intermediates, now).map_err(explained),
            None => Err(CertificateError::UnknownIssuer.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
