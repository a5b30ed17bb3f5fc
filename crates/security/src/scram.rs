//! SCRAM (RFC 5802, RFC 7677) for servers and clients, without channel binding. As in Kafka, user names and passwords
//! are not normalized with SASLprep.
//!
//! This is implemented here instead of using a library for two reasons: an unknown user must receive the same salt on
//! every attempt, and delegation tokens use an extension in the client-first message (KIP-48).

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256, Sha512};
use subtle::ConstantTimeEq;

/// The length in bytes of the salts that Chronik generates. All bits must be random, so that real salts look like the
/// decoy salts of unknown users.
pub const SALT_BYTES: usize = 16;
/// The default PBKDF2 iteration count, which is the same as in Kafka's tools.
pub const DEFAULT_ITERATIONS: u32 = 4096;

/// The hash function of a SCRAM mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Hash {
    /// SHA-256, used by `SCRAM-SHA-256`.
    Sha256,
    /// SHA-512, used by `SCRAM-SHA-512`.
    Sha512,
}

impl Hash {
    /// All supported hash functions.
    pub const ALL: [Hash; 2] = [Hash::Sha256, Hash::Sha512];

    pub(crate) fn hmac(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        match self {
            Hash::Sha256 => mac::<Hmac<Sha256>>(key, message),
            Hash::Sha512 => mac::<Hmac<Sha512>>(key, message),
        }
    }

    pub(crate) fn digest(self, message: &[u8]) -> Vec<u8> {
        match self {
            Hash::Sha256 => Sha256::digest(message).to_vec(),
            Hash::Sha512 => Sha512::digest(message).to_vec(),
        }
    }

    /// Returns the Kafka protocol's code for this hash function's SCRAM mechanism (KIP-554).
    pub fn mechanism_number(self) -> i8 {
        match self {
            Hash::Sha256 => 1,
            Hash::Sha512 => 2,
        }
    }

    /// Returns the hash function for a Kafka SCRAM mechanism code, or `None` if the code is unknown.
    pub fn from_mechanism_number(number: i8) -> Option<Self> {
        Hash::ALL.into_iter().find(|hash| hash.mechanism_number() == number)
    }

    /// Returns the digest length in bytes.
    pub fn size(self) -> usize {
        match self {
            Hash::Sha256 => 32,
            Hash::Sha512 => 64,
        }
    }

    /// Derives the salted password with PBKDF2. This is deliberately slow and takes milliseconds.
    pub fn salted_password(self, password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
        let mut salted = vec![0; self.size()];
        match self {
            Hash::Sha256 => pbkdf2::pbkdf2_hmac::<Sha256>(password.as_bytes(), salt, iterations, &mut salted),
            Hash::Sha512 => pbkdf2::pbkdf2_hmac::<Sha512>(password.as_bytes(), salt, iterations, &mut salted),
        }
        salted
    }
}

fn mac<M: Mac + KeyInit>(key: &[u8], message: &[u8]) -> Vec<u8> {
    let mut mac = <M as KeyInit>::new_from_slice(key).expect("HMAC should accept a key of any length");
    mac.update(message);
    mac.finalize().into_bytes().to_vec()
}

/// The SCRAM credential that a server stores instead of a password. A stolen copy is enough to impersonate the server,
/// but not the user.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    /// The salt for PBKDF2.
    pub salt: Vec<u8>,
    /// The `StoredKey` of RFC 5802, which verifies the client's proof.
    pub stored_key: Vec<u8>,
    /// The `ServerKey` of RFC 5802, which signs the server-final message.
    pub server_key: Vec<u8>,
    /// The PBKDF2 iteration count.
    pub iterations: u32,
}

/// Omits the salt and keys, so that secrets do not reach the logs.
impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Credential({} iterations)", self.iterations)
    }
}

impl Credential {
    /// Derives a credential from a salted password, as sent in an AlterUserScramCredentials request (KIP-554).
    pub fn from_salted_password(hash: Hash, salt: Vec<u8>, salted_password: &[u8], iterations: u32) -> Self {
        let client_key = hash.hmac(salted_password, b"Client Key");
        let server_key = hash.hmac(salted_password, b"Server Key");
        Credential { salt, stored_key: hash.digest(&client_key), server_key, iterations }
    }

    /// Derives a credential from a plaintext password. This runs PBKDF2 and takes milliseconds.
    pub fn new(hash: Hash, password: &str, salt: Vec<u8>, iterations: u32) -> Self {
        let salted_password = hash.salted_password(password, &salt, iterations);
        Self::from_salted_password(hash, salt, &salted_password, iterations)
    }

    /// Returns the iteration count and the salt's length and alphabet. These are not secret: any client can learn them
    /// by starting a SCRAM exchange as this user.
    pub fn kind(&self) -> CredentialKind {
        CredentialKind { format: SaltFormat::detect(&self.salt), iterations: self.iterations }
    }

    /// Returns a decoy credential for an unknown user, which prevents user enumeration. No password matches it.
    ///
    /// The decoy is derived from `secret` and `user`, so it is the same on every attempt. It imitates one of `kinds`,
    /// the salt formats and iteration counts of the real users, or Chronik's default if `kinds` is empty. It changes
    /// only if `kinds` or `secret` changes.
    pub fn decoy(hash: Hash, secret: &[u8], user: &str, kinds: &[CredentialKind]) -> Self {
        let seed = hash.hmac(secret, user.as_bytes());
        let index = usize::from(seed[hash.size() - 1]) % kinds.len().max(1);
        let default_kind = CredentialKind { format: SaltFormat::Bytes(SALT_BYTES), iterations: DEFAULT_ITERATIONS };
        let CredentialKind { format, iterations } = kinds.get(index).copied().unwrap_or(default_kind);
        let salt = match format {
            SaltFormat::Java => java_style_salt(&seed[..=SALT_BYTES]),
            SaltFormat::Bytes(count) => {
                (0..u32::MAX).flat_map(|block| hash.hmac(&seed, &block.to_be_bytes())).take(count).collect()
            }
        };
        Credential { salt, stored_key: Vec::new(), server_key: vec![0; hash.size()], iterations }
    }
}

/// The properties of a SCRAM credential that an unauthenticated client can observe: the length and alphabet of its
/// salt, and its iteration count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CredentialKind {
    format: SaltFormat,
    iterations: u32,
}

/// The length and alphabet of a SCRAM salt, which differ between the tools that create credentials. The salts made up
/// for unknown users imitate those of real users, so that clients cannot tell them apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SaltFormat {
    /// A salt of random bytes. The value is its length.
    Bytes(usize),
    /// A random number written in base 36, as generated by Apache Kafka's tools.
    Java,
}

impl SaltFormat {
    fn detect(salt: &[u8]) -> Self {
        let is_number = salt.iter().all(|byte| byte.is_ascii_digit() || byte.is_ascii_lowercase());
        if is_number && (20..=26).contains(&salt.len()) { SaltFormat::Java } else { SaltFormat::Bytes(salt.len()) }
    }
}

/// Formats the low 130 bits of a 17-byte seed as a base-36 number, like the salts of Apache Kafka's tools.
fn java_style_salt(seed: &[u8]) -> Vec<u8> {
    let mut number = seed.to_vec();
    let mut digits = Vec::new();
    number[0] %= 4;
    while number.iter().any(|byte| *byte > 0) {
        let rest = number.iter_mut().fold(0, |rest, byte| {
            let part = rest * 256 + usize::from(*byte);
            *byte = (part / 36) as u8;
            part % 36
        });
        digits.insert(0, b"0123456789abcdefghijklmnopqrstuvwxyz"[rest]);
    }
    digits
}

/// The reason that a SCRAM exchange failed. The messages are for logs; a server sends clients only a generic
/// authentication error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScramError {
    /// A message has invalid syntax, is too long, or has an iteration count outside the accepted range.
    #[error("malformed SCRAM message")]
    Malformed,
    /// The client requested channel binding, or its final message does not repeat its original GS2 header.
    #[error("SCRAM channel binding is not supported")]
    ChannelBinding,
    /// The peer's nonce does not belong to this exchange, or the server added nothing to the client's nonce.
    #[error("SCRAM nonce does not match the one for this exchange")]
    Nonce,
    /// The client's proof is invalid, because the password is wrong or the user does not exist.
    #[error("invalid user name or password")]
    WrongPassword,
    /// The server's signature is invalid, so the server may be an impostor.
    #[error("invalid SCRAM server signature: the server could not prove that it has this user's credential")]
    InvalidServerSignature,
}

/// A parsed SCRAM client-first message, which names the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientFirst {
    /// The identity that the client asks to act as. If empty, it is `user`.
    pub authorization_id: String,
    /// The user name, or the token ID if `is_token` is set.
    pub user: String,
    /// Whether the client sent the `tokenauth=true` extension to authenticate with a delegation token (KIP-48).
    pub is_token: bool,
    header: String,
    bare: String,
    nonce: String,
}

impl ClientFirst {
    /// Parses a client-first message.
    ///
    /// # Errors
    ///
    /// Returns [`ScramError::ChannelBinding`] if the client requires channel binding, and [`ScramError::Malformed`] if
    /// the message is invalid or longer than 4096 bytes.
    pub fn parse(token: &[u8]) -> Result<Self, ScramError> {
        /// The maximum size of a SCRAM client-first message. It is small because the server keeps several copies for a
        /// client that is not yet authenticated.
        const MAX_BYTES: usize = 4096;
        let text =
            std::str::from_utf8(token).ok().filter(|text| text.len() <= MAX_BYTES).ok_or(ScramError::Malformed)?;
        let mut parts = text.splitn(3, ',');
        let binding = parts.next().unwrap_or_default();
        let authorization = parts.next().ok_or(ScramError::Malformed)?;
        let bare = parts.next().ok_or(ScramError::Malformed)?;
        match binding {
            "n" | "y" => {}
            _ if binding.starts_with("p=") => return Err(ScramError::ChannelBinding),
            _ => return Err(ScramError::Malformed),
        }
        let authorization_id = match authorization {
            "" => String::new(),
            _ => unescape_name(authorization.strip_prefix("a=").ok_or(ScramError::Malformed)?)?,
        };
        let mut attributes = bare.split(',');
        let mut attribute =
            |name| attributes.next().and_then(|text| text.strip_prefix(name)).ok_or(ScramError::Malformed);
        let user = unescape_name(attribute("n=")?)?;
        let nonce = attribute("r=")?.to_owned();
        if user.is_empty() || !is_nonce(&nonce) {
            return Err(ScramError::Malformed);
        }
        Ok(ClientFirst {
            authorization_id,
            user,
            is_token: attributes.any(|extension| extension == "tokenauth=true"),
            header: format!("{binding},{authorization},"),
            bare: bare.to_owned(),
            nonce,
        })
    }

    /// Returns the server-first message and the state needed to verify the client's reply. `nonce` must be random and
    /// printable.
    pub fn challenge(self, hash: Hash, credential: Credential, nonce: &str) -> (Vec<u8>, Challenge) {
        let nonce = format!("{}{nonce}", self.nonce);
        let first = server_first(&nonce, &credential.salt, credential.iterations);
        let auth_message = format!("{},{first}", self.bare);
        (first.into_bytes(), Challenge { hash, credential, header: BASE64.encode(self.header), nonce, auth_message })
    }
}

fn server_first(nonce: &str, salt: &[u8], iterations: u32) -> String {
    format!("r={nonce},s={},i={iterations}", BASE64.encode(salt))
}

/// The server's state between sending the server-first message and receiving the client-final message.
#[derive(Debug)]
pub struct Challenge {
    hash: Hash,
    credential: Credential,
    header: String,
    nonce: String,
    auth_message: String,
}

impl Challenge {
    /// Verifies the client-final message and returns the server-final message, which contains the server's signature.
    ///
    /// # Errors
    ///
    /// Returns [`ScramError::WrongPassword`] if the proof is invalid, or another variant if the message is malformed or
    /// does not match this exchange.
    pub fn verify(self, token: &[u8]) -> Result<Vec<u8>, ScramError> {
        let text = std::str::from_utf8(token).map_err(|_| ScramError::Malformed)?;
        let (without_proof, proof) = text.rsplit_once(",p=").ok_or(ScramError::Malformed)?;
        let mut attributes = without_proof.split(',');
        let mut attribute =
            |name| attributes.next().and_then(|text| text.strip_prefix(name)).ok_or(ScramError::Malformed);
        if attribute("c=")? != self.header {
            return Err(ScramError::ChannelBinding);
        }
        // librdkafka before 2.6.1, which Linux distributions still ship, prepends its own nonce a second time. A suffix
        // match is safe because the suffix includes the server's fresh nonce.
        if !attribute("r=")?.ends_with(&self.nonce) {
            return Err(ScramError::Nonce);
        }
        let proof = BASE64.decode(proof).map_err(|_| ScramError::Malformed)?;
        let auth_message = format!("{},{without_proof}", self.auth_message);
        let signature = self.hash.hmac(&self.credential.stored_key, auth_message.as_bytes());
        let client_key = xor(&proof, &signature).ok_or(ScramError::Malformed)?;
        // An unknown user always fails this check, because its decoy credential has an empty stored key, which never
        // equals a digest.
        if !bool::from(self.hash.digest(&client_key).ct_eq(&self.credential.stored_key)) {
            return Err(ScramError::WrongPassword);
        }
        let server_signature = self.hash.hmac(&self.credential.server_key, auth_message.as_bytes());
        Ok(format!("v={}", BASE64.encode(server_signature)).into_bytes())
    }
}

/// The client side of a SCRAM exchange, after it has sent the client-first message.
#[derive(Debug)]
pub struct ScramClient {
    hash: Hash,
    bare: String,
    nonce: String,
}

impl ScramClient {
    /// Starts an exchange and returns it with the client-first message. `nonce` must be random and printable.
    pub fn begin(hash: Hash, user: &str, nonce: &str) -> (Vec<u8>, Self) {
        ScramClient::with_extensions(hash, user, nonce, "")
    }

    /// Starts an exchange that authenticates with a delegation token. Otherwise the same as [`ScramClient::begin`].
    pub fn begin_delegated(hash: Hash, token_id: &str, nonce: &str) -> (Vec<u8>, Self) {
        ScramClient::with_extensions(hash, token_id, nonce, ",tokenauth=true")
    }

    fn with_extensions(hash: Hash, user: &str, nonce: &str, extensions: &str) -> (Vec<u8>, Self) {
        let bare = format!("n={},r={nonce}{extensions}", user.replace('=', "=3D").replace(',', "=2C"));
        (format!("n,,{bare}").into_bytes(), ScramClient { hash, bare, nonce: nonce.to_owned() })
    }

    /// Processes the server-first message. Returns the client-final message and the signature that the server must send
    /// next.
    ///
    /// # Errors
    ///
    /// Returns [`ScramError::Nonce`] if the server's nonce does not extend the client's. Returns
    /// [`ScramError::Malformed`] if the message is invalid or its iteration count is outside 4,096 to 1,000,000.
    pub fn respond(self, password: &str, token: &[u8]) -> Result<(Vec<u8>, ServerSignature), ScramError> {
        /// The accepted iteration counts. A lower count would let a malicious server guess the password cheaply.
        const ITERATIONS: std::ops::RangeInclusive<u32> = 4096..=1_000_000;
        let first = std::str::from_utf8(token).map_err(|_| ScramError::Malformed)?;
        let mut attributes = first.split(',');
        let mut attribute =
            |name| attributes.next().and_then(|text| text.strip_prefix(name)).ok_or(ScramError::Malformed);
        let nonce = attribute("r=")?;
        let salt = attribute("s=")?;
        let iterations = attribute("i=")?;
        if !nonce.starts_with(&self.nonce) || nonce.len() == self.nonce.len() {
            return Err(ScramError::Nonce);
        }
        let salt = BASE64.decode(salt).ok().filter(|salt| !salt.is_empty()).ok_or(ScramError::Malformed)?;
        let iterations = iterations.parse().ok().filter(|count| ITERATIONS.contains(count));
        let salted = self.hash.salted_password(password, &salt, iterations.ok_or(ScramError::Malformed)?);
        let client_key = self.hash.hmac(&salted, b"Client Key");
        let without_proof = format!("c={},r={nonce}", BASE64.encode("n,,"));
        let auth_message = format!("{},{first},{without_proof}", self.bare);
        let signature = self.hash.hmac(&self.hash.digest(&client_key), auth_message.as_bytes());
        let proof = xor(&client_key, &signature).expect("client key and signature should both have the digest length");
        let server_key = self.hash.hmac(&salted, b"Server Key");
        let expected = format!("v={}", BASE64.encode(self.hash.hmac(&server_key, auth_message.as_bytes())));
        Ok((format!("{without_proof},p={}", BASE64.encode(proof)).into_bytes(), ServerSignature(expected)))
    }
}

/// The server-final message that a client expects from a server that has the user's credential.
#[derive(Debug)]
pub struct ServerSignature(String);

impl ServerSignature {
    /// Compares the server-final message with the expected one in constant time.
    ///
    /// # Errors
    ///
    /// Returns [`ScramError::InvalidServerSignature`] if they differ.
    pub fn verify(&self, token: &[u8]) -> Result<(), ScramError> {
        if bool::from(token.ct_eq(self.0.as_bytes())) { Ok(()) } else { Err(ScramError::InvalidServerSignature) }
    }
}

fn xor(a: &[u8], b: &[u8]) -> Option<Vec<u8>> {
    (a.len() == b.len()).then(|| a.iter().zip(b).map(|(a, b)| a ^ b).collect())
}

fn is_nonce(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_graphic() && b != b',')
}

/// Decodes a SCRAM user name, in which `=2C` stands for a comma and `=3D` for an equals sign.
fn unescape_name(text: &str) -> Result<String, ScramError> {
    let mut parts = text.split('=');
    let mut name = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (ch, rest) = match (part.strip_prefix("2C"), part.strip_prefix("3D")) {
            (Some(rest), _) => (',', rest),
            (_, Some(rest)) => ('=', rest),
            _ => return Err(ScramError::Malformed),
        };
        name.push(ch);
        name.push_str(rest);
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Uses the test vector from RFC 7677, which is independent of this implementation.
    #[test]
    fn client_and_server_match_the_rfc_7677_example() {
        let salt = BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").expect("salt should be valid Base64");
        let credential = Credential::new(Hash::Sha256, "pencil", salt, 4096);
        let (first, client) = ScramClient::begin(Hash::Sha256, "user", "rOprNGfwEbeRWgbNEkqO");
        assert_eq!(first, b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let parsed = ClientFirst::parse(&first).expect("client-first message should parse");
        let (challenge, server) = parsed.challenge(Hash::Sha256, credential, "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0");
        assert_eq!(
            challenge,
            b"r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
        );
        let (proof, expected) = client.respond("pencil", &challenge).expect("server-first message should be valid");
        assert_eq!(
            proof,
            b"c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
        );
        let last = server.verify(&proof).expect("proof should be accepted");
        assert_eq!(last, b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        assert_eq!(expected.verify(&last), Ok(()));
        assert_eq!(
            expected.verify(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G5="),
            Err(ScramError::InvalidServerSignature)
        );
    }

    fn attempt(credential: Credential, password: &str, nonce: &str) -> Result<(), ScramError> {
        let hash = Hash::Sha512;
        let (first, client) = ScramClient::begin(hash, "CN=a,O=b", "abc");
        let first = ClientFirst::parse(&first)?;
        assert_eq!((first.user.as_str(), first.is_token), ("CN=a,O=b", false));
        let (challenge, server) = first.challenge(hash, credential, nonce);
        let (proof, expected) = client.respond(password, &challenge)?;
        expected.verify(&server.verify(&proof)?)
    }

    #[test]
    fn only_the_correct_password_is_accepted() {
        let credential = Credential::new(Hash::Sha512, "päss", vec![1, 2, 3], 4096);
        assert_eq!(attempt(credential.clone(), "päss", "x"), Ok(()));
        assert_eq!(attempt(credential.clone(), "pass", "x"), Err(ScramError::WrongPassword));
        assert_eq!(attempt(credential, "", "x"), Err(ScramError::WrongPassword));
        let decoy = || Credential::decoy(Hash::Sha512, b"secret", "eve", &[]);
        assert_eq!(decoy(), decoy());
        assert_eq!(attempt(decoy(), "", "x"), Err(ScramError::WrongPassword));
    }

    #[test]
    fn decoy_salts_imitate_the_salts_of_real_users() {
        let user =
            |salt: &[u8], iterations| Credential::from_salted_password(Hash::Sha256, salt.to_vec(), b"", iterations);
        let decoys = |users: &[Credential]| {
            let kinds = Vec::from_iter(BTreeSet::from_iter(users.iter().map(Credential::kind)));
            Vec::from_iter((0..100).map(|name| Credential::decoy(Hash::Sha256, b"secret", &name.to_string(), &kinds)))
        };
        let kinds = |users: &[Credential]| {
            let length = |credential: &Credential| {
                if credential.salt.is_ascii() && credential.salt.len() > 20 {
                    None
                } else {
                    Some(credential.salt.len())
                }
            };
            Vec::from_iter(BTreeSet::from_iter(
                decoys(users).iter().map(|credential| (length(credential), credential.iterations)),
            ))
        };
        let (chronik_user, java_user) = (user(&[200; 16], 4096), user(b"1x2y3z4a5b6c7d8e9f0g1h2i3", 8192));
        assert_eq!(kinds(&[]), [(Some(16), 4096)]);
        assert_eq!(kinds(std::slice::from_ref(&chronik_user)), [(Some(16), 4096)]);
        assert_eq!(kinds(std::slice::from_ref(&java_user)), [(None, 8192)]);
        let mut users = vec![chronik_user, java_user, user(&[200; 64], 5000)];
        assert_eq!(kinds(&users), [(None, 8192), (Some(16), 4096), (Some(64), 5000)]);
        let before = decoys(&users);
        users.push(user(b"zzzzzzzzzzzzzzzzzzzzzzzz", 8192));
        assert_eq!(decoys(&users), before, "adding a user of an existing kind should not change any decoy");
    }

    /// If the server added nothing to the client's nonce, or did not check it, a recorded exchange could be replayed
    /// (CVE-2024-56128).
    #[test]
    fn nonces_are_checked_on_both_sides() {
        let credential = || Credential::new(Hash::Sha512, "a", vec![1], 4096);
        assert_eq!(attempt(credential(), "a", ""), Err(ScramError::Nonce));
        let challenge = |nonce: &str| {
            let first = ClientFirst::parse(b"n,,n=a,r=abc").expect("client-first message should parse");
            first.challenge(Hash::Sha512, credential(), nonce).1
        };
        let (_, client) = ScramClient::begin(Hash::Sha512, "a", "abc");
        let (proof, _) = client.respond("a", b"r=abcold,s=AQ==,i=4096").expect("server-first message should be valid");
        assert_eq!(challenge("new").verify(&proof), Err(ScramError::Nonce));
        assert_eq!(challenge("old").verify(&proof).map(drop), Ok(()));
    }

    /// librdkafka before 2.6.1 repeats its own nonce in the client-final message.
    #[test]
    fn duplicated_client_nonce_is_accepted() {
        let hash = Hash::Sha512;
        let first = ClientFirst::parse(b"n,,n=a,r=abc").expect("client-first message should parse");
        let (challenge, server) = first.challenge(hash, Credential::new(hash, "a", vec![1], 4096), "new");
        let without_proof = "c=biws,r=abcabcnew";
        let auth_message = format!("n=a,r=abc,{},{without_proof}", String::from_utf8_lossy(&challenge));
        let client_key = hash.hmac(&hash.salted_password("a", &[1], 4096), b"Client Key");
        let signature = hash.hmac(&hash.digest(&client_key), auth_message.as_bytes());
        let proof = BASE64
            .encode(xor(&client_key, &signature).expect("client key and signature should both have the digest length"));
        assert!(server.verify(format!("{without_proof},p={proof}").as_bytes()).is_ok());
    }

    #[test]
    fn malformed_messages_are_rejected() {
        for text in [
            &format!("n,,n=a,r={}", "b".repeat(5_000)),
            "",
            "n",
            "n,,",
            "n,,n=,r=a",
            "n,,n=a",
            "n,,n=a,r=",
            "x,,n=a,r=b",
            "n,b,n=a,r=b",
            "n,,m=x,n=a,r=b",
            "n,,n=a=2D,r=b",
        ] {
            assert_eq!(ClientFirst::parse(text.as_bytes()), Err(ScramError::Malformed), "{text}");
        }
        assert_eq!(ClientFirst::parse(b"p=tls-unique,,n=a,r=b"), Err(ScramError::ChannelBinding));
        let token = ClientFirst::parse(b"n,a=b,n=a,r=b,tokenauth=true").expect("client-first message should parse");
        assert!(token.is_token && token.authorization_id == "b");
        for text in
            ["", "r=abcd", "r=abcd,s=!,i=1", "r=abcd,s=AQ==,i=0", "r=abcd,s=AQ==,i=2000000", "r=abcd,s=AQ==,i=x"]
        {
            let (_, client) = ScramClient::begin(Hash::Sha256, "a", "abc");
            assert_eq!(client.respond("a", text.as_bytes()).map(drop), Err(ScramError::Malformed), "{text}");
        }
    }
}
