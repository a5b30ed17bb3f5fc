//! The names that [`define_api!`], a handler, a guard and an audit description use.

pub(super) use std::sync::Arc;

pub(super) use chronik_protocol::error::ErrorCode;
pub(super) use chronik_protocol::request::Request;
pub(super) use chronik_security::acl::{Operation, ResourceType};
pub(super) use serde_json::{Value, json};

pub(super) use super::audited::*;
pub(super) use super::cost;
pub(super) use super::definition::*;
pub(super) use crate::access::authorization::Access;
pub(super) use crate::access::authorization::guards::*;
pub(super) use crate::context::wire::text;
