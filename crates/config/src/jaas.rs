//! Login modules as Kafka's `sasl.jaas.config` has them: `CLASS required username="admin" password="secret";`.

use std::collections::BTreeMap;

use chronik_security::sasl::Mechanism;

use crate::layer::{Entry, Place};

/// One login module with its options.
#[derive(Clone, PartialEq, Eq)]
pub struct LoginModule {
    /// The name of its Java class.
    pub class: String,
    pub options: BTreeMap<String, String>,
}

impl LoginModule {
    /// Reads exactly one module.
    ///
    /// # Errors
    /// Says what is expected, without a word of what was written: there are passwords in it.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let one = <[_; 1]>::try_from(LoginModule::parse_all(text)?);
        one.map(|[module]| module).map_err(|_| "one login module, and nothing after its semicolon")
    }

    /// Reads one or more.
    pub(crate) fn parse_all(text: &str) -> Result<Vec<Self>, &'static str> {
        let mut words = Words(text);
        let mut modules = vec![words.module()?];
        while words.next_sign().is_some() {
            modules.push(words.module()?);
        }
        Ok(modules)
    }

    pub(crate) fn is_of(&self, mechanism: Mechanism) -> bool {
        self.class.ends_with(match mechanism {
            Mechanism::Plain => ".PlainLoginModule",
            Mechanism::ScramSha256 | Mechanism::ScramSha512 => ".ScramLoginModule",
            Mechanism::OAuthBearer => ".OAuthBearerLoginModule",
        })
    }
}

/// The settings that a file of `java.security.auth.login.config` stands for: its sections `KafkaServer` and `<listener>.KafkaServer`.
///
/// # Errors
/// As [`LoginModule::parse`].
pub fn parse_jaas_file(text: &str) -> Result<Vec<Entry>, &'static str> {
    let (mut words, mut entries) = (Words(text), Vec::new());
    while words.next_sign().is_some() {
        let section = words.word()?.unwrap_or_default();
        words.expect('{', "sections as KafkaServer { ... };")?;
        let begin = text.len() - words.0.len();
        while words.next_sign() != Some('}') {
            words.module()?;
        }
        let modules = &text[begin..text.len() - words.0.len()];
        for sign in ['}', ';'] {
            words.expect(sign, "a semicolon after each section")?;
        }
        let key = match section.strip_suffix(".KafkaServer") {
            Some(listener) => format!("listener.name.{}.sasl.jaas.config", listener.to_ascii_lowercase()),
            None if section == "KafkaServer" => "sasl.jaas.config".to_owned(),
            None => continue,
        };
        if modules.contains("${") {
            return Err("values as they are: Java's properties, as `${name}`, are not known here");
        }
        entries.push(Entry::new(key, modules, Place::Unknown));
    }
    Ok(entries)
}

/// What is left to be read.
struct Words<'a>(&'a str);

impl Words<'_> {
    fn module(&mut self) -> Result<LoginModule, &'static str> {
        let class = self.word()?.filter(|class| !class.is_empty()).ok_or("the class of a login module first")?;
        let flag = self.word()?.unwrap_or_default().to_ascii_lowercase();
        if !["required", "requisite", "sufficient", "optional"].contains(&flag.as_str()) {
            return Err("`required` after the class of the login module");
        }
        let mut options = BTreeMap::new();
        while let Some(key) = self.word()? {
            self.expect('=', "options as key=\"value\"")?;
            let value = self.word()?.ok_or("a value after each `=`")?;
            if options.insert(key, value).is_some() {
                return Err("each option once");
            }
        }
        self.expect(';', "a semicolon at the end")?;
        Ok(LoginModule { class, options })
    }

    /// After blanks and comments.
    fn next_sign(&mut self) -> Option<char> {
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

    fn expect(&mut self, sign: char, expected: &'static str) -> Result<(), &'static str> {
        self.next_sign();
        self.0 = self.0.strip_prefix(sign).ok_or(expected)?;
        Ok(())
    }

    /// A word, or what stands between quotes; `None` before a sign.
    fn word(&mut self) -> Result<Option<String>, &'static str> {
        let Some(quote @ ('"' | '\'')) = self.next_sign() else {
            let end = self.0.find(|c: char| c.is_whitespace() || "=;{}\"".contains(c)).unwrap_or(self.0.len());
            let (word, rest) = self.0.split_at(end);
            self.0 = rest;
            return Ok((!word.is_empty()).then(|| word.to_owned()));
        };
        let (mut word, mut signs) = (String::new(), self.0[1..].chars());
        loop {
            match signs.next().ok_or("a quote at the end of each value")? {
                '\\' => word.extend(signs.next()),
                sign if sign == quote => break,
                sign => word.push(sign),
            }
        }
        self.0 = signs.as_str();
        Ok(Some(word))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modules_are_read_as_people_write_them() {
        let text = "org.apache.kafka.common.security.plain.PlainLoginModule required\n  username=\"admin\"\n \
                    password=\"a \\\"b\\\" =;\" user_admin=secret user_o'neill=\"\" ;\n";
        let module = LoginModule::parse(text).unwrap_or_else(|e| panic!("{e}"));
        assert_eq!(module.class, "org.apache.kafka.common.security.plain.PlainLoginModule");
        let options: Vec<_> = module.options.iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(options, ["password=a \"b\" =;", "user_admin=secret", "user_o'neill=", "username=admin"]);
    }

    #[test]
    fn what_is_no_single_module_is_refused() {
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
            let error = LoginModule::parse(text).err().unwrap_or_else(|| panic!("{text} is taken"));
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
