//! Resolves the authorizer settings: `authorizer.class.name`, `super.users` and `allow.everyone.if.no.acl.found`.

use chronik_security::{AuthorizerRules, Principal};

use crate::error::ConfigError;
use crate::settings::Settings;

const CLASS_KEY: &str = "authorizer.class.name";
/// Class name of Kafka's built-in authorizer, the only authorizer that Chronik implements.
const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// Returns the authorizer's rules, or `None` if no authorizer is configured.
pub(crate) fn resolve(settings: &Settings) -> Result<Option<AuthorizerRules>, ConfigError> {
    match settings.text(CLASS_KEY).unwrap_or_default().as_str() {
        "" => return Ok(None),
        STANDARD_AUTHORIZER => {}
        _ => {
            return Err(settings.invalid_value(
                CLASS_KEY,
                &format!("{STANDARD_AUTHORIZER}, or an empty value to disable authorization"),
            ));
        }
    }
    let users = settings.text("super.users").unwrap_or_default();
    let users = users.split(';').map(str::trim).filter(|user| !user.is_empty());
    let super_users = users.map(Principal::parse).collect::<Option<_>>().ok_or_else(|| {
        settings.invalid_value("super.users", "principals such as User:admin, separated by semicolons")
    })?;
    let allow_everyone_if_no_acl_found = settings.bool("allow.everyone.if.no.acl.found");
    Ok(Some(AuthorizerRules { super_users, allow_everyone_if_no_acl_found }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::from_env;

    fn rules(variables: &[(&str, &str)]) -> Result<Option<AuthorizerRules>, String> {
        let variables = variables.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        let (settings, _) =
            Settings::parse(&[from_env(variables).layer]).expect("the variables should be valid settings");
        resolve(&settings).map_err(|error| error.to_string())
    }

    #[test]
    fn standard_authorizer_reads_rules_from_settings() {
        let class = ("KAFKA_AUTHORIZER_CLASS_NAME", STANDARD_AUTHORIZER);
        let users = ("KAFKA_SUPER_USERS", " User:admin;; User:CN=a,O=b ");
        assert_eq!(rules(&[users]), Ok(None));
        assert_eq!(rules(&[class]), Ok(Some(AuthorizerRules::default())));
        let expected = AuthorizerRules {
            super_users: [Principal::user("admin"), Principal::user("CN=a,O=b")].into(),
            allow_everyone_if_no_acl_found: true,
        };
        assert_eq!(rules(&[class, users, ("KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND", "true")]), Ok(Some(expected)));
    }

    #[test]
    fn unknown_authorizer_and_invalid_principal_are_rejected() {
        let class_error = rules(&[("KAFKA_AUTHORIZER_CLASS_NAME", "com.example.Authorizer")])
            .expect_err("a custom authorizer class should be rejected");
        assert!(
            class_error.contains("com.example.Authorizer") && class_error.contains(STANDARD_AUTHORIZER),
            "{class_error}"
        );
        let class = ("KAFKA_AUTHORIZER_CLASS_NAME", STANDARD_AUTHORIZER);
        let principal_error = rules(&[class, ("KAFKA_SUPER_USERS", "User:a;admin")])
            .expect_err("a principal without a type should be rejected");
        assert!(principal_error.contains("super.users") && principal_error.contains("User:admin"), "{principal_error}");
    }
}
