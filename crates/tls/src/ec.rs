//! Adds the public point to PKCS#8 elliptic curve private keys. Java omits the point, and `ring` requires it.

use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use x509_parser::asn1_rs::{Any, Class, FromDer as _, Sequence};
use x509_parser::certificate::X509Certificate;

/// The object identifier `id-ecPublicKey` (1.2.840.10045.2.1) in DER, without its tag and length.
const EC_PUBLIC_KEY_OID: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01];
const BIT_STRING: u8 = 0x03;
const OCTET_STRING: u8 = 0x04;
const SEQUENCE: u8 = 0x30;
/// The tag of the `publicKey` field in an `ECPrivateKey` (RFC 5915).
const PUBLIC_KEY_TAG: u8 = 0xa1;

/// Adds the public point from `certificate` to an elliptic curve key that lacks it. Any other key is returned
/// unchanged.
pub(crate) fn add_public_point(key: PrivateKeyDer<'static>, certificate: &[u8]) -> PrivateKeyDer<'static> {
    match &key {
        PrivateKeyDer::Pkcs8(bytes) => match with_point(bytes.secret_pkcs8_der(), certificate) {
            Some(completed) => PrivatePkcs8KeyDer::from(completed).into(),
            None => key,
        },
        _ => key,
    }
}

/// Re-encodes a PKCS#8 key with the certificate's public point. Returns `None` if it is not an elliptic curve key,
/// already has the point, or cannot be parsed.
fn with_point(key: &[u8], certificate: &[u8]) -> Option<Vec<u8>> {
    let info = Sequence::from_der(key).ok()?.1.content;
    let (rest, _version) = Any::from_der(&info).ok()?;
    let (rest, algorithm) = Any::from_der(rest).ok()?;
    let head = &info[..info.len() - rest.len()];
    let (_, kind) = Any::from_der(algorithm.data).ok()?;
    let (_, private_key) = Any::from_der(rest).ok()?;
    if kind.data != EC_PUBLIC_KEY_OID {
        return None;
    }
    let private_key = Sequence::from_der(private_key.data).ok()?.1.content;
    let mut parts = &private_key[..];
    while !parts.is_empty() {
        let (rest, part) = Any::from_der(parts).ok()?;
        if part.class() == Class::ContextSpecific && part.tag().0 == 1 {
            return None;
        }
        parts = rest;
    }
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let point = &certificate.public_key().subject_public_key.data;
    let point = der(PUBLIC_KEY_TAG, &[&der(BIT_STRING, &[&[0], point])]);
    Some(der(SEQUENCE, &[head, &der(OCTET_STRING, &[&der(SEQUENCE, &[&private_key, &point])])]))
}

fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let len = content.len().to_be_bytes();
    let len = &len[len.iter().take_while(|byte| **byte == 0).count()..];
    let mut all = vec![tag];
    if content.len() >= 0x80 {
        all.push(0x80 | len.len() as u8);
    }
    all.extend(len);
    all.extend(content);
    all
}
