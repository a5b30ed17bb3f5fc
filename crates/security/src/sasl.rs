//! The server and client state machines for SASL PLAIN, SCRAM and OAUTHBEARER. Each consumes the peer's tokens and
//! produces its own. A successful server exchange yields the client's principal.

use std::fmt;

use subtle::ConstantTimeEq;

use crate::Principal;
use crate::oauth::{BearerError, ClientMessage, VerifiedToken};
use crate::scram::{Challenge, ClientFirst, Credential, Hash, ScramClient, ScramError, ServerSignature};

/// A supported SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mechanism {
    /// SASL/PLAIN (RFC 4616).
    Plain,
    /// SCRAM with SHA-256 (RFC 7677).
    ScramSha256,
    /// SCRAM with SHA-512.
    ScramSha512,
    /// SASL/OAUTHBEARER (RFC 7628).
    OAuthBearer,
}

impl Mechanism {
    /// All supported mechanisms.
    pub const ALL: [Mechanism; 4] =
        [Mechanism::Plain, Mechanism::ScramSha256, Mechanism::ScramSha512, Mechanism::OAuthBearer];

    /// Returns the mechanism's name as used in SaslHandshake, such as `SCRAM-SHA-256`.
    pub fn name(self) -> &'static str {
        match self {
            Mechanism::Plain => "PLAIN",
            Mechanism::ScramSha256 => "SCRAM-SHA-256",
            Mechanism::ScramSha512 => "SCRAM-SHA-512",
            Mechanism::OAuthBearer => "OAUTHBEARER",
        }
    }

    /// Returns the mechanism with exactly this name, or `None` if it is not supported.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }

    /// Returns the hash function of a SCRAM mechanism, or `None` for other mechanisms.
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

/// The credential store that a server authenticates clients against.
pub trait Accounts {
    /// Returns the user's SASL/PLAIN password, or `None` if the user has none.
    fn password(&self, user: &str) -> Option<&str>;
    /// Returns the user's SCRAM credential. For an unknown user, returns a decoy credential that no password matches.
    fn scram_credential(&self, hash: Hash, user: &str) -> Credential;
    /// Returns the SCRAM credential and the owner of a delegation token. For an unknown or expired token, returns a
    /// decoy credential and `None`.
    fn delegation_token(&self, hash: Hash, token_id: &str) -> (Credential, Option<Principal>);
    /// Verifies an OAUTHBEARER token.
    ///
    /// # Errors
    ///
    /// Returns the reason that the JSON Web Token is invalid.
    fn verify_bearer(&self, token: &str) -> Result<VerifiedToken, BearerError>;
    /// Returns a new random nonce of printable ASCII characters other than a comma.
    fn nonce(&self) -> String;
    /// Returns whether a previously verified credential is still valid, meaning that it has not expired, changed or
    /// been revoked.
    fn is_still_valid(&self, proof: &VerifiedCredential) -> bool;
    /// Returns the milliseconds from now until the client must re-authenticate, or `None` if the session does not
    /// expire.
    fn lifetime_ms(&self, mechanism: Mechanism, proof: &VerifiedCredential) -> Option<u64>;
}

/// The credential that a client authenticated with. It is retained so that the broker can detect its revocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VerifiedCredential {
    /// A SASL/PLAIN password.
    Plain {
        /// The user name.
        user: String,
    },
    /// A user's SCRAM credential.
    Scram {
        /// The user name and the hash function of the mechanism.
        account: (String, Hash),
        /// The stored credential at the time of authentication, for detecting a password change.
        credential: Credential,
    },
    /// A delegation token, presented through SCRAM.
    DelegationToken {
        /// The ID of the token.
        token_id: String,
    },
    /// An OAUTHBEARER token.
    Bearer(VerifiedToken),
}

/// The result of a successful authentication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthenticatedUser {
    /// The client's principal. For a delegation token, this is the token's owner.
    pub principal: Principal,
    /// The credential that the client authenticated with.
    pub proof: VerifiedCredential,
}

/// A failed SASL authentication. Its `Display` text is for the broker log; send [`SaslError::client_message`] to the
/// client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{mechanism}: {reason}")]
pub struct SaslError {
    /// The mechanism that the client used.
    pub mechanism: Mechanism,
    /// The principal that the client tried to authenticate as, if the exchange got that far.
    pub claimed: Option<Principal>,
    /// The cause of the failure, for the broker log.
    pub reason: String,
}

impl SaslError {
    /// Returns the error message for the client. It matches Kafka's text and never reveals whether the user exists.
    pub fn client_message(&self) -> String {
        match self.mechanism {
            Mechanism::Plain => "Authentication failed: Invalid username or password".to_owned(),
            Mechanism::OAuthBearer => r#"{"status":"invalid_token"}"#.to_owned(),
            mechanism => format!(
                "Authentication failed during authentication due to invalid credentials with SASL mechanism {mechanism}"
            ),
        }
    }
}

/// The server's output for one client token.
#[derive(Debug, PartialEq, Eq)]
pub struct ExchangeStep {
    /// The token to send to the client, which may be empty.
    pub token: Vec<u8>,
    /// The authenticated user, or `None` if the exchange needs another round trip.
    pub authenticated: Option<AuthenticatedUser>,
}

#[derive(Debug)]
enum ServerState {
    Initial,
    /// The SCRAM server-first message has been sent. Contains the user to authenticate if the client's proof is valid,
    /// or `None` if the client named an unknown delegation token.
    Challenged(Box<(Challenge, Option<AuthenticatedUser>)>),
    Finished,
}

/// The server side of one SASL exchange.
#[derive(Debug)]
pub struct ServerExchange {
    mechanism: Mechanism,
    state: ServerState,
    claimed: Option<Principal>,
}

const MALFORMED: &str = "malformed SASL message";

impl ServerExchange {
    /// Creates an exchange that expects the client's first token for `mechanism`.
    pub fn new(mechanism: Mechanism) -> Self {
        ServerExchange { mechanism, state: ServerState::Initial, claimed: None }
    }

    /// Returns the mechanism of this exchange.
    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// Returns the name of the user whose password [`ServerExchange::step`] would check for `token`, if any.
    pub(crate) fn password_owner<'a>(&'a self, token: &'a [u8]) -> Option<&'a [u8]> {
        match self.mechanism {
            Mechanism::Plain => token.split(|byte| *byte == 0).nth(1),
            Mechanism::ScramSha256 | Mechanism::ScramSha512 => self.claimed.as_ref().map(|user| user.name.as_bytes()),
            Mechanism::OAuthBearer => None,
        }
    }

    /// Processes the client's next token.
    ///
    /// # Errors
    ///
    /// Returns [`SaslError`] if the token is malformed or the credentials are invalid. Every later call on this
    /// exchange then fails too.
    pub fn step(&mut self, token: &[u8], accounts: &impl Accounts) -> Result<ExchangeStep, SaslError> {
        let complete = |authenticated| ExchangeStep { token: Vec::new(), authenticated: Some(authenticated) };
        let step = match (std::mem::replace(&mut self.state, ServerState::Finished), self.mechanism.hash()) {
            (ServerState::Initial, Some(hash)) => self.challenge(hash, token, accounts),
            (ServerState::Initial, None) if self.mechanism == Mechanism::Plain => {
                self.verify_plain(token, accounts).map(complete)
            }
            (ServerState::Initial, None) => self.verify_oauth(token, accounts).map(complete),
            (ServerState::Challenged(challenged), _) => match (challenged.0.verify(token), challenged.1) {
                (_, None) => Err("the delegation token is unknown or has expired".to_owned()),
                (verified, authenticated) => {
                    verified.map(|token| ExchangeStep { token, authenticated }).map_err(|error| error.to_string())
                }
            },
            (ServerState::Finished, _) => Err("unexpected SASL message after the exchange had finished".to_owned()),
        };
        step.map_err(|reason| SaslError { mechanism: self.mechanism, claimed: self.claimed.take(), reason })
    }

    /// Records the claimed user and rejects an authorization ID that differs from it, which prevents impersonation
    /// (CVE-2017-12610).
    fn claim(&mut self, user: &str, authorization_id: &str) -> Result<Principal, String> {
        let principal = self.claimed.insert(Principal::user(user));
        match authorization_id.is_empty() || authorization_id == user {
            true => Ok(principal.clone()),
            false => {
                Err("the authorization ID differs from the user name, and acting as another user is not supported"
                    .to_owned())
            }
        }
    }

    /// Verifies a SASL/PLAIN message, which is the authorization ID, user name and password separated by NUL bytes (RFC
    /// 4616).
    fn verify_plain(&mut self, token: &[u8], accounts: &impl Accounts) -> Result<AuthenticatedUser, String> {
        let parts: Vec<&str> = std::str::from_utf8(token).map_err(|_| MALFORMED)?.splitn(4, '\0').collect();
        let [authorization_id, user, password] = parts[..] else { return Err(MALFORMED.to_owned()) };
        let principal = self.claim(user, authorization_id)?;
        // Compare digests in constant time, even for an unknown user, so that timing reveals neither whether the user
        // exists nor the password length.
        let expected = accounts.password(user);
        let digest = |password: &str| Hash::Sha256.digest(password.as_bytes());
        let is_match = bool::from(digest(expected.unwrap_or_default()).ct_eq(&digest(password)));
        match is_match && expected.is_some() && !user.is_empty() && !password.is_empty() {
            true => Ok(AuthenticatedUser { principal, proof: VerifiedCredential::Plain { user: user.to_owned() } }),
            false => Err("invalid user name or password".to_owned()),
        }
    }

    fn challenge(&mut self, hash: Hash, token: &[u8], accounts: &impl Accounts) -> Result<ExchangeStep, String> {
        let first = ClientFirst::parse(token).map_err(|error| error.to_string())?;
        let principal = self.claim(&first.user, &first.authorization_id)?;
        let name = first.user.clone();
        let (credential, authenticated) = if first.is_token {
            let (credential, owner) = accounts.delegation_token(hash, &name);
            let proof = VerifiedCredential::DelegationToken { token_id: name };
            (credential, owner.map(|principal| AuthenticatedUser { principal, proof }))
        } else {
            let credential = accounts.scram_credential(hash, &name);
            let proof = VerifiedCredential::Scram { account: (name, hash), credential: credential.clone() };
            (credential, Some(AuthenticatedUser { principal, proof }))
        };
        let (token, challenge) = first.challenge(hash, credential, &accounts.nonce());
        self.state = ServerState::Challenged(Box::new((challenge, authenticated)));
        Ok(ExchangeStep { token, authenticated: None })
    }

    /// Verifies an OAUTHBEARER message. An invalid token fails immediately, without the error challenge of RFC 7628,
    /// because some clients mistake that challenge for success.
    fn verify_oauth(&mut self, token: &[u8], accounts: &impl Accounts) -> Result<AuthenticatedUser, String> {
        let message = ClientMessage::parse(token).ok_or(MALFORMED)?;
        let bearer = accounts.verify_bearer(message.token).map_err(|error| error.to_string())?;
        Ok(AuthenticatedUser {
            principal: self.claim(&bearer.subject, message.authorization_id)?,
            proof: VerifiedCredential::Bearer(bearer),
        })
    }
}

/// Verifies credentials that were received outside SASL, such as in an HTTP header, by running both sides of an
/// exchange in memory. With SCRAM this takes milliseconds of CPU time.
///
/// # Errors
///
/// Returns [`SaslError`] if the credentials are invalid.
pub fn verify_credentials(
    mechanism: Mechanism,
    user: &str,
    password: &str,
    accounts: &impl Accounts,
) -> Result<AuthenticatedUser, SaslError> {
    let mut exchange = ServerExchange::new(mechanism);
    let (mut token, mut client) = ClientExchange::begin(mechanism, user, password, &accounts.nonce());
    loop {
        let step = exchange.step(&token, accounts)?;
        match step.authenticated {
            Some(authenticated) => return Ok(authenticated),
            // If the client side fails, send an empty token, which the server side rejects.
            None => token = client.respond(&step.token).ok().flatten().unwrap_or_default(),
        }
    }
}

/// The client side of one SASL exchange.
#[derive(Debug)]
pub struct ClientExchange {
    password: Password,
    state: ClientState,
}

#[derive(Debug)]
enum ClientState {
    Finished,
    AwaitingServerFirst(ScramClient),
    AwaitingServerFinal(ServerSignature),
}

/// A password whose `Debug` output is redacted.
struct Password(String);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

impl ClientExchange {
    /// Starts an exchange and returns it with the first token to send. `nonce` must be random and printable. For
    /// OAUTHBEARER, `password` is the bearer token and `user` is ignored.
    pub fn begin(mechanism: Mechanism, user: &str, password: &str, nonce: &str) -> (Vec<u8>, Self) {
        let (first, state) = match mechanism.hash() {
            None if mechanism == Mechanism::OAuthBearer => (ClientMessage::encode(password), ClientState::Finished),
            None => (format!("\0{user}\0{password}").into_bytes(), ClientState::Finished),
            Some(hash) => {
                let (first, client) = ScramClient::begin(hash, user, nonce);
                (first, ClientState::AwaitingServerFirst(client))
            }
        };
        (first, ClientExchange { password: Password(password.to_owned()), state })
    }

    /// Starts a SCRAM exchange that authenticates with a delegation token. Otherwise the same as
    /// [`ClientExchange::begin`].
    pub fn begin_delegated(hash: Hash, token_id: &str, password: &str, nonce: &str) -> (Vec<u8>, Self) {
        let (first, client) = ScramClient::begin_delegated(hash, token_id, nonce);
        (
            first,
            ClientExchange { password: Password(password.to_owned()), state: ClientState::AwaitingServerFirst(client) },
        )
    }

    /// Processes a server token and returns the next token to send, or `None` if authentication is complete. With
    /// SCRAM, completion also means that the server has proved that it has the credential.
    ///
    /// # Errors
    ///
    /// Returns [`ScramError`] if the server's message is malformed, or its nonce or signature is invalid.
    pub fn respond(&mut self, token: &[u8]) -> Result<Option<Vec<u8>>, ScramError> {
        match std::mem::replace(&mut self.state, ClientState::Finished) {
            ClientState::Finished => Ok(None),
            ClientState::AwaitingServerFirst(client) => {
                let (proof, expected) = client.respond(&self.password.0, token)?;
                self.state = ClientState::AwaitingServerFinal(expected);
                Ok(Some(proof))
            }
            ClientState::AwaitingServerFinal(expected) => expected.verify(token).map(|()| None),
        }
    }
}
