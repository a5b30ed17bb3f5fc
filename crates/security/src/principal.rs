//! The identity of a client, as used by ACLs, quotas and `super.users`.

use std::fmt;

/// The equivalent of Kafka's `KafkaPrincipal`. It is displayed as `Type:name`, for example `User:alice`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Principal {
    /// The principal type. Built-in authentication always produces `User`.
    pub kind: String,
    /// The principal's name, such as a SASL user name or a certificate subject.
    pub name: String,
}

impl Principal {
    /// The type of user principals.
    pub const USER: &str = "User";

    /// Creates the principal `User:<name>`.
    pub fn user(name: impl Into<String>) -> Self {
        Principal { kind: Self::USER.to_owned(), name: name.into() }
    }

    /// Returns `User:ANONYMOUS`, the principal of unauthenticated clients.
    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }

    /// Parses `Type:name`, such as `User:alice`. The name may contain colons. Returns `None` if there is no colon or
    /// either part is empty.
    pub fn parse(text: &str) -> Option<Self> {
        let (kind, name) = text.split_once(':')?;
        (!kind.is_empty() && !name.is_empty()).then(|| Principal { kind: kind.to_owned(), name: name.to_owned() })
    }

    /// Parses what a person has typed: `TYPE:NAME`, or a bare name, which means `User:NAME`.
    pub fn parse_or_user(text: &str) -> Option<Self> {
        if text.is_empty() || text.contains(':') { Principal::parse(text) } else { Some(Principal::user(text)) }
    }

    /// Returns whether `text` is this principal in `Type:name` form.
    pub fn matches_str(&self, text: &str) -> bool {
        text.split_once(':') == Some((&self.kind, &self.name))
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind, self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principal_round_trips_through_its_string_form() {
        for text in ["User:alice", "User:CN=a,O=b:c", "Group:x"] {
            let principal = Principal::parse(text).expect(text);
            assert_eq!(principal.to_string(), text);
            assert!(principal.matches_str(text) && !principal.matches_str("User:other"));
        }
        for text in ["alice", "User:", ":alice", ""] {
            assert_eq!(Principal::parse(text), None, "{text}");
        }
    }
}
