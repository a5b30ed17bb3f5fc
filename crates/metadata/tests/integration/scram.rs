//! Tests the validation of SCRAM credentials and the one-time creation of a cluster's initial users.

use std::collections::{BTreeMap, BTreeSet};

use chronik_metadata::error::AlterScramError;
use chronik_metadata::request::{AlterScramCredentials, NewCredential, Request, ScramChange};
use chronik_metadata::{Controller, Record, Response, snapshot};
use chronik_security::scram::Hash;

use crate::common::controller;

const SHA_256: i32 = 1;
const SHA_512: i32 = 2;

fn password(key: u8) -> NewCredential {
    NewCredential { salt: vec![key], stored_key: vec![key; 32], server_key: vec![key; 32], iterations: 4096 }
}

fn set(user: &str, credential: Option<NewCredential>) -> ScramChange {
    ScramChange { user: user.into(), mechanism: SHA_256, credential }
}

fn alter(
    controller: &mut Controller,
    changes: Vec<ScramChange>,
    bootstrap_only: bool,
) -> (Vec<Record>, BTreeMap<String, Result<(), AlterScramError>>) {
    let request = AlterScramCredentials { changes, salt_secret: vec![9], bootstrap_only };
    let decision = controller.handle(5, Request::AlterScramCredentials(request));
    let Response::AlterScramCredentials(results) = decision.response else {
        panic!("the response type does not match the request")
    };
    (decision.records, results)
}

fn alter_one(controller: &mut Controller, change: ScramChange) -> Result<(), AlterScramError> {
    let user = change.user.clone();
    alter(controller, vec![change], false).1.remove(&user).expect("the response has a result for the user")
}

#[test]
fn initial_users_are_created_only_once() {
    let mut controller = controller(1);
    let first = |key| vec![set("admin", Some(password(key)))];
    let (records, results) = alter(&mut controller, first(1), true);
    assert_eq!(
        (records.len(), results["admin"].clone()),
        (2, Ok(())),
        "one record for the credential and one for the salt secret"
    );
    // Another node of the new cluster submits the same user with a different salt.
    let (records, results) = alter(&mut controller, first(2), true);
    assert_eq!((records, results["admin"].clone()), (Vec::new(), Ok(())));
    let image = controller.pending_image();
    let loaded = snapshot::decode(&snapshot::encode(image)).expect("the snapshot decodes");
    for image in [image, &loaded] {
        assert_eq!(image.scram_credentials().values().next().expect("the credential exists").salt, [1]);
        assert_eq!(image.salt_secret(), [9]);
    }
}

#[test]
fn invalid_credentials_are_rejected_and_change_nothing() {
    let mut controller = controller(1);
    let with = |change: fn(&mut NewCredential)| {
        let mut new = password(1);
        change(&mut new);
        set("u", Some(new))
    };
    let rejected = [
        (set("", Some(password(1))), AlterScramError::EmptyUser),
        (set("u", None), AlterScramError::NotFound),
        (ScramChange { mechanism: 3, ..set("u", Some(password(1))) }, AlterScramError::UnknownMechanism),
        (ScramChange { mechanism: SHA_512, ..set("u", Some(password(1))) }, AlterScramError::Malformed),
        (with(|new| new.iterations = 4095), AlterScramError::TooFewIterations),
        (with(|new| new.iterations = 16_385), AlterScramError::TooManyIterations),
        (with(|new| new.salt.clear()), AlterScramError::Malformed),
        (with(|new| new.salt = vec![1; 1025]), AlterScramError::Malformed),
    ];
    for (change, error) in rejected {
        assert_eq!(alter_one(&mut controller, change.clone()), Err(error), "{change:?}");
    }
    let twice = vec![set("u", Some(password(1))), set("u", None), set("v", Some(password(1)))];
    let results = alter(&mut controller, twice, false).1;
    assert_eq!(results, [("u".to_owned(), Err(AlterScramError::DuplicateCredential)), ("v".to_owned(), Ok(()))].into());
    assert_eq!(alter_one(&mut controller, set("v", None)), Ok(()));
    assert!(controller.pending_image().scram_credentials().is_empty());
}

#[test]
fn deleted_initial_user_is_not_recreated() {
    let mut controller = controller(1);
    let first = || vec![set("admin", Some(password(1)))];
    assert!(!alter(&mut controller, first(), true).0.is_empty());
    assert_eq!(alter_one(&mut controller, set("admin", None)), Ok(()));
    assert_eq!(alter(&mut controller, first(), true).0, []);
}

#[test]
fn credential_parameter_index_tracks_existing_credentials() {
    let mut controller = controller(1);
    let with = |iterations| Some(NewCredential { iterations, ..password(1) });
    let steps = [
        (set("a", with(4096)), 1),
        (set("b", with(4096)), 1),
        (set("c", with(8192)), 2),
        (set("a", with(5000)), 3),
        (set("b", with(4096)), 3),
        (set("b", None), 2),
        (set("c", with(5000)), 1),
        (set("a", None), 1),
        (set("c", None), 0),
    ];
    for (change, count) in steps {
        assert_eq!(alter_one(&mut controller, change.clone()), Ok(()));
        let image = controller.pending_image();
        let expected =
            Vec::from_iter(BTreeSet::from_iter(image.scram_credentials().values().map(|credential| credential.kind())));
        let loaded = snapshot::decode(&snapshot::encode(image)).expect("the snapshot decodes");
        assert_eq!((expected.len(), image.scram_kinds(Hash::Sha512).len()), (count, 0), "{change:?}");
        assert_eq!([image.scram_kinds(Hash::Sha256), loaded.scram_kinds(Hash::Sha256)], [&*expected; 2], "{change:?}");
    }
}
