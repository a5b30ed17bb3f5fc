//! The session of a connection as a state machine: handshakes, tokens, the passing of time and revocation, in any order. Nobody is somebody
//! who has not shown that one's secret, and nobody is anybody after an error or a revocation.

use std::sync::LazyLock;

use chronik_security::Principal;
use chronik_security::oauth::{Bearer, BearerError, Expected, Jwks};
use chronik_security::sasl::{Accounts, ClientExchange, Exchange, Mechanism, Proof};
use chronik_security::scram::{Credential, Hash};
use chronik_security::session::{GRACE_MS, Session};

const JWKS: &str = r#"{"keys":[{"kty":"OKP","crv":"Ed25519","x":"iojj3XQJ8ZX9UtstPLpdcspnCb8dlBIb83SIAbQPb1w"}]}"#;
const JWT: &str = "eyJhbGciOiJFZERTQSJ9.eyJzdWIiOiJldmEiLCJleHAiOjl9.gFYXbge4FJrlmQu4o-2HbqJYDsIkFSOH-cBYvEgSkOJ9pQLm3rlH0FkakihDe5qL5-Vfddk6Wi6s4rfJ-ydgBw";
const LIFETIME_MS: u64 = 10_000;
/// Between two steps of an input. The first byte of each says what it is.
const NEXT: u8 = b'\n';

static KEYS: LazyLock<Jwks> = LazyLock::new(|| Jwks::parse(JWKS.as_bytes()).expect("a set of keys"));
static CREDENTIALS: LazyLock<[Credential; 2]> =
    LazyLock::new(|| Hash::ALL.map(|hash| Credential::new(hash, "of-scram", vec![1], 4096)));
static LOGINS: LazyLock<Vec<Login>> = LazyLock::new(logins);

/// One that ends well.
struct Login {
    user: String,
    /// What only this user can say.
    secret: Vec<u8>,
    steps: Vec<u8>,
}

struct Known {
    holds: bool,
}

impl Accounts for Known {
    fn password(&self, user: &str) -> Option<&str> {
        [("ann", "of-ann"), ("bob", "of-bob")].iter().find(|known| known.0 == user).map(|known| known.1)
    }

    fn scram(&self, hash: Hash, user: &str) -> Credential {
        if user == "cy" { CREDENTIALS[hash as usize].clone() } else { Credential::of_nobody(hash, b"x", user, &[]) }
    }

    fn delegation_token(&self, hash: Hash, token_id: &str) -> (Credential, Option<Principal>) {
        (CREDENTIALS[hash as usize].clone(), (token_id == "token").then(|| Principal::user("dan")))
    }

    fn bearer(&self, token: &str) -> Result<Bearer, BearerError> {
        let expected = Expected { issuer: None, audiences: Vec::new(), clock_skew_ms: 0, subject_claim: "sub".into() };
        KEYS.verify(token, &expected, 0)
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

pub(super) fn run(input: &[u8]) {
    let (mut session, mut known, mut now_ms) = (Session::default(), Known { holds: true }, 0);
    let (mut has_failed, mut proven) = (false, None::<(&str, u64)>);
    for (kind, token) in input.split(|byte| *byte == NEXT).filter_map(<[u8]>::split_first) {
        match kind % 8 {
            kind @ 0..4 => has_failed |= session.begin(Mechanism::ALL[usize::from(kind)], now_ms).is_err(),
            4 => {
                has_failed |= session.step(token, &known, now_ms).is_err();
                let shows = |login: &&Login| token.windows(login.secret.len()).any(|part| part == login.secret);
                if let Some(identity) = session.identity().filter(|_| !has_failed && session.exchanging().is_none()) {
                    let login = LOGINS.iter().filter(shows).find(|login| login.user == identity.principal.name);
                    let user = login.expect("somebody is let in without their secret").user.as_str();
                    assert!(proven.replace((user, now_ms)).is_none_or(|(before, _)| before == user), "another user");
                }
            }
            5 => now_ms += 1_000 * token.len() as u64,
            6 => known.holds = false,
            _ => drop(Jwks::parse(token)),
        }
        let may_ask = !has_failed && known.holds && session.exchanging().is_none();
        let expected = proven.filter(|(_, since_ms)| may_ask && now_ms < since_ms + LIFETIME_MS + GRACE_MS);
        let found = session.requester(&known, now_ms).ok().map(|identity| identity.principal.name.as_str());
        assert_eq!(found, expected.map(|(user, _)| user));
    }
}

fn logins() -> Vec<Login> {
    let by = |mechanism, user, password| login(mechanism, ClientExchange::begin(mechanism, user, password, "abc"));
    vec![
        by(Mechanism::Plain, "ann", "of-ann"),
        by(Mechanism::Plain, "bob", "of-bob"),
        by(Mechanism::ScramSha256, "cy", "of-scram"),
        by(Mechanism::ScramSha512, "cy", "of-scram"),
        login(Mechanism::ScramSha256, ClientExchange::begin_delegated(Hash::Sha256, "token", "of-scram", "abc")),
        Login { secret: JWT.into(), ..by(Mechanism::OAuthBearer, "", JWT) },
    ]
}

fn login(mechanism: Mechanism, (mut token, mut client): (Vec<u8>, ClientExchange)) -> Login {
    let (mut exchange, mut steps) = (Exchange::new(mechanism), vec![mechanism as u8, NEXT]);
    loop {
        steps.extend([&[4], &token[..], &[NEXT]].concat());
        let step = exchange.step(&token, &Known { holds: true }).expect("the password is right");
        if let Some(proven) = step.proven {
            return Login { user: proven.principal.name, secret: token, steps };
        }
        token = client.answer(&step.token).expect("the server keeps to it").expect("a proof follows");
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let twice = |first: &Login, second: &Login| [&first.steps[..], b"\x05wait\n", &second.steps, b"\x06"].concat();
    let seeds = LOGINS.iter().flat_map(|login| [twice(login, login), twice(&LOGINS[0], login)]);
    seeds.chain([[b"\x07", JWKS.as_bytes()].concat()]).collect()
}
