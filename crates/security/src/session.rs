//! Who the client of one connection is: nobody, until an exchange has ended well; then the same principal for good, until what it has
//! proven is revoked, or it has not authenticated again in time (KIP-368). Times are milliseconds of a clock that never goes back.

use std::sync::Arc;

use crate::Principal;
use crate::sasl::{Accounts, Exchange, Mechanism, Proof, Proven, Refused};

/// A client may authenticate again at most this often, as with Kafka.
const AGAIN_AFTER_MS: u64 = 1_000;
/// How late a request may be read that was sent in time: clients count from when they read our answer, and leave a twentieth.
pub const GRACE_MS: u64 = 5_000;

#[derive(Debug, Default)]
pub struct Session {
    exchange: Option<Exchange>,
    /// Stays while the client authenticates again.
    identity: Option<Identity>,
    /// After any error: a connection has one try.
    is_over: bool,
}

#[derive(Debug)]
pub struct Identity {
    pub principal: Arc<Principal>,
    pub mechanism: Mechanism,
    pub proof: Proof,
    since_ms: u64,
    lifetime_ms: Option<u64>,
}

/// What a client is told during an exchange.
#[derive(Debug, PartialEq, Eq)]
pub struct Answer {
    pub token: Vec<u8>,
    /// With the last one: within what time it has to authenticate again, if ever.
    pub lifetime_ms: Option<u64>,
}

/// Why a connection ends.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    #[error(transparent)]
    Refused(#[from] Refused),
    #[error("a request is out of turn in an authentication")]
    OutOfTurn,
    #[error("a client cannot change from {before} to {now}")]
    AnotherMechanism { before: Mechanism, now: Mechanism },
    #[error("{0} has not authenticated again in time")]
    Lapsed(Arc<Principal>),
    #[error("the credential of {0} has expired, or was changed or revoked")]
    Revoked(Arc<Principal>),
}

impl Session {
    /// Who was let in last, whether or not that still holds.
    pub fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    /// The mechanism of the exchange that is under way.
    pub fn exchanging(&self) -> Option<Mechanism> {
        self.exchange.as_ref().map(Exchange::mechanism)
    }

    /// Whether an exchange may begin.
    pub fn may_begin(&self, now_ms: u64) -> bool {
        let is_due = |known: &Identity| now_ms >= known.since_ms + AGAIN_AFTER_MS;
        !self.is_over && self.exchange.is_none() && self.identity.as_ref().is_none_or(is_due)
    }

    /// The client has chosen one of the mechanisms that are offered.
    ///
    /// # Errors
    /// It is out of turn, or another one than before.
    pub fn begin(&mut self, mechanism: Mechanism, now_ms: u64) -> Result<(), SessionError> {
        let refused = match &self.identity {
            _ if !self.may_begin(now_ms) => SessionError::OutOfTurn,
            Some(known) if known.mechanism != mechanism => {
                SessionError::AnotherMechanism { before: known.mechanism, now: mechanism }
            }
            _ => {
                self.exchange = Some(Exchange::new(mechanism));
                return Ok(());
            }
        };
        Err(self.end(refused))
    }

    /// Takes what the client says next.
    ///
    /// # Errors
    /// It is not let in.
    pub fn step(&mut self, token: &[u8], accounts: &impl Accounts, now_ms: u64) -> Result<Answer, SessionError> {
        let Some(exchange) = &mut self.exchange else { return Err(self.end(SessionError::OutOfTurn)) };
        let mechanism = exchange.mechanism();
        let step = exchange.step(token, accounts).map_err(|refused| self.end(refused.into()))?;
        let Some(Proven { principal, proof }) = step.proven else {
            return Ok(Answer { token: step.token, lifetime_ms: None });
        };
        let before = self.identity.as_ref().map(|known| known.principal.clone());
        if let Some(before) = before.filter(|before| **before != principal) {
            // As a wrong password: or those of others could be tried here, where no limit for strangers holds.
            let reason = format!("{before} cannot become {principal} on the same connection");
            return Err(self.end(Refused { mechanism, claimed: Some(principal), reason }.into()));
        }
        let lifetime_ms = accounts.lifetime_ms(mechanism, &proof);
        let principal = Arc::new(principal);
        self.identity = Some(Identity { principal, mechanism, proof, since_ms: now_ms, lifetime_ms });
        self.exchange = None;
        Ok(Answer { token: step.token, lifetime_ms })
    }

    /// Who asks for what comes now.
    ///
    /// # Errors
    /// Nobody may.
    pub fn requester(&self, accounts: &impl Accounts, now_ms: u64) -> Result<&Identity, SessionError> {
        let known = self.identity.as_ref().filter(|_| !self.is_over && self.exchange.is_none());
        let known = known.ok_or(SessionError::OutOfTurn)?;
        if known.lifetime_ms.is_some_and(|lifetime_ms| now_ms >= lifetime_ms.saturating_add(known.since_ms + GRACE_MS))
        {
            return Err(SessionError::Lapsed(known.principal.clone()));
        }
        self.check_revocation(accounts).map(|()| known)
    }

    /// Also for a client that asks for nothing. One whose time is merely up is let be: Java's authenticates again before its next request.
    ///
    /// # Errors
    /// What it has proven holds no longer.
    pub fn check_revocation(&self, accounts: &impl Accounts) -> Result<(), SessionError> {
        match &self.identity {
            Some(known) if !accounts.holds(&known.proof) => Err(SessionError::Revoked(known.principal.clone())),
            _ => Ok(()),
        }
    }

    fn end(&mut self, error: SessionError) -> SessionError {
        (self.exchange, self.is_over) = (None, true);
        error
    }
}
