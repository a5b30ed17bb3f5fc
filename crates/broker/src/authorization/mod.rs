//! Authorization: decides what an authenticated principal may do, and which connections are cluster nodes.
//!
//! `guards` lists the permissions that each API needs, and `access` checks them against the ACLs.

mod access;
pub(crate) mod guards;
mod nodes;

pub(crate) use access::{Access, AuditedChanges};
pub(crate) use nodes::{is_node, locked_out_principal};
