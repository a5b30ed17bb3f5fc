//! Sets and deletes SCRAM credentials, with the same validation as Kafka's controller (KIP-554).

use std::collections::BTreeMap;

use chronik_security::scram::{Credential, Hash};

use super::EntryBuilder;
use super::delegation_tokens::TokensByPrincipal;
use crate::error::AlterScramError;
use crate::image::{scram_hash, scram_record};
use crate::record::{Record, RemoveScramCredential, SaltSecret, ScramCredentialRecord};
use crate::request::{AlterScramCredentials, NewCredential, ScramChange};

const ITERATIONS: std::ops::RangeInclusive<i32> = 4096..=16_384;
/// The maximum salt length. It is far above what clients use and only bounds memory.
const MAX_SALT_BYTES: usize = 1024;

impl EntryBuilder<'_> {
    pub(super) fn alter_scram_credentials(
        &mut self,
        request: AlterScramCredentials,
    ) -> BTreeMap<String, Result<(), AlterScramError>> {
        if request.bootstrap_only && !self.image.salt_secret().is_empty() {
            return request.changes.into_iter().map(|change| (change.user, Ok(()))).collect();
        }
        let deletions = request.changes.iter().filter(|change| change.credential.is_none());
        let tokens = self.tokens_of_users(&deletions.map(|change| change.user.as_str()).collect::<Vec<_>>());
        let mut by_user: BTreeMap<String, Vec<ScramChange>> = BTreeMap::new();
        for change in request.changes {
            by_user.entry(change.user.clone()).or_default().push(change);
        }
        let results: BTreeMap<_, _> =
            by_user.into_iter().map(|(user, changes)| (user, self.alter_user(changes, &tokens))).collect();
        if !self.image.scram_credentials().is_empty() {
            self.init_salt_secret(request.salt_secret);
        }
        results
    }

    /// Stores `secret` as the secret from which brokers derive fake SCRAM salts for unknown users, unless the cluster
    /// already has one. Called when a credential or a delegation token is created.
    pub(super) fn init_salt_secret(&mut self, secret: Vec<u8>) {
        if self.image.salt_secret().is_empty() {
            self.add_unchecked(vec![Record::SaltSecret(SaltSecret { secret })]);
        }
    }

    fn alter_user(&mut self, changes: Vec<ScramChange>, tokens: &TokensByPrincipal) -> Result<(), AlterScramError> {
        let mut records = Vec::with_capacity(changes.len());
        let mut mechanisms = Vec::with_capacity(changes.len());
        for ScramChange { user, mechanism, credential } in changes {
            if user.is_empty() {
                return Err(AlterScramError::EmptyUser);
            }
            let hash = scram_hash(mechanism).ok_or(AlterScramError::UnknownMechanism)?;
            if mechanisms.contains(&hash) {
                return Err(AlterScramError::DuplicateCredential);
            }
            mechanisms.push(hash);
            let credentials = self.image.scram_credentials();
            let exists = credentials.contains_key(&(user.clone(), hash));
            records.push(match credential {
                Some(_) if !exists && credentials.len() as u64 >= self.limits.max_scram_credentials => {
                    return Err(AlterScramError::TooManyCredentials(self.limits.max_scram_credentials));
                }
                Some(new) => Record::ScramCredential(scram_record(&user, hash, &validate_credential(hash, new)?)),
                None if exists => Record::RemoveScramCredential(RemoveScramCredential { user, mechanism }),
                None => return Err(AlterScramError::NotFound),
            });
        }
        if let Some(Record::RemoveScramCredential(RemoveScramCredential { user, .. })) = records.first() {
            let existing =
                Hash::ALL.iter().filter(|hash| self.image.scram_credentials().contains_key(&(user.clone(), **hash)));
            let only_removes = records.iter().all(|record| matches!(record, Record::RemoveScramCredential(_)));
            if only_removes && existing.count() == records.len() {
                let removals = self.token_removals_for_user(user, tokens);
                records.extend(removals);
            }
        }
        Ok(self.try_add(records)?)
    }
}

/// Returns a credential record with an empty user name, for a delegation token. Returns `None` if the mechanism is
/// unknown or the credential is invalid for it.
pub(super) fn credential_record(mechanism: i32, new: NewCredential) -> Option<ScramCredentialRecord> {
    let hash = scram_hash(mechanism)?;
    Some(scram_record("", hash, &validate_credential(hash, new).ok()?))
}

fn validate_credential(hash: Hash, new: NewCredential) -> Result<Credential, AlterScramError> {
    let NewCredential { salt, stored_key, server_key, iterations } = new;
    if iterations < *ITERATIONS.start() {
        return Err(AlterScramError::TooFewIterations);
    }
    if iterations > *ITERATIONS.end() {
        return Err(AlterScramError::TooManyIterations);
    }
    let has_valid_keys = stored_key.len() == hash.size() && server_key.len() == hash.size();
    if !has_valid_keys || salt.is_empty() || salt.len() > MAX_SALT_BYTES {
        return Err(AlterScramError::Malformed);
    }
    Ok(Credential { salt, stored_key, server_key, iterations: iterations.unsigned_abs() })
}
