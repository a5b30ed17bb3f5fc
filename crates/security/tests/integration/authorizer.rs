//! Compares the authorizer with a naive reference implementation on random ACLs and requests.

use std::collections::BTreeSet;

use chronik_protocol::rng::Rng;
use chronik_security::acl::{
    AccessControlEntry, AclBinding, Operation, PatternType, PermissionType, ResourcePattern, ResourceType,
};
use chronik_security::{Acls, AuthorizerRules, Principal, Requester};

const NAMES: &[&str] = &["*", "a", "ab", "abc", "b", "é", "éa"];
const USERS: &[&str] = &["ann", "bob", "*"];
const HOSTS: &[&str] = &["*", "10.0.0.1", "10.0.0.2"];
const TYPES: &[ResourceType] = &[ResourceType::Topic, ResourceType::Group];
const OPERATIONS: &[Operation] = &[
    Operation::All,
    Operation::Read,
    Operation::Write,
    Operation::Describe,
    Operation::Alter,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
];

fn random_acl(rng: &mut Rng) -> AclBinding {
    let pattern_type = *rng.pick(&[PatternType::Literal, PatternType::Prefixed]);
    AclBinding {
        pattern: ResourcePattern { resource_type: *rng.pick(TYPES), pattern_type, name: (*rng.pick(NAMES)).to_owned() },
        entry: AccessControlEntry {
            principal: Principal::user(*rng.pick(USERS)),
            host: (*rng.pick(HOSTS)).to_owned(),
            operation: *rng.pick(OPERATIONS),
            permission: *rng.pick(&[PermissionType::Allow, PermissionType::Allow, PermissionType::Deny]),
        },
    }
}

/// Evaluates the authorization rules by scanning every ACL.
fn reference_allows(
    acls: &BTreeSet<AclBinding>,
    rules: &AuthorizerRules,
    user: &str,
    host: &str,
    request: Request,
) -> bool {
    let (operation, kind, name) = request;
    let principal = Principal::user(user);
    if rules.super_users.contains(&principal) {
        return true;
    }
    let matches_resource = |acl: &&AclBinding| acl.pattern.resource_type == kind && acl.pattern.matches_name(name);
    let matches_requester = |acl: &&AclBinding| {
        (acl.entry.principal.name == "*" || acl.entry.principal == principal)
            && (acl.entry.host == "*" || acl.entry.host == host)
    };
    let relevant: Vec<_> = acls.iter().filter(matches_resource).filter(matches_requester).collect();
    let has_entry = |permission, covers: &dyn Fn(Operation) -> bool| {
        relevant.iter().any(|acl| acl.entry.permission == permission && covers(acl.entry.operation))
    };
    if has_entry(PermissionType::Deny, &|granted| granted == operation || granted == Operation::All) {
        return false;
    }
    let describe = [Operation::Read, Operation::Write, Operation::Delete, Operation::Alter];
    has_entry(PermissionType::Allow, &|granted| {
        granted == operation
            || granted == Operation::All
            || (operation == Operation::Describe && describe.contains(&granted))
            || (operation == Operation::DescribeConfigs && granted == Operation::AlterConfigs)
    }) || (rules.allow_everyone_if_no_acl_found && !acls.iter().any(|acl| matches_resource(&acl)))
}

type Request = (Operation, ResourceType, &'static str);

#[test]
fn authorizer_matches_the_reference_implementation() {
    let (mut allowed, mut denied) = (0, 0);
    for seed in 1..=20_000 {
        let mut rng = Rng(seed);
        let (mut acls, mut model) = (Acls::default(), BTreeSet::new());
        for _ in 0..*rng.pick(&[0, 1, 3, 8, 20]) {
            let acl = random_acl(&mut rng);
            if *rng.pick(&[true, true, true, false]) {
                assert_eq!(acls.insert(acl.clone()), model.insert(acl), "seed {seed}");
            } else {
                assert_eq!(acls.remove(&acl), model.remove(&acl), "seed {seed}");
            }
        }
        assert_eq!(acls.iter().collect::<BTreeSet<_>>(), model, "seed {seed}");
        assert_eq!(acls.len(), model.len(), "seed {seed}");
        let rules = AuthorizerRules {
            super_users: if *rng.pick(&[true, false, false]) { [Principal::user("bob")].into() } else { [].into() },
            allow_everyone_if_no_acl_found: *rng.pick(&[true, false]),
        };
        for _ in 0..50 {
            let (user, host) = (*rng.pick(&["ann", "bob", "eve"]), *rng.pick(&["10.0.0.1", "10.0.0.3"]));
            let request =
                (*rng.pick(&OPERATIONS[1..]), *rng.pick(TYPES), *rng.pick(&["a", "ab", "abcd", "b", "c", "éab"]));
            let principal = Principal::user(user);
            let requester = Requester { principal: &principal, host };
            let actual = acls.allows(&rules, requester, request.0, request.1, request.2);
            let expected = reference_allows(&model, &rules, user, host, request);
            assert_eq!(actual, expected, "seed {seed}: {user} from {host}: {request:?} with {model:#?}, {rules:?}");
            *if actual { &mut allowed } else { &mut denied } += 1;
            if let Some(name) = NAMES[1..]
                .iter()
                .chain(&["c", "abcd"])
                .find(|name| reference_allows(&model, &rules, user, host, (request.0, request.1, name)))
            {
                assert!(acls.allows_any(&rules, requester, request.0, request.1), "seed {seed}: {request:?}, {name}");
            }
            if actual {
                assert!(acls.allows_any(&rules, requester, request.0, request.1), "seed {seed}: {request:?}");
            }
        }
    }
    assert!(allowed > 100_000 && denied > 100_000, "{allowed} allowed, {denied} denied");
}

/// InitProducerId requires Write permission on any topic (KIP-679). That check must not scan other principals' ACLs, or
/// every ALLOW entry of a principal that has a wildcard DENY.
#[test]
fn allows_any_does_not_scan_all_acls() {
    let mut acls = Acls::default();
    let mut add = |principal: &Principal, name: &str, permission| {
        acls.insert(AclBinding {
            pattern: ResourcePattern {
                resource_type: ResourceType::Topic,
                pattern_type: PatternType::Literal,
                name: name.to_owned(),
            },
            entry: AccessControlEntry {
                principal: principal.clone(),
                host: "*".to_owned(),
                operation: Operation::Write,
                permission,
            },
        });
    };
    let (ann, bob, eve) = (Principal::user("ann"), Principal::user("bob"), Principal::user("eve"));
    for index in 0..50_000 {
        add(&bob, &format!("topic-{index}"), PermissionType::Allow);
        add(&eve, &format!("topic-{index}"), PermissionType::Allow);
    }
    add(&ann, "topic-49999", PermissionType::Allow);
    add(&eve, "*", PermissionType::Deny);
    let rules = AuthorizerRules::default();
    let start = std::time::Instant::now();
    for _ in 0..1_000 {
        for (principal, expected) in [(&ann, true), (&bob, true), (&eve, false), (&Principal::user("absent"), false)] {
            let requester = Requester { principal, host: "10.0.0.1" };
            assert_eq!(
                acls.allows_any(&rules, requester, Operation::Write, ResourceType::Topic),
                expected,
                "{principal}"
            );
        }
    }
    // The time limit detects a scan of all ACLs on every check, which would take about a thousand times longer.
    let elapsed = start.elapsed();
    assert!(elapsed.as_secs() < 10, "{elapsed:?}");
    println!("4,000 checks took {elapsed:?} with {} ACLs", acls.len());
}
