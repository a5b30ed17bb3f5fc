//! Who someone is, and what they may do: rules without I/O, clock or chance.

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
