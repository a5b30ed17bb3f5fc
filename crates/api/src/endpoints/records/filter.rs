//! Filters on the key, value and headers of records. They run no user code, and take time linear in the record's size.

use chronik_protocol::records::Record;
use regex::bytes::{Regex, RegexBuilder};
use serde::Deserialize;
use serde_json::Value;
use utoipa::ToSchema;

use crate::error::{Error, Result};

const MAX_PATTERN_BYTES: usize = 1_000;
/// The limit on the size of a compiled pattern, which also limits the work for each byte of a record.
const MAX_COMPILED_BYTES: usize = 256 << 10;
/// The size of the largest value that is parsed for a JSON path, because a parsed value takes many times its size.
const MAX_JSON_BYTES: usize = 2 << 20;

/// How a filter compares: `contains` ignores case, `exact` needs the whole text, and `regex` uses Rust's syntax.
#[derive(Clone, Copy, Default, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum MatchMode {
    #[default]
    Contains,
    Exact,
    Regex,
}

/// Defines the query parameters of an endpoint that reads records: the given fields, and those that select records.
macro_rules! record_params {
    (struct $name:ident { $($fields:tt)* }) => {
        #[derive(serde::Deserialize, utoipa::IntoParams)]
        #[serde(deny_unknown_fields)]
        #[into_params(parameter_in = Query)]
        pub(crate) struct $name {
            /// Reads only this partition.
            partition: Option<i32>,
            /// Keeps the records whose key matches.
            key: Option<String>,
            /// Keeps the records whose value matches.
            value: Option<String>,
            /// Applies `value` to this field of a JSON value, such as `$.items[0].sku`. Without `value`, keeps the
            /// records that have the field.
            json_path: Option<String>,
            /// Keeps the records that have the header `NAME`. With `NAME=TEXT`, its value must also match.
            header: Option<String>,
            /// How `key`, `value` and `header` compare. The default is `contains`.
            #[serde(rename = "match")]
            #[param(inline)]
            mode: Option<crate::endpoints::records::filter::MatchMode>,
            /// Includes the records of open and aborted transactions.
            uncommitted: Option<bool>,
            $($fields)*
        }

        impl $name {
            fn filter(&self) -> crate::error::Result<crate::endpoints::records::filter::Filter> {
                let texts = [&self.key, &self.value, &self.json_path, &self.header].map(Option::as_deref);
                crate::endpoints::records::filter::Filter::new(self.mode.unwrap_or_default(), texts)
            }

            fn isolation(&self) -> chronik_client::Isolation {
                match self.uncommitted {
                    Some(true) => chronik_client::Isolation::ReadUncommitted,
                    _ => chronik_client::Isolation::ReadCommitted,
                }
            }
        }
    };
}
pub(super) use record_params;

/// The conditions that a record must all meet.
pub(super) struct Filter {
    key: Option<Regex>,
    value: Option<Regex>,
    /// The JSON pointer (RFC 6901) of the field to which `value` applies.
    pointer: Option<String>,
    header: Option<(String, Option<Regex>)>,
}

impl Filter {
    pub(super) fn new(mode: MatchMode, [key, value, json_path, header]: [Option<&str>; 4]) -> Result<Self> {
        let compile = |name, text: Option<&str>| text.map(|text| compile(name, text, mode)).transpose();
        let header =
            header.map(|header| header.split_once('=').map_or((header, None), |(name, text)| (name, Some(text))));
        Ok(Filter {
            key: compile("key", key)?,
            value: compile("value", value)?,
            pointer: json_path.map(to_pointer).transpose()?,
            header: header
                .map(|(name, text)| Ok::<_, Error>((name.to_owned(), compile("header", text)?)))
                .transpose()?,
        })
    }

    pub(super) fn matches(&self, record: &Record) -> bool {
        let is_match = |pattern: &Option<Regex>, bytes: Option<&[u8]>| {
            pattern.as_ref().is_none_or(|pattern| bytes.is_some_and(|bytes| pattern.is_match(bytes)))
        };
        let has_header = |(name, pattern): &(String, Option<Regex>)| {
            record
                .headers
                .iter()
                .any(|header| header.key == name.as_bytes() && is_match(pattern, header.value.as_deref()))
        };
        is_match(&self.key, record.key.as_deref())
            && self.header.as_ref().is_none_or(has_header)
            && match &self.pointer {
                None => is_match(&self.value, record.value.as_deref()),
                Some(pointer) => {
                    field(record, pointer).is_some_and(|text| is_match(&self.value, Some(text.as_bytes())))
                }
            }
    }
}

/// Returns a field of a JSON value: the contents of a string, and the JSON text of anything else.
fn field(record: &Record, pointer: &str) -> Option<String> {
    let bytes = record.value.as_deref().filter(|bytes| bytes.len() <= MAX_JSON_BYTES)?;
    Some(match serde_json::from_slice::<Value>(bytes).ok()?.pointer_mut(pointer)?.take() {
        Value::String(text) => text,
        other => other.to_string(),
    })
}

fn compile(name: &str, text: &str, mode: MatchMode) -> Result<Regex> {
    if text.len() > MAX_PATTERN_BYTES {
        return Err(Error::invalid(format!("the {name} filter is longer than {MAX_PATTERN_BYTES} bytes")));
    }
    let pattern = match mode {
        MatchMode::Contains => format!("(?i){}", regex::escape(text)),
        MatchMode::Exact => format!(r"\A{}\z", regex::escape(text)),
        MatchMode::Regex => text.to_owned(),
    };
    let compiled = RegexBuilder::new(&pattern).size_limit(MAX_COMPILED_BYTES).build();
    compiled.map_err(|error| Error::invalid(format!("the {name} filter is not a usable regular expression: {error}")))
}

/// Converts a path of names and indexes, such as `$.items[0].sku` or `items.0.sku`, to a JSON pointer.
fn to_pointer(path: &str) -> Result<String> {
    let dotted = path.strip_prefix('$').unwrap_or(path).replace('[', ".").replace(']', "");
    let segments = dotted.strip_prefix('.').unwrap_or(&dotted).split('.');
    let escape = |segment: &str| {
        let is_valid = !segment.is_empty() && !segment.contains(['*', '?', '\'', '"']);
        is_valid.then(|| format!("/{}", segment.replace('~', "~0").replace('/', "~1")))
    };
    let invalid = || Error::invalid("json_path must consist of field names and array indexes, such as $.items[0].sku");
    segments.map(escape).collect::<Option<_>>().ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use chronik_protocol::records::RecordHeader;
    use chronik_protocol::types::Offset;

    use super::*;

    #[test]
    fn all_conditions_must_match_in_the_selected_mode() {
        use MatchMode::{Contains, Exact, Regex};
        let record = Record {
            offset: Offset(0),
            timestamp: 0,
            attributes: 0,
            key: Some("Order-1.7".into()),
            value: Some(r#"{"items": [{"sku": "a/b", "count": 12}]}"#.into()),
            headers: vec![RecordHeader { key: "source".into(), value: Some("web".into()) }],
        };
        let matches = |mode, texts: [&str; 4]| {
            let texts = texts.map(|text| Some(text).filter(|text| !text.is_empty()));
            Filter::new(mode, texts).map(|filter| filter.matches(&record)).ok()
        };
        let cases = [
            (Contains, ["order-1.", "", "", "source"], Some(true)),
            (Contains, ["order-1.", "", "", "Source"], Some(false)),
            (Contains, ["order.1", "", "", ""], Some(false)),
            (Exact, ["Order-1", "", "", ""], Some(false)),
            (Exact, ["Order-1.7", "a/b", "$.items[0].sku", "source=web"], Some(true)),
            (Exact, ["", "12", "items.0.count", ""], Some(true)),
            (Exact, ["", "", "$.items[1]", ""], Some(false)),
            (Regex, [r"^Order-\d", "", "", "source=^w"], Some(true)),
            (Regex, ["(", "", "", ""], None),
            (Regex, ["(a{1000}){1000}", "", "", ""], None),
            (Contains, ["", "", "$..sku", ""], None),
        ];
        for (mode, texts, expected) in cases {
            assert_eq!(matches(mode, texts), expected, "{texts:?}");
        }
    }
}
