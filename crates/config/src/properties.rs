//! Parses Java `.properties` files, following `java.util.Properties.load`.

use crate::layer::{Entry, EntryLocation};

/// A syntax error in a properties file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PropertiesError {
    /// A `\u` escape is malformed or is an unpaired surrogate.
    #[error(
        "line {line}: invalid Unicode escape; \\u must be followed by four hexadecimal digits that encode a valid \
         character"
    )]
    BadUnicodeEscape {
        /// The number of the line on which the malformed property begins, starting at 1.
        line: usize,
    },
    /// A line has a separator (`=` or `:`) but no key before it.
    #[error("line {line}: missing key before '=' or ':'")]
    EmptyKey {
        /// The number of the line on which the malformed property begins, starting at 1.
        line: usize,
    },
}

/// Parses `key=value`, `key: value` and `key value` lines. Returns the entries in file order, each with its first line
/// number (starting at 1).
///
/// Comments start with `#` or `!`. A line that ends in an odd number of backslashes continues on the next line.
///
/// # Errors
///
/// Returns a [`PropertiesError`] for an invalid Unicode escape or, unlike Java, for an empty key.
pub fn parse_properties(text: &str) -> Result<Vec<Entry>, PropertiesError> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut lines = text.split("\r\n").flat_map(|part| part.split(['\n', '\r'])).enumerate();
    let mut entries = Vec::new();
    while let Some((at, first)) = lines.next() {
        let first = first.trim_start_matches(is_blank);
        if first.is_empty() || first.starts_with(['#', '!']) {
            continue;
        }
        let mut logical = first.to_owned();
        while continues(&logical) {
            logical.pop();
            let Some((_, next)) = lines.next() else { break };
            logical.push_str(next.trim_start_matches(is_blank));
        }
        // A line that consists only of continuation backslashes is empty once joined, so it defines no property.
        if !logical.is_empty() {
            entries.push(parse_entry(&logical, at + 1)?);
        }
    }
    Ok(entries)
}

fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\u{c}')
}

fn continues(line: &str) -> bool {
    line.bytes().rev().take_while(|b| *b == b'\\').count() % 2 == 1
}

fn parse_entry(line: &str, number: usize) -> Result<Entry, PropertiesError> {
    let (key, value) = split_key_value(line);
    let key = unescape(key, number)?;
    if key.is_empty() {
        return Err(PropertiesError::EmptyKey { line: number });
    }
    Ok(Entry { key, value: unescape(value, number)?, location: EntryLocation::Line(number) })
}

/// Splits a line into key and value at the first unescaped `=`, `:` or whitespace.
fn split_key_value(line: &str) -> (&str, &str) {
    let mut escaped = false;
    let end = line.find(|c: char| {
        let separator = !escaped && (matches!(c, '=' | ':') || is_blank(c));
        escaped = c == '\\' && !escaped;
        separator
    });
    let Some(end) = end else { return (line, "") };
    let rest = line[end..].trim_start_matches(is_blank);
    let value = rest.strip_prefix(['=', ':']).map_or(rest, |after| after.trim_start_matches(is_blank));
    (&line[..end], value)
}

fn unescape(text: &str, line: usize) -> Result<String, PropertiesError> {
    let bad = PropertiesError::BadUnicodeEscape { line };
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        out.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        let Some(c) = rest.chars().next() else { break };
        rest = &rest[c.len_utf8()..];
        match c {
            't' => out.push('\t'),
            'n' => out.push('\n'),
            'r' => out.push('\r'),
            'f' => out.push('\u{c}'),
            'u' => {
                let (c, after) = utf16_escape(rest).ok_or(bad)?;
                out.push(c);
                rest = after;
            }
            other => out.push(other),
        }
    }
    out.push_str(rest);
    Ok(out)
}

/// Decodes the hexadecimal digits after a `\u`, and the second escape of a surrogate pair. Returns the character and
/// the remaining text.
fn utf16_escape(text: &str) -> Option<(char, &str)> {
    let (high, rest) = hex4(text)?;
    if let Some(c) = char::from_u32(high.into()) {
        return Some((c, rest));
    }
    let (low, rest) = hex4(rest.strip_prefix("\\u")?)?;
    char::decode_utf16([high, low]).next()?.ok().map(|c| (c, rest))
}

fn hex4(text: &str) -> Option<(u16, &str)> {
    let digits = text.get(..4).filter(|digits| digits.bytes().all(|b| b.is_ascii_hexdigit()))?;
    Some((u16::from_str_radix(digits, 16).ok()?, &text[4..]))
}
