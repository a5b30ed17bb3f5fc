//! Values that are kept elsewhere, as secrets are: `${file:/etc/kafka/secrets.properties:password}`, `${env:PASSWORD}` (KIP-297, KIP-421).

use std::collections::BTreeMap;

use crate::layer::{Layer, SetAt};

const PROVIDERS: &str = "config.providers";
const PACKAGE: &str = "org.apache.kafka.common.config.provider.";

/// Those that come with Apache Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provider {
    /// The key is a variable.
    Environment,
    /// The key is one of the properties file at the path.
    File,
    /// The key is a file of the directory at the path, and the value all of it.
    Directory,
}

/// Puts what `look_up` finds for a provider, a path and a key in the place of each reference to it, and takes out the settings of the providers.
///
/// # Errors
/// In words: a provider is a Java class of somebody's own, or a value is not found. The reference must not pass for a password.
pub fn provide(
    layers: &mut [Layer],
    look_up: impl Fn(Provider, &str, &str) -> Result<String, String>,
) -> Result<(), String> {
    let providers = providers(layers)?;
    for layer in layers {
        layer.entries.retain(|entry| !entry.key.strip_prefix(PROVIDERS).is_some_and(|rest| rest.starts_with('.')));
        for entry in &mut layer.entries {
            let at = || SetAt { origin: layer.origin.clone(), place: entry.place.clone() };
            let replaced = replaced(&entry.value, &providers, &look_up);
            entry.value = replaced.map_err(|why| format!("{} ({}): {why}", entry.key, at()))?;
        }
    }
    Ok(())
}

/// By the names that references have for them.
fn providers(layers: &[Layer]) -> Result<BTreeMap<String, Provider>, String> {
    let value = |key: &str| {
        let mut entries = layers.iter().flat_map(|layer| &layer.entries);
        entries.rfind(|entry| entry.key == key).map_or("", |entry| entry.value.trim())
    };
    let provider = |name: &str| {
        let key = format!("{PROVIDERS}.{name}.class");
        let provider = match value(&key).strip_prefix(PACKAGE) {
            Some("EnvVarConfigProvider") => Provider::Environment,
            Some("FileConfigProvider") => Provider::File,
            Some("DirectoryConfigProvider") => Provider::Directory,
            _ => {
                return Err(format!(
                    "{key}: expected {PACKAGE}EnvVarConfigProvider, FileConfigProvider or DirectoryConfigProvider"
                ));
            }
        };
        Ok((name.to_owned(), provider))
    };
    value(PROVIDERS).split(',').map(str::trim).filter(|name| !name.is_empty()).map(provider).collect()
}

/// What names no provider stays as it is, as with Kafka.
fn replaced(
    mut value: &str,
    providers: &BTreeMap<String, Provider>,
    look_up: impl Fn(Provider, &str, &str) -> Result<String, String>,
) -> Result<String, String> {
    let mut done = String::new();
    while let Some((before, rest)) = value.split_once("${")
        && let Some((reference, after)) = rest.split_once('}')
    {
        done.push_str(before);
        match reference.split_once(':').and_then(|(name, rest)| Some((providers.get(name)?, rest))) {
            Some((provider, rest)) => {
                let (path, key) = rest.split_once(':').unwrap_or(("", rest));
                done.push_str(&look_up(*provider, path, key)?);
            }
            None => done.extend(["${", reference, "}"]),
        }
        value = after;
    }
    Ok(done + value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layer::Origin;
    use crate::parse_properties;

    fn provided(text: &str) -> Result<Vec<String>, String> {
        let entries = parse_properties(&text.replace('@', PACKAGE)).expect("properties");
        let mut layers = [Layer::new(Origin::File("f".into()), entries)];
        provide(&mut layers, |provider, path, key| match key {
            "none" => Err("not there".to_owned()),
            _ => Ok(format!("{provider:?}{path}{key}")),
        })?;
        Ok(layers[0].entries.iter().skip(1).map(|entry| entry.value.clone()).collect())
    }

    #[test]
    fn references_are_replaced_or_refused() {
        let two = "config.providers=e, f\nconfig.providers.e.class=@EnvVarConfigProvider\nconfig.providers.f.class=@FileConfigProvider\n";
        let replaced = provided(&format!("{two}a=x ${{e:A}} ${{f:/p:B}} ${{g:C}} ${{"));
        assert_eq!(replaced, Ok(vec!["x EnvironmentA File/pB ${g:C} ${".to_owned()]));
        assert_eq!(provided(&format!("{two}a=${{e:none}}")), Err("a (f, line 4): not there".to_owned()));
        for text in ["config.providers=vault\nconfig.providers.vault.class=a.Vault", "config.providers=vault"] {
            assert!(provided(text).is_err_and(|why| why.starts_with("config.providers.vault.class: expected")));
        }
    }
}
