//! Setting and taking away passwords of users, with the checks that Kafka's controller makes (KIP-554).

use std::collections::BTreeMap;

use chronik_security::scram::{Credential, Hash};

use super::Draft;
use crate::error::AlterScramError;
use crate::image::{scram_hash, scram_record};
use crate::record::{Record, RemoveScramCredential, SaltSecret, ScramCredentialRecord};
use crate::request::{AlterScramCredentials, NewCredential, ScramChange};

const ITERATIONS: std::ops::RangeInclusive<i32> = 4096..=16_384;
/// Many more than any system has of them, and fewer than would fill the memory.
const MAX_SALT_BYTES: usize = 1024;

impl Draft<'_> {
    pub(super) fn alter_scram_credentials(
        &mut self,
        request: AlterScramCredentials,
    ) -> BTreeMap<String, Result<(), AlterScramError>> {
        if request.only_first && !self.image.salt_secret().is_empty() {
            return request.changes.into_iter().map(|change| (change.user, Ok(()))).collect();
        }
        let mut by_user: BTreeMap<String, Vec<ScramChange>> = BTreeMap::new();
        for change in request.changes {
            by_user.entry(change.user.clone()).or_default().push(change);
        }
        let results: BTreeMap<_, _> =
            by_user.into_iter().map(|(user, changes)| (user, self.alter_user(changes))).collect();
        if !self.image.scram_credentials().is_empty() {
            self.keep_salt_secret(request.salt_secret);
        }
        results
    }

    /// With the first credential.
    pub(super) fn keep_salt_secret(&mut self, secret: Vec<u8>) {
        if self.image.salt_secret().is_empty() {
            self.decide(vec![Record::SaltSecret(SaltSecret { secret })]);
        }
    }

    fn alter_user(&mut self, changes: Vec<ScramChange>) -> Result<(), AlterScramError> {
        let mut records = Vec::with_capacity(changes.len());
        let mut mechanisms = Vec::with_capacity(changes.len());
        for ScramChange { user, mechanism, credential } in changes {
            if user.is_empty() {
                return Err(AlterScramError::NoName);
            }
            let hash = scram_hash(mechanism).ok_or(AlterScramError::UnknownMechanism)?;
            if mechanisms.contains(&hash) {
                return Err(AlterScramError::Twice);
            }
            mechanisms.push(hash);
            let known = self.image.scram_credentials();
            let is_known = known.contains_key(&(user.clone(), hash));
            records.push(match credential {
                Some(_) if !is_known && known.len() as u64 >= self.limits.max_users => {
                    return Err(AlterScramError::Users(self.limits.max_users));
                }
                Some(new) => Record::ScramCredential(scram_record(&user, hash, &checked(hash, new)?)),
                None if is_known => Record::RemoveScramCredential(RemoveScramCredential { user, mechanism }),
                None => return Err(AlterScramError::NotFound),
            });
        }
        if let Some(Record::RemoveScramCredential(RemoveScramCredential { user, .. })) = records.first() {
            let had =
                Hash::ALL.iter().filter(|hash| self.image.scram_credentials().contains_key(&(user.clone(), **hash)));
            let only_removes = records.iter().all(|record| matches!(record, Record::RemoveScramCredential(_)));
            if only_removes && had.count() == records.len() {
                let removals = self.without_delegation_tokens_of(user);
                records.extend(removals);
            }
        }
        Ok(self.add(records)?)
    }
}

/// Of no user; `None` where it is not one of this mechanism.
pub(super) fn credential_record(mechanism: i32, new: NewCredential) -> Option<ScramCredentialRecord> {
    let hash = scram_hash(mechanism)?;
    Some(scram_record("", hash, &checked(hash, new).ok()?))
}

fn checked(hash: Hash, new: NewCredential) -> Result<Credential, AlterScramError> {
    let NewCredential { salt, stored_key, server_key, iterations } = new;
    if iterations < *ITERATIONS.start() {
        return Err(AlterScramError::TooFewIterations);
    }
    if iterations > *ITERATIONS.end() {
        return Err(AlterScramError::TooManyIterations);
    }
    let is_whole = stored_key.len() == hash.size() && server_key.len() == hash.size();
    if !is_whole || salt.is_empty() || salt.len() > MAX_SALT_BYTES {
        return Err(AlterScramError::Malformed);
    }
    Ok(Credential { salt, stored_key, server_key, iterations: iterations.unsigned_abs() })
}
