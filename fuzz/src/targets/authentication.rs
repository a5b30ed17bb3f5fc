//! Fuzzes the SASL session state machine with handshakes, authentication messages, clock advances and credential
//! revocation in any order.
//!
//! The target checks that a session authenticates as a user only after presenting that user's secret, and that it has
//! no principal after an error, a revocation or expiry.

use std::sync::LazyLock;

use chronik_security::Principal;
use chronik_security::oauth::{BearerError, ExpectedClaims, Jwks, VerifiedToken};
use chronik_security::sasl::{Accounts, ClientExchange, Mechanism, ServerExchange, VerifiedCredential};
use chronik_security::scram::{Credential, Hash};
use chronik_security::session::{GRACE_MS, SaslSession};

const JWKS: &str = r#"{"keys":[{"kty":"OKP","crv":"Ed25519","x":"iojj3XQJ8ZX9UtstPLpdcspnCb8dlBIb83SIAbQPb1w"}]}"#;
const JWT: &str = "eyJhbGciOiJFZERTQSJ9.eyJzdWIiOiJldmEiLCJleHAiOjl9.gFYXbge4FJrlmQu4o-2HbqJYDsIkFSOH-cBYvEgSkOJ9pQLm3rlH0FkakihDe5qL5-Vfddk6Wi6s4rfJ-ydgBw";
const LIFETIME_MS: u64 = 10_000;
/// The byte that splits a fuzz input into steps of a SASL session. The first byte of each step selects its action.
const STEP_SEPARATOR: u8 = b'\n';

static KEYS: LazyLock<Jwks> = LazyLock::new(|| Jwks::parse(JWKS.as_bytes()).expect("the key set is valid"));
static CREDENTIALS: LazyLock<[Credential; 2]> =
    LazyLock::new(|| Hash::ALL.map(|hash| Credential::new(hash, "of-scram", vec![1], 4096)));
static LOGINS: LazyLock<Vec<Login>> = LazyLock::new(logins);

/// A recorded successful authentication exchange.
struct Login {
    user: String,
    /// The bytes that prove this user's identity.
    secret: Vec<u8>,
    steps: Vec<u8>,
}

struct TestAccounts {
    is_valid: bool,
}

impl Accounts for TestAccounts {
    fn password(&self, user: &str) -> Option<&str> {
        [("ann", "of-ann"), ("bob", "of-bob")].iter().find(|entry| entry.0 == user).map(|entry| entry.1)
    }

    fn scram_credential(&self, hash: Hash, user: &str) -> Credential {
        if user == "cy" { CREDENTIALS[hash as usize].clone() } else { Credential::decoy(hash, b"x", user, &[]) }
    }

    fn delegation_token(&self, hash: Hash, token_id: &str) -> (Credential, Option<Principal>) {
        (CREDENTIALS[hash as usize].clone(), (token_id == "token").then(|| Principal::user("dan")))
    }

    fn verify_bearer(&self, token: &str) -> Result<VerifiedToken, BearerError> {
        let expected =
            ExpectedClaims { issuer: None, audiences: Vec::new(), clock_skew_ms: 0, subject_claim: "sub".into() };
        KEYS.verify(token, &expected, 0)
    }

    fn nonce(&self) -> String {
        "nonce".to_owned()
    }

    fn is_still_valid(&self, _: &VerifiedCredential) -> bool {
        self.is_valid
    }

    fn lifetime_ms(&self, _: Mechanism, _: &VerifiedCredential) -> Option<u64> {
        Some(LIFETIME_MS)
    }
}

pub(super) fn run(input: &[u8]) {
    let mut session = SaslSession::default();
    let mut accounts = TestAccounts { is_valid: true };
    let mut now_ms = 0;
    let mut has_failed = false;
    let mut authenticated = None::<(&str, u64)>;
    for (kind, token) in input.split(|byte| *byte == STEP_SEPARATOR).filter_map(<[u8]>::split_first) {
        match kind % 8 {
            kind @ 0..4 => has_failed |= session.begin(Mechanism::ALL[usize::from(kind)], now_ms).is_err(),
            4 => {
                has_failed |= session.step(token, &accounts, now_ms).is_err();
                let has_secret = |login: &&Login| token.windows(login.secret.len()).any(|part| part == login.secret);
                if let Some(identity) =
                    session.identity().filter(|_| !has_failed && session.pending_mechanism().is_none())
                {
                    let login = LOGINS.iter().filter(has_secret).find(|login| login.user == identity.principal.name);
                    let user =
                        login.expect("a client authenticated without presenting the user's secret").user.as_str();
                    assert!(
                        authenticated.replace((user, now_ms)).is_none_or(|(before, _)| before == user),
                        "reauthentication changed the user"
                    );
                }
            }
            5 => now_ms += 1_000 * token.len() as u64,
            6 => accounts.is_valid = false,
            _ => drop(Jwks::parse(token)),
        }
        let may_send_requests = !has_failed && accounts.is_valid && session.pending_mechanism().is_none();
        let expected =
            authenticated.filter(|(_, since_ms)| may_send_requests && now_ms < since_ms + LIFETIME_MS + GRACE_MS);
        let actual = session.requester(&accounts, now_ms).ok().map(|identity| identity.principal.name.as_str());
        assert_eq!(actual, expected.map(|(user, _)| user));
    }
}

fn logins() -> Vec<Login> {
    let password_login =
        |mechanism, user, password| login(mechanism, ClientExchange::begin(mechanism, user, password, "abc"));
    vec![
        password_login(Mechanism::Plain, "ann", "of-ann"),
        password_login(Mechanism::Plain, "bob", "of-bob"),
        password_login(Mechanism::ScramSha256, "cy", "of-scram"),
        password_login(Mechanism::ScramSha512, "cy", "of-scram"),
        login(Mechanism::ScramSha256, ClientExchange::begin_delegated(Hash::Sha256, "token", "of-scram", "abc")),
        Login { secret: JWT.into(), ..password_login(Mechanism::OAuthBearer, "", JWT) },
    ]
}

fn login(mechanism: Mechanism, (mut token, mut client): (Vec<u8>, ClientExchange)) -> Login {
    let mut exchange = ServerExchange::new(mechanism);
    let mut steps = vec![mechanism as u8, STEP_SEPARATOR];
    loop {
        steps.extend([&[4], &token[..], &[STEP_SEPARATOR]].concat());
        let step = exchange.step(&token, &TestAccounts { is_valid: true }).expect("the password is correct");
        if let Some(identity) = step.authenticated {
            return Login { user: identity.principal.name, secret: token, steps };
        }
        token = client
            .respond(&step.token)
            .expect("the server's challenge is valid")
            .expect("the client responds with a proof");
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let twice = |first: &Login, second: &Login| [&first.steps[..], b"\x05wait\n", &second.steps, b"\x06"].concat();
    let seeds = LOGINS.iter().flat_map(|login| [twice(login, login), twice(&LOGINS[0], login)]);
    seeds.chain([[b"\x07", JWKS.as_bytes()].concat()]).collect()
}
