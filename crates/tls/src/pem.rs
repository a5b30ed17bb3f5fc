//! A PEM parser that does not require line breaks, because continuation lines in a properties file join PEM text into
//! one line.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// One PEM block, with its label (such as `CERTIFICATE`) and its decoded contents.
pub(crate) struct Section<'a> {
    pub(crate) label: &'a str,
    pub(crate) der: Vec<u8>,
}

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";

pub(crate) fn is_pem(bytes: &[u8]) -> bool {
    bytes.windows(BEGIN.len()).any(|part| part == BEGIN.as_bytes())
}

/// Returns all PEM blocks in `text`, or `None` if any block is malformed.
pub(crate) fn sections(mut text: &str) -> Option<Vec<Section<'_>>> {
    let mut sections = Vec::new();
    while let Some((_, rest)) = text.split_once(BEGIN) {
        let (label, rest) = rest.split_once(DASHES)?;
        let (body, rest) = rest.split_once(&format!("-----END {label}{DASHES}"))?;
        let digits: String = body.split_whitespace().collect();
        sections.push(Section { label, der: STANDARD.decode(digits).ok()? });
        text = rest;
    }
    Some(sections)
}
