//! Nothing half secured starts: the truth table of settings that read as protection.

use chronik_config::{BrokerConfig, Layer, Origin, Settings, from_env, parse_jaas_file, parse_properties};

fn resolve(before: Vec<Layer>, text: &str) -> Result<BrokerConfig, String> {
    let file = Layer::new(Origin::File("server.properties".into()), parse_properties(text).expect("properties"));
    let (settings, _) = Settings::parse(&[before, vec![file]].concat()).map_err(|e| e.to_string())?;
    BrokerConfig::resolve(&settings).map_err(|e| e.to_string())
}

const HALVES: [&str; 10] = [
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
fn every_combination_is_whole_or_refused() {
    let protocols = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
    let listeners = protocols.into_iter().flat_map(|protocol| [(protocol, false), (protocol, true)]);
    let rows = listeners.flat_map(|of| ["GSSAPI", "PLAIN", "SCRAM-SHA-512", "OAUTHBEARER"].map(|by| (of, by)));
    for ((protocol, is_exposed), by) in rows {
        for bits in 0..1 << HALVES.len() {
            let set: [bool; HALVES.len()] = std::array::from_fn(|index| bits >> index & 1 == 1);
            let [keystore, truststore, certificates, users, keys, tokens, authorizer, supers, closed, http] = set;
            let (tls, sasl) = (protocol.ends_with("SSL"), protocol.starts_with("SASL"));
            let rules = [
                tls == keystore && (tls || !truststore),
                !certificates || tls && !sasl && truststore,
                sasl == (by != "GSSAPI") && (sasl || !(users || tokens)),
                keys == (by == "OAUTHBEARER") && (users || by != "PLAIN"),
                authorizer || !(supers || closed),
                !is_exposed || certificates || sasl && (tls || by == "SCRAM-SHA-512"),
                !http || tls && (sasl || certificates),
            ];
            let host = if is_exposed { "0.0.0.0" } else { "127.0.0.1" };
            let lines: Vec<_> = HALVES.iter().zip(set).filter(|(_, is_set)| *is_set).map(|(line, _)| *line).collect();
            let text = format!(
                "listeners=L://{host}:9092\nlistener.security.protocol.map=L:{protocol}\nsasl.enabled.mechanisms={by}\n{}",
                lines.join("\n")
            );
            let refused = resolve(Vec::new(), &text).err();
            assert_eq!(refused.is_some(), rules.contains(&false), "{text}\n{refused:?}");
        }
    }
}

#[test]
fn tokens_are_verified_by_keys_that_nobody_can_change_on_their_way() {
    let with = |url: &str, handler: &str| {
        let own = "listener.name.sasl_plaintext.oauthbearer.sasl";
        let text = format!(
            "listeners=SASL_PLAINTEXT://127.0.0.1:1\nsasl.enabled.mechanisms=OAUTHBEARER\n{own}.oauthbearer.jwks.endpoint.url={url}\n\
             {own}.server.callback.handler.class=org.apache.kafka.common.security.oauthbearer.{handler}ValidatorCallbackHandler"
        );
        resolve(Vec::new(), &text).is_ok()
    };
    for url in ["https://example.org/a?b", "http://[::1]:8080", "file:///keys.json", "file:keys.json"] {
        assert!(with(url, "OAuthBearer") && !with(url, "internals.unsecured.OAuthBearerUnsecured"), "{url}");
    }
    for url in ["http://example.org/keys", "http://localhost@example.org/", "ldap://example.org", "https://", ""] {
        assert!(!with(url, "OAuthBearer"), "{url}");
    }
}

#[test]
fn a_jaas_file_is_read_as_people_write_it() {
    let options = ("KAFKA_OPTS".to_owned(), "-Xmx1G -Djava.security.auth.login.config=/jaas.conf".to_owned());
    assert_eq!(from_env([options].into_iter()).jaas_file.as_deref(), Some("/jaas.conf"));
    let file = r#"// The broker's users.
        KafkaServer {
            org.apache.kafka.common.security.scram.ScramLoginModule required username="admin" password='a}b';
            org.apache.kafka.common.security.plain.PlainLoginModule required /* user_eve="x" */ user_ann="//;";
        };
        Client{};"#;
    let layer = Layer::new(Origin::File("jaas.conf".into()), parse_jaas_file(file).expect("well formed"));
    let text = "listeners=SASL_PLAINTEXT://127.0.0.1:1\nsasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256";
    let sasl = resolve(vec![layer], text).expect("it is whole").listeners.remove(0).sasl.expect("it has SASL");
    let users =
        sasl.passwords.into_iter().chain(sasl.login).map(|(user, password)| format!("{user} {}", password.reveal()));
    assert_eq!(users.collect::<Vec<_>>(), ["ann //;", "admin a}b"]);
    assert!(parse_jaas_file("KafkaServer { a.B required").is_err());
}
