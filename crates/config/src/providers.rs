//! Resolves config provider references, which keep secrets out of the configuration:
//! `${file:/etc/kafka/secrets.properties:password}` or `${env:PASSWORD}` (KIP-297, KIP-421).

use std::collections::BTreeMap;

use crate::layer::{Layer, SettingLocation};

const PROVIDERS_KEY: &str = "config.providers";
const PACKAGE: &str = "org.apache.kafka.common.config.provider.";

/// One of Apache Kafka's built-in config providers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigProvider {
    /// `EnvVarConfigProvider`: the reference's key names an environment variable.
    Environment,
    /// `FileConfigProvider`: the reference's path names a properties file, and its key names a property in that file.
    File,
    /// `DirectoryConfigProvider`: the reference's path names a directory, and its key names the file that contains the
    /// value.
    Directory,
}

/// Replaces each `${provider:path:key}` reference in `layers` with the result of `look_up(provider, path, key)`, and
/// removes the `config.providers.*` entries.
///
/// # Errors
///
/// Returns a message if a provider's class is missing or not built in, or if `look_up` fails. A failed lookup must be
/// an error, because the literal reference could otherwise become a password.
pub fn resolve_references(
    layers: &mut [Layer],
    look_up: impl Fn(ConfigProvider, &str, &str) -> Result<String, String>,
) -> Result<(), String> {
    let providers = configured_providers(layers)?;
    for layer in layers {
        layer.entries.retain(|entry| !entry.key.strip_prefix(PROVIDERS_KEY).is_some_and(|rest| rest.starts_with('.')));
        for entry in &mut layer.entries {
            let at = || SettingLocation { origin: layer.origin.clone(), location: entry.location.clone() };
            let replaced = substitute(&entry.value, &providers, &look_up);
            entry.value = replaced.map_err(|error| format!("{} ({}): {error}", entry.key, at()))?;
        }
    }
    Ok(())
}

/// Returns the providers listed in `config.providers`, by the name that references use.
fn configured_providers(layers: &[Layer]) -> Result<BTreeMap<String, ConfigProvider>, String> {
    let value = |key: &str| {
        let mut entries = layers.iter().flat_map(|layer| &layer.entries);
        entries.rfind(|entry| entry.key == key).map_or("", |entry| entry.value.trim())
    };
    let provider = |name: &str| {
        let key = format!("{PROVIDERS_KEY}.{name}.class");
        let provider = match value(&key).strip_prefix(PACKAGE) {
            Some("EnvVarConfigProvider") => ConfigProvider::Environment,
            Some("FileConfigProvider") => ConfigProvider::File,
            Some("DirectoryConfigProvider") => ConfigProvider::Directory,
            _ => {
                return Err(format!(
                    "{key}: expected {PACKAGE}EnvVarConfigProvider, FileConfigProvider or DirectoryConfigProvider"
                ));
            }
        };
        Ok((name.to_owned(), provider))
    };
    value(PROVIDERS_KEY).split(',').map(str::trim).filter(|name| !name.is_empty()).map(provider).collect()
}

/// Replaces the provider references in `value`. As in Kafka, a reference to an unconfigured provider is left unchanged.
fn substitute(
    mut value: &str,
    providers: &BTreeMap<String, ConfigProvider>,
    look_up: impl Fn(ConfigProvider, &str, &str) -> Result<String, String>,
) -> Result<String, String> {
    let mut output = String::new();
    while let Some((before, rest)) = value.split_once("${")
        && let Some((reference, after)) = rest.split_once('}')
    {
        output.push_str(before);
        match reference.split_once(':').and_then(|(name, rest)| Some((providers.get(name)?, rest))) {
            Some((provider, rest)) => {
                let (path, key) = rest.split_once(':').unwrap_or(("", rest));
                output.push_str(&look_up(*provider, path, key)?);
            }
            None => output.extend(["${", reference, "}"]),
        }
        value = after;
    }
    Ok(output + value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layer::ConfigOrigin;
    use crate::parse_properties;

    fn resolved_values(text: &str) -> Result<Vec<String>, String> {
        let entries = parse_properties(&text.replace('@', PACKAGE)).expect("the properties should parse");
        let mut layers = [Layer::new(ConfigOrigin::File("f".into()), entries)];
        resolve_references(&mut layers, |provider, path, key| match key {
            "none" => Err("not there".to_owned()),
            _ => Ok(format!("{provider:?}{path}{key}")),
        })?;
        Ok(layers[0].entries.iter().skip(1).map(|entry| entry.value.clone()).collect())
    }

    #[test]
    fn references_are_resolved_or_rejected() {
        let two = "config.providers=e, f\nconfig.providers.e.class=@EnvVarConfigProvider\nconfig.providers.f.class=@FileConfigProvider\n";
        let replaced = resolved_values(&format!("{two}a=x ${{e:A}} ${{f:/p:B}} ${{g:C}} ${{"));
        assert_eq!(replaced, Ok(vec!["x EnvironmentA File/pB ${g:C} ${".to_owned()]));
        assert_eq!(resolved_values(&format!("{two}a=${{e:none}}")), Err("a (f, line 4): not there".to_owned()));
        for text in ["config.providers=vault\nconfig.providers.vault.class=a.Vault", "config.providers=vault"] {
            assert!(
                resolved_values(text).is_err_and(|error| error.starts_with("config.providers.vault.class: expected"))
            );
        }
    }
}
