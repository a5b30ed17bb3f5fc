//! Delegation tokens are made, renewed and expired, with the checks that Kafka's controller makes (KIP-48, KIP-373).

use chronik_security::Principal;

use super::Draft;
use super::scram::credential_record;
use crate::error::DelegationTokenError;
use crate::record::{DelegationTokenRecord, Record, RemoveDelegationToken};
use crate::request::{ChangeDelegationToken, CreateDelegationToken};

/// Every user may make tokens: none is to leave no room for those of others.
const MAX_OF_ONE_REQUESTER: usize = 1_000;
const MAX_TOKENS: usize = 20_000;
/// Of the principals that one token names.
const MAX_NAMED_BYTES: usize = 4_096;
const MAX_RENEWERS: usize = 32;

impl Draft<'_> {
    pub(super) fn create_delegation_token(
        &mut self,
        request: CreateDelegationToken,
    ) -> Result<DelegationTokenRecord, DelegationTokenError> {
        let CreateDelegationToken { token_id, owner, requester, renewers, hmac_digest, .. } = request;
        if renewers.len() > MAX_RENEWERS
            || renewers.iter().chain([&owner, &requester]).map(String::len).sum::<usize>() > MAX_NAMED_BYTES
        {
            return Err(DelegationTokenError::Malformed);
        }
        let credentials = request.credentials.into_iter().map(|(mechanism, new)| credential_record(mechanism, new));
        let credentials = credentials.collect::<Option<_>>().ok_or(DelegationTokenError::Malformed)?;
        let known = self.image.delegation_tokens();
        let of_requester = known.values().filter(|token| token.requester == requester).count();
        if known.len() >= MAX_TOKENS || of_requester >= MAX_OF_ONE_REQUESTER {
            return Err(DelegationTokenError::TooMany);
        }
        let max_ms = self.now_ms.saturating_add(request.max_lifetime_ms);
        let token = DelegationTokenRecord {
            token_id,
            owner,
            requester,
            renewers,
            issue_ms: self.now_ms,
            expiry_ms: self.now_ms.saturating_add(request.period_ms).min(max_ms),
            max_ms,
            hmac_digest,
            credentials,
        };
        self.decide(vec![Record::DelegationToken(token.clone())]);
        self.keep_salt_secret(request.salt_secret);
        Ok(token)
    }

    /// When it expires now.
    pub(super) fn change_delegation_token(
        &mut self,
        request: &ChangeDelegationToken,
    ) -> Result<i64, DelegationTokenError> {
        let found = self.image.delegation_token_by_digest(&request.hmac_digest);
        let token = DelegationTokenRecord::clone(found.ok_or(DelegationTokenError::NotFound)?);
        if !token.managers().any(|manager| *manager == request.principal) {
            return Err(DelegationTokenError::OwnerMismatch);
        }
        let Some(period_ms) = request.period_ms else {
            self.decide(vec![removal(&token)]);
            return Ok(self.now_ms);
        };
        if token.is_expired(self.now_ms) {
            return Err(DelegationTokenError::Expired);
        }
        let expiry_ms = self.now_ms.saturating_add(period_ms).min(token.max_ms);
        self.decide(vec![Record::DelegationToken(DelegationTokenRecord { expiry_ms, ..token })]);
        Ok(expiry_ms)
    }

    /// What has to come with the removal of a user: nobody else could expire its tokens.
    pub(super) fn without_delegation_tokens_of(&self, user: &str) -> Vec<Record> {
        let user = Principal::user(user).to_string();
        let tokens = self.image.delegation_tokens().values();
        tokens.filter(|token| token.owner == user || token.requester == user).map(|token| removal(token)).collect()
    }

    /// As many as fit into an entry.
    pub(super) fn remove_expired_delegation_tokens(&mut self) {
        let known = self.image.delegation_tokens().clone();
        for token in known.values() {
            if token.is_expired(self.now_ms) && self.add(vec![removal(token)]).is_err() {
                break;
            }
        }
    }
}

fn removal(token: &DelegationTokenRecord) -> Record {
    Record::RemoveDelegationToken(RemoveDelegationToken { token_id: token.token_id.clone() })
}
