//! ACLs, and the permissions that result from them.

use std::net::IpAddr;

use axum::Json;
use axum::extract::Query;
use axum::http::StatusCode;
use chronik_protocol::error::ErrorCode;
use chronik_security::acl::{
    AccessControlEntry, AclBinding, AclBindingFilter, CLUSTER_NAME, Operation, PatternType, PermissionType,
    ResourcePattern, ResourceType, WILDCARD, canonical_host,
};
use chronik_security::{Principal, Requester};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::{Page, list_params};

/// An ACL binding. The values are Kafka's names.
#[derive(Serialize, Deserialize, ToSchema, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct Acl {
    /// For example `User:alice`, or `User:*` for all users.
    #[schema(example = "User:alice")]
    principal: String,
    /// `ALLOW` or `DENY`.
    #[schema(example = "ALLOW")]
    permission: String,
    /// For example `READ`, `WRITE`, `DESCRIBE` or `ALL`.
    #[schema(example = "READ")]
    operation: String,
    /// `TOPIC`, `GROUP`, `CLUSTER`, `TRANSACTIONAL_ID`, `DELEGATION_TOKEN` or `USER`.
    #[schema(example = "TOPIC")]
    resource_type: String,
    /// A name, a prefix, or `*` for all. The name of the cluster is `kafka-cluster`.
    #[schema(example = "orders")]
    resource_name: String,
    /// `LITERAL` or `PREFIXED`.
    #[schema(example = "LITERAL")]
    pattern_type: String,
    /// The client's IP address, or `*` for all.
    #[schema(example = "*")]
    host: String,
}

/// What a principal may do with one existing resource.
#[derive(Serialize, ToSchema)]
pub(crate) struct Permission {
    resource_type: &'static str,
    resource_name: String,
    /// The allowed operations, including implied ones.
    operations: Vec<&'static str>,
}

list_params! {
    struct AclParams {
        /// Keeps the ACLs that apply to this principal, including those for `User:*`.
        principal: Option<String>,
    }
}

list_params! {
    struct PermissionParams {
        /// The principal, such as `User:alice`. A name without a type is a user.
        principal: String,
        /// The client's IP address. By default, only the ACLs for all hosts apply.
        host: Option<String>,
    }
}

/// List ACLs
///
/// Needs DESCRIBE on the cluster. `search` applies to the principal and the resource name.
#[utoipa::path(get, path = "/acls", tag = "security", params(AclParams),
    responses((status = OK, description = "The ACLs, sorted by principal and resource.", body = Page<Acl>)))]
pub(crate) async fn list_acls(context: Context, Query(params): Query<AclParams>) -> Result<Json<Page<Acl>>> {
    let paging = params.paging()?;
    let principal = params.principal.as_deref().map(parse_principal).transpose()?;
    let view = context.view("GET /api/v1/acls");
    view.require_cluster_describe()?;
    if context.state.gateway.config().authorizer.is_none() {
        return Err(Error::kafka(ErrorCode::SecurityDisabled, "no authorizer is configured"));
    }
    let everyone = Principal::user(WILDCARD);
    let acls = view.image.acls().entries().filter(|(pattern, entry)| {
        principal.as_ref().is_none_or(|principal| [principal, &everyone].contains(&&entry.principal))
            && (paging.matches(&pattern.name) || paging.matches(&entry.principal.to_string()))
    });
    let rows: Vec<_> = acls.collect();
    Ok(Json(paging.sorted_page(
        rows,
        |a, b| a.1.principal.cmp(&b.1.principal).then_with(|| a.cmp(b)),
        |(pattern, entry)| Acl::from(AclBinding { pattern: pattern.clone(), entry: entry.clone() }),
    )))
}

/// Create an ACL
#[utoipa::path(post, path = "/acls", tag = "security", request_body = Acl,
    responses((status = CREATED, description = "The ACL exists.")))]
pub(crate) async fn create_acl(context: Context, Json(acl): Json<Acl>) -> Result<StatusCode> {
    let acl = acl.parse()?;
    let resource_type = acl.pattern.resource_type;
    let operation = acl.entry.operation;
    if operation != Operation::All && !resource_type.operations().contains(&operation) {
        let names: Vec<_> = resource_type.operations().iter().map(|operation| operation.name()).collect();
        let operation = operation.name();
        let kind = resource_type.name();
        let names = names.join(", ");
        return Err(Error::invalid(format!("{operation} does not apply to a {kind}; expected ALL, {names}")));
    }
    context.client().await.create_acls(&[acl]).await?.into_iter().try_for_each(|result| result)?;
    Ok(StatusCode::CREATED)
}

/// Delete an ACL
#[utoipa::path(delete, path = "/acls", tag = "security", params(Acl),
    responses((status = NO_CONTENT, description = "The ACL was deleted.")))]
pub(crate) async fn delete_acl(context: Context, Query(acl): Query<Acl>) -> Result<StatusCode> {
    let AclBinding { pattern, entry } = acl.parse()?;
    let filter = AclBindingFilter {
        resource_type: pattern.resource_type,
        pattern_type: pattern.pattern_type,
        name: Some(pattern.name),
        principal: Some(entry.principal.to_string()),
        host: Some(entry.host),
        operation: entry.operation,
        permission: entry.permission,
    };
    match context.client().await.delete_acls(&filter).await?.is_empty() {
        true => Err(Error::not_found("there is no such ACL")),
        false => Ok(StatusCode::NO_CONTENT),
    }
}

/// List what a principal may do
///
/// Evaluates the ACLs, `super.users` and `allow.everyone.if.no.acl.found` for the cluster and for each existing topic,
/// group and transactional ID that the caller may describe. Asking about another principal needs DESCRIBE on the
/// cluster.
#[utoipa::path(get, path = "/permissions", tag = "security", params(PermissionParams),
    responses((status = OK, description = "The resources on which the principal has a permission.", body = Page<Permission>)))]
pub(crate) async fn list_permissions(
    context: Context,
    Query(params): Query<PermissionParams>,
) -> Result<Json<Page<Permission>>> {
    let view = context.view("GET /api/v1/permissions");
    let paging = params.paging()?;
    let principal = parse_principal(&params.principal)?;
    if principal != *context.caller.login().principal() || params.host.is_some() {
        view.require_cluster_describe()?;
    }
    if params.host.as_ref().is_some_and(|host| host.parse::<IpAddr>().is_err()) {
        return Err(Error::invalid("host must be an IP address"));
    }
    let host = canonical_host(params.host.as_deref().unwrap_or(WILDCARD));
    let config = context.state.gateway.config();
    let image = &view.image;
    let requester = Requester { principal: &principal, host: &host };
    let operations = |(resource_type, name): (ResourceType, &str)| -> Vec<_> {
        let allows = |operation: &&Operation| {
            config
                .authorizer
                .iter()
                .all(|rules| image.acls().allows(rules, requester, **operation, resource_type, name))
        };
        resource_type.operations().iter().filter(allows).map(|operation| operation.name()).collect()
    };
    let topics = image.topics().map(|topic| (ResourceType::Topic, topic.name()));
    let groups = image.groups().map(|(id, _)| (ResourceType::Group, id));
    let transactional_ids = image.transactional_ids().map(|state| (ResourceType::TransactionalId, state.id()));
    let visible = topics.chain(groups).chain(transactional_ids).filter(|(kind, name)| view.can_describe(*kind, name));
    let resources = [(ResourceType::Cluster, CLUSTER_NAME)].into_iter().chain(visible);
    let rows = resources.filter(|resource| paging.matches(resource.1) && !operations(*resource).is_empty()).collect();
    let compare = |a: &(ResourceType, &str), b: &(ResourceType, &str)| {
        (a.0 != ResourceType::Cluster, a).cmp(&(b.0 != ResourceType::Cluster, b))
    };
    Ok(Json(paging.sorted_page(rows, compare, |resource| Permission {
        resource_type: resource.0.name(),
        resource_name: resource.1.to_owned(),
        operations: operations(resource),
    })))
}

fn parse_principal(text: &str) -> Result<Principal> {
    let invalid = || Error::invalid("principal must be a user name, or TYPE:NAME such as User:alice");
    Principal::parse_or_user(text).ok_or_else(invalid)
}

/// Parses the value of an ACL's `field` as one of the values of `$type`, except those that only filters can have.
macro_rules! parse_field {
    ($acl:ident.$field:ident as $type:ident) => {{
        let valid = || $type::ALL_KNOWN.iter().filter(|value| $type::from_acl_number(value.number()).is_ok());
        $type::from_name(&$acl.$field).filter(|value| valid().any(|valid| valid == value)).ok_or_else(|| {
            let names: Vec<_> = valid().map(|value| value.name()).collect();
            Error::invalid(format!("{} must be one of {}", stringify!($field), names.join(", ")))
        })?
    }};
}

impl Acl {
    fn parse(self) -> Result<AclBinding> {
        let entry = AccessControlEntry {
            principal: parse_principal(&self.principal)?,
            operation: parse_field!(self.operation as Operation),
            permission: parse_field!(self.permission as PermissionType),
            host: self.host,
        };
        let resource_type = parse_field!(self.resource_type as ResourceType);
        let pattern_type = parse_field!(self.pattern_type as PatternType);
        Ok(AclBinding { pattern: ResourcePattern { resource_type, pattern_type, name: self.resource_name }, entry })
    }
}

impl From<AclBinding> for Acl {
    fn from(AclBinding { pattern, entry }: AclBinding) -> Self {
        Acl {
            principal: entry.principal.to_string(),
            permission: entry.permission.name().to_owned(),
            operation: entry.operation.name().to_owned(),
            resource_type: pattern.resource_type.name().to_owned(),
            resource_name: pattern.name,
            pattern_type: pattern.pattern_type.name().to_owned(),
            host: entry.host,
        }
    }
}
