//! Names the certificate and the property behind a rejection, because the errors of `webpki` do not
//! (`docs/decisions/security.md`).
//!
//! This module only produces errors and messages. It verifies nothing, and cannot make a certificate acceptable.

use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, Error, OtherError};
use x509_parser::asn1_rs::{Any, FromDer, Oid};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::objects::{oid_registry, oid2sn};
use x509_parser::oid_registry::OID_PKCS1_RSASSAPSS;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::X509Version;

/// The number of CAs in a chain that are examined, which bounds the work that a peer can cause.
const MAX_EXAMINED: usize = 16;
/// The extensions that `webpki` allows to be critical: key usage, subject alternative names, basic constraints, name
/// constraints, CRL distribution points and extended key usage.
const SUPPORTED_EXTENSIONS: [&str; 6] = ["2.5.29.15", "2.5.29.17", "2.5.29.19", "2.5.29.30", "2.5.29.31", "2.5.29.37"];

/// Describes one kind of unsupported property, if the certificate has it.
type Property = fn(&X509Certificate<'_>) -> Option<String>;

/// Returns a more specific error for a rejected chain, or else `error`. `authorities` are the trusted CAs.
pub(crate) fn rejection(
    error: Error,
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    authorities: &[CertificateDer<'_>],
) -> Error {
    let (Error::InvalidCertificate(cause), Some(leaf)) = (&error, parse(leaf)) else { return error };
    let chain = without_roots(leaf.clone(), intermediates);
    let find_with_roots = |property: Property| {
        let mut roots: Vec<_> = authorities.iter().filter_map(|root| parse(root)).collect();
        roots.retain(|root| chain.iter().any(|member| member.issuer().as_raw() == root.subject().as_raw()));
        find(&chain, property).or_else(|| find(&roots, property))
    };
    let in_chain = |problem: &str| Some(describe(&leaf, &format!("or one of its CAs {problem}")));
    let message = match cause {
        CertificateError::Other(other) => match other.0.downcast_ref::<webpki::Error>() {
            Some(webpki::Error::UnsupportedCriticalExtension | webpki::Error::UnsupportedCertVersion) => {
                match find(&chain, critical_extension).or_else(|| find(&chain, old_version)) {
                    // The property belongs to a root, which may have it if it is in the truststore.
                    None => return CertificateError::UnknownIssuer.into(),
                    message => message,
                }
            }
            Some(webpki::Error::NameConstraintViolation) => {
                find_with_roots(name_constraint).or_else(|| in_chain("violates name constraints"))
            }
            Some(webpki::Error::CaUsedAsEndEntity) => {
                Some(describe(&leaf, "is a CA (basicConstraints), so it must itself be in the truststore"))
            }
            Some(webpki::Error::MaximumPathDepthExceeded) => Some(describe(&leaf, "has over 6 intermediate CAs")),
            _ => in_chain(&format!("is rejected: {other}")),
        },
        CertificateError::UnsupportedSignatureAlgorithmContext { .. } => {
            find(&chain, signature_algorithm).or_else(|| find(&chain, pss_parameters))
        }
        // An RSA key of an unsupported size is reported as a bad signature.
        CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } | CertificateError::BadSignature => {
            find_with_roots(key)
        }
        CertificateError::InvalidPurposeContext { .. } => in_chain(&format!("is rejected: {cause}")),
        CertificateError::UnknownIssuer if leaf.version() == X509Version::V1 => {
            find(&chain, signature_algorithm).or_else(|| find_with_roots(key)).or_else(|| find(&chain, old_version))
        }
        _ => None,
    };
    let Some(message) = message else { return error };
    CertificateError::Other(OtherError(Box::<dyn std::error::Error + Send + Sync>::from(message).into())).into()
}

/// Describes the property for which `rustls` cannot load `leaf` from a keystore, if there is one.
pub(crate) fn unusable_leaf(leaf: &CertificateDer<'_>) -> Option<String> {
    let leaf = parse(leaf)?;
    key(&leaf).or_else(|| critical_extension(&leaf)).map(|property| describe(&leaf, &property))
}

/// Describes a property for which a node may reject the chain of a keystore, if there is one.
pub(crate) fn unsupported_in_chain(chain: &[CertificateDer<'_>]) -> Option<String> {
    let (leaf, intermediates) = chain.split_first()?;
    let chain = without_roots(parse(leaf)?, intermediates);
    let properties: [Property; 5] = [critical_extension, signature_algorithm, key, name_constraint, old_version];
    properties.into_iter().find_map(|property| find(&chain, property))
}

fn parse(certificate: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(certificate).ok().map(|(_, parsed)| parsed)
}

/// Returns a chain without its self-issued CAs, whose versions, signatures and critical extensions do not matter.
fn without_roots<'a>(leaf: X509Certificate<'a>, issuers: &'a [CertificateDer<'_>]) -> Vec<X509Certificate<'a>> {
    let issuers = issuers.iter().take(MAX_EXAMINED).filter_map(|issuer| parse(issuer));
    std::iter::once(leaf).chain(issuers.filter(|ca| ca.subject().as_raw() != ca.issuer().as_raw())).collect()
}

fn find(certificates: &[X509Certificate<'_>], property: Property) -> Option<String> {
    certificates.iter().find_map(|certificate| Some(describe(certificate, &property(certificate)?)))
}

fn describe(certificate: &X509Certificate<'_>, property: &str) -> String {
    let subject = crate::subject::subject(certificate.as_raw()).unwrap_or_default();
    format!("the certificate {subject:.200} {property:.300}")
}

fn oid_name(oid: &Oid<'_>) -> String {
    oid2sn(oid, oid_registry()).map_or_else(|_| oid.to_id_string(), str::to_owned)
}

fn critical_extension(certificate: &X509Certificate<'_>) -> Option<String> {
    let mut critical = certificate.extensions().iter().filter(|extension| extension.critical);
    let found = critical.find(|extension| !SUPPORTED_EXTENSIONS.contains(&extension.oid.to_id_string().as_str()))?;
    Some(format!("has the unsupported critical extension {}; reissue it as non-critical", oid_name(&found.oid)))
}

fn old_version(certificate: &X509Certificate<'_>) -> Option<String> {
    let problem = match certificate.version().0 {
        0 => "is X.509 version 1, so it must be a leaf that a trusted CA without name constraints signed directly",
        1 => "has the unsupported X.509 version 2",
        _ => return None,
    };
    Some(problem.to_owned())
}

fn name_constraint(certificate: &X509Certificate<'_>) -> Option<String> {
    let constraints = certificate.name_constraints().ok()??.value;
    let subtrees = constraints.permitted_subtrees.iter().chain(&constraints.excluded_subtrees).flatten();
    let kinds = subtrees.filter_map(|subtree| match subtree.base {
        GeneralName::DNSName(_) | GeneralName::IPAddress(_) => None,
        GeneralName::DirectoryName(_) => Some("directory names"),
        _ => Some("email addresses, URIs or other names"),
    });
    // Directory names sort first. They affect every certificate, and the others only those that have such a name.
    Some(format!("has unsupported name constraints on {}", kinds.min()?))
}

fn signature_algorithm(certificate: &X509Certificate<'_>) -> Option<String> {
    let oid = &certificate.signature_algorithm.algorithm;
    let algorithms = crate::provider(&[]).signature_verification_algorithms.all;
    let is_same = |id: &[u8]| Oid::from_der(id).is_ok_and(|(_, own)| own.as_bytes() == oid.as_bytes());
    let is_supported = algorithms.iter().any(|algorithm| is_same(&algorithm.signature_alg_id()));
    (!is_supported).then(|| format!("has the unsupported signature algorithm {}", oid_name(oid)))
}

fn pss_parameters(certificate: &X509Certificate<'_>) -> Option<String> {
    (certificate.signature_algorithm.algorithm == OID_PKCS1_RSASSAPSS)
        .then(|| "or one of its CAs has an RSA-PSS signature with unsupported parameters".to_owned())
}

fn key(certificate: &X509Certificate<'_>) -> Option<String> {
    let key = certificate.public_key();
    let (_, fields) = Any::from_der(key.raw).ok()?;
    let (_, id) = Any::from_der(fields.data).ok()?;
    let algorithms = crate::provider(&[]).signature_verification_algorithms.all;
    let kind = if let Ok(PublicKey::RSA(rsa)) = key.parsed() {
        let bits = rsa.modulus.iter().skip_while(|byte| **byte == 0).count() * 8;
        (!(2048..=8192).contains(&bits)).then(|| format!("RSA with {bits} bits"))?
    } else if algorithms.iter().any(|algorithm| id.data == &*algorithm.public_key_alg_id()) {
        return None;
    } else if let Some(curve) = key.algorithm.parameters().and_then(|parameters| parameters.as_oid().ok()) {
        format!("elliptic curve {}", oid_name(&curve))
    } else {
        oid_name(&key.algorithm.algorithm)
    };
    Some(format!("has an unsupported key ({kind}); use RSA with 2048 to 8192 bits, P-256, P-384, P-521 or Ed25519"))
}
