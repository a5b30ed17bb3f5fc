//! What is kept of users' passwords.

use chronik_security::scram::{Credential, Hash};
use imbl::OrdMap;

use crate::record::{Record, RemoveScramCredential, ScramCredentialRecord};

/// By user and mechanism. Copies share what is the same.
pub type ScramCredentials = OrdMap<(String, Hash), Credential>;

/// Kafka's number of a SCRAM mechanism, as records have it.
pub fn scram_mechanism(hash: Hash) -> i32 {
    hash.mechanism_number().into()
}

/// The hash of the SCRAM mechanism of this number.
pub fn scram_hash(mechanism: i32) -> Option<Hash> {
    i8::try_from(mechanism).ok().and_then(Hash::of_mechanism)
}

/// A mechanism that is not known comes with a newer version of the record.
pub(super) fn set(credentials: &mut ScramCredentials, r: &ScramCredentialRecord) {
    if let Some(hash) = scram_hash(r.mechanism) {
        credentials.insert((r.user.clone(), hash), scram_credential(r));
    }
}

pub(super) fn remove(credentials: &mut ScramCredentials, r: &RemoveScramCredential) {
    if let Some(hash) = scram_hash(r.mechanism) {
        credentials.remove(&(r.user.clone(), hash));
    }
}

pub(super) fn for_each_record(credentials: &ScramCredentials, visit: &mut impl FnMut(&Record)) {
    for ((user, hash), credential) in credentials {
        visit(&Record::ScramCredential(record(user, *hash, credential)));
    }
}

pub(super) fn memory_bytes(credentials: &ScramCredentials) -> usize {
    let secrets = |known: &Credential| known.salt.len() + known.stored_key.len() + known.server_key.len();
    credentials.iter().map(|((user, _), known)| 160 + user.len() + secrets(known)).sum()
}

/// What a record keeps of a password.
pub fn scram_credential(r: &ScramCredentialRecord) -> Credential {
    Credential {
        salt: r.salt.clone(),
        stored_key: r.stored_key.clone(),
        server_key: r.server_key.clone(),
        iterations: r.iterations,
    }
}

pub(crate) fn record(user: &str, hash: Hash, credential: &Credential) -> ScramCredentialRecord {
    let Credential { salt, stored_key, server_key, iterations } = credential.clone();
    ScramCredentialRecord {
        user: user.to_owned(),
        mechanism: scram_mechanism(hash),
        salt,
        stored_key,
        server_key,
        iterations,
    }
}
