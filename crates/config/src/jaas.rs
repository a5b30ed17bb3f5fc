//! Parses JAAS configuration, as used in `sasl.jaas.config` and in JAAS files: `CLASS required username="admin"
//! password="secret";`.

use std::collections::BTreeMap;

use chronik_security::sasl::Mechanism;

use crate::layer::{Entry, EntryLocation};

/// A JAAS login module entry.
#[derive(Clone, PartialEq, Eq)]
pub struct LoginModule {
    /// Name of the module's Java class.
    pub class: String,
    /// The module's `key=value` options, which can include passwords.
    pub options: BTreeMap<String, String>,
}

impl LoginModule {
    /// Parses text that contains exactly one login module.
    ///
    /// # Errors
    ///
    /// Returns a description of the expected syntax. The description never quotes the input, which can contain
    /// passwords.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let one = <[_; 1]>::try_from(LoginModule::parse_all(text)?);
        one.map(|[module]| module).map_err(|_| "exactly one login module, with no text after its semicolon")
    }

    /// Parses one or more login modules.
    pub(crate) fn parse_all(text: &str) -> Result<Vec<Self>, &'static str> {
        let mut lexer = JaasLexer(text);
        let mut modules = vec![lexer.parse_module()?];
        while lexer.peek().is_some() {
            modules.push(lexer.parse_module()?);
        }
        Ok(modules)
    }

    pub(crate) fn handles_mechanism(&self, mechanism: Mechanism) -> bool {
        self.class.ends_with(match mechanism {
            Mechanism::Plain => ".PlainLoginModule",
            Mechanism::ScramSha256 | Mechanism::ScramSha512 => ".ScramLoginModule",
            Mechanism::OAuthBearer => ".OAuthBearerLoginModule",
        })
    }
}

/// Converts a JAAS file (`java.security.auth.login.config`) to `sasl.jaas.config` settings. Uses the sections
/// `KafkaServer` and `<listener>.KafkaServer`, and skips all other sections.
///
/// # Errors
///
/// Returns a description of the expected syntax if the file is malformed or a broker section contains a `${name}`
/// reference.
pub fn parse_jaas_file(text: &str) -> Result<Vec<Entry>, &'static str> {
    let mut lexer = JaasLexer(text);
    let mut entries = Vec::new();
    while lexer.peek().is_some() {
        let section = lexer.next_token()?.unwrap_or_default();
        lexer.expect('{', "a section in the form KafkaServer { ... };")?;
        let start = text.len() - lexer.0.len();
        while lexer.peek() != Some('}') {
            lexer.parse_module()?;
        }
        let modules = &text[start..text.len() - lexer.0.len()];
        for ch in ['}', ';'] {
            lexer.expect(ch, "a semicolon after each section of the JAAS file")?;
        }
        let key = match section.strip_suffix(".KafkaServer") {
            Some(listener) => format!("listener.name.{}.sasl.jaas.config", listener.to_ascii_lowercase()),
            None if section == "KafkaServer" => "sasl.jaas.config".to_owned(),
            None => continue,
        };
        if modules.contains("${") {
            return Err(
                "the JAAS configuration to contain only literal values; Java system property references such as \
                 `${name}` are not supported",
            );
        }
        entries.push(Entry::new(key, modules, EntryLocation::Unknown));
    }
    Ok(entries)
}

/// A JAAS tokenizer that wraps the remaining input.
struct JaasLexer<'a>(&'a str);

impl JaasLexer<'_> {
    fn parse_module(&mut self) -> Result<LoginModule, &'static str> {
        let class = self
            .next_token()?
            .filter(|class| !class.is_empty())
            .ok_or("a login module class name at the start of the JAAS entry")?;
        let flag = self.next_token()?.unwrap_or_default().to_ascii_lowercase();
        if !["required", "requisite", "sufficient", "optional"].contains(&flag.as_str()) {
            return Err("`required` after the login module class name");
        }
        let mut options = BTreeMap::new();
        while let Some(key) = self.next_token()? {
            self.expect('=', "each option of the JAAS login module to have the form key=\"value\"")?;
            let value = self.next_token()?.ok_or("a value after each `=` in the login module's options")?;
            if options.insert(key, value).is_some() {
                return Err("each option to appear only once in a JAAS login module");
            }
        }
        self.expect(';', "the JAAS login module's options to end with a semicolon")?;
        Ok(LoginModule { class, options })
    }

    /// Skips whitespace and comments, and returns the next character without consuming it.
    fn peek(&mut self) -> Option<char> {
        loop {
            self.0 = self.0.trim_start();
            let end = match self.0.get(..2) {
                Some("//") => "\n",
                Some("/*") => "*/",
                _ => return self.0.chars().next(),
            };
            self.0 = self.0[2..].split_once(end).map_or("", |(_, rest)| rest);
        }
    }

    fn expect(&mut self, ch: char, expected: &'static str) -> Result<(), &'static str> {
        self.peek();
        self.0 = self.0.strip_prefix(ch).ok_or(expected)?;
        Ok(())
    }

    /// Consumes a bare word or a quoted string. Returns `None` at punctuation or at the end of the input.
    fn next_token(&mut self) -> Result<Option<String>, &'static str> {
        let Some(quote @ ('"' | '\'')) = self.peek() else {
            let end = self.0.find(|c: char| c.is_whitespace() || "=;{}\"".contains(c)).unwrap_or(self.0.len());
            let (word, rest) = self.0.split_at(end);
            self.0 = rest;
            return Ok((!word.is_empty()).then(|| word.to_owned()));
        };
        let mut word = String::new();
        let mut chars = self.0[1..].chars();
        loop {
            match chars.next().ok_or("a closing quote after each quoted value in the JAAS configuration")? {
                '\\' => word.extend(chars.next()),
                ch if ch == quote => break,
                ch => word.push(ch),
            }
        }
        self.0 = chars.as_str();
        Ok(Some(word))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_quotes_escapes_and_line_breaks() {
        let text = "org.apache.kafka.common.security.plain.PlainLoginModule required\n  username=\"admin\"\n \
                    password=\"a \\\"b\\\" =;\" user_admin=secret user_o'neill=\"\" ;\n";
        let module = LoginModule::parse(text).unwrap_or_else(|e| panic!("{e}"));
        assert_eq!(module.class, "org.apache.kafka.common.security.plain.PlainLoginModule");
        let options: Vec<_> = module.options.iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(options, ["password=a \"b\" =;", "user_admin=secret", "user_o'neill=", "username=admin"]);
    }

    #[test]
    fn malformed_or_multiple_modules_are_rejected() {
        for (text, expected) in [
            ("", "class"),
            ("a.B", "required"),
            ("a.B user=\"x\";", "required"),
            ("a.B required", "semicolon"),
            ("a.B required x;", "key="),
            ("a.B required x=;", "value"),
            ("a.B required x=\"y;", "quote"),
            ("a.B required x=y x=z;", "once"),
            ("a.B required; c.D required;", "one login module"),
        ] {
            let error = LoginModule::parse(text).err().unwrap_or_else(|| panic!("{text} should be rejected"));
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
