//! What a client is told by a properties file and by flags, in the words of Kafka's clients.
//!
//! A file that is good for those is good here: settings that only tune them are passed over. What a client here would have to
//! do without, although it matters, is refused.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::{Client, ClientOptions, ClientTls, Connector, Login, Mechanism};
use chronik_config::{
    HostPort, LoginModule, Password, SecurityProtocol, Store, TlsVersions, Url, WrongStore, parse_properties,
};
use chronik_env::real::{RealDisk, RealNet};

use crate::common::{Servers, read_text};
use crate::failure::Failure;

const DEFAULT_BOOTSTRAP: &str = "127.0.0.1:9092";

/// By key. What is said last counts.
pub type Settings = BTreeMap<String, String>;

/// What a properties file says.
pub fn of_file(path: &Path) -> Result<Settings, Failure> {
    let entries = parse_properties(&read_text(path)?);
    let entries = entries.map_err(|e| Failure::Usage(format!("{}: {e}", path.display())))?;
    Ok(entries.into_iter().map(|entry| (entry.key, entry.value)).collect())
}

/// A client that has not connected yet. It begins with the servers that the settings name where `bootstrap` names none.
pub fn client(bootstrap: &[HostPort], settings: &Settings) -> Result<Client, Failure> {
    let mut options = ClientOptions::default();
    for (key, value) in settings {
        // Without the value, which may be a password.
        apply(&mut options, key, value.trim()).map_err(|e| Failure::Usage(format!("{key}: {e}")))?;
    }
    let protocol = protocol(settings).map_err(Failure::Usage)?;
    if protocol.has_sasl() {
        options.login = Some(login(settings).map_err(Failure::Usage)?);
    }
    options.tls = tls(settings, protocol).map_err(Failure::Usage)?;
    let bootstrap = match bootstrap.is_empty() {
        false => bootstrap.to_vec(),
        true => {
            let named = settings.get("bootstrap.servers").map_or(DEFAULT_BOOTSTRAP, String::as_str);
            named.parse::<Servers>().map_err(|e| Failure::Usage(format!("bootstrap.servers: {e}")))?.0
        }
    };
    Ok(Client::new(Arc::new(RealNet), bootstrap, options))
}

fn apply(options: &mut ClientOptions, key: &str, value: &str) -> Result<(), String> {
    match key {
        "client.id" => value.clone_into(&mut options.client_id),
        "request.timeout.ms" | "default.api.timeout.ms" => options.request_timeout = milliseconds(value)?,
        "socket.connection.setup.timeout.ms" => options.connect_timeout = milliseconds(value)?,
        "config.providers" if !value.is_empty() => return Err("values kept elsewhere are not supported".into()),
        "ssl.cipher.suites" | "ssl.engine.factory.class" if !value.is_empty() => return Err("not supported".into()),
        _ => {}
    }
    Ok(())
}

fn protocol(settings: &Settings) -> Result<SecurityProtocol, String> {
    let name = settings.get("security.protocol").map_or("PLAINTEXT", |name| name.trim());
    let expected = "security.protocol: one of PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL is expected";
    SecurityProtocol::parse(name).ok_or_else(|| expected.to_owned())
}

/// By `ssl.*`, where `security.protocol` has TLS.
fn tls(settings: &Settings, protocol: SecurityProtocol) -> Result<Option<Connector>, String> {
    let get = |key: &str| settings.get(key).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty());
    if !protocol.has_tls() {
        // A client that silently did without TLS would be worse than none.
        let asking =
            ["ssl.truststore.location", "ssl.truststore.certificates", "ssl.keystore.location", "ssl.keystore.key"];
        return match asking.into_iter().find(|key| get(key).is_some()) {
            Some(key) => Err(format!("{key}: security.protocol has to be SSL or SASL_SSL")),
            None => Ok(None),
        };
    }
    let wrong = |wrong: WrongStore| format!("{}: expected {}", wrong.key, wrong.expected);
    let versions = get("ssl.enabled.protocols").unwrap_or_else(|| "TLSv1.2,TLSv1.3".to_owned());
    // Nothing is a value here: any name will do.
    let algorithm = settings.get("ssl.endpoint.identification.algorithm").map_or("https", |name| name.trim());
    if !["", "https"].contains(&algorithm.to_ascii_lowercase().as_str()) {
        return Err("ssl.endpoint.identification.algorithm: https or nothing is expected".to_owned());
    }
    let client = ClientTls {
        truststore: Store::truststore(get).map_err(wrong)?,
        keystore: Store::keystore(get).map_err(wrong)?,
        checks_name: !algorithm.is_empty(),
        versions: TlsVersions::parse(versions.split(','))
            .ok_or("ssl.enabled.protocols: TLSv1.2, TLSv1.3 or both are expected")?,
    };
    Connector::load(&client, &RealDisk).map(Some).map_err(|e| e.to_string())
}

/// By `sasl.mechanism` and `sasl.jaas.config`. The errors have no word of what is written there.
fn login(settings: &Settings) -> Result<Login, String> {
    let get = |key: &str| settings.get(key).map_or("", |value| value.trim());
    let mechanism = Mechanism::parse(get("sasl.mechanism"))
        .ok_or("sasl.mechanism: one of SCRAM-SHA-256, SCRAM-SHA-512, PLAIN and OAUTHBEARER is expected")?;
    if mechanism == Mechanism::OAuthBearer {
        const URL: &str = "sasl.oauthbearer.token.endpoint.url";
        let Some(Url::File(path)) = Url::parse(get(URL)) else {
            return Err(format!(
                "{URL}: file: with the path of a token is expected; these commands ask no identity provider"
            ));
        };
        let password = Password::new(read_text(&path).map_err(|e| format!("{URL}: {e}"))?.trim().to_owned());
        return Ok(Login { mechanism, user: String::new(), password, is_delegated: false });
    }
    let module = LoginModule::parse(get("sasl.jaas.config")).map_err(|e| format!("sasl.jaas.config: expected {e}"))?;
    let option = |name: &str| {
        module.options.get(name).cloned().ok_or_else(|| format!("sasl.jaas.config: the option {name} is missing"))
    };
    let is_delegated = option("tokenauth").is_ok_and(|value| value.eq_ignore_ascii_case("true"));
    Ok(Login { mechanism, user: option("username")?, password: Password::new(option("password")?), is_delegated })
}

pub fn milliseconds(value: &str) -> Result<Duration, String> {
    let ms: u32 = value.parse().map_err(|_| format!("{value:?} is not a number of milliseconds"))?;
    Ok(Duration::from_millis(ms.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client_of(key: &str, value: &str) -> Result<Client, String> {
        client(&[], &Settings::from([(key.to_owned(), value.to_owned())])).map_err(|e| e.to_string())
    }

    #[test]
    fn settings_are_honoured_passed_over_or_refused() {
        assert_eq!("a:1, SSL://b:2,".parse().map(|Servers(found)| found.len()), Ok(2));
        assert_eq!("".parse().map(|Servers(found)| found.len()), Ok(0));
        let patient = client_of("request.timeout.ms", "7").map(|client| client.options().request_timeout);
        assert_eq!(patient, Ok(Duration::from_millis(7)));
        for (key, value) in [("security.protocol", "PLAINTEXT"), ("group.id", "g"), ("fetch.min.bytes", "1")] {
            assert!(client_of(key, value).is_ok(), "{key}");
        }
        for (key, value, why) in [
            ("bootstrap.servers", "nowhere", "HOST:PORT"),
            ("security.protocol", "TLS", "one of PLAINTEXT"),
            ("security.protocol", "SASL_SSL", "sasl.mechanism"),
            ("security.protocol", "SASL_PLAINTEXT", "sasl.mechanism"),
            ("ssl.truststore.location", "x", "has to be SSL"),
            ("config.providers", "file", "elsewhere"),
            ("request.timeout.ms", "-1", "milliseconds"),
        ] {
            let refused = client_of(key, value).err().unwrap_or_default();
            assert!(refused.contains(why), "{key}: {refused}");
        }
    }
}
