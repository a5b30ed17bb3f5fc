//! Filters on the key, value and headers of records. They run no user code, and take time linear in the record's size.

use chronik_protocol::records::Record;
use regex_automata::Input;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson;
use regex_automata::util::syntax;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use utoipa::ToSchema;

use crate::error::{Error, Result};

const MAX_PATTERN_BYTES: usize = 1_000;
/// The limit on the nesting of a pattern. The compiler is recursive, and its default limit can overflow the stack.
const MAX_PATTERN_DEPTH: u32 = 50;
/// The limit on the size of a compiled pattern, which also limits the work to build one state of its automaton.
const MAX_COMPILED_BYTES: usize = 256 << 10;
/// The limit on the states that a regular expression builds while it searches.
const MAX_STATE_BYTES: usize = 512 << 10;
/// The same limit for plain text, whose number of states is linear in its length. It suffices for the longest text.
const MAX_LITERAL_STATE_BYTES: usize = 4 << 20;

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
    key: Option<Pattern>,
    value: Option<Pattern>,
    /// The names and indexes that lead to the field to which `value` applies.
    path: Option<Vec<String>>,
    header: Option<(String, Option<Pattern>)>,
}

/// A lazy DFA that fails when it needs too many states. The `regex` crate would instead switch to an engine whose time
/// for one record is the pattern's size times the record's size, which can block a thread for minutes.
struct Pattern {
    name: &'static str,
    automaton: DFA,
    states: Cache,
}

impl Filter {
    pub(super) fn new(mode: MatchMode, [key, value, json_path, header]: [Option<&str>; 4]) -> Result<Self> {
        let compile = |name, text: Option<&str>| text.map(|text| Pattern::new(name, text, mode)).transpose();
        let header =
            header.map(|header| header.split_once('=').map_or((header, None), |(name, text)| (name, Some(text))));
        Ok(Filter {
            key: compile("key", key)?,
            value: compile("value", value)?,
            path: json_path.map(parse_path).transpose()?,
            header: header
                .map(|(name, text)| Ok::<_, Error>((name.to_owned(), compile("header", text)?)))
                .transpose()?,
        })
    }

    /// Fails if a regular expression turns out to be too complex.
    pub(super) fn matches(&mut self, record: &Record) -> Result<bool> {
        if !is_match(&mut self.key, record.key.as_deref())? || !self.matches_header(record)? {
            return Ok(false);
        }
        let Some(path) = &self.path else { return is_match(&mut self.value, record.value.as_deref()) };
        let text = record.value.as_deref().and_then(|json| field(json, path));
        text.map_or(Ok(false), |text| is_match(&mut self.value, Some(text.as_bytes())))
    }

    fn matches_header(&mut self, record: &Record) -> Result<bool> {
        let Some((name, pattern)) = &mut self.header else { return Ok(true) };
        for header in record.headers.iter().filter(|header| header.key == name.as_bytes()) {
            if is_match(pattern, header.value.as_deref())? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Pattern {
    fn new(name: &'static str, text: &str, mode: MatchMode) -> Result<Self> {
        if text.len() > MAX_PATTERN_BYTES {
            return Err(Error::invalid(format!("the {name} filter is longer than {MAX_PATTERN_BYTES} bytes")));
        }
        let (pattern, state_bytes) = match mode {
            MatchMode::Contains => (format!("(?i){}", regex_syntax::escape(text)), MAX_LITERAL_STATE_BYTES),
            MatchMode::Exact => (format!(r"\A{}\z", regex_syntax::escape(text)), MAX_LITERAL_STATE_BYTES),
            MatchMode::Regex => (text.to_owned(), MAX_STATE_BYTES),
        };
        let build = || -> std::result::Result<DFA, Box<dyn std::error::Error>> {
            let dialect = syntax::Config::new().utf8(false).nest_limit(MAX_PATTERN_DEPTH);
            let mut parsed = syntax::parse_with(&pattern, &dialect)?;
            // A DFA supports only ASCII word boundaries.
            if parsed.properties().look_set().contains_word_unicode() {
                if !pattern.is_ascii() {
                    return Err(r"a word boundary such as \b works only in an expression that is all ASCII".into());
                }
                parsed = syntax::parse_with(&pattern, &dialect.unicode(false))?;
            }
            let config = thompson::Config::new().utf8(false).nfa_size_limit(Some(MAX_COMPILED_BYTES));
            let compiled = thompson::Compiler::new().configure(config).build_from_hir(&parsed)?;
            let config = DFA::config().cache_capacity(state_bytes).minimum_cache_clear_count(Some(0));
            Ok(DFA::builder().configure(config).build_from_nfa(compiled)?)
        };
        let unusable = |error| Error::invalid(format!("the {name} filter is not a usable regular expression: {error}"));
        let automaton = build().map_err(unusable)?;
        Ok(Pattern { name, states: automaton.create_cache(), automaton })
    }
}

/// Returns true if there is no pattern, and otherwise whether the bytes exist and match it.
fn is_match(pattern: &mut Option<Pattern>, bytes: Option<&[u8]>) -> Result<bool> {
    let Some(Pattern { name, automaton, states }) = pattern else { return Ok(true) };
    let Some(bytes) = bytes else { return Ok(false) };
    match automaton.try_search_fwd(states, &Input::new(bytes).earliest(true)) {
        Ok(found) => Ok(found.is_some()),
        Err(_) => Err(Error::invalid(format!("the {name} filter is too complex; use fewer or shorter repetitions"))),
    }
}

/// Returns a field of a JSON value: the contents of a string, and the stored text of anything else. It builds no tree,
/// which would take many times the size of the value.
fn field(json: &[u8], path: &[String]) -> Option<String> {
    let json = std::str::from_utf8(json).ok()?;
    serde_json::from_str::<IgnoredAny>(json).ok()?;
    let start = path.iter().try_fold(json.trim_start(), |json, segment| skip_to_child(json, segment))?;
    if start.starts_with('"') {
        return Some(split_value::<String>(start)?.0);
    }
    let (IgnoredAny, rest) = split_value(start)?;
    Some(start.strip_suffix(rest)?.trim_end().to_owned())
}

/// Advances from the start of an object or array to the start of its first value with the given name or index.
fn skip_to_child<'a>(json: &'a str, segment: &str) -> Option<&'a str> {
    let skip_value = |json: &'a str| split_value::<IgnoredAny>(json)?.1.strip_prefix(',');
    if let Some(items) = json.strip_prefix('[') {
        return (0..segment.parse::<usize>().ok()?).try_fold(items, |items, _| skip_value(items)).map(str::trim_start);
    }
    let mut members = json.strip_prefix('{')?;
    loop {
        let (name, rest) = split_value::<String>(members)?;
        let value = rest.strip_prefix(':')?.trim_start();
        if name == segment {
            return Some(value);
        }
        members = skip_value(value)?;
    }
}

/// Parses the first JSON value, and returns it with the text that starts at the next token.
fn split_value<T: DeserializeOwned>(json: &str) -> Option<(T, &str)> {
    let mut values = serde_json::Deserializer::from_str(json).into_iter();
    let value = values.next()?.ok()?;
    Some((value, json.get(values.byte_offset()..)?.trim_start()))
}

/// Splits a path such as `$.items[0].sku` or `items.0.sku` into its names and indexes.
fn parse_path(path: &str) -> Result<Vec<String>> {
    let dotted = path.strip_prefix('$').unwrap_or(path).replace('[', ".").replace(']', "");
    let segments = dotted.strip_prefix('.').unwrap_or(&dotted).split('.');
    let validate = |segment: &str| {
        let is_valid = !segment.is_empty() && !segment.contains(['*', '?', '\'', '"']);
        is_valid.then(|| segment.to_owned())
    };
    let invalid = || Error::invalid("json_path must consist of field names and array indexes, such as $.items[0].sku");
    segments.map(validate).collect::<Option<_>>().ok_or_else(invalid)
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
            Filter::new(mode, texts).and_then(|mut filter| filter.matches(&record)).ok()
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
            (Regex, [r"\b1\.7\b", r"\p{Lu}", "", ""], Some(false)),
            (Regex, [r"\b1\.7\b", r"\w+", "", ""], Some(true)),
            (Regex, [r"\bcafé\b", "", "", ""], None),
            (Regex, ["(", "", "", ""], None),
            (Regex, ["(a{1000}){1000}", "", "", ""], None),
            (Contains, ["", "", "$..sku", ""], None),
        ];
        for (mode, texts, expected) in cases {
            assert_eq!(matches(mode, texts), expected, "{texts:?}");
        }
    }

    #[test]
    fn field_is_found_only_at_its_path_in_valid_json() {
        let find = |json: &str, path| field(json.as_bytes(), &parse_path(path).expect("the path is valid"));
        let json = r#" { "a" : [ 1.50 , [], {"b":null} ] , "\u0063":"\"],", "0":{},"d":true} "#;
        for (path, text) in [("a[0]", "1.50"), ("a[1]", "[]"), ("a[2].b", "null"), ("c", "\"],"), ("0", "{}")] {
            assert_eq!(find(json, path).as_deref(), Some(text), "{path}");
        }
        for path in ["b", "a.b", "a[3]", "a[1][0]", "a[1][1]", "a[2].c", "c[0]", "0.d", "d.e"] {
            assert_eq!(find(json, path), None, "{path}");
        }
        assert_eq!(find(r#"{"a": 1, "#, "a"), None);
        let deep = format!("[{}{},7]", "[".repeat(100_000), "]".repeat(100_000));
        assert_eq!(find(&deep, "[1]").as_deref(), Some("7"));
    }

    #[test]
    fn deeply_nested_pattern_is_rejected_before_it_overflows_the_stack() {
        let compiles = |depth| Pattern::new("key", &format!("a{}", "*".repeat(depth)), MatchMode::Regex).is_ok();
        assert!(compiles(MAX_PATTERN_DEPTH as usize));
        assert!(!compiles(249));
    }

    #[test]
    fn longest_literal_with_many_different_bytes_is_found() {
        let text: String = (b'!'..=b'~').cycle().take(MAX_PATTERN_BYTES).map(char::from).collect();
        for mode in [MatchMode::Exact, MatchMode::Contains] {
            let mut pattern = Some(Pattern::new("value", &text, mode).expect("a literal should compile"));
            assert_eq!(is_match(&mut pattern, Some(text.as_bytes())).ok(), Some(true));
        }
    }
}
