//! OAUTHBEARER (RFC 7628, KIP-255, KIP-768): a client shows a JSON Web Token, which an identity provider has signed.
//!
//! There is no way around the signature: unsigned tokens, and those signed with a shared secret, are never taken (CVE-2026-33557).

use std::sync::Arc;

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{AlgorithmFamily, DecodingKey, DecodingKeyKind, Header, Validation};
use serde_json::Value;

/// Of an RSA key, as RFC 7518 asks.
const MIN_MODULUS_BYTES: usize = 2048 / 8;
/// Keys that one token is tried against: it need not name its own.
const MAX_TRIES: usize = 8;

/// What a token has to say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expected {
    /// `None`: whoever has the keys.
    pub issuer: Option<String>,
    /// It has to name one of them. Where there are none it must name none: it is meant for somebody else (RFC 7519, 4.1.3).
    pub audiences: Vec<String>,
    pub clock_skew_ms: i64,
    /// The claim that has the name of the user.
    pub subject_claim: String,
}

/// The keys by which an identity provider signs (JWKS, RFC 7517). By default none, so that nobody is let in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Jwks(Vec<Arc<Jwk>>);

/// What a good token says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bearer {
    pub subject: String,
    /// Milliseconds since the Unix epoch, later than when it was verified.
    pub expiry_ms: i64,
    key: Arc<Jwk>,
}

/// Why a token is not taken. The texts are for the log, and have nothing of the token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BearerError {
    #[error("a token that is malformed, or not signed")]
    Malformed,
    #[error("a token signed by a key that the identity provider does not name")]
    UnknownKey,
    #[error("a token with a wrong signature")]
    Signature,
    #[error("a token of another issuer than sasl.oauthbearer.expected.issuer")]
    Issuer,
    #[error("a token for another audience than sasl.oauthbearer.expected.audience")]
    Audience,
    #[error("a token that has expired")]
    Expired,
    #[error("a token that is not valid yet")]
    Early,
    #[error("a token without the claim {0}")]
    MissingClaim(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it is no JSON Web Key Set")]
pub struct MalformedJwks;

impl Jwks {
    /// Keys that are not public ones for signatures, too short, or of a kind not known here are passed over.
    ///
    /// # Errors
    /// It is no JSON object with `keys`.
    pub fn parse(json: &[u8]) -> Result<Self, MalformedJwks> {
        let set: Value = serde_json::from_slice(json).map_err(|_| MalformedJwks)?;
        let keys = set["keys"].as_array().ok_or(MalformedJwks)?;
        let keys = keys.iter().filter_map(|key| serde_json::from_value(key.clone()).ok());
        Ok(Jwks(keys.filter(verifies).map(Arc::new).collect()))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a token names a key that is not among these: it may be a new one.
    pub fn lacks_key_of(&self, token: &str) -> bool {
        jsonwebtoken::decode_header(token).is_ok_and(|header| self.named_by(&header).next().is_none())
    }

    /// Whether the key that signed is still among these.
    pub fn vouches_for(&self, bearer: &Bearer) -> bool {
        self.0.iter().any(|key| key.algorithm == bearer.key.algorithm)
    }

    /// `now_ms`: since the Unix epoch.
    ///
    /// # Errors
    /// The token is not to be taken.
    pub fn verify(&self, token: &str, expected: &Expected, now_ms: i64) -> Result<Bearer, BearerError> {
        let header = jsonwebtoken::decode_header(token).map_err(|_| BearerError::Malformed)?;
        let mut refused = BearerError::UnknownKey;
        for key in self.named_by(&header).take(MAX_TRIES) {
            match signed_claims(token, &header, key, expected) {
                Err(BearerError::Signature) => refused = BearerError::Signature,
                claims => return bearer(&claims?, key, expected, now_ms),
            }
        }
        Err(refused)
    }

    fn named_by<'a>(&'a self, header: &'a Header) -> impl Iterator<Item = &'a Arc<Jwk>> {
        self.0.iter().filter(|key| header.kid.is_none() || key.common.key_id == header.kid)
    }
}

fn verifies(jwk: &Jwk) -> bool {
    let Ok(key) = DecodingKey::from_jwk(jwk) else { return false };
    let is_weak = matches!(key.kind(), DecodingKeyKind::RsaModulusExponent { n, .. } if n.len() < MIN_MODULUS_BYTES);
    let is_for_signatures = matches!(jwk.common.public_key_use, None | Some(PublicKeyUse::Signature));
    is_for_signatures && !is_weak && key.family() != AlgorithmFamily::Hmac
}

fn signed_claims(token: &str, header: &Header, key: &Jwk, expected: &Expected) -> Result<Value, BearerError> {
    // The key says what kind of signature it makes, not the token.
    let key = DecodingKey::from_jwk(key).ok().filter(|key| key.family().algorithms().contains(&header.alg));
    let key = key.ok_or(BearerError::Signature)?;
    let mut validation = Validation::new(header.alg);
    // The library would ask the system's clock.
    validation.validate_exp = false;
    if let Some(issuer) = &expected.issuer {
        validation.set_issuer(&[issuer]);
        validation.required_spec_claims.insert("iss".to_owned());
    }
    if !expected.audiences.is_empty() {
        validation.set_audience(&expected.audiences);
        validation.required_spec_claims.insert("aud".to_owned());
    }
    jsonwebtoken::decode(token, &key, &validation).map(|data| data.claims).map_err(|error| match error.into_kind() {
        ErrorKind::InvalidIssuer => BearerError::Issuer,
        ErrorKind::InvalidAudience => BearerError::Audience,
        ErrorKind::MissingRequiredClaim(claim) => BearerError::MissingClaim(claim),
        ErrorKind::InvalidClaimFormat(_) | ErrorKind::Json(_) => BearerError::Malformed,
        _ => BearerError::Signature,
    })
}

fn bearer(claims: &Value, key: &Arc<Jwk>, expected: &Expected, now_ms: i64) -> Result<Bearer, BearerError> {
    let time_ms = |claim: &Value| claim.as_f64().map(|seconds| (seconds * 1e3) as i64).ok_or(BearerError::Malformed);
    let not_before_ms = claims.get("nbf").map_or(Ok(i64::MIN), time_ms)?;
    if not_before_ms > now_ms.saturating_add(expected.clock_skew_ms) {
        return Err(BearerError::Early);
    }
    // The skew lets in who seems to be late, and prolongs nobody else's session.
    let said_ms = time_ms(&claims["exp"])?;
    let ends = [said_ms, said_ms.saturating_add(expected.clock_skew_ms)];
    let expiry_ms = ends.into_iter().find(|end_ms| *end_ms > now_ms).ok_or(BearerError::Expired)?;
    let subject = claims[&expected.subject_claim].as_str().filter(|subject| !subject.trim().is_empty());
    let subject = subject.ok_or_else(|| BearerError::MissingClaim(expected.subject_claim.clone()))?;
    Ok(Bearer { subject: subject.to_owned(), expiry_ms, key: key.clone() })
}

/// All that a client says (RFC 7628, 3.1). Its extensions (KIP-342) mean nothing here.
pub struct ClientMessage<'a> {
    /// Whom it wants to act for; empty: the subject of the token.
    pub authorization_id: &'a str,
    pub token: &'a str,
}

impl<'a> ClientMessage<'a> {
    pub fn parse(message: &'a [u8]) -> Option<Self> {
        let text = std::str::from_utf8(message).ok()?.strip_suffix("\x01\x01")?;
        let (authorization, pairs) = text.strip_prefix("n,")?.split_once(",\x01")?;
        let authorization_id = if authorization.is_empty() { "" } else { authorization.strip_prefix("a=")? };
        let (scheme, token) = pairs.split('\x01').find_map(|pair| pair.strip_prefix("auth="))?.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then_some(ClientMessage { authorization_id, token: token.trim() })
    }

    /// What a client says that has this token.
    pub fn of(token: &str) -> Vec<u8> {
        format!("n,,\x01auth=Bearer {token}\x01\x01").into_bytes()
    }
}
