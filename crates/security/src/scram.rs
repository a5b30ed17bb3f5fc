//! SCRAM (RFC 5802, RFC 7677), both sides, without channel binding. Like Kafka, and unlike the RFC, names and passwords are taken as
//! they are, without SASLprep.
//!
//! Written here rather than taken from a library: a user who does not exist has to get the same salt at every try, and delegation
//! tokens come as an extension of the client's first message (KIP-48).

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256, Sha512};
use subtle::ConstantTimeEq;

/// Bytes of a salt that is made here. All their bits are random, as those that a user who does not exist is asked by.
pub const SALT_BYTES: usize = 16;
/// Iterations where nobody says how many: those of Kafka's tools.
pub const USUAL_ITERATIONS: u32 = 4096;

/// The hash that a mechanism is named after.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Hash {
    Sha256,
    Sha512,
}

impl Hash {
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

    /// Kafka's number of the mechanism that is named after it (KIP-554).
    pub fn mechanism_number(self) -> i8 {
        match self {
            Hash::Sha256 => 1,
            Hash::Sha512 => 2,
        }
    }

    /// That of the mechanism with this number.
    pub fn of_mechanism(number: i8) -> Option<Self> {
        Hash::ALL.into_iter().find(|hash| hash.mechanism_number() == number)
    }

    /// How many bytes it gives.
    pub fn size(self) -> usize {
        match self {
            Hash::Sha256 => 32,
            Hash::Sha512 => 64,
        }
    }

    /// PBKDF2. Takes some milliseconds: it is meant to.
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
    let mut mac = <M as KeyInit>::new_from_slice(key).expect("HMAC takes keys of any length");
    mac.update(message);
    mac.finalize().into_bytes().to_vec()
}

/// What a server keeps of a password. Whoever has it can pose as the server, not as the user.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    pub salt: Vec<u8>,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
    pub iterations: u32,
}

/// Secrets are not printed.
impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Credential({} iterations)", self.iterations)
    }
}

impl Credential {
    /// As clients send it to be kept (KIP-554).
    pub fn from_salted_password(hash: Hash, salt: Vec<u8>, salted_password: &[u8], iterations: u32) -> Self {
        let client_key = hash.hmac(salted_password, b"Client Key");
        let server_key = hash.hmac(salted_password, b"Server Key");
        Credential { salt, stored_key: hash.digest(&client_key), server_key, iterations }
    }

    pub fn new(hash: Hash, password: &str, salt: Vec<u8>, iterations: u32) -> Self {
        let salted_password = hash.salted_password(password, &salt, iterations);
        Self::from_salted_password(hash, salt, &salted_password, iterations)
    }

    pub fn kind(&self) -> CredentialKind {
        CredentialKind { shape: SaltShape::of(&self.salt), iterations: self.iterations }
    }

    /// What a user who does not exist is asked by, so that nobody learns who does: the same at each try, as `secret` is, and met by no
    /// password. It is, by the name, of one of the `kinds` of those who do exist; without any, as those made here. So it changes only
    /// when a new kind comes, or the last credential of one goes.
    pub fn of_nobody(hash: Hash, secret: &[u8], user: &str, kinds: &[CredentialKind]) -> Self {
        let chance = hash.hmac(secret, user.as_bytes());
        let place = usize::from(chance[hash.size() - 1]) % kinds.len().max(1);
        let ours = CredentialKind { shape: SaltShape::Bytes(SALT_BYTES), iterations: USUAL_ITERATIONS };
        let CredentialKind { shape, iterations } = kinds.get(place).copied().unwrap_or(ours);
        let salt = match shape {
            SaltShape::Java => as_java_writes(&chance[..=SALT_BYTES]),
            SaltShape::Bytes(count) => {
                (0..u32::MAX).flat_map(|block| hash.hmac(&chance, &block.to_be_bytes())).take(count).collect()
            }
        };
        Credential { salt, stored_key: Vec::new(), server_key: vec![0; hash.size()], iterations }
    }
}

/// What anybody learns of a credential by asking for its user, but for the salt itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CredentialKind {
    shape: SaltShape,
    iterations: u32,
}

/// What a salt tells of the tool that made it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SaltShape {
    /// So many random ones.
    Bytes(usize),
    /// The digits of a random number, as Apache Kafka's tools have it.
    Java,
}

impl SaltShape {
    fn of(salt: &[u8]) -> Self {
        let is_number = salt.iter().all(|byte| byte.is_ascii_digit() || byte.is_ascii_lowercase());
        if is_number && (20..=26).contains(&salt.len()) { SaltShape::Java } else { SaltShape::Bytes(salt.len()) }
    }
}

/// 130 of these 136 bits as a number to the base 36.
fn as_java_writes(chance: &[u8]) -> Vec<u8> {
    let (mut number, mut digits) = (chance.to_vec(), Vec::new());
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

/// Why an exchange fails. The texts are for logs: a client that does not know a password is told no more than that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScramError {
    #[error("a malformed message")]
    Malformed,
    #[error("channel binding is not offered")]
    ChannelBinding,
    #[error("another nonce than the one that was agreed on")]
    Nonce,
    #[error("a wrong password")]
    WrongPassword,
    #[error("the server does not know the password either")]
    WrongServer,
}

/// The first message of a client: who it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientFirst {
    /// Whom it wants to act for; empty: the user.
    pub authorization_id: String,
    pub user: String,
    /// `tokenauth=true`: the name and password are those of a delegation token.
    pub is_token: bool,
    header: String,
    bare: String,
    nonce: String,
}

impl ClientFirst {
    /// # Errors
    /// It is malformed, or asks for channel binding.
    pub fn parse(token: &[u8]) -> Result<Self, ScramError> {
        /// It is kept several times, for a stranger.
        const MAX_BYTES: usize = 4096;
        let text =
            std::str::from_utf8(token).ok().filter(|text| text.len() <= MAX_BYTES).ok_or(ScramError::Malformed)?;
        let mut parts = text.splitn(3, ',');
        let (binding, authorization) = (parts.next().unwrap_or_default(), parts.next().ok_or(ScramError::Malformed)?);
        let bare = parts.next().ok_or(ScramError::Malformed)?;
        match binding {
            "n" | "y" => {}
            _ if binding.starts_with("p=") => return Err(ScramError::ChannelBinding),
            _ => return Err(ScramError::Malformed),
        }
        let authorization_id = match authorization {
            "" => String::new(),
            _ => unescaped(authorization.strip_prefix("a=").ok_or(ScramError::Malformed)?)?,
        };
        let mut attributes = bare.split(',');
        let mut attribute =
            |name| attributes.next().and_then(|text| text.strip_prefix(name)).ok_or(ScramError::Malformed);
        let user = unescaped(attribute("n=")?)?;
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

    /// The server's answer, and what it then expects. `nonce` is random and printable.
    pub fn challenge(self, hash: Hash, credential: Credential, nonce: &str) -> (Vec<u8>, Challenge) {
        let nonce = format!("{}{nonce}", self.nonce);
        let first = server_first(&nonce, &credential.salt, credential.iterations);
        let said = format!("{},{first}", self.bare);
        (first.into_bytes(), Challenge { hash, credential, header: BASE64.encode(self.header), nonce, said })
    }
}

fn server_first(nonce: &str, salt: &[u8], iterations: u32) -> String {
    format!("r={nonce},s={},i={iterations}", BASE64.encode(salt))
}

/// What a server expects of a client that it has answered once.
#[derive(Debug)]
pub struct Challenge {
    hash: Hash,
    credential: Credential,
    header: String,
    nonce: String,
    said: String,
}

impl Challenge {
    /// The server's last message, by which it proves itself in turn.
    ///
    /// # Errors
    /// The client does not know the password, or does not keep to the exchange.
    pub fn verify(self, token: &[u8]) -> Result<Vec<u8>, ScramError> {
        let text = std::str::from_utf8(token).map_err(|_| ScramError::Malformed)?;
        let (without_proof, proof) = text.rsplit_once(",p=").ok_or(ScramError::Malformed)?;
        let mut attributes = without_proof.split(',');
        let mut attribute =
            |name| attributes.next().and_then(|text| text.strip_prefix(name)).ok_or(ScramError::Malformed);
        if attribute("c=")? != self.header {
            return Err(ScramError::ChannelBinding);
        }
        // librdkafka before 2.6.1, as distributions have it, writes its own nonce before it once more. What is new each time is in it.
        if !attribute("r=")?.ends_with(&self.nonce) {
            return Err(ScramError::Nonce);
        }
        let proof = BASE64.decode(proof).map_err(|_| ScramError::Malformed)?;
        let said = format!("{},{without_proof}", self.said);
        let signature = self.hash.hmac(&self.credential.stored_key, said.as_bytes());
        let client_key = xor(&proof, &signature).ok_or(ScramError::Malformed)?;
        // Of nobody's credential the stored key is empty, which no digest is.
        if !bool::from(self.hash.digest(&client_key).ct_eq(&self.credential.stored_key)) {
            return Err(ScramError::WrongPassword);
        }
        let proof = self.hash.hmac(&self.credential.server_key, said.as_bytes());
        Ok(format!("v={}", BASE64.encode(proof)).into_bytes())
    }
}

/// The client's side.
#[derive(Debug)]
pub struct Login {
    hash: Hash,
    bare: String,
    nonce: String,
}

impl Login {
    /// And the first message. `nonce` is random and printable.
    pub fn begin(hash: Hash, user: &str, nonce: &str) -> (Vec<u8>, Self) {
        Login::with_extensions(hash, user, nonce, "")
    }

    /// As [`Login::begin`], by a delegation token.
    pub fn begin_delegated(hash: Hash, token_id: &str, nonce: &str) -> (Vec<u8>, Self) {
        Login::with_extensions(hash, token_id, nonce, ",tokenauth=true")
    }

    fn with_extensions(hash: Hash, user: &str, nonce: &str, extensions: &str) -> (Vec<u8>, Self) {
        let bare = format!("n={},r={nonce}{extensions}", user.replace('=', "=3D").replace(',', "=2C"));
        (format!("n,,{bare}").into_bytes(), Login { hash, bare, nonce: nonce.to_owned() })
    }

    /// The answer to the server's first message, and what the server has to say last.
    ///
    /// # Errors
    /// The server does not keep to the exchange, or wants fewer than 4096 iterations or more than a million.
    pub fn answer(self, password: &str, token: &[u8]) -> Result<(Vec<u8>, Expected), ScramError> {
        /// Fewer would let a false server guess passwords cheaply.
        const ITERATIONS: std::ops::RangeInclusive<u32> = 4096..=1_000_000;
        let first = std::str::from_utf8(token).map_err(|_| ScramError::Malformed)?;
        let mut attributes = first.split(',');
        let mut attribute =
            |name| attributes.next().and_then(|text| text.strip_prefix(name)).ok_or(ScramError::Malformed);
        let (nonce, salt, iterations) = (attribute("r=")?, attribute("s=")?, attribute("i=")?);
        if !nonce.starts_with(&self.nonce) || nonce.len() == self.nonce.len() {
            return Err(ScramError::Nonce);
        }
        let salt = BASE64.decode(salt).ok().filter(|salt| !salt.is_empty()).ok_or(ScramError::Malformed)?;
        let iterations = iterations.parse().ok().filter(|count| ITERATIONS.contains(count));
        let salted = self.hash.salted_password(password, &salt, iterations.ok_or(ScramError::Malformed)?);
        let client_key = self.hash.hmac(&salted, b"Client Key");
        let without_proof = format!("c={},r={nonce}", BASE64.encode("n,,"));
        let said = format!("{},{first},{without_proof}", self.bare);
        let signature = self.hash.hmac(&self.hash.digest(&client_key), said.as_bytes());
        let proof = xor(&client_key, &signature).expect("both are as long as the hash");
        let server_key = self.hash.hmac(&salted, b"Server Key");
        let expected = format!("v={}", BASE64.encode(self.hash.hmac(&server_key, said.as_bytes())));
        Ok((format!("{without_proof},p={}", BASE64.encode(proof)).into_bytes(), Expected(expected)))
    }
}

/// What a server says that knows the password.
#[derive(Debug)]
pub struct Expected(String);

impl Expected {
    /// # Errors
    /// It does not.
    pub fn verify(&self, token: &[u8]) -> Result<(), ScramError> {
        if bool::from(token.ct_eq(self.0.as_bytes())) { Ok(()) } else { Err(ScramError::WrongServer) }
    }
}

fn xor(a: &[u8], b: &[u8]) -> Option<Vec<u8>> {
    (a.len() == b.len()).then(|| a.iter().zip(b).map(|(a, b)| a ^ b).collect())
}

fn is_nonce(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_graphic() && b != b',')
}

/// A name, in which a comma is written `=2C` and `=` as `=3D`.
fn unescaped(text: &str) -> Result<String, ScramError> {
    let mut parts = text.split('=');
    let mut name = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (sign, rest) = match (part.strip_prefix("2C"), part.strip_prefix("3D")) {
            (Some(rest), _) => (',', rest),
            (_, Some(rest)) => ('=', rest),
            _ => return Err(ScramError::Malformed),
        };
        name.push(sign);
        name.push_str(rest);
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The example of RFC 7677, which was made by another program.
    #[test]
    fn the_example_of_the_rfc_holds_on_both_sides() {
        let salt = BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").expect("it is base64");
        let credential = Credential::new(Hash::Sha256, "pencil", salt, 4096);
        let (first, login) = Login::begin(Hash::Sha256, "user", "rOprNGfwEbeRWgbNEkqO");
        assert_eq!(first, b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let parsed = ClientFirst::parse(&first).expect("it is well formed");
        let (challenge, expects) = parsed.challenge(Hash::Sha256, credential, "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0");
        assert_eq!(
            challenge,
            b"r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
        );
        let (proof, expected) = login.answer("pencil", &challenge).expect("the server keeps to it");
        assert_eq!(
            proof,
            b"c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
        );
        let last = expects.verify(&proof).expect("the password is right");
        assert_eq!(last, b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        assert_eq!(expected.verify(&last), Ok(()));
        assert_eq!(expected.verify(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G5="), Err(ScramError::WrongServer));
    }

    fn attempt(credential: Credential, password: &str, nonce: &str) -> Result<(), ScramError> {
        let hash = Hash::Sha512;
        let (first, login) = Login::begin(hash, "CN=a,O=b", "abc");
        let first = ClientFirst::parse(&first)?;
        assert_eq!((first.user.as_str(), first.is_token), ("CN=a,O=b", false));
        let (challenge, expects) = first.challenge(hash, credential, nonce);
        let (proof, expected) = login.answer(password, &challenge)?;
        expected.verify(&expects.verify(&proof)?)
    }

    #[test]
    fn only_the_password_opens() {
        let credential = Credential::new(Hash::Sha512, "päss", vec![1, 2, 3], 4096);
        assert_eq!(attempt(credential.clone(), "päss", "x"), Ok(()));
        assert_eq!(attempt(credential.clone(), "pass", "x"), Err(ScramError::WrongPassword));
        assert_eq!(attempt(credential, "", "x"), Err(ScramError::WrongPassword));
        let of_nobody = || Credential::of_nobody(Hash::Sha512, b"secret", "eve", &[]);
        assert_eq!(of_nobody(), of_nobody());
        assert_eq!(attempt(of_nobody(), "", "x"), Err(ScramError::WrongPassword));
    }

    #[test]
    fn the_salt_of_nobody_looks_as_those_of_the_users() {
        let user =
            |salt: &[u8], iterations| Credential::from_salted_password(Hash::Sha256, salt.to_vec(), b"", iterations);
        let nobodies = |users: &[Credential]| {
            let kinds = Vec::from_iter(BTreeSet::from_iter(users.iter().map(Credential::kind)));
            Vec::from_iter(
                (0..100).map(|name| Credential::of_nobody(Hash::Sha256, b"secret", &name.to_string(), &kinds)),
            )
        };
        let kinds = |users: &[Credential]| {
            let length =
                |of: &Credential| if of.salt.is_ascii() && of.salt.len() > 20 { None } else { Some(of.salt.len()) };
            Vec::from_iter(BTreeSet::from_iter(nobodies(users).iter().map(|of| (length(of), of.iterations))))
        };
        let (ours, of_java) = (user(&[200; 16], 4096), user(b"1x2y3z4a5b6c7d8e9f0g1h2i3", 8192));
        assert_eq!(kinds(&[]), [(Some(16), 4096)]);
        assert_eq!(kinds(std::slice::from_ref(&ours)), [(Some(16), 4096)]);
        assert_eq!(kinds(std::slice::from_ref(&of_java)), [(None, 8192)]);
        let mut users = vec![ours, of_java, user(&[200; 64], 5000)];
        assert_eq!(kinds(&users), [(None, 8192), (Some(16), 4096), (Some(64), 5000)]);
        let before = nobodies(&users);
        users.push(user(b"zzzzzzzzzzzzzzzzzzzzzzzz", 8192));
        assert_eq!(nobodies(&users), before, "one more of a kind changes no salt");
    }

    /// A server that adds nothing to the client's nonce could replay what it once heard (CVE-2024-56128).
    #[test]
    fn nonces_are_checked_on_both_sides() {
        let credential = || Credential::new(Hash::Sha512, "a", vec![1], 4096);
        assert_eq!(attempt(credential(), "a", ""), Err(ScramError::Nonce));
        let challenge = |nonce: &str| {
            let first = ClientFirst::parse(b"n,,n=a,r=abc").expect("it is well formed");
            first.challenge(Hash::Sha512, credential(), nonce).1
        };
        let (_, login) = Login::begin(Hash::Sha512, "a", "abc");
        let (proof, _) = login.answer("a", b"r=abcold,s=AQ==,i=4096").expect("it is well formed");
        assert_eq!(challenge("new").verify(&proof), Err(ScramError::Nonce));
        assert_eq!(challenge("old").verify(&proof).map(drop), Ok(()));
    }

    /// librdkafka does so before 2.6.1.
    #[test]
    fn a_client_may_write_its_nonce_twice() {
        let hash = Hash::Sha512;
        let first = ClientFirst::parse(b"n,,n=a,r=abc").expect("it is well formed");
        let (challenge, expects) = first.challenge(hash, Credential::new(hash, "a", vec![1], 4096), "new");
        let without_proof = "c=biws,r=abcabcnew";
        let said = format!("n=a,r=abc,{},{without_proof}", String::from_utf8_lossy(&challenge));
        let client_key = hash.hmac(&hash.salted_password("a", &[1], 4096), b"Client Key");
        let signature = hash.hmac(&hash.digest(&client_key), said.as_bytes());
        let proof = BASE64.encode(xor(&client_key, &signature).expect("both are as long as the hash"));
        assert!(expects.verify(format!("{without_proof},p={proof}").as_bytes()).is_ok());
    }

    #[test]
    fn malformed_messages_are_refused() {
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
        let token = ClientFirst::parse(b"n,a=b,n=a,r=b,tokenauth=true").expect("it is well formed");
        assert!(token.is_token && token.authorization_id == "b");
        for text in
            ["", "r=abcd", "r=abcd,s=!,i=1", "r=abcd,s=AQ==,i=0", "r=abcd,s=AQ==,i=2000000", "r=abcd,s=AQ==,i=x"]
        {
            let (_, login) = Login::begin(Hash::Sha256, "a", "abc");
            assert_eq!(login.answer("a", text.as_bytes()).map(drop), Err(ScramError::Malformed), "{text}");
        }
    }
}
