//! Passwords of users (SCRAM): the checks of Kafka's controller, and that the first users of a cluster are made once.

mod common;

use std::collections::{BTreeMap, BTreeSet};

use chronik_metadata::error::AlterScramError;
use chronik_metadata::request::{AlterScramCredentials, NewCredential, Request, ScramChange};
use chronik_metadata::{Controller, Record, Response, snapshot};
use chronik_security::scram::Hash;
use common::controller;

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
    only_first: bool,
) -> (Vec<Record>, BTreeMap<String, Result<(), AlterScramError>>) {
    let request = AlterScramCredentials { changes, salt_secret: vec![9], only_first };
    let decision = controller.handle(5, Request::AlterScramCredentials(request));
    let Response::AlterScramCredentials(results) = decision.response else { panic!("answered in kind") };
    (decision.records, results)
}

fn alone(controller: &mut Controller, change: ScramChange) -> Result<(), AlterScramError> {
    let user = change.user.clone();
    alter(controller, vec![change], false).1.remove(&user).expect("a result for the user")
}

#[test]
fn the_first_users_are_made_once() {
    let mut controller = controller(1);
    let first = |key| vec![set("admin", Some(password(key)))];
    let (made, results) = alter(&mut controller, first(1), true);
    assert_eq!((made.len(), results["admin"].clone()), (2, Ok(())), "a password, and the secret of salts");
    // Another node of the new cluster asks for the same user, with a salt of its own.
    let (made, results) = alter(&mut controller, first(2), true);
    assert_eq!((made, results["admin"].clone()), (Vec::new(), Ok(())));
    let image = controller.tip();
    let loaded = snapshot::decode(&snapshot::encode(image)).expect("a snapshot loads");
    for image in [image, &loaded] {
        assert_eq!(image.scram_credentials().values().next().expect("a password").salt, [1]);
        assert_eq!(image.salt_secret(), [9]);
    }
}

#[test]
fn what_kafka_refuses_changes_nothing() {
    let mut controller = controller(1);
    let with = |change: fn(&mut NewCredential)| {
        let mut new = password(1);
        change(&mut new);
        set("u", Some(new))
    };
    let refused = [
        (set("", Some(password(1))), AlterScramError::NoName),
        (set("u", None), AlterScramError::NotFound),
        (ScramChange { mechanism: 3, ..set("u", Some(password(1))) }, AlterScramError::UnknownMechanism),
        (ScramChange { mechanism: SHA_512, ..set("u", Some(password(1))) }, AlterScramError::Malformed),
        (with(|new| new.iterations = 4095), AlterScramError::TooFewIterations),
        (with(|new| new.iterations = 16_385), AlterScramError::TooManyIterations),
        (with(|new| new.salt.clear()), AlterScramError::Malformed),
        (with(|new| new.salt = vec![1; 1025]), AlterScramError::Malformed),
    ];
    for (change, error) in refused {
        assert_eq!(alone(&mut controller, change.clone()), Err(error), "{change:?}");
    }
    let twice = vec![set("u", Some(password(1))), set("u", None), set("v", Some(password(1)))];
    let results = alter(&mut controller, twice, false).1;
    assert_eq!(results, [("u".to_owned(), Err(AlterScramError::Twice)), ("v".to_owned(), Ok(()))].into());
    assert_eq!(alone(&mut controller, set("v", None)), Ok(()));
    assert!(controller.tip().scram_credentials().is_empty());
}

#[test]
fn a_first_user_who_was_removed_does_not_come_back() {
    let mut controller = controller(1);
    let first = || vec![set("admin", Some(password(1)))];
    assert!(!alter(&mut controller, first(), true).0.is_empty());
    assert_eq!(alone(&mut controller, set("admin", None)), Ok(()));
    assert_eq!(alter(&mut controller, first(), true).0, []);
}

#[test]
fn the_kinds_of_credentials_are_those_that_somebody_has() {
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
        assert_eq!(alone(&mut controller, change.clone()), Ok(()));
        let image = controller.tip();
        let had = Vec::from_iter(BTreeSet::from_iter(image.scram_credentials().values().map(|known| known.kind())));
        let loaded = snapshot::decode(&snapshot::encode(image)).expect("a snapshot loads");
        assert_eq!((had.len(), image.scram_kinds(Hash::Sha512).len()), (count, 0), "{change:?}");
        assert_eq!([image.scram_kinds(Hash::Sha256), loaded.scram_kinds(Hash::Sha256)], [&*had; 2], "{change:?}");
    }
}
