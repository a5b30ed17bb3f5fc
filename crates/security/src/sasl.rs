//! SASL exchanges, of the server and of the client: tokens in, tokens out, and in the end the server knows a principal.

use std::fmt;

use subtle::ConstantTimeEq;

use crate::Principal;
use crate::oauth::{Bearer, BearerError, ClientMessage};
use crate::scram::{Challenge, ClientFirst, Credential, Expected, Hash, Login, ScramError};

/// How a client may prove who it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mechanism {
    Plain,
    ScramSha256,
    ScramSha512,
    OAuthBearer,
}

impl Mechanism {
    pub const ALL: [Mechanism; 4] =
        [Mechanism::Plain, Mechanism::ScramSha256, Mechanism::ScramSha512, Mechanism::OAuthBearer];

    /// Its registered name.
    pub fn name(self) -> &'static str {
        match self {
            Mechanism::Plain => "PLAIN",
            Mechanism::ScramSha256 => "SCRAM-SHA-256",
            Mechanism::ScramSha512 => "SCRAM-SHA-512",
            Mechanism::OAuthBearer => "OAUTHBEARER",
        }
    }

    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }

    /// The hash of a SCRAM mechanism.
    pub fn hash(self) -> Option<Hash> {
        match self {
            Mechanism::Plain | Mechanism::OAuthBearer => None,
            Mechanism::ScramSha256 => Some(Hash::Sha256),
            Mechanism::ScramSha512 => Some(Hash::Sha512),
        }
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Who is known.
pub trait Accounts {
    /// The password of a user, where it is known as such.
    fn password(&self, user: &str) -> Option<&str>;
    /// What is kept of a user's password; something that no password meets where there is no such user.
    fn scram(&self, hash: Hash, user: &str) -> Credential;
    /// As [`Accounts::scram`], of a delegation token that has not expired; and its owner, where there is such a one.
    fn delegation_token(&self, hash: Hash, token_id: &str) -> (Credential, Option<Principal>);
    /// # Errors
    /// The JSON Web Token is not to be taken.
    fn bearer(&self, token: &str) -> Result<Bearer, BearerError>;
    /// Random and printable, without a comma.
    fn nonce(&self) -> String;
    /// Whether what was proven once has neither expired nor been changed or revoked.
    fn holds(&self, proof: &Proof) -> bool;
    /// After what time from now it has to be proven again, if ever.
    fn lifetime_ms(&self, mechanism: Mechanism, proof: &Proof) -> Option<u64>;
}

/// What a client has shown that it has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proof {
    Plain { user: String },
    Scram { account: (String, Hash), credential: Credential },
    DelegationToken { token_id: String },
    Bearer(Bearer),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proven {
    pub principal: Principal,
    pub proof: Proof,
}

/// Why somebody is not let in. The text is for the log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{mechanism}: {reason}")]
pub struct Refused {
    pub mechanism: Mechanism,
    /// Who it said that it is.
    pub claimed: Option<Principal>,
    pub reason: String,
}

impl Refused {
    /// What the client is told, as Kafka's brokers say it: never whether the user exists.
    pub fn for_client(&self) -> String {
        match self.mechanism {
            Mechanism::Plain => "Authentication failed: Invalid username or password".to_owned(),
            Mechanism::OAuthBearer => r#"{"status":"invalid_token"}"#.to_owned(),
            scram => format!(
                "Authentication failed during authentication due to invalid credentials with SASL mechanism {scram}"
            ),
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub struct Step {
    /// What the client is answered.
    pub token: Vec<u8>,
    /// Who it is, once that is known.
    pub proven: Option<Proven>,
}

#[derive(Debug)]
enum State {
    Begun,
    /// With what is proven if the answer is right; nothing where it names a delegation token that is none.
    Challenged(Box<(Challenge, Option<Proven>)>),
    Over,
}

#[derive(Debug)]
pub struct Exchange {
    mechanism: Mechanism,
    state: State,
    claimed: Option<Principal>,
}

const MALFORMED: &str = "a malformed message";

impl Exchange {
    pub fn new(mechanism: Mechanism) -> Self {
        Exchange { mechanism, state: State::Begun, claimed: None }
    }

    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// Takes what the client says next.
    ///
    /// # Errors
    /// It is not let in, and nothing that it says on this exchange will change that.
    pub fn step(&mut self, token: &[u8], accounts: &impl Accounts) -> Result<Step, Refused> {
        let at_once = |proven| Step { token: Vec::new(), proven: Some(proven) };
        let step = match (std::mem::replace(&mut self.state, State::Over), self.mechanism.hash()) {
            (State::Begun, Some(hash)) => self.challenge(hash, token, accounts),
            (State::Begun, None) if self.mechanism == Mechanism::Plain => self.plain(token, accounts).map(at_once),
            (State::Begun, None) => self.bearer(token, accounts).map(at_once),
            (State::Challenged(challenged), _) => match (challenged.0.verify(token), challenged.1) {
                (_, None) => Err("no such delegation token, or one that has expired".to_owned()),
                (verified, proven) => verified.map(|token| Step { token, proven }).map_err(|error| error.to_string()),
            },
            (State::Over, _) => Err("a message after the last one".to_owned()),
        };
        step.map_err(|reason| Refused { mechanism: self.mechanism, claimed: self.claimed.take(), reason })
    }

    /// Nobody acts for another one (CVE-2017-12610).
    fn claim(&mut self, user: &str, authorization_id: &str) -> Result<Principal, String> {
        let principal = self.claimed.insert(Principal::user(user));
        match authorization_id.is_empty() || authorization_id == user {
            true => Ok(principal.clone()),
            false => Err("a client wants to act for another user than itself".to_owned()),
        }
    }

    /// RFC 4616: whom to act for, user and password, separated by NUL.
    fn plain(&mut self, token: &[u8], accounts: &impl Accounts) -> Result<Proven, String> {
        let parts: Vec<&str> = std::str::from_utf8(token).map_err(|_| MALFORMED)?.splitn(4, '\0').collect();
        let [authorization_id, user, password] = parts[..] else { return Err(MALFORMED.to_owned()) };
        let principal = self.claim(user, authorization_id)?;
        // By digests, and also where there is no such user: the time tells neither that nor the length of a password.
        let (known, digest) = (accounts.password(user), |password: &str| Hash::Sha256.digest(password.as_bytes()));
        let is_right = bool::from(digest(known.unwrap_or_default()).ct_eq(&digest(password)));
        match is_right && known.is_some() && !user.is_empty() && !password.is_empty() {
            true => Ok(Proven { principal, proof: Proof::Plain { user: user.to_owned() } }),
            false => Err("a wrong password".to_owned()),
        }
    }

    fn challenge(&mut self, hash: Hash, token: &[u8], accounts: &impl Accounts) -> Result<Step, String> {
        let first = ClientFirst::parse(token).map_err(|error| error.to_string())?;
        let (principal, name) = (self.claim(&first.user, &first.authorization_id)?, first.user.clone());
        let (credential, proven) = if first.is_token {
            let (credential, owner) = accounts.delegation_token(hash, &name);
            (credential, owner.map(|principal| Proven { principal, proof: Proof::DelegationToken { token_id: name } }))
        } else {
            let credential = accounts.scram(hash, &name);
            (credential.clone(), Some(Proven { principal, proof: Proof::Scram { account: (name, hash), credential } }))
        };
        let (token, challenge) = first.challenge(hash, credential, &accounts.nonce());
        self.state = State::Challenged(Box::new((challenge, proven)));
        Ok(Step { token, proven: None })
    }

    /// A token is refused at once. RFC 7628 has a challenge say so first, which some clients take for a success.
    fn bearer(&mut self, token: &[u8], accounts: &impl Accounts) -> Result<Proven, String> {
        let message = ClientMessage::parse(token).ok_or(MALFORMED)?;
        let bearer = accounts.bearer(message.token).map_err(|error| error.to_string())?;
        Ok(Proven { principal: self.claim(&bearer.subject, message.authorization_id)?, proof: Proof::Bearer(bearer) })
    }
}

/// Both sides of an exchange, for whoever is given a password in another way than by SASL. With SCRAM it takes milliseconds.
///
/// # Errors
/// As [`Exchange::step`].
pub fn log_in(mechanism: Mechanism, user: &str, password: &str, accounts: &impl Accounts) -> Result<Proven, Refused> {
    let mut exchange = Exchange::new(mechanism);
    let (mut token, mut client) = ClientExchange::begin(mechanism, user, password, &accounts.nonce());
    loop {
        let step = exchange.step(&token, accounts)?;
        match step.proven {
            Some(proven) => return Ok(proven),
            // Who has nothing to say is refused.
            None => token = client.answer(&step.token).ok().flatten().unwrap_or_default(),
        }
    }
}

/// The client's side.
#[derive(Debug)]
pub struct ClientExchange {
    password: Password,
    state: Said,
}

#[derive(Debug)]
enum Said {
    All,
    First(Login),
    Proof(Expected),
}

/// Not to be printed.
struct Password(String);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

impl ClientExchange {
    /// And what to say first. `nonce` is random and printable. Of OAUTHBEARER the password is the token, which names the user.
    pub fn begin(mechanism: Mechanism, user: &str, password: &str, nonce: &str) -> (Vec<u8>, Self) {
        let (first, state) = match mechanism.hash() {
            None if mechanism == Mechanism::OAuthBearer => (ClientMessage::of(password), Said::All),
            None => (format!("\0{user}\0{password}").into_bytes(), Said::All),
            Some(hash) => {
                let (first, login) = Login::begin(hash, user, nonce);
                (first, Said::First(login))
            }
        };
        (first, ClientExchange { password: Password(password.to_owned()), state })
    }

    /// As [`ClientExchange::begin`], by a delegation token.
    pub fn begin_delegated(hash: Hash, token_id: &str, password: &str, nonce: &str) -> (Vec<u8>, Self) {
        let (first, login) = Login::begin_delegated(hash, token_id, nonce);
        (first, ClientExchange { password: Password(password.to_owned()), state: Said::First(login) })
    }

    /// What to say next; nothing once the server has let the client in, and has shown that it knows the password where the mechanism
    /// has it do so.
    ///
    /// # Errors
    /// The server does not keep to the exchange, or does not know the password.
    pub fn answer(&mut self, token: &[u8]) -> Result<Option<Vec<u8>>, ScramError> {
        match std::mem::replace(&mut self.state, Said::All) {
            Said::All => Ok(None),
            Said::First(login) => {
                let (proof, expected) = login.answer(&self.password.0, token)?;
                self.state = Said::Proof(expected);
                Ok(Some(proof))
            }
            Said::Proof(expected) => expected.verify(token).map(|()| None),
        }
    }
}
