//! Removes secrets from the contents of a debug bundle.
//!
//! Brokers do not return or log the secrets that they know as such. These rules cover the rest: secrets in ordinary
//! config values, and in the output of other programs that share a log file.

use std::borrow::Cow;

use regex::Regex;
use serde_json::Value;

const HIDDEN: &str = "[hidden]";
/// The minimum length of a password that is removed wherever it occurs. A shorter one would match ordinary words.
const MIN_PASSWORD_CHARS: usize = 8;
/// The endings of names whose values are secrets, in the spelling of settings, environment variables and JSON fields.
const SECRET_NAME: &str = "(?:pass(?:word|wd|phrase)s?|secret|credentials?|jaas[._-]?config|token|hmac|salt|\
                           user[._-]?info|(?:secret|private|stored|server|api|access|keystore|master|signing|\
                           encryption|account)[._-]?key)";

/// The rules that find secrets.
pub struct Redactor {
    secret_name: Regex,
    /// Patterns that match a secret. The text of their first group is kept.
    patterns: Vec<Regex>,
    password: Option<String>,
}

impl Redactor {
    /// Creates the rules. `password` is the password or token with which the command itself authenticates.
    pub fn new(password: Option<&str>) -> Self {
        let patterns = [
            // A private key in PEM format, whose line breaks may be escaped and whose end may be missing.
            r"()-----BEGIN [A-Z ]*PRIVATE KEY-----(?:[[:word:]+/=\s\\:,-]*?-----END [A-Z ]*PRIVATE KEY-----|[[:word:]+/=\s\\]*)",
            // The end of a private key whose start is missing.
            r"(?m)^()(?:[A-Za-z0-9+/=]+\r?\n)+-----END [A-Z ]*PRIVATE KEY-----",
            // A value can contain any delimiter, so these patterns remove the rest of the line.
            &format!(r#"(?i)({SECRET_NAME}\\?["']?[ \t]*[=:][ \t]*)[^\s].*"#),
            &format!(r"(?i)(--[a-z.-]*{SECRET_NAME}[ \t]+).+"),
            r"(?i)(LoginModule[ \t]+(?:required|requisite|sufficient|optional)[ \t]*).+",
            r#"(user_[[:word:].@+-]+[ \t]*=[ \t]*)\\?".*"#,
            r"(?i)(authorization\\?.?[=:].{0,3}(?:basic|bearer) )[^\s].*",
            // The user and password in a URL.
            r"(://)[^/\s:@]*:[^\s]*@",
            // A join token and a JSON Web Token.
            r"()chronik-join\.[[:word:].-]+",
            r"()eyJ[[:word:]-]+\.[[:word:]-]+\.[[:word:]-]*",
        ];
        let compile = |pattern: &str| Regex::new(pattern).expect("the pattern is a valid constant");
        Redactor {
            secret_name: compile(&format!("(?i){SECRET_NAME}$")),
            patterns: patterns.into_iter().map(compile).collect(),
            password: password.filter(|password| password.chars().count() >= MIN_PASSWORD_CHARS).map(str::to_owned),
        }
    }

    pub fn text(&self, text: &str) -> String {
        let mut text =
            self.password.as_ref().map_or_else(|| text.to_owned(), |password| text.replace(password, HIDDEN));
        for pattern in &self.patterns {
            if let Cow::Owned(redacted) = pattern.replace_all(&text, "${1}[hidden]") {
                text = redacted;
            }
        }
        text
    }

    /// Redacts every string, and the `value` of each object whose `key` is the name of a secret.
    pub fn json(&self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.text(text),
            Value::Array(values) => values.iter_mut().for_each(|value| self.json(value)),
            Value::Object(fields) => {
                let is_secret =
                    fields.get("key").and_then(Value::as_str).is_some_and(|key| self.secret_name.is_match(key));
                for (name, value) in fields {
                    match is_secret && name == "value" && !value.is_null() {
                        true => *value = HIDDEN.into(),
                        false => self.json(value),
                    }
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn ordinary_text_is_kept() {
        let redactor = Redactor::new(Some("admin"));
        for text in [
            "INFO client authenticated with SASL peer=10.0.0.1:4000 principal=User:admin mechanism=SCRAM-SHA-256",
            "delegation.token.max.lifetime.ms=604800000 ssl.keystore.location=/etc/keystore.pem",
            "kafka_log_log_size{topic=\"password-resets\",partition=\"0\"} 17",
            "kafka_log_log_size{topic=\"user_events\",partition=\"0\"} 17",
            "listeners=PLAINTEXT://host:9092,SSL://[::1]:9093",
        ] {
            assert_eq!(redactor.text(text), text);
        }
    }

    #[test]
    fn config_is_hidden_by_its_name_or_its_value() {
        let config = |key: &str, value: &str| json!({ "key": key, "value": value });
        let mut configs =
            json!([config("x.password", "a"), config("url", "https://u:p@h/"), config("retention.ms", "1")]);
        Redactor::new(None).json(&mut configs);
        let expected = [config("x.password", HIDDEN), config("url", "https://[hidden]h/"), config("retention.ms", "1")];
        assert_eq!(configs, json!(expected));
    }
}
