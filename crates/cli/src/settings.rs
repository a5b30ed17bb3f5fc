//! Builds a client from Kafka client properties, given in a file or as flags.
//!
//! Properties files written for Kafka's Java clients can be reused. Tuning settings that this client lacks are ignored,
//! but unsupported settings that affect security or correctness are rejected.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::{Client, ClientOptions, ClientTls, Connector, Mechanism, SaslCredentials};
use chronik_config::{
    HostPort, LoginModule, Password, SecurityProtocol, Store, StoreConfigError, TlsVersions, Url, parse_properties,
};
use chronik_env::real::{RealDisk, RealNet};

use crate::error::CliError;
use crate::input::{BootstrapServers, read_text};

const DEFAULT_BOOTSTRAP: &str = "127.0.0.1:9092";

/// Client properties by key. A later value replaces an earlier one.
pub type Settings = BTreeMap<String, String>;

/// Loads client settings from a Java properties file.
pub fn load_file(path: &Path) -> Result<Settings, CliError> {
    let entries = parse_properties(&read_text(path)?);
    let entries = entries.map_err(|e| CliError::Usage(format!("{}: {e}", path.display())))?;
    Ok(entries.into_iter().map(|entry| (entry.key, entry.value)).collect())
}

/// Creates a client without connecting. If `bootstrap` is empty, uses the `bootstrap.servers` setting, or
/// `127.0.0.1:9092` if that is not set.
pub fn build_client(bootstrap: &[HostPort], settings: &Settings) -> Result<Client, CliError> {
    let mut options = ClientOptions::default();
    for (key, value) in settings {
        // The error names only the key, because the value may be a password.
        apply(&mut options, key, value.trim()).map_err(|e| CliError::Usage(format!("{key}: {e}")))?;
    }
    let protocol = security_protocol(settings).map_err(CliError::Usage)?;
    if protocol.has_sasl() {
        options.sasl = Some(sasl_credentials(settings).map_err(CliError::Usage)?);
    }
    options.tls = tls_connector(settings, protocol).map_err(CliError::Usage)?;
    let bootstrap = match bootstrap.is_empty() {
        false => bootstrap.to_vec(),
        true => {
            let servers = settings.get("bootstrap.servers").map_or(DEFAULT_BOOTSTRAP, String::as_str);
            servers.parse::<BootstrapServers>().map_err(|e| CliError::Usage(format!("bootstrap.servers: {e}")))?.0
        }
    };
    Ok(Client::new(Arc::new(RealNet), bootstrap, options))
}

fn apply(options: &mut ClientOptions, key: &str, value: &str) -> Result<(), String> {
    match key {
        "client.id" => value.clone_into(&mut options.client_id),
        "request.timeout.ms" | "default.api.timeout.ms" => options.request_timeout = parse_millis(value)?,
        "socket.connection.setup.timeout.ms" => options.connect_timeout = parse_millis(value)?,
        "config.providers" if !value.is_empty() => return Err(
            "config providers (externalized config values) are not supported by these commands; specify the values \
             directly"
                .into(),
        ),
        "ssl.cipher.suites" | "ssl.engine.factory.class" if !value.is_empty() => {
            return Err(
                "this setting is not supported by Chronik's command-line client; remove it from the client properties"
                    .into(),
            );
        }
        _ => {}
    }
    Ok(())
}

fn security_protocol(settings: &Settings) -> Result<SecurityProtocol, String> {
    let name = settings.get("security.protocol").map_or("PLAINTEXT", |name| name.trim());
    let expected = "security.protocol: expected one of PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL";
    SecurityProtocol::parse(name).ok_or_else(|| expected.to_owned())
}

/// Builds the TLS connector from the `ssl.*` settings. Returns `None` if `security.protocol` does not use TLS.
fn tls_connector(settings: &Settings, protocol: SecurityProtocol) -> Result<Option<Connector>, String> {
    let get = |key: &str| settings.get(key).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty());
    if !protocol.has_tls() {
        // A keystore or truststore shows that the user expects TLS, so silently connecting in plaintext would be
        // unsafe.
        let tls_keys =
            ["ssl.truststore.location", "ssl.truststore.certificates", "ssl.keystore.location", "ssl.keystore.key"];
        return match tls_keys.into_iter().find(|key| get(key).is_some()) {
            Some(key) => Err(format!("{key} is set, so security.protocol must be SSL or SASL_SSL")),
            None => Ok(None),
        };
    }
    let invalid = |invalid: StoreConfigError| format!("{}: expected {}", invalid.key, invalid.expected);
    let versions = get("ssl.enabled.protocols").unwrap_or_else(|| "TLSv1.2,TLSv1.3".to_owned());
    // `ssl.endpoint.identification.algorithm` is read without treating an empty value as unset, because an empty value
    // disables host name verification.
    let algorithm = settings.get("ssl.endpoint.identification.algorithm").map_or("https", |name| name.trim());
    if !["", "https"].contains(&algorithm.to_ascii_lowercase().as_str()) {
        return Err("ssl.endpoint.identification.algorithm: expected https, or an empty value to disable host name \
             verification"
            .to_owned());
    }
    let client = ClientTls {
        truststore: Store::truststore(get).map_err(invalid)?,
        keystore: Store::keystore(get).map_err(invalid)?,
        verify_hostname: !algorithm.is_empty(),
        versions: TlsVersions::parse(versions.split(','))
            .ok_or("ssl.enabled.protocols: expected TLSv1.2, TLSv1.3 or both")?,
    };
    Connector::load(&client, &RealDisk).map(Some).map_err(|e| e.to_string())
}

/// Builds the SASL credentials from the `sasl.*` settings. Error messages never include the credentials.
fn sasl_credentials(settings: &Settings) -> Result<SaslCredentials, String> {
    let get = |key: &str| settings.get(key).map_or("", |value| value.trim());
    let mechanism = Mechanism::parse(get("sasl.mechanism"))
        .ok_or("sasl.mechanism: expected one of SCRAM-SHA-256, SCRAM-SHA-512, PLAIN or OAUTHBEARER")?;
    if mechanism == Mechanism::OAuthBearer {
        const URL: &str = "sasl.oauthbearer.token.endpoint.url";
        let Some(Url::File(path)) = Url::parse(get(URL)) else {
            return Err(format!(
                "{URL}: expected a file: URL that points to a token; these commands cannot request tokens from an \
                 identity provider"
            ));
        };
        let password = Password::new(read_text(&path).map_err(|e| format!("{URL}: {e}"))?.trim().to_owned());
        return Ok(SaslCredentials { mechanism, user: String::new(), password, is_delegation_token: false });
    }
    let module = LoginModule::parse(get("sasl.jaas.config")).map_err(|e| format!("sasl.jaas.config: expected {e}"))?;
    let option = |name: &str| {
        module.options.get(name).cloned().ok_or_else(|| format!("sasl.jaas.config: the option {name} is missing"))
    };
    let is_delegation_token = option("tokenauth").is_ok_and(|value| value.eq_ignore_ascii_case("true"));
    Ok(SaslCredentials {
        mechanism,
        user: option("username")?,
        password: Password::new(option("password")?),
        is_delegation_token,
    })
}

pub fn parse_millis(value: &str) -> Result<Duration, String> {
    let ms: u32 = value
        .parse()
        .map_err(|_| format!("invalid value {value:?}: expected a non-negative number of milliseconds"))?;
    Ok(Duration::from_millis(ms.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client_with(key: &str, value: &str) -> Result<Client, String> {
        build_client(&[], &Settings::from([(key.to_owned(), value.to_owned())])).map_err(|e| e.to_string())
    }

    #[test]
    fn settings_are_applied_ignored_or_rejected() {
        assert_eq!("a:1, SSL://b:2,".parse().map(|BootstrapServers(servers)| servers.len()), Ok(2));
        assert_eq!("".parse().map(|BootstrapServers(servers)| servers.len()), Ok(0));
        let timeout = client_with("request.timeout.ms", "7").map(|client| client.options().request_timeout);
        assert_eq!(timeout, Ok(Duration::from_millis(7)));
        for (key, value) in [("security.protocol", "PLAINTEXT"), ("group.id", "g"), ("fetch.min.bytes", "1")] {
            assert!(client_with(key, value).is_ok(), "{key}");
        }
        for (key, value, expected) in [
            ("bootstrap.servers", "nowhere", "HOST:PORT"),
            ("security.protocol", "TLS", "one of PLAINTEXT"),
            ("security.protocol", "SASL_SSL", "sasl.mechanism"),
            ("security.protocol", "SASL_PLAINTEXT", "sasl.mechanism"),
            ("ssl.truststore.location", "x", "must be SSL"),
            ("config.providers", "file", "externalized"),
            ("request.timeout.ms", "-1", "milliseconds"),
        ] {
            let error = client_with(key, value).err().unwrap_or_default();
            assert!(error.contains(expected), "{key}: {error}");
        }
    }
}
