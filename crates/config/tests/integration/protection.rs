//! Tests that a partly secured configuration is rejected, including an exhaustive check of combinations of security
//! settings.

use chronik_config::{BrokerConfig, ConfigOrigin, Layer, Settings, from_env, parse_jaas_file, parse_properties};

fn resolve(base_layers: Vec<Layer>, text: &str) -> Result<BrokerConfig, String> {
    let file = Layer::new(
        ConfigOrigin::File("server.properties".into()),
        parse_properties(text).expect("the properties should parse"),
    );
    let (settings, _) = Settings::parse(&[base_layers, vec![file]].concat()).map_err(|e| e.to_string())?;
    BrokerConfig::resolve(&settings).map_err(|e| e.to_string())
}

const SECURITY_SETTINGS: [&str; 10] = [
    "ssl.keystore.location=a.pem",
    "ssl.truststore.location=b.pem",
    "ssl.client.auth=required",
    "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_a=\"b\";",
    "sasl.oauthbearer.jwks.endpoint.url=https://example.org/keys",
    "delegation.token.secret.key=secret",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:a",
    "allow.everyone.if.no.acl.found=false",
    "http.listener=0.0.0.0:9644\nhttp.security.listener.name=L",
];

#[test]
fn only_complete_security_configurations_are_accepted() {
    let protocols = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
    let listeners = protocols.into_iter().flat_map(|protocol| [(protocol, false), (protocol, true)]);
    let rows = listeners.flat_map(|listener| {
        ["GSSAPI", "PLAIN", "SCRAM-SHA-512", "OAUTHBEARER"].map(|mechanism| (listener, mechanism))
    });
    for ((protocol, is_exposed), mechanism) in rows {
        for bits in 0..1 << SECURITY_SETTINGS.len() {
            let set: [bool; SECURITY_SETTINGS.len()] = std::array::from_fn(|index| bits >> index & 1 == 1);
            let [
                keystore,
                truststore,
                client_auth,
                users,
                jwks,
                tokens,
                authorizer,
                super_users,
                deny_by_default,
                http,
            ] = set;
            let (tls, sasl) = (protocol.ends_with("SSL"), protocol.starts_with("SASL"));
            let rules = [
                tls == keystore && (tls || !truststore),
                !client_auth || tls && !sasl && truststore,
                sasl == (mechanism != "GSSAPI") && (sasl || !(users || tokens)),
                jwks == (mechanism == "OAUTHBEARER") && (users || mechanism != "PLAIN"),
                authorizer || !(super_users || deny_by_default),
                !is_exposed || client_auth || sasl && (tls || mechanism == "SCRAM-SHA-512"),
                !http || tls && (sasl || client_auth),
            ];
            let host = if is_exposed { "0.0.0.0" } else { "127.0.0.1" };
            let lines: Vec<_> =
                SECURITY_SETTINGS.iter().zip(set).filter(|(_, is_set)| *is_set).map(|(line, _)| *line).collect();
            let text = format!(
                "listeners=L://{host}:9092\nlistener.security.protocol.map=L:{protocol}\nsasl.enabled.mechanisms={mechanism}\n{}",
                lines.join("\n")
            );
            let error = resolve(Vec::new(), &text).err();
            assert_eq!(error.is_some(), rules.contains(&false), "{text}\n{error:?}");
        }
    }
}

#[test]
fn jwks_url_must_be_https_file_or_loopback() {
    let is_accepted = |url: &str, handler: &str| {
        let prefix = "listener.name.sasl_plaintext.oauthbearer.sasl";
        let text = format!(
            "listeners=SASL_PLAINTEXT://127.0.0.1:1\nsasl.enabled.mechanisms=OAUTHBEARER\n{prefix}.oauthbearer.jwks.endpoint.url={url}\n\
             {prefix}.server.callback.handler.class=org.apache.kafka.common.security.oauthbearer.{handler}ValidatorCallbackHandler"
        );
        resolve(Vec::new(), &text).is_ok()
    };
    for url in ["https://example.org/a?b", "http://[::1]:8080", "file:///keys.json", "file:keys.json"] {
        assert!(
            is_accepted(url, "OAuthBearer") && !is_accepted(url, "internals.unsecured.OAuthBearerUnsecured"),
            "{url}"
        );
    }
    for url in ["http://example.org/keys", "http://localhost@example.org/", "ldap://example.org", "https://", ""] {
        assert!(!is_accepted(url, "OAuthBearer"), "{url}");
    }
}

#[test]
fn jaas_file_with_comments_and_quotes_is_parsed() {
    let options = ("KAFKA_OPTS".to_owned(), "-Xmx1G -Djava.security.auth.login.config=/jaas.conf".to_owned());
    assert_eq!(from_env([options].into_iter()).jaas_file.as_deref(), Some("/jaas.conf"));
    let file = r#"// The broker's users.
        KafkaServer {
            org.apache.kafka.common.security.scram.ScramLoginModule required username="admin" password='a}b';
            org.apache.kafka.common.security.plain.PlainLoginModule required /* user_eve="x" */ user_ann="//;";
        };
        Client{};"#;
    let layer =
        Layer::new(ConfigOrigin::File("jaas.conf".into()), parse_jaas_file(file).expect("the JAAS file should parse"));
    let text = "listeners=SASL_PLAINTEXT://127.0.0.1:1\nsasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256";
    let sasl = resolve(vec![layer], text)
        .expect("the SASL configuration should be complete")
        .listeners
        .remove(0)
        .sasl
        .expect("the listener should use SASL");
    let users =
        sasl.passwords.into_iter().chain(sasl.login).map(|(user, password)| format!("{user} {}", password.reveal()));
    assert_eq!(users.collect::<Vec<_>>(), ["ann //;", "admin a}b"]);
    assert!(parse_jaas_file("KafkaServer { a.B required").is_err());
}
