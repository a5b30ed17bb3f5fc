//! The SCRAM credentials in a metadata image.

use chronik_security::scram::{Credential, CredentialKind, Hash};
use imbl::OrdMap;

use crate::record::{Record, RemoveScramCredential, ScramCredentialRecord};

/// SCRAM credentials by user name and mechanism. Clones share unchanged entries.
pub type ScramCredentials = OrdMap<(String, Hash), Credential>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Scram {
    pub(super) credentials: ScramCredentials,
    /// The number of credentials for each combination of mechanism, salt format (length and alphabet) and iteration
    /// count. Every SCRAM login builds a decoy credential that imitates one of these combinations, to hide which users
    /// exist. These counts avoid scanning all users to do so.
    kinds: OrdMap<(Hash, CredentialKind), usize>,
}

impl Scram {
    /// Applies a SCRAM credential record, or does nothing if its mechanism is unknown. That is not expected to happen:
    /// a new mechanism requires a new record version, which this build would not decode.
    pub(super) fn set(&mut self, r: &ScramCredentialRecord) {
        let Some(hash) = scram_hash(r.mechanism) else { return };
        self.remove_credential(&r.user, hash);
        let credential = scram_credential(r);
        *self.kinds.entry((hash, credential.kind())).or_default() += 1;
        self.credentials.insert((r.user.clone(), hash), credential);
    }

    pub(super) fn remove(&mut self, r: &RemoveScramCredential) {
        if let Some(hash) = scram_hash(r.mechanism) {
            self.remove_credential(&r.user, hash);
        }
    }

    fn remove_credential(&mut self, user: &str, hash: Hash) {
        let Some(credential) = self.credentials.remove(&(user.to_owned(), hash)) else { return };
        let kind = (hash, credential.kind());
        if let Some(count @ 2..) = self.kinds.remove(&kind) {
            self.kinds.insert(kind, count - 1);
        }
    }

    pub(super) fn kinds(&self, hash: Hash) -> Vec<CredentialKind> {
        self.kinds.keys().filter(|(kind_hash, _)| *kind_hash == hash).map(|(_, kind)| *kind).collect()
    }

    pub(super) fn for_each_record(&self, visit: &mut impl FnMut(&Record)) {
        for ((user, hash), credential) in &self.credentials {
            visit(&Record::ScramCredential(record(user, *hash, credential)));
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let secrets =
            |credential: &Credential| credential.salt.len() + credential.stored_key.len() + credential.server_key.len();
        self.credentials.iter().map(|((user, _), credential)| 160 + user.len() + secrets(credential)).sum()
    }
}

/// Returns Kafka's numeric ID of the SCRAM mechanism that uses `hash`.
pub fn scram_mechanism(hash: Hash) -> i32 {
    hash.mechanism_number().into()
}

/// Returns the hash function for Kafka's numeric SCRAM mechanism ID, or `None` if the ID is unknown.
pub fn scram_hash(mechanism: i32) -> Option<Hash> {
    i8::try_from(mechanism).ok().and_then(Hash::from_mechanism_number)
}

/// Returns the SCRAM credential stored in a record.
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
