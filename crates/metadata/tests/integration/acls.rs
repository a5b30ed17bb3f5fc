//! Tests ACL validation, deletion by filter, and persistence.

use chronik_metadata::controller::ControllerConfig;
use chronik_metadata::error::AclError;
use chronik_metadata::record::AclRecord;
use chronik_metadata::request::{AclFilter, CreateAcls, DeleteAcls, Limits, Request};
use chronik_metadata::{Controller, Image, Record, Response, snapshot};
use chronik_protocol::types::LeaderEpoch;

use crate::common::{any_acl, controller, replay};

const TOPIC: i32 = 2;
const CLUSTER: i32 = 4;
const LITERAL: i32 = 3;
const PREFIXED: i32 = 4;

/// Returns an ACL that allows `User:a` to read topic `t` from any host.
fn acl() -> AclRecord {
    AclRecord {
        resource_type: TOPIC,
        pattern_type: LITERAL,
        resource_name: "t".into(),
        principal: "User:a".into(),
        host: "*".into(),
        operation: 3,
        permission: 3,
    }
}

fn acl_on(pattern_type: i32, name: &str) -> AclRecord {
    AclRecord { pattern_type, resource_name: name.into(), ..acl() }
}

fn create(controller: &mut Controller, acls: Vec<AclRecord>) -> (Vec<Record>, Vec<Result<(), AclError>>) {
    let decision = controller.handle(5, Request::CreateAcls(CreateAcls { acls }));
    let Response::CreateAcls(results) = decision.response else {
        panic!("the response type does not match the request")
    };
    (decision.records, results)
}

fn delete(
    controller: &mut Controller,
    filters: Vec<AclFilter>,
) -> (Vec<Record>, Vec<Result<Vec<AclRecord>, AclError>>) {
    let decision = controller.handle(5, Request::DeleteAcls(DeleteAcls { filters }));
    let Response::DeleteAcls(results) = decision.response else {
        panic!("the response type does not match the request")
    };
    (decision.records, results)
}

#[test]
fn acls_persist_until_deleted() {
    let mut controller = controller(1);
    let before = controller.pending_image().hash();
    let (created, results) = create(&mut controller, vec![acl(), acl_on(PREFIXED, "t"), acl()]);
    assert_eq!((created.len(), results), (2, vec![Ok(()); 3]));
    assert_eq!(create(&mut controller, vec![acl()]), (Vec::new(), vec![Ok(())]), "an existing ACL produces no record");
    let image = controller.pending_image();
    let loaded = snapshot::decode(&snapshot::encode(image)).expect("the snapshot decodes");
    for image in [image, &replay([&created], 0), &loaded] {
        assert_eq!(image.acls().len(), 2);
    }
    assert_eq!(loaded.hash(), image.hash());
    assert_ne!(image.hash(), before);
    let (removed, results) = delete(&mut controller, vec![any_acl()]);
    assert_eq!((removed.len(), results), (2, vec![Ok(vec![acl(), acl_on(PREFIXED, "t")])]));
    assert_eq!(controller.pending_image().hash(), before);
    assert!(replay([&created, &removed], 0).acls().is_empty());
}

/// The expected error messages match those of Apache Kafka 4.3.1, except for the last three invalid ACLs, which Kafka
/// accepts.
#[test]
fn invalid_acls_are_rejected_and_valid_ones_are_created() {
    let with_codes = |resource_type, pattern_type, operation, permission| AclRecord {
        resource_type,
        pattern_type,
        operation,
        permission,
        ..acl()
    };
    let with_principal = |principal: &str| AclRecord { principal: principal.into(), ..acl() };
    let cases = [
        (with_codes(0, LITERAL, 3, 3), "Invalid resourceType UNKNOWN"),
        (with_codes(1, LITERAL, 3, 3), "Invalid resourceType ANY"),
        (with_codes(TOPIC + 256, LITERAL, 3, 3), "Invalid resourceType UNKNOWN"),
        (with_codes(TOPIC, 2, 3, 3), "Invalid patternType MATCH"),
        (with_codes(TOPIC, LITERAL, 1, 3), "Invalid operation ANY"),
        (with_codes(TOPIC, LITERAL, 99, 3), "Invalid operation UNKNOWN"),
        (with_codes(TOPIC, LITERAL, 3, 1), "Invalid permissionType ANY"),
        (acl_on(LITERAL, ""), "Invalid empty resource name"),
        (with_codes(CLUSTER, LITERAL, 7, 3), "The only valid name for the CLUSTER resource is kafka-cluster"),
        (
            with_principal("a"),
            "Could not parse principal from `a` (no colon is present separating the principal type from the \
             principal name)",
        ),
        (with_principal("User:"), "Could not parse principal from `User:` (its type or its name is empty)"),
        (acl_on(LITERAL, "t\0"), "The resource name, principal and host must not contain control characters"),
        (with_principal("User:a\n"), "The resource name, principal and host must not contain control characters"),
    ];
    let mut controller = controller(1);
    let acls = cases.iter().map(|(acl, _)| acl.clone()).chain([acl()]).collect();
    let (records, mut results) = create(&mut controller, acls);
    assert_eq!((records, results.pop()), (vec![Record::Acl(acl())], Some(Ok(()))));
    for ((acl, reason), result) in cases.iter().zip(results) {
        let error = result.expect_err(reason);
        assert_eq!((error.to_string().as_str(), error.code().code()), (*reason, 42), "{acl:?}");
    }
}

#[test]
fn filters_delete_matching_acls() {
    let mut controller = controller(1);
    let all = vec![acl_on(LITERAL, "*"), acl_on(LITERAL, "ta"), acl_on(LITERAL, "u"), acl_on(PREFIXED, "t")];
    create(&mut controller, all);
    let named = |pattern_type, name: &str| AclFilter { pattern_type, resource_name: Some(name.into()), ..any_acl() };
    let unknown = [AclFilter { resource_type: 99, ..any_acl() }, AclFilter { operation: 0, ..any_acl() }];
    let (removed, results) = delete(&mut controller, unknown.into());
    assert_eq!((removed.len(), results), (0, vec![Err(AclError::UnknownPattern), Err(AclError::UnknownEntry)]));
    // Pattern type 2 (`MATCH`) selects every ACL that applies to a resource with this name.
    let (removed, results) = delete(&mut controller, vec![named(2, "ta"), named(1, "ta"), named(1, "no such")]);
    let matching = vec![acl_on(LITERAL, "*"), acl_on(LITERAL, "ta"), acl_on(PREFIXED, "t")];
    assert_eq!((removed.len(), results), (3, vec![Ok(matching), Ok(vec![acl_on(LITERAL, "ta")]), Ok(Vec::new())]));
    assert_eq!(controller.pending_image().acls().len(), 1);
}

/// Different spellings of one IP address must refer to the same ACL.
#[test]
fn host_addresses_are_normalized() {
    let mut controller = controller(1);
    let with_host = |host: &str| AclRecord { host: host.into(), ..acl() };
    let (created, _) = create(&mut controller, vec![with_host("2001:DB8:0:0:0:0:0:1"), with_host("2001:db8::1")]);
    assert_eq!(created, [Record::Acl(with_host("2001:db8::1"))]);
    let filter = AclFilter { host: Some("2001:db8:0::1".into()), ..any_acl() };
    assert_eq!(delete(&mut controller, vec![filter]).1, [Ok(vec![with_host("2001:db8::1")])]);
}

#[test]
fn acl_count_and_deletion_limits_are_enforced() {
    let limits = Limits { max_acls: 10_001, ..Limits::default() };
    let mut controller = Controller::new(
        1,
        LeaderEpoch(1),
        Image::default(),
        ControllerConfig { limits, ..ControllerConfig::default() },
    );
    let acls = (0..10_002).map(|number| acl_on(LITERAL, &format!("t{number}"))).collect();
    let (created, mut results) = create(&mut controller, acls);
    assert_eq!((created.len(), results.pop()), (10_001, Some(Err(AclError::TooManyAcls(10_001)))));
    let single = AclFilter { resource_name: Some("t1".into()), ..any_acl() };
    let (removed, results) = delete(&mut controller, vec![any_acl(), single]);
    assert_eq!(results, [Err(AclError::TooManyMatches(10_000)), Ok(vec![acl_on(LITERAL, "t1")])]);
    assert_eq!(removed.len(), 1);
    assert_eq!(delete(&mut controller, vec![any_acl(); 5_001]).1, vec![Err(AclError::TooManyFilters); 5_001]);
    assert_eq!(delete(&mut controller, vec![any_acl()]).0.len(), 10_000);
}

#[test]
fn filters_that_match_too_many_acls_are_not_evaluated_without_limit() {
    let mut controller = controller(1);
    create(&mut controller, (0..10_001).map(|number| acl_on(LITERAL, &format!("t{number}"))).collect());
    let results = delete(&mut controller, vec![any_acl(); 100]).1;
    assert_eq!(results[0], Err(AclError::TooManyMatches(10_000)));
    assert_eq!(results[5..], vec![Err(AclError::TooManyFilters); 95]);
}
