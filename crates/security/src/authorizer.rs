//! What a principal may do: the meaning of ACLs as Kafka's `StandardAuthorizer` has it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use imbl::{OrdMap, OrdSet};

use crate::Principal;
use crate::acl::{
    AccessControlEntry, AclBinding, AclBindingFilter, Operation, PatternType, PermissionType, ResourcePattern,
    ResourceType, WILDCARD,
};

/// No topic is called so, and no ACL names it: control characters are refused in both.
const NO_NAME: &str = "\u{1}";

/// Whoever it is.
static EVERYONE: LazyLock<Principal> = LazyLock::new(|| Principal::user(WILDCARD));

/// The entries about one pattern, by whom they are for: a request has to do with its own and with everyone's, however many there are.
type Entries = BTreeMap<Principal, BTreeSet<AccessControlEntry>>;

/// Whoever sends a request, from where.
#[derive(Clone, Copy, Debug)]
pub struct Requester<'a> {
    pub principal: &'a Principal,
    /// An IP address, as ACLs have it.
    pub host: &'a str,
}

/// What holds beside ACLs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthorizerRules {
    /// `super.users`: they may do everything.
    pub super_users: BTreeSet<Principal>,
    /// `allow.everyone.if.no.acl.found`: everyone may do everything to a resource that no ACL is about.
    pub allow_everyone_if_no_acl_found: bool,
}

/// All ACLs. Copies share what is the same.
#[derive(Clone, Debug, Default)]
pub struct Acls {
    by_pattern: OrdMap<Arc<ResourcePattern>, Arc<Entries>>,
    /// The patterns that have entries for someone.
    by_principal: OrdMap<Principal, OrdSet<Arc<ResourcePattern>>>,
    /// By type, how long the names of its prefixed patterns are, and how many have that length: only prefixes of such lengths
    /// are looked for.
    prefix_lengths: OrdMap<(ResourceType, usize), usize>,
    len: usize,
}

/// What the entries about a resource say.
#[derive(Default)]
struct Findings {
    any: bool,
    allowed: bool,
    denied: bool,
}

impl Findings {
    fn add(&mut self, entries: &Entries, who: Requester<'_>, operation: Operation) {
        self.any |= !entries.is_empty();
        for entry in who.entries_in(entries) {
            self.denied |= entry.denies(operation);
            self.allowed |= entry.allows(operation);
        }
    }
}

impl AccessControlEntry {
    fn denies(&self, operation: Operation) -> bool {
        self.permission == PermissionType::Deny && (self.operation == operation || self.operation == Operation::All)
    }

    fn allows(&self, operation: Operation) -> bool {
        self.permission == PermissionType::Allow && self.operation.implies(operation)
    }
}

impl<'a> Requester<'a> {
    fn entries_in(self, entries: &'a Entries) -> impl Iterator<Item = &'a AccessControlEntry> {
        let of = [self.principal, &*EVERYONE].map(|principal| entries.get(principal));
        of.into_iter().flatten().flatten().filter(move |entry| entry.host == WILDCARD || entry.host == self.host)
    }
}

impl Acls {
    /// How many there are.
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn contains(&self, acl: &AclBinding) -> bool {
        let entries = self.by_pattern.get(&acl.pattern).and_then(|entries| entries.get(&acl.entry.principal));
        entries.is_some_and(|entries| entries.contains(&acl.entry))
    }

    /// Sorted by pattern.
    pub fn iter(&self) -> impl Iterator<Item = AclBinding> {
        self.by_pattern.iter().flat_map(|(pattern, entries)| {
            let entries = entries.values().flatten();
            entries.map(|entry| AclBinding { pattern: (**pattern).clone(), entry: entry.clone() })
        })
    }

    /// Sorted by pattern. What does not match is passed over without being copied.
    pub fn matching(&self, filter: &AclBindingFilter) -> impl Iterator<Item = AclBinding> {
        self.by_pattern.iter().filter(|(pattern, _)| filter.matches_pattern(pattern)).flat_map(|(pattern, entries)| {
            let matching = entries.values().flatten().filter(|entry| filter.matches_entry(entry));
            matching.map(|entry| AclBinding { pattern: (**pattern).clone(), entry: entry.clone() })
        })
    }

    /// Whether it was not there before.
    pub fn insert(&mut self, acl: AclBinding) -> bool {
        let AclBinding { pattern, entry } = acl;
        let pattern = match self.by_pattern.get_key_value(&pattern) {
            Some((known, _)) => known.clone(),
            None => {
                if pattern.pattern_type == PatternType::Prefixed {
                    *self.prefix_lengths.entry((pattern.resource_type, pattern.name.len())).or_default() += 1;
                }
                Arc::new(pattern)
            }
        };
        let principal = entry.principal.clone();
        let entries = Arc::make_mut(self.by_pattern.entry(pattern.clone()).or_default());
        let of_principal = entries.entry(principal.clone()).or_default();
        if of_principal.is_empty() {
            self.by_principal.entry(principal).or_default().insert(pattern);
        }
        let is_new = of_principal.insert(entry);
        self.len += usize::from(is_new);
        is_new
    }

    /// Whether it was there.
    pub fn remove(&mut self, acl: &AclBinding) -> bool {
        if !self.contains(acl) {
            return false;
        }
        let AclBinding { pattern, entry } = acl;
        let Some(entries) = self.by_pattern.get_mut(pattern).map(Arc::make_mut) else { return false };
        let Some(of_principal) = entries.get_mut(&entry.principal) else { return false };
        of_principal.remove(entry);
        self.len -= 1;
        if of_principal.is_empty() {
            entries.remove(&entry.principal);
            let is_without = entries.is_empty();
            self.forget_principal(&entry.principal, pattern);
            if is_without {
                self.by_pattern.remove(pattern);
                self.forget_prefix(pattern);
            }
        }
        true
    }

    fn forget_principal(&mut self, principal: &Principal, pattern: &ResourcePattern) {
        let Some(patterns) = self.by_principal.get_mut(principal) else { return };
        patterns.remove(pattern);
        if patterns.is_empty() {
            self.by_principal.remove(principal);
        }
    }

    fn forget_prefix(&mut self, pattern: &ResourcePattern) {
        let key = (pattern.resource_type, pattern.name.len());
        if pattern.pattern_type == PatternType::Prefixed
            && let Some(patterns) = self.prefix_lengths.get_mut(&key)
        {
            *patterns -= 1;
            if *patterns == 0 {
                self.prefix_lengths.remove(&key);
            }
        }
    }

    /// Whether someone may do this to one resource: never where it is denied, also to those who are allowed to.
    pub fn allows(
        &self,
        rules: &AuthorizerRules,
        who: Requester<'_>,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> bool {
        if rules.super_users.contains(who.principal) {
            return true;
        }
        let mut found = Findings::default();
        self.about(resource_type, name, |entries| found.add(entries, who, operation));
        match found {
            Findings { denied: true, .. } => false,
            Findings { allowed: true, .. } => true,
            Findings { any, .. } => !any && rules.allow_everyone_if_no_acl_found,
        }
    }

    /// Whether an ACL for this very principal allows, or denies, it this from some host.
    pub fn names(
        &self,
        principal: &Principal,
        permission: PermissionType,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> bool {
        let says = |entry: &AccessControlEntry| match permission {
            PermissionType::Deny => entry.denies(operation),
            _ => entry.allows(operation),
        };
        let mut found = false;
        self.about(resource_type, name, |entries| found |= entries.get(principal).into_iter().flatten().any(says));
        found
    }

    /// Looks at the entries of each pattern that a resource matches.
    fn about(&self, resource_type: ResourceType, name: &str, mut see: impl FnMut(&Entries)) {
        let mut look = |pattern_type, name: &str| {
            let pattern = ResourcePattern { resource_type, pattern_type, name: name.to_owned() };
            if let Some(entries) = self.by_pattern.get(&pattern) {
                see(entries);
            }
        };
        look(PatternType::Literal, name);
        if name != WILDCARD {
            look(PatternType::Literal, WILDCARD);
        }
        for ((_, length), _) in self.prefix_lengths.range((resource_type, 0)..=(resource_type, name.len())) {
            if let Some(prefix) = name.get(..*length) {
                look(PatternType::Prefixed, prefix);
            }
        }
    }

    /// Whether there may be a resource of this type to which someone may do this (KIP-679).
    pub fn allows_any(
        &self,
        rules: &AuthorizerRules,
        who: Requester<'_>,
        operation: Operation,
        resource_type: ResourceType,
    ) -> bool {
        let allows = |name: &str| self.allows(rules, who, operation, resource_type, name);
        // Also where everyone may do what no ACL is about: below are only patterns that allow it.
        if allows(NO_NAME) {
            return true;
        }
        let has = |pattern: &ResourcePattern, says: fn(&AccessControlEntry, Operation) -> bool| {
            let entries = self.by_pattern.get(pattern).into_iter().flat_map(|entries| who.entries_in(entries));
            entries.into_iter().any(|entry| says(entry, operation))
        };
        let all = ResourcePattern { resource_type, pattern_type: PatternType::Literal, name: WILDCARD.to_owned() };
        if has(&all, AccessControlEntry::denies) {
            return false;
        }
        let allows_it = |pattern: &&Arc<ResourcePattern>| {
            pattern.resource_type == resource_type && has(pattern, AccessControlEntry::allows)
        };
        let is_allowed = |pattern: &Arc<ResourcePattern>| match pattern.pattern_type {
            // Some name that begins so, and that no literal pattern has.
            PatternType::Prefixed => allows(&format!("{}{NO_NAME}", pattern.name)),
            _ => pattern.name != WILDCARD && allows(&pattern.name),
        };
        let patterns = [who.principal, &*EVERYONE].map(|principal| self.by_principal.get(principal));
        patterns.into_iter().flatten().flatten().filter(allows_it).any(is_allowed)
    }

    /// Bytes, about.
    pub fn memory_bytes(&self) -> usize {
        let entry = |entry: &AccessControlEntry| {
            120 + entry.principal.kind.len() + entry.principal.name.len() + entry.host.len()
        };
        let of_pattern = |(pattern, entries): (&Arc<ResourcePattern>, &Arc<Entries>)| {
            let of_principal = |(principal, entries): (&Principal, &BTreeSet<_>)| {
                96 + principal.kind.len() + principal.name.len() + entries.iter().map(entry).sum::<usize>()
            };
            136 + pattern.name.len() + entries.iter().map(of_principal).sum::<usize>()
        };
        self.by_pattern.iter().map(of_pattern).sum()
    }
}
