//! What is kept of users' passwords.

use chronik_security::scram::{Credential, CredentialKind, Hash};
use imbl::OrdMap;

use crate::record::{Record, RemoveScramCredential, ScramCredentialRecord};

/// By user and mechanism. Copies share what is the same.
pub type ScramCredentials = OrdMap<(String, Hash), Credential>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Scram {
    pub(super) credentials: ScramCredentials,
    /// How many of them there are of each. Any stranger's login asks for the kinds, and must not cost a look at all users.
    kinds: OrdMap<(Hash, CredentialKind), usize>,
}

impl Scram {
    /// A mechanism that is not known comes with a newer version of the record.
    pub(super) fn set(&mut self, r: &ScramCredentialRecord) {
        let Some(hash) = scram_hash(r.mechanism) else { return };
        self.forget(&r.user, hash);
        let credential = scram_credential(r);
        *self.kinds.entry((hash, credential.kind())).or_default() += 1;
        self.credentials.insert((r.user.clone(), hash), credential);
    }

    pub(super) fn remove(&mut self, r: &RemoveScramCredential) {
        if let Some(hash) = scram_hash(r.mechanism) {
            self.forget(&r.user, hash);
        }
    }

    fn forget(&mut self, user: &str, hash: Hash) {
        let Some(credential) = self.credentials.remove(&(user.to_owned(), hash)) else { return };
        let kind = (hash, credential.kind());
        if let Some(count @ 2..) = self.kinds.remove(&kind) {
            self.kinds.insert(kind, count - 1);
        }
    }

    pub(super) fn kinds(&self, hash: Hash) -> Vec<CredentialKind> {
        self.kinds.keys().filter(|(of, _)| *of == hash).map(|(_, kind)| *kind).collect()
    }

    pub(super) fn for_each_record(&self, visit: &mut impl FnMut(&Record)) {
        for ((user, hash), credential) in &self.credentials {
            visit(&Record::ScramCredential(record(user, *hash, credential)));
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let secrets = |known: &Credential| known.salt.len() + known.stored_key.len() + known.server_key.len();
        self.credentials.iter().map(|((user, _), known)| 160 + user.len() + secrets(known)).sum()
    }
}

/// Kafka's number of a SCRAM mechanism, as records have it.
pub fn scram_mechanism(hash: Hash) -> i32 {
    hash.mechanism_number().into()
}

/// The hash of the SCRAM mechanism of this number.
pub fn scram_hash(mechanism: i32) -> Option<Hash> {
    i8::try_from(mechanism).ok().and_then(Hash::of_mechanism)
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
