//! Authorization: decides what an authenticated principal may do, and which connections are cluster nodes.
//!
//! The guards in `api/guards` list the permissions that each API needs. They are in a higher layer, because they build
//! their error responses with the handlers' code.

mod access;
mod nodes;

pub(crate) use access::{Access, AuditedChanges};
pub(crate) use nodes::{is_node, locked_out_principal};
