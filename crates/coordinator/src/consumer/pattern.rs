//! Regex subscriptions. Patterns use RE2 syntax and must match the entire topic name.

use chronik_protocol::error::ErrorCode;
use regex::bytes::{Regex, RegexBuilder};

use super::ConsumerGroupError;

/// Maximum size of a compiled pattern, in bytes. Larger patterns are rejected.
const MAX_COMPILED_BYTES: usize = 1024 * 1024;

#[derive(Clone, Debug)]
pub(super) struct Pattern {
    pub text: String,
    anchored: Regex,
}

impl Pattern {
    pub fn new(text: &str) -> Result<Self, ConsumerGroupError> {
        // Topic names are ASCII, as are RE2's `\w`, `\d` and `\s`, so Unicode mode is enabled only if the pattern needs
        // it.
        let unicode = !text.is_ascii() || text.contains(r"\p") || text.contains(r"\P");
        let compile =
            |pattern: &str| RegexBuilder::new(pattern).unicode(unicode).size_limit(MAX_COMPILED_BYTES).build();
        let invalid = |e: regex::Error| {
            ConsumerGroupError::new(
                ErrorCode::InvalidRegularExpression,
                format!("invalid subscription regex {text:?}: {e}"),
            )
        };
        let pattern = expand_quoted_literals(text);
        // The pattern is first compiled on its own, because an invalid pattern such as `a)|(b` becomes valid inside a
        // group.
        compile(&pattern).map_err(invalid)?;
        let anchored = compile(&format!(r"\A(?:{pattern})\z")).map_err(invalid)?;
        Ok(Pattern { text: text.to_owned(), anchored })
    }

    pub fn matches(&self, name: &str) -> bool {
        self.anchored.is_match(name.as_bytes())
    }
}

/// Replaces RE2's `\Q...\E` literal sections, which the `regex` crate does not support, with escaped text.
fn expand_quoted_literals(pattern: &str) -> String {
    let mut out = String::with_capacity(pattern.len());
    let mut rest = pattern;
    while let Some(at) = rest.find('\\') {
        let (before, from) = rest.split_at(at);
        out.push_str(before);
        if let Some(quoted) = from.strip_prefix(r"\Q") {
            let (literal, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            out.push_str(&regex::escape(literal));
            rest = after;
        } else {
            let escape = from.char_indices().nth(2).map_or(from.len(), |(end, _)| end);
            out.push_str(&from[..escape]);
            rest = &from[escape..];
        }
    }
    out + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_must_match_entire_name() {
        let matches = |pattern: &str, name: &str| Pattern::new(pattern).expect("pattern should compile").matches(name);
        assert!(matches("a.*", "abc"));
        assert!(!matches("a", "abc"));
        assert!(!matches("b", "abc"));
        assert!(matches("a|abc", "abc"), "the alternative that matches the entire name should be used");
        assert!(matches("(?i)ABC", "abc"));
        assert!(matches(r"\Qa.c\E.*", "a.cd"));
        assert!(!matches(r"\Qa.c\E", "abc"));
        assert!(matches(r"\\?\Qa\E", "a"));
        assert!(matches(r"[\w.-]+\d", "t-1"));
        assert!(matches(r"\p{Lu}[[:alpha:]]+\pN", "Topic1"));
        assert!(matches("[éa].*|ü", "abc"));
        assert!(matches(r"\w{1,249}", "abc"), "a pattern for any valid topic name length should fit the size limit");
    }

    #[test]
    fn invalid_patterns_are_rejected() {
        for bad in ["(", "a)|(b", "[", "*", r"\", "(?=a)", r"(a)\1", "(a{1000}){1000}"] {
            let rejection = Pattern::new(bad).expect_err(bad);
            assert_eq!(
                rejection.error,
                ErrorCode::InvalidRegularExpression,
                "pattern {bad:?} should be rejected as invalid"
            );
        }
    }
}
