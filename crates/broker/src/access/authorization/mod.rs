//! Authorization: decides what an authenticated principal may do, and which connections are cluster nodes.
//!
//! `guards` has the building blocks for the guard of each API, and `access` checks operations against the ACLs.

mod access;
pub(crate) mod guards;
mod nodes;

pub(crate) use access::{Access, AuditedChanges};
pub(crate) use nodes::{is_node, locked_out_principal};
