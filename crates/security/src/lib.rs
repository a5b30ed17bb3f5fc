//! Authentication and authorization logic for Chronik.
//!
//! This crate never performs I/O, reads a clock or generates random numbers. Callers pass in the time, nonces and
//! stored credentials.
//!
//! - [`Principal`] identifies a client, and [`MappingRules`] derives its name from a certificate subject.
//! - [`session::SaslSession`] tracks the authentication of one connection, using the exchanges in [`sasl`].
//! - [`scram`], [`oauth`] and [`delegation`] implement SCRAM, OAUTHBEARER and delegation tokens.
//! - [`Acls`] evaluates the ACLs defined in [`acl`] as Kafka's `StandardAuthorizer` does.
//!
//! # Examples
//!
//! ```
//! use chronik_security::acl::{
//!     AccessControlEntry, AclBinding, Operation, PatternType, PermissionType, ResourcePattern, ResourceType,
//! };
//! use chronik_security::{Acls, AuthorizerRules, Principal, Requester};
//!
//! let alice = Principal::user("alice");
//! let mut acls = Acls::default();
//! acls.insert(AclBinding {
//!     pattern: ResourcePattern {
//!         resource_type: ResourceType::Topic,
//!         pattern_type: PatternType::Prefixed,
//!         name: "orders-".to_owned(),
//!     },
//!     entry: AccessControlEntry {
//!         principal: alice.clone(),
//!         host: "*".to_owned(),
//!         operation: Operation::Read,
//!         permission: PermissionType::Allow,
//!     },
//! });
//!
//! let rules = AuthorizerRules::default();
//! let requester = Requester { principal: &alice, host: "10.0.0.1" };
//! assert!(acls.allows(&rules, requester, Operation::Read, ResourceType::Topic, "orders-eu"));
//! assert!(!acls.allows(&rules, requester, Operation::Write, ResourceType::Topic, "orders-eu"));
//! ```

pub mod acl;
mod authorizer;
pub mod delegation;
mod mapping;
pub mod oauth;
mod principal;
pub mod sasl;
pub mod scram;
pub mod session;

pub use authorizer::{Acls, AuthorizerRules, Requester};
pub use mapping::{MalformedRules, MappingRules};
pub use principal::Principal;
