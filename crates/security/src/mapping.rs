//! Maps the subject of a client certificate to a user name according to `ssl.principal.mapping.rules` (KIP-371).

use std::iter::Peekable;
use std::str::Chars;

use regex::{Captures, Regex};

/// An ordered list of rules that map a certificate's distinguished name to a user name. The first matching rule
/// applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MappingRules(Vec<Rule>);

#[derive(Clone, Debug)]
enum Rule {
    /// Uses the subject unchanged.
    Default,
    /// A `RULE:pattern/replacement/` rule, which applies if the pattern matches the entire certificate subject. The
    /// replacement then works like Java's `replaceAll`: it replaces every match of the pattern, even one that covers
    /// only part of the subject.
    Replace { anchored: Regex, pattern: Regex, replacement: String, case: Case },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Case {
    Unchanged,
    Lower,
    Upper,
}

impl PartialEq for Rule {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Rule::Default, Rule::Default) => true,
            (
                Rule::Replace { pattern, replacement, case, .. },
                Rule::Replace { pattern: p, replacement: r, case: c, .. },
            ) => pattern.as_str() == p.as_str() && replacement == r && case == c,
            _ => false,
        }
    }
}

impl Eq for Rule {}

/// A syntax error in the mapping rules. Its text describes the expected syntax.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct MalformedRules(String);

impl MappingRules {
    /// Parses comma-separated rules. Each is `DEFAULT` or `RULE:pattern/replacement/`, optionally followed by `L`
    /// (lowercase) or `U` (uppercase). A literal slash is written `\/`. Empty input is equivalent to `DEFAULT`.
    ///
    /// # Errors
    ///
    /// Returns [`MalformedRules`] if a rule has invalid syntax or an unsupported regular expression.
    pub fn parse(text: &str) -> Result<Self, MalformedRules> {
        let mut chars = text.chars().peekable();
        let mut rules = Vec::new();
        loop {
            while chars.next_if(|ch| ch.is_whitespace() || *ch == ',').is_some() {}
            if chars.peek().is_none() {
                break;
            }
            rules.push(parse_rule(&mut chars)?);
        }
        if rules.is_empty() {
            rules.push(Rule::Default);
        }
        Ok(MappingRules(rules))
    }

    /// Returns the user name for a certificate subject, or `None` if no rule matches.
    pub fn map_subject(&self, subject: &str) -> Option<String> {
        self.0.iter().find_map(|rule| match rule {
            Rule::Default => Some(subject.to_owned()),
            Rule::Replace { anchored, .. } if !anchored.is_match(subject) => None,
            Rule::Replace { pattern, replacement, case, .. } => {
                let name = pattern.replace_all(subject, |captures: &Captures<'_>| expand(replacement, captures));
                Some(match case {
                    Case::Unchanged => name.into_owned(),
                    Case::Lower => name.to_lowercase(),
                    Case::Upper => name.to_uppercase(),
                })
            }
        })
    }
}

impl Default for MappingRules {
    fn default() -> Self {
        MappingRules(vec![Rule::Default])
    }
}

fn parse_rule(chars: &mut Peekable<Chars<'_>>) -> Result<Rule, MalformedRules> {
    let expected = || {
        MalformedRules(
            "a comma-separated list of DEFAULT or RULE:pattern/replacement/ entries, each RULE optionally followed \
             by L or U to convert the result to lowercase or uppercase"
                .into(),
        )
    };
    let mut word = String::new();
    while let Some(ch) = chars.next_if(|ch| ch.is_ascii_uppercase()) {
        word.push(ch);
    }
    let rule = match word.as_str() {
        "DEFAULT" => Rule::Default,
        "RULE" if chars.next() == Some(':') => {
            let pattern = read_until_slash(chars).ok_or_else(expected)?;
            let replacement = read_until_slash(chars).ok_or_else(expected)?;
            let case = match chars.next_if(|ch| matches!(ch, 'L' | 'U')) {
                Some('L') => Case::Lower,
                Some(_) => Case::Upper,
                None => Case::Unchanged,
            };
            let regex = |pattern: &str| {
                let expected = |_| {
                    MalformedRules(format!(
                        "a valid regular expression without look-around or backreferences, not {pattern:?}"
                    ))
                };
                Regex::new(pattern).map_err(expected)
            };
            let anchored = regex(&format!("^(?:{pattern})$"))?;
            let pattern = regex(&pattern)?;
            Rule::Replace { anchored, pattern, replacement, case }
        }
        _ => return Err(expected()),
    };
    while chars.next_if(|ch| ch.is_whitespace()).is_some() {}
    if chars.peek().is_none_or(|ch| *ch == ',') { Ok(rule) } else { Err(expected()) }
}

/// Reads up to the next unescaped slash. Backslashes are kept, because the pattern and the replacement interpret them
/// later.
fn read_until_slash(chars: &mut Peekable<Chars<'_>>) -> Option<String> {
    let mut part = String::new();
    loop {
        match chars.next()? {
            '/' => return Some(part),
            '\\' => part.extend(['\\', chars.next()?]),
            ch => part.push(ch),
        }
    }
}

/// Expands a replacement string as Java does: `$1` inserts the first capture group, and a backslash escapes the next
/// character. A reference to a group that does not exist is kept as literal text.
fn expand(replacement: &str, captures: &Captures<'_>) -> String {
    let mut name = String::new();
    let mut chars = replacement.chars().peekable();
    while let Some(ch) = chars.next() {
        match ch {
            '\\' => name.extend(chars.next()),
            '$' => {
                let mut group = None;
                while let Some(digit) = chars.peek().and_then(|ch| ch.to_digit(10)) {
                    let longer = group.unwrap_or(0) * 10 + digit as usize;
                    if longer >= captures.len() {
                        break;
                    }
                    group = Some(longer);
                    chars.next();
                }
                match group {
                    Some(group) => name.push_str(captures.get(group).map_or("", |capture| capture.as_str())),
                    None => name.push('$'),
                }
            }
            ch => name.push(ch),
        }
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(rules: &str, subject: &str) -> Option<String> {
        MappingRules::parse(rules).unwrap_or_else(|e| panic!("{rules}: {e}")).map_subject(subject)
    }

    /// Uses the example rules from Kafka's documentation.
    #[test]
    fn first_matching_rule_determines_the_user() {
        let rules = "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/,\
            RULE:^CN=(.*?),OU=(.*?),O=(.*?),L=(.*?),ST=(.*?),C=(.*?)$/$1@$2/L, \
            RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/L ,DEFAULT";
        for (subject, expected) in [
            ("CN=serviceuser,OU=ServiceUsers,O=Unknown,L=Unknown,ST=Unknown,C=Unknown", "serviceuser"),
            ("CN=adminUser,OU=Admin,O=Unknown,L=Unknown,ST=Unknown,C=Unknown", "adminuser@admin"),
            ("O=x,cn=Some.One,C=DE", "some.one"),
            ("OU=absent,O=x", "OU=absent,O=x"),
        ] {
            assert_eq!(user(rules, subject).as_deref(), Some(expected), "{subject}");
        }
    }

    #[test]
    fn rules_follow_java_regex_semantics() {
        let subject = "CN=Alice,O=a/b";
        for (rules, expected) in [
            ("", Some(subject)),
            ("DEFAULT", Some(subject)),
            ("RULE:CN=(.*?),.*/$1/U", Some("ALICE")),
            // A rule must match the entire subject.
            ("RULE:CN=Alice/x/", None),
            ("RULE:CN=(.*?),.*?/$1-/", Some("Alice-O=a/b")),
            ("RULE:CN=(\\w+),O=a\\/(b)/$2\\/$1/", Some("b/Alice")),
            ("RULE:CN=(.*?),.*/$10-$2-\\$1/", Some("Alice0-$2-$1")),
            ("RULE:CN=(.*?),.*//", Some("")),
        ] {
            assert_eq!(user(rules, subject).as_deref(), expected, "{rules}");
        }
    }

    #[test]
    fn malformed_rules_are_rejected() {
        for rules in
            ["default", "RULE:a/b", "RULE:a", "RULE:a/b/X", "RULE:a/b/L DEFAULT", "RULE:(/b/", "DEFAULTS", "RULE"]
        {
            assert!(MappingRules::parse(rules).is_err(), "{rules}");
        }
    }
}
