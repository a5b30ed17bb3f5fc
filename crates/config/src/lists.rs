//! The APPEND and SUBTRACT operations of IncrementalAlterConfigs on list settings (KIP-339).

use std::collections::BTreeSet;

use crate::key::{ConfigType, Key, Scope};
use crate::table;

/// Returns the list with the comma-separated elements of `added` appended, skipping those already present. `current` is
/// the configured value, or `None` to start from the default.
///
/// # Errors
///
/// Returns a message for the client if `key` is unknown or is not a list setting.
pub fn append_to_list(scope: Scope, key: &str, current: Option<&str>, added: &str) -> Result<String, String> {
    let mut elements = elements(find_list_key(scope, key, "APPEND to")?, current);
    let mut present: BTreeSet<_> = elements.iter().cloned().collect();
    elements.extend(split(added).into_iter().filter(|element| present.insert(element.clone())));
    Ok(elements.join(","))
}

/// Returns the list without the comma-separated elements of `removed`. `current` is the configured value, or `None` to
/// start from the default.
///
/// # Errors
///
/// Returns a message for the client if `key` is unknown or is not a list setting.
pub fn subtract_from_list(scope: Scope, key: &str, current: Option<&str>, removed: &str) -> Result<String, String> {
    let removed = BTreeSet::from_iter(split(removed));
    let mut elements = elements(find_list_key(scope, key, "SUBTRACT from")?, current);
    elements.retain(|element| !removed.contains(element));
    Ok(elements.join(","))
}

fn find_list_key(scope: Scope, key: &str, operation: &str) -> Result<&'static Key, String> {
    let row = table::find_key(scope, key);
    let row = row.filter(|row| row.is_public()).ok_or_else(|| format!("unknown config name: {key}"))?;
    if row.config_type != ConfigType::List {
        return Err(format!("Can't {operation} key {key} because its type is not LIST."));
    }
    Ok(row)
}

fn elements(row: &Key, current: Option<&str>) -> Vec<String> {
    split(current.or(row.default).unwrap_or_default())
}

fn split(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|element| !element.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn append_and_subtract_update_list_settings() {
        let key = "cleanup.policy";
        assert_eq!(
            append_to_list(Scope::Topic, key, None, "compact"),
            Ok("delete,compact".into()),
            "append should start from the default"
        );
        assert_eq!(append_to_list(Scope::Topic, key, Some("compact"), "compact, delete"), Ok("compact,delete".into()));
        assert_eq!(subtract_from_list(Scope::Topic, key, Some("compact,delete"), "delete"), Ok("compact".into()));
        assert_eq!(subtract_from_list(Scope::Topic, key, None, "compact"), Ok("delete".into()));
        assert!(append_to_list(Scope::Topic, "retention.ms", None, "1").is_err());
        assert!(subtract_from_list(Scope::Topic, "no.such.key", None, "1").is_err());
    }
}
