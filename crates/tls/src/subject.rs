//! Formats a certificate's subject as Java does (RFC 2253), for example `CN=alice,OU=x,O=y`. The result must match
//! exactly, because ACLs use it as the principal name.

use x509_parser::asn1_rs::{Any, Tag, ToDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;
use x509_parser::x509::AttributeTypeAndValue;

/// The attribute types that have a keyword in RFC 2253. All other types are written as dotted OIDs.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// Returns the subject of a DER certificate, or `None` if the certificate is malformed.
pub(crate) fn subject(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let parts = certificate.subject().iter().map(|part| {
        let attributes: Option<Vec<String>> = part.iter().map(attribute).collect();
        Some(attributes?.join("+"))
    });
    let mut parts = parts.collect::<Option<Vec<String>>>()?;
    // RFC 2253 lists the name components in reverse order, most specific first.
    parts.reverse();
    Some(parts.join(","))
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let id = attribute.attr_type().to_id_string();
    let value = attribute.attr_value();
    let name = KEYWORDS.iter().find(|(oid, _)| *oid == id).map(|(_, name)| *name);
    Some(match name.zip(text(value)) {
        Some((name, text)) => format!("{name}={}", escaped(&text)),
        None => {
            let hex: String = value.to_der_vec().ok()?.iter().map(|byte| format!("{byte:02x}")).collect();
            format!("{}=#{hex}", name.unwrap_or(&id))
        }
    })
}

fn text(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::PrintableString | Tag::Utf8String | Tag::Ia5String | Tag::T61String | Tag::GeneralString => {
            Some(String::from_utf8_lossy(value.data).into_owned())
        }
        Tag::BmpString => {
            let units: Vec<u16> =
                value.data.chunks_exact(2).map(|unit| u16::from_be_bytes([unit[0], unit[1]])).collect();
            Some(String::from_utf16_lossy(&units))
        }
        _ => None,
    }
}

fn escaped(text: &str) -> String {
    let mut escaped = String::new();
    let leading_spaces = text.len() - text.trim_start_matches(' ').len();
    let end = text.trim_end_matches(' ').len();
    for (index, ch) in text.char_indices() {
        match ch {
            '\0' => escaped.push_str("\\00"),
            ' ' if index < leading_spaces || index >= end => escaped.push_str("\\ "),
            ',' | '=' | '+' | '<' | '>' | '#' | ';' | '"' | '\\' => escaped.extend(['\\', ch]),
            ch => escaped.push(ch),
        }
    }
    escaped
}
