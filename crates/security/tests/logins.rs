//! Who is let in by each mechanism, for how long, and who is not.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use chronik_security::Principal;
use chronik_security::delegation::TokenHmac;
use chronik_security::oauth::{Bearer, BearerError, Expected, Jwks};
use chronik_security::sasl::{Accounts, ClientExchange, Exchange, Mechanism, Proof, log_in};
use chronik_security::scram::{Credential, Hash};
use chronik_security::session::{GRACE_MS, Session, SessionError};
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use serde_json::{Value, json};

/// Of Ed25519, that of the seed of 32 ones.
const PUBLIC_KEY: &str = "iojj3XQJ8ZX9UtstPLpdcspnCb8dlBIb83SIAbQPb1w";
const NOW_MS: i64 = 1_000_000;
const LIFETIME_MS: u64 = 60_000;

fn keys() -> Jwks {
    let shared = json!({ "kty": "oct", "k": PUBLIC_KEY });
    let keys = json!({ "keys": [{ "kty": "new" }, shared, { "kty": "OKP", "crv": "Ed25519", "x": PUBLIC_KEY }] });
    Jwks::parse(keys.to_string().as_bytes()).expect("a set of keys")
}

/// A good token, but for one claim; without it where it is null.
fn claims(name: &str, value: Value) -> Value {
    let mut claims = json!({ "iss": "provider", "aud": ["other", "kafka"], "sub": "ann", "exp": 2_000 });
    claims[name] = value;
    claims.as_object_mut().expect("an object").retain(|_, value| !value.is_null());
    claims
}

fn signed(seed: u8, claims: &Value) -> String {
    const PKCS8: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
    let key = EncodingKey::from_ed_der(&[PKCS8, &[seed; 32]].concat());
    jsonwebtoken::encode(&Header::new(Algorithm::EdDSA), claims, &key).expect("a key")
}

struct Known {
    holds: bool,
}

const KNOWN: Known = Known { holds: true };

impl Accounts for Known {
    fn password(&self, user: &str) -> Option<&str> {
        ["ann", "bob"].contains(&user).then_some("secret")
    }

    fn scram(&self, hash: Hash, user: &str) -> Credential {
        let known = self.password(user).map(|password| Credential::new(hash, password, vec![1], 4096));
        known.unwrap_or_else(|| Credential::of_nobody(hash, b"x", user, &[]))
    }

    fn delegation_token(&self, hash: Hash, token_id: &str) -> (Credential, Option<Principal>) {
        let credential = Credential::new(hash, &TokenHmac::new("key", token_id).password(), vec![2], 4096);
        (credential, (token_id == "token").then(|| Principal::user("ann")))
    }

    fn bearer(&self, token: &str) -> Result<Bearer, BearerError> {
        let (issuer, audiences) = (Some("provider".into()), vec!["kafka".into()]);
        keys().verify(
            token,
            &Expected { issuer, audiences, clock_skew_ms: 30_000, subject_claim: "sub".into() },
            NOW_MS,
        )
    }

    fn nonce(&self) -> String {
        "nonce".to_owned()
    }

    fn holds(&self, _: &Proof) -> bool {
        self.holds
    }

    fn lifetime_ms(&self, _: Mechanism, _: &Proof) -> Option<u64> {
        Some(LIFETIME_MS)
    }
}

#[test]
fn plain_takes_a_user_and_a_password() {
    let step = |token: &str| Exchange::new(Mechanism::Plain).step(token.as_bytes(), &KNOWN);
    assert_eq!(ClientExchange::begin(Mechanism::Plain, "ann", "secret", "").0, b"\0ann\0secret");
    for token in ["\0ann\0secret", "ann\0ann\0secret"] {
        assert_eq!(step(token).expect(token).proven.map(|proven| proven.principal), Some(Principal::user("ann")));
    }
    let wrong = ["\0ann\0wrong", "\0ann\0", "\0eve\0secret", "\0eve\0", "bob\0ann\0secret"];
    for token in wrong.into_iter().chain(["", "\0\0", "\0ann\0secret\0", "ann\0secret"]) {
        assert_eq!(step(token).expect_err(token).for_client(), "Authentication failed: Invalid username or password");
    }
}

#[test]
fn nobody_is_told_whether_a_user_exists() {
    for mechanism in [Mechanism::Plain, Mechanism::ScramSha256, Mechanism::ScramSha512] {
        let attempt = |user, password| log_in(mechanism, user, password, &KNOWN).map(|proven| proven.principal);
        assert_eq!(attempt("ann", "secret"), Ok(Principal::user("ann")));
        let (wrong, unknown) = (attempt("ann", "x").expect_err("wrong"), attempt("eve", "x").expect_err("unknown"));
        assert_eq!((wrong.for_client(), wrong.claimed), (unknown.for_client(), Some(Principal::user("ann"))));
    }
}

#[test]
fn who_has_a_delegation_token_is_its_owner_after_two_steps_and_no_third() {
    let attempt = |token_id, secret_key| {
        let (mut exchange, password) =
            (Exchange::new(Mechanism::ScramSha256), TokenHmac::new(secret_key, token_id).password());
        let (first, mut client) = ClientExchange::begin_delegated(Hash::Sha256, token_id, &password, "abc");
        let challenge = exchange.step(&first, &KNOWN).expect("everybody is challenged");
        assert_eq!(challenge.proven, None);
        let proof = client.answer(&challenge.token).expect("the server keeps to it").expect("a proof follows");
        let last = exchange.step(&proof, &KNOWN).ok()?;
        assert_eq!(client.answer(&last.token), Ok(None));
        assert!(exchange.step(&proof, &KNOWN).is_err());
        Some(last.proven?.principal)
    };
    assert_eq!(attempt("token", "key"), Some(Principal::user("ann")));
    assert_eq!((attempt("token", "another key"), attempt("expired", "key")), (None, None));
}

#[test]
fn each_claim_of_a_token_counts() {
    let missing = |claim: &str| Err(BearerError::MissingClaim(claim.into()));
    for (claim, value, expiry_ms) in [
        ("aud", json!("kafka"), Ok(2_000_000)),
        ("aud", json!("other"), Err(BearerError::Audience)),
        ("aud", Value::Null, missing("aud")),
        ("iss", json!("other"), Err(BearerError::Issuer)),
        ("iss", Value::Null, missing("iss")),
        ("exp", json!(971), Ok(1_001_000)),
        ("exp", json!(970), Err(BearerError::Expired)),
        ("exp", Value::Null, missing("exp")),
        ("nbf", json!(1_030), Ok(2_000_000)),
        ("nbf", json!(1_031), Err(BearerError::Early)),
        ("sub", json!(" "), missing("sub")),
    ] {
        let claims = claims(claim, value);
        assert_eq!(KNOWN.bearer(&signed(1, &claims)).map(|bearer| bearer.expiry_ms), expiry_ms, "{claims}");
    }
}

#[test]
fn there_is_no_way_around_the_signature() {
    let claims = claims("sub", json!("admin"));
    let attempt = |token: &str| log_in(Mechanism::OAuthBearer, "", token, &KNOWN).map(|proven| proven.principal).ok();
    assert_eq!(attempt(&signed(1, &claims)), Some(Principal::user("admin")));
    let public = EncodingKey::from_secret(&BASE64.decode(PUBLIC_KEY).expect("a key")).expect("a secret");
    let by_public_key = jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &public).expect("a key");
    let unsigned = format!("{}.{}.", BASE64.encode(r#"{"alg":"none"}"#), BASE64.encode(claims.to_string()));
    for forged in [signed(2, &claims), by_public_key, unsigned] {
        assert_eq!(attempt(&forged), None, "{forged}");
    }
    let bearer = KNOWN.bearer(&signed(1, &claims)).expect("it is good");
    assert!(keys().vouches_for(&bearer) && !Jwks::default().vouches_for(&bearer));
}

#[test]
fn a_session_is_of_one_principal_until_it_lapses_or_is_revoked() {
    let log_in = |session: &mut Session, user: &str, now_ms| {
        session.begin(Mechanism::Plain, now_ms)?;
        session.step(format!("\0{user}\0secret").as_bytes(), &KNOWN, now_ms).map(|answer| answer.lifetime_ms)
    };
    let (mut session, end_ms) = (Session::default(), LIFETIME_MS + GRACE_MS);
    assert!(session.requester(&KNOWN, 0).is_err());
    assert_eq!(log_in(&mut session, "ann", 0), Ok(Some(LIFETIME_MS)));
    assert!(session.requester(&KNOWN, end_ms - 1).is_ok());
    assert!(matches!(session.requester(&KNOWN, end_ms), Err(SessionError::Lapsed(_))));
    assert!(log_in(&mut session, "ann", end_ms).is_ok() && session.requester(&KNOWN, end_ms).is_ok());
    assert!(matches!(session.requester(&Known { holds: false }, end_ms), Err(SessionError::Revoked(_))));
    assert!(matches!(log_in(&mut session, "bob", end_ms + 1_000), Err(SessionError::Refused(_))));
    assert!(session.requester(&KNOWN, end_ms + 1_000).is_err());
}
