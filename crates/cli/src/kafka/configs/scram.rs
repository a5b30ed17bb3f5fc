//! SCRAM credential support for `kafka-configs`, which treats credentials as configs of a user entity.

use chronik_client::{Client, CredentialChange, Mechanism, UserInfo};
use chronik_config::Password;
use chronik_security::scram::DEFAULT_ITERATIONS;

use super::entity::QuotaSelector;
use super::parse_configs;
use crate::error::CliError;
use crate::report::print_line;

pub fn is_scram_key(key: &str) -> bool {
    key.starts_with("SCRAM-")
}

/// Returns the user name if the selector consists of exactly one named user.
fn single_user(selector: &QuotaSelector) -> Option<&str> {
    let is_single = selector.entity.len() == 1 && selector.wildcard_types.is_empty();
    selector.entity.get("user").filter(|_| is_single)?.as_deref()
}

pub async fn describe(client: &mut Client, selector: &QuotaSelector) -> Result<(), CliError> {
    let is_all = selector.entity.is_empty() && selector.wildcard_types == ["user"];
    let name = single_user(selector);
    if name.is_none() && !is_all {
        return Ok(());
    }
    let users = client.describe_users(None).await?;
    let selected = users.iter().filter(|user| name.is_none_or(|name| user.name == name));
    selected.map(format_credentials).try_for_each(|text| print_line(&text))
}

fn format_credentials(user: &UserInfo) -> String {
    let mechanism = |(mechanism, iterations): &(Mechanism, u32)| format!("{mechanism}=iterations={iterations}");
    let mechanisms: Vec<_> = user.mechanisms.iter().map(mechanism).collect();
    format!("SCRAM credential configs for user-principal '{}' are {}", user.name, mechanisms.join(", "))
}

pub async fn alter(
    client: &mut Client,
    selector: &QuotaSelector,
    added: Vec<(String, String)>,
    deleted: Vec<String>,
) -> Result<(), CliError> {
    let name = single_user(selector).ok_or_else(|| {
        CliError::Failed("SCRAM credentials can be altered for only one named user: pass --user NAME".into())
    })?;
    let mut changes = Vec::new();
    for (key, value) in added {
        let mechanism = parse_mechanism(&key)?;
        let mut password = None;
        let mut iterations = DEFAULT_ITERATIONS;
        for (key, value) in parse_configs(&value)? {
            match key.as_str() {
                "password" => password = Some(Password::new(value)),
                "iterations" => {
                    let number = value.parse();
                    iterations = number.map_err(|_| {
                        CliError::Failed(format!("Invalid iteration count {value:?}: expected a positive integer"))
                    })?;
                }
                other => {
                    return Err(CliError::Failed(format!(
                        "Unknown {mechanism} option {other}: expected password or iterations"
                    )));
                }
            }
        }
        let password =
            password.ok_or_else(|| CliError::Failed(format!("The {mechanism} credential requires password=...")))?;
        changes.push(CredentialChange::Set { mechanism, password, iterations });
    }
    for key in deleted {
        changes.push(CredentialChange::Remove(parse_mechanism(&key)?));
    }
    Ok(client.alter_user(name, &changes).await?)
}

fn parse_mechanism(key: &str) -> Result<Mechanism, CliError> {
    Mechanism::parse(key).ok_or_else(|| {
        CliError::Failed(format!("Unknown SCRAM mechanism {key}: expected SCRAM-SHA-256 or SCRAM-SHA-512"))
    })
}
