//! Handshakes over a connection within the process, with keys made here and by Java's tools.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use chronik_config::{CIPHER_SUITES, ClientAuth, Password, Store, StoreContent, TlsConfig, TlsVersions};
use chronik_env::clock::Clock;
use chronik_env::net::Stream;
use chronik_env::real::{RealClock, RealDisk};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::sync::watch;

use crate::subject::subject;
use crate::{ClientTls, Connector, HandshakeError, Server, TlsError, pem};

const BOTH: TlsVersions = TlsVersions { v1_2: true, v1_3: true };

fn pem(text: String) -> Store {
    Store { content: StoreContent::Pem(Password::new(text)), password: None, key_password: None }
}

/// A file that Java's tools made; its password is `storepass`, that of its key `keypass1`, but in PKCS12, where there is one for both.
fn file(name: &str) -> Store {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(name);
    let [password, key_password] = ["storepass", "keypass1"].map(|text| Some(Password::new(text.to_owned())));
    Store { content: StoreContent::File(path), password, key_password }
}

fn listener(keystore: Store) -> TlsConfig {
    TlsConfig {
        keystore,
        truststore: None,
        client_auth: ClientAuth::None,
        checks_name: true,
        versions: BOTH,
        cipher_suites: Vec::new(),
        principals: Default::default(),
    }
}

fn trusting(truststore: Store) -> ClientTls {
    ClientTls { truststore: Some(truststore), keystore: None, checks_name: true, versions: BOTH }
}

/// An authority: its certificate, and keystores for whom it vouches.
struct Authority(String, Issuer<'static, KeyPair>);

impl Authority {
    fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.self_signed(&key).expect("a certificate");
        Authority(certificate.pem(), Issuer::new(params, key))
    }

    fn store_of(&self, name: &str) -> Store {
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).expect("a name");
        params.distinguished_name = Default::default();
        params.distinguished_name.push(DnType::OrganizationName, "Example");
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.1).expect("a certificate");
        pem(format!("{}{}", key.serialize_pem(), certificate.pem()))
    }

    fn trusted(&self) -> Store {
        pem(self.0.clone())
    }
}

/// Shakes hands and sends something both ways. Returns the subject of the client's certificate, or why either side refused.
async fn meet(listener: &TlsConfig, client: &ClientTls, host: &str) -> Result<Option<String>, String> {
    let server = Server::load(listener, &RealDisk).map_err(|e| e.to_string())?;
    let client = Connector::load(client, &RealDisk).map_err(|e| e.to_string())?;
    let (near, far) = duplex(4096);
    let serve = async {
        let mut accepted = server.accept(Box::new(far)).await.map_err(|e| format!("server: {e}"))?;
        let mut asked = [0; 4];
        accepted.stream.read_exact(&mut asked).await.map_err(|e| e.to_string())?;
        accepted.stream.write_all(&vec![7; 200_000]).await.map_err(|e| e.to_string())?;
        accepted.stream.flush().await.map_err(|e| e.to_string())?;
        assert_eq!(&asked, b"ping");
        Ok::<_, String>(accepted.subject)
    };
    let ask = async {
        let mut stream = client.connect(Box::new(near), host).await.map_err(|e| format!("client: {e}"))?;
        stream.write_all(b"ping").await.map_err(|e| e.to_string())?;
        stream.flush().await.map_err(|e| e.to_string())?;
        let mut answer = Vec::new();
        // The end is told, not cut off.
        stream.read_to_end(&mut answer).await.map_err(|e| e.to_string())?;
        assert_eq!(answer, vec![7; 200_000]);
        Ok::<_, String>(())
    };
    let (served, asked) = tokio::join!(serve, ask);
    match (served, asked) {
        (Ok(subject), Ok(())) => Ok(subject),
        (served, asked) => Err(format!("{:?} {:?}", served.err(), asked.err())),
    }
}

#[tokio::test]
async fn keystores_of_any_format_are_taken() {
    for keystore in ["broker.jks", "broker.p12", "broker.pem"] {
        for truststore in ["trust.jks", "trust.p12", "broker.jks"] {
            let met = meet(&listener(file(keystore)), &trusting(file(truststore)), "localhost").await;
            assert_eq!(met, Ok(None), "{keystore}, {truststore}");
        }
    }
    // A properties file whose lines continue has no line ends left.
    let authority = Authority::new("ours");
    let StoreContent::Pem(text) = authority.store_of("broker").content else { panic!("PEM") };
    let on_one_line = pem(text.reveal().replace(['\r', '\n'], ""));
    assert_eq!(
        meet(&listener(on_one_line), &trusting(authority.trusted()), "127.0.0.1")
            .await
            .err()
            .map(|e| e.contains("not valid for name")),
        Some(true)
    );
}

#[tokio::test]
async fn stores_that_cannot_be_used_say_why() {
    let told = |store: Store| {
        Server::load(&listener(store), &RealDisk).err().map(|e: TlsError| e.to_string()).unwrap_or_default()
    };
    let with = |name: &str, password: &str, key_password: &str| {
        let [password, key_password] = [password, key_password].map(|text| Some(Password::new(text.to_owned())));
        told(Store { password, key_password, ..file(name) })
    };
    assert!(with("broker.jks", "wrong", "keypass1").ends_with("broker.jks: the password does not open it"));
    assert!(with("broker.p12", "wrong", "").ends_with("broker.p12: the password does not open it"));
    assert!(with("broker.jks", "storepass", "wrong").ends_with("ssl.key.password does not open the key in it"));
    assert!(with("broker.pem", "", "wrong").ends_with("ssl.key.password does not open the key in it"));
    assert!(told(file("trust.jks")).ends_with("has no private key that could be opened"));
    assert!(told(file("nothing")).ends_with("nothing: there is no such file"));
    assert_eq!(told(pem("hello".to_owned())), "the PEM text in the settings: is neither JKS nor PKCS12 nor PEM");
    for name in ["broker.jks", "broker.p12", "broker.pem"] {
        let StoreContent::File(path) = file(name).content else { panic!("a file") };
        let whole = chronik_env::fs::read_file(&RealDisk, &path, 1 << 20).expect("readable").expect("there");
        // Cut off anywhere it is refused, and nothing worse.
        for end in 0..whole.len() - 1 {
            let store = file(name);
            assert!(crate::store::identity(&store, &whole[..end]).is_err() || name == "broker.pem", "{name} {end}");
        }
    }
}

#[tokio::test]
async fn clients_are_known_by_their_certificates() {
    let (authority, stranger) = (Authority::new("ours"), Authority::new("theirs"));
    let broker = |client_auth| TlsConfig {
        truststore: Some(authority.trusted()),
        client_auth,
        ..listener(authority.store_of("broker"))
    };
    let client = |keystore| ClientTls { keystore, ..trusting(authority.trusted()) };
    let alice = client(Some(authority.store_of("alice")));
    let mallory = client(Some(stranger.store_of("alice")));
    for versions in [BOTH, TlsVersions { v1_3: false, ..BOTH }] {
        for auth in [ClientAuth::Requested, ClientAuth::Required] {
            let broker = TlsConfig { versions, ..broker(auth) };
            assert_eq!(meet(&broker, &alice, "localhost").await, Ok(Some("CN=alice,O=Example".to_owned())));
            assert!(meet(&broker, &mallory, "localhost").await.is_err());
            assert_eq!(meet(&broker, &client(None), "localhost").await.is_ok(), auth == ClientAuth::Requested);
        }
        let open = TlsConfig { versions, ..broker(ClientAuth::None) };
        assert_eq!(meet(&open, &alice, "localhost").await, Ok(None));
    }
}

/// As Kafka's manual has them made: of version 1, and with the host as the common name.
#[tokio::test]
async fn certificates_without_extensions_are_taken_as_java_takes_them() {
    let (good, forged, trusted) = (file("version-1.pem"), file("version-1-forged.pem"), file("old-authority.pem"));
    let client = |keystore: &Store| ClientTls { keystore: Some(keystore.clone()), ..trusting(trusted.clone()) };
    for versions in [BOTH, TlsVersions { v1_3: false, ..BOTH }] {
        let broker = |keystore: &Store| TlsConfig {
            truststore: Some(trusted.clone()),
            client_auth: ClientAuth::Required,
            versions,
            ..listener(keystore.clone())
        };
        let met = meet(&broker(&good), &client(&good), "localhost").await;
        assert_eq!(met, Ok(Some("CN=localhost,O=Example".to_owned())));
        for (of_broker, of_client, host, why) in [
            (&good, &good, "elsewhere", "NotValidForName"),
            (&good, &good, "127.0.0.1", "NotValidForName"),
            (&good, &forged, "localhost", "UnknownIssuer"),
            (&forged, &good, "localhost", "UnknownIssuer"),
        ] {
            let refused = meet(&broker(of_broker), &client(of_client), host).await.expect_err(why);
            assert!(refused.contains(why), "{refused}");
        }
    }
    let (key, _) = include_str!("../testdata/version-1-forged.pem").split_once("-----BEGIN CERT").expect("both");
    let (_, certificate) = include_str!("../testdata/version-1.pem").split_once("END PRIVATE KEY-----").expect("both");
    assert!(Server::load(&listener(pem(format!("{key}{certificate}"))), &RealDisk).is_err(), "the key of another");
}

#[tokio::test]
async fn a_certificate_without_extensions_that_is_trusted_vouches_for_no_others() {
    let text = include_str!("../testdata/version-1.pem");
    let (key, certificate) = text.split_at(text.find("-----BEGIN CERT").expect("both"));
    let mut params = CertificateParams::default();
    params.distinguished_name = Default::default();
    params.distinguished_name.push(DnType::OrganizationName, "Example");
    params.distinguished_name.push(DnType::CommonName, "localhost");
    let posing = Authority(certificate.to_owned(), Issuer::new(params, KeyPair::from_pem(key).expect("a key")));
    assert_eq!(meet(&listener(file("version-1.pem")), &trusting(posing.trusted()), "localhost").await, Ok(None));
    assert!(meet(&listener(posing.store_of("broker")), &trusting(posing.trusted()), "localhost").await.is_err());
}

#[tokio::test]
async fn a_common_name_is_no_host_where_hosts_are_listed() {
    let authority = Authority::new("ours");
    let met = meet(&listener(authority.store_of("elsewhere")), &trusting(authority.trusted()), "elsewhere").await;
    assert!(met.is_err_and(|why| why.contains("not valid for name")));
}

#[tokio::test]
async fn nothing_is_said_to_a_broker_that_is_trusted_no_more() {
    let trusting = |store| Arc::new(Connector::load(&trusting(store), &RealDisk).expect("a truststore"));
    let server = Server::load(&listener(file("version-1.pem")), &RealDisk).expect("a listener");
    let (now_ms, centuries_ms) = (RealClock::default().wall_ms(), 200 * 365 * 24 * 3_600_000);
    for (truststore, then_ms, goes_on) in [
        ("old-authority.pem", now_ms, true),
        ("trust.jks", now_ms, false),
        ("old-authority.pem", now_ms + centuries_ms, false),
    ] {
        let (current, seen) = watch::channel((trusting(file("old-authority.pem")), now_ms));
        let (near, far) = duplex(16_384);
        let dialed = Connector::connect_while_trusted(Box::new(near), "localhost", move || seen.borrow().clone());
        let (dialed, _accepted) = tokio::join!(dialed, server.accept(Box::new(far)));
        let mut stream = dialed.expect("it is trusted");
        stream.write_all(b"before").await.expect("it is trusted");
        current.send_replace((trusting(file(truststore)), then_ms));
        assert_eq!(stream.write_all(b"after").await.is_ok(), goes_on, "{truststore} at {then_ms}");
    }
}

/// Alice is trusted, and not as an authority: what she issues is worth nothing, to brokers as to clients.
#[tokio::test]
async fn who_is_trusted_does_not_vouch_for_others() {
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).expect("a name");
    params.distinguished_name = Default::default();
    params.distinguished_name.push(DnType::CommonName, "alice");
    let key = KeyPair::generate().expect("a key");
    let (text, own_key) = (params.self_signed(&key).expect("a certificate").pem(), key.serialize_pem());
    let alice = Authority(text.clone(), Issuer::new(params, key));
    let own = pem(format!("{own_key}{text}"));
    let broker =
        TlsConfig { truststore: Some(alice.trusted()), client_auth: ClientAuth::Required, ..listener(own.clone()) };
    let client = |keystore| ClientTls { keystore: Some(keystore), ..trusting(alice.trusted()) };
    assert_eq!(meet(&broker, &client(own.clone()), "localhost").await, Ok(Some("CN=alice".to_owned())));
    assert!(meet(&broker, &client(alice.store_of("admin")), "localhost").await.is_err(), "she makes an administrator");
    let posing = listener(alice.store_of("broker"));
    assert!(meet(&posing, &trusting(alice.trusted()), "localhost").await.is_err(), "she makes a broker");
    // With an authority beside her it is the same.
    let authority = Authority::new("ours");
    let both = pem(format!("{}{text}", authority.0));
    let broker = TlsConfig { truststore: Some(both), ..broker };
    assert!(meet(&broker, &client(alice.store_of("admin")), "localhost").await.is_err());
    assert!(meet(&broker, &client(authority.store_of("bob")), "localhost").await.is_ok());
}

#[tokio::test]
async fn clients_trust_no_stranger_and_no_other_name() {
    let (authority, stranger) = (Authority::new("ours"), Authority::new("theirs"));
    let broker = listener(authority.store_of("broker"));
    let refused = meet(&broker, &trusting(stranger.trusted()), "localhost").await.expect_err("a stranger");
    assert!(refused.contains("UnknownIssuer"), "{refused}");
    let other = meet(&broker, &trusting(authority.trusted()), "elsewhere").await.expect_err("another name");
    assert!(other.contains("elsewhere"), "{other}");
    let any_name = ClientTls { checks_name: false, ..trusting(authority.trusted()) };
    assert_eq!(meet(&broker, &any_name, "elsewhere").await, Ok(None));
}

#[tokio::test]
async fn who_does_not_speak_tls_is_told_apart() {
    let server = Server::load(&listener(file("broker.jks")), &RealDisk).expect("a listener");
    let greeted = async |bytes: &[u8]| {
        let (mut near, far) = duplex(4096);
        near.write_all(bytes).await.expect("taken");
        let far: Box<dyn Stream> = Box::new(far);
        drop(near);
        server.accept(far).await.err()
    };
    // A request of Kafka's for the versions.
    let request = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 255, 255];
    assert!(matches!(greeted(&request).await, Some(HandshakeError::Plaintext)));
    assert!(matches!(greeted(b"").await, Some(HandshakeError::Ended)));
}

#[test]
fn what_has_changed_is_taken_up_and_nothing_else() {
    let authority = Authority::new("ours");
    let config = listener(authority.store_of("broker"));
    let server = Server::load(&config, &RealDisk).expect("a listener");
    assert!(server.renewed(&config, &RealDisk).expect("as before").is_none());
    assert!(server.renewed(&listener(authority.store_of("broker")), &RealDisk).expect("another").is_some());
    assert!(server.renewed(&listener(file("nothing")), &RealDisk).is_err());
}

#[test]
fn cipher_suites_have_javas_names() {
    let mut known: Vec<String> =
        crate::provider(&[]).cipher_suites.iter().map(|suite| crate::java_name(*suite)).collect();
    let mut named = CIPHER_SUITES.map(str::to_owned);
    known.sort();
    named.sort();
    assert_eq!(known, named);
    assert_eq!(crate::provider(&named[..2]).cipher_suites.len(), 2);
}

/// Lists that people keep are from before TLS 1.3, and have suites that are not offered here.
#[tokio::test]
async fn of_a_list_of_cipher_suites_those_are_offered_that_are_known() {
    let authority = Authority::new("ours");
    let cipher_suites = ["TLS_RSA_WITH_AES_128_CBC_SHA", "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"].map(str::to_owned);
    let broker = TlsConfig { cipher_suites: cipher_suites.into(), ..listener(authority.store_of("broker")) };
    let client = |versions| ClientTls { versions, ..trusting(authority.trusted()) };
    let newest = TlsVersions { v1_2: false, v1_3: true };
    assert_eq!(meet(&broker, &client(BOTH), "localhost").await, Ok(None));
    assert!(meet(&broker, &client(newest), "localhost").await.is_err());
    assert!(Server::load(&TlsConfig { versions: newest, ..broker }, &RealDisk).is_err(), "nobody could connect");
}

/// As Java's `X500Principal.getName` has it.
#[test]
fn subjects_are_written_as_java_writes_them() {
    let sections = pem::sections(include_str!("../testdata/subject.pem")).expect("PEM");
    let expected = concat!(
        r#"OU=x+CN=Zoë,STREET=Way 1,UID=u1,2.5.4.5=#130137,OU=\ \#sp ace\ ,"#,
        r#"1.2.840.113549.1.9.1=#16056140622e63,O=A\, \"B\"\+C\=\<D\>\;\#1\\,L=M,ST=By,C=DE,DC=example,DC=org"#,
    );
    assert_eq!(subject(&sections[0].der).as_deref(), Some(expected));
    assert_eq!(subject(b"nothing"), None);
}

/// Read again from its files, as each run of a command does it.
#[tokio::test]
async fn an_authority_issues_what_its_friends_take() {
    let now = UNIX_EPOCH + Duration::from_millis(RealClock::default().wall_ms().unsigned_abs());
    let of_files = crate::Authority::create("an authority", now).expect("an authority");
    let authority = crate::Authority::load(&of_files).expect("an authority");
    let hosts = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
    let issued = authority.issue("node", &hosts, now).expect("a certificate");
    assert_eq!(crate::names(&issued.certificate).as_deref(), Some(&hosts[..]));
    let keystore = pem(format!("{}{}", issued.key, issued.certificate));
    let truststore = Some(pem(of_files.certificate));
    let broker =
        TlsConfig { truststore: truststore.clone(), client_auth: ClientAuth::Required, ..listener(keystore.clone()) };
    let node = ClientTls { truststore, keystore: Some(keystore), checks_name: true, versions: BOTH };
    for host in ["localhost", "127.0.0.1"] {
        assert_eq!(meet(&broker, &node, host).await, Ok(Some("CN=node".to_owned())));
    }
    let elsewhere = meet(&broker, &node, "example.com").await.expect_err("another host");
    assert!(elsewhere.contains("not valid for name"), "{elsewhere}");
    assert!(authority.issue("node", &["no host".to_owned()], now).is_ok(), "any text may be a name");
}
