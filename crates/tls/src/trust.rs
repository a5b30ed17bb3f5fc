//! Whose certificates are taken, as Java decides it: those that somebody trusted has issued, and those that are trusted themselves.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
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

use crate::version_1::Version1;

/// Who issues certificates that are taken, and certificates that are taken whoever issued them.
#[derive(Debug)]
pub(crate) struct Trusted {
    /// Only authorities: whoever has a certificate that is trusted must not issue others.
    roots: Arc<RootCertStore>,
    /// The same, where a truststore has them.
    authorities: Vec<CertificateDer<'static>>,
    themselves: Vec<CertificateDer<'static>>,
    /// Of all of them.
    subjects: Vec<DistinguishedName>,
    /// Issuers and serial numbers. A list is believed as all else in the truststore, whoever signed it and however old it is.
    revoked: BTreeSet<(Vec<u8>, Vec<u8>)>,
}

impl Trusted {
    /// `None` where one of them cannot be read.
    pub(crate) fn new(
        certificates: Vec<CertificateDer<'static>>,
        revocation_lists: &[CertificateRevocationListDer<'_>],
    ) -> Option<Self> {
        let mut trusted = Trusted::of_roots(RootCertStore::empty());
        for list in revocation_lists {
            let (_, list) = CertificateRevocationList::from_der(list).ok()?;
            let serials = list.iter_revoked_certificates().map(|one| one.serial().to_bytes_be());
            trusted.revoked.extend(serials.map(|serial| (list.issuer().as_raw().to_vec(), serial)));
        }
        let [mut roots, mut all] = [RootCertStore::empty(), RootCertStore::empty()];
        for certificate in &certificates {
            all.add(certificate.clone()).ok()?;
            if is_authority(certificate) && !trusted.is_revoked(certificate) {
                roots.add(certificate.clone()).ok()?;
                trusted.authorities.push(certificate.clone());
            }
        }
        Some(Trusted { roots: Arc::new(roots), themselves: certificates, subjects: all.subjects(), ..trusted })
    }

    /// Those that the system trusts.
    pub(crate) fn of_system() -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        Trusted::of_roots(roots)
    }

    fn of_roots(roots: RootCertStore) -> Self {
        let (subjects, revoked) = (roots.subjects(), BTreeSet::new());
        Trusted { roots: Arc::new(roots), authorities: Vec::new(), themselves: Vec::new(), subjects, revoked }
    }

    /// One that cannot be read may be.
    fn is_revoked(&self, certificate: &CertificateDer<'_>) -> bool {
        let is_listed = |(_, read): (_, X509Certificate<'_>)| {
            self.revoked.contains(&(read.issuer().as_raw().to_vec(), read.serial.to_bytes_be()))
        };
        !self.revoked.is_empty() && X509Certificate::from_der(certificate).ok().is_none_or(is_listed)
    }

    fn refuse_revoked(&self, own: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>]) -> Result<(), Error> {
        match self.is_revoked(own) || intermediates.iter().any(|certificate| self.is_revoked(certificate)) {
            true => Err(CertificateError::Revoked.into()),
            false => Ok(()),
        }
    }

    /// Whether this very certificate is trusted, and valid now.
    fn has(&self, certificate: &CertificateDer<'_>, now: UnixTime) -> bool {
        let is_valid = || {
            let now = ASN1Time::from_timestamp(i64::try_from(now.as_secs()).ok()?).ok()?;
            Some(X509Certificate::from_der(certificate).ok()?.1.validity().is_valid_at(now))
        };
        self.themselves.contains(certificate) && is_valid().unwrap_or(false)
    }

    /// Whether a certificate that lists no names of hosts has this one as its common name, which Java takes. Not from the system's authorities,
    /// which do not issue such, nor where any has constraints on names: those are not held against it.
    fn takes_common_name(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        host: &ServerName<'_>,
    ) -> bool {
        let (ServerName::DnsName(host), Ok((_, own))) = (host, X509Certificate::from_der(own)) else { return false };
        let is_host = |name: &GeneralName<'_>| matches!(name, GeneralName::DNSName(_));
        let lists_none = own
            .subject_alternative_name()
            .is_ok_and(|all| !all.is_some_and(|all| all.value.general_names.iter().any(is_host)));
        let is_free = |one: &CertificateDer<'_>| {
            X509Certificate::from_der(one).is_ok_and(|(_, one)| matches!(one.name_constraints(), Ok(None)))
        };
        let name = own.subject().iter_common_name().last().and_then(|name| name.as_str().ok());
        lists_none
            && name.is_some_and(|name| name.eq_ignore_ascii_case(host.as_ref()))
            && !self.themselves.is_empty()
            && self.themselves.iter().all(is_free)
            && others.iter().all(is_free)
    }
}

/// Whether a certificate may issue others. Those of version 1 cannot say it: one that somebody else has issued is taken for none.
fn is_authority(certificate: &CertificateDer<'_>) -> bool {
    let Ok((_, certificate)) = X509Certificate::from_der(certificate) else { return false };
    let is_its_own = certificate.subject().as_raw() == certificate.issuer().as_raw();
    certificate.version() == X509Version::V1 && is_its_own || certificate.is_ca()
}

/// Checks brokers.
#[derive(Debug)]
pub(crate) struct Servers {
    pub(crate) trusted: Trusted,
    /// `ssl.endpoint.identification.algorithm`: whether a certificate has to name the host.
    pub(crate) checks_name: bool,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.trusted.refuse_revoked(end_entity, intermediates)?;
        let parsed = ParsedCertificate::try_from(end_entity);
        let Trusted { roots, authorities, .. } = &self.trusted;
        match (Version1::read(end_entity), &parsed) {
            (None, Err(error)) => return Err(error.clone()),
            _ if self.trusted.has(end_entity, now) => {}
            (Some(old), _) => old.verify(authorities, now, &self.algorithms)?,
            (None, Ok(parsed)) => {
                verify_server_cert_signed_by_trust_anchor(parsed, roots, intermediates, now, self.algorithms.all)?;
            }
        }
        if self.checks_name && !self.trusted.takes_common_name(end_entity, intermediates, server_name) {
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
        match Version1::read(certificate) {
            Some(old) => old.verify_tls12_signature(message, signature, &self.algorithms),
            None => verify_tls12_signature(message, certificate, signature, &self.algorithms),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::read(certificate) {
            Some(old) => old.verify_tls13_signature(message, signature, &self.algorithms),
            None => verify_tls13_signature(message, certificate, signature, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Checks clients.
#[derive(Debug)]
pub(crate) struct Clients {
    trusted: Trusted,
    is_mandatory: bool,
    algorithms: WebPkiSupportedAlgorithms,
    /// `None` where nobody issues certificates that are taken.
    issued: Option<Arc<dyn ClientCertVerifier>>,
}

impl Clients {
    pub(crate) fn new(trusted: Trusted, auth: ClientAuth, provider: Arc<CryptoProvider>) -> Result<Self, Error> {
        let algorithms = provider.signature_verification_algorithms;
        let issued = match trusted.roots.is_empty() {
            true => None,
            false => {
                let builder = WebPkiClientVerifier::builder_with_provider(trusted.roots.clone(), provider);
                let verifier = builder.build().map_err(|e| Error::General(e.to_string()))?;
                Some(verifier as Arc<dyn ClientCertVerifier>)
            }
        };
        Ok(Clients { trusted, is_mandatory: auth == ClientAuth::Required, algorithms, issued })
    }
}

impl ClientCertVerifier for Clients {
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
        self.trusted.refuse_revoked(end_entity, intermediates)?;
        if self.trusted.has(end_entity, now) {
            return Ok(ClientCertVerified::assertion());
        }
        if let Some(old) = Version1::read(end_entity) {
            return old
                .verify(&self.trusted.authorities, now, &self.algorithms)
                .map(|()| ClientCertVerified::assertion());
        }
        match &self.issued {
            Some(issued) => issued.verify_client_cert(end_entity, intermediates, now),
            None => Err(CertificateError::UnknownIssuer.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::read(certificate) {
            Some(old) => old.verify_tls12_signature(message, signature, &self.algorithms),
            None => verify_tls12_signature(message, certificate, signature, &self.algorithms),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::read(certificate) {
            Some(old) => old.verify_tls13_signature(message, signature, &self.algorithms),
            None => verify_tls13_signature(message, certificate, signature, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
