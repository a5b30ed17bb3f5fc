//! Handlers for DescribeAcls (29), CreateAcls (30) and DeleteAcls (31). See KIP-140 and KIP-290.

use chronik_metadata::error::AclError;
use chronik_metadata::record::AclRecord;
use chronik_metadata::request::{AclFilter, CreateAcls, DeleteAcls};
use chronik_metadata_log::SubmitError;
use chronik_protocol::StrBytes;
use chronik_protocol::messages::create_acls_request::AclCreation;
use chronik_protocol::messages::create_acls_response::AclCreationResult;
use chronik_protocol::messages::delete_acls_request::DeleteAclsFilter;
use chronik_protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use chronik_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use chronik_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse, DescribeAclsRequest,
    DescribeAclsResponse,
};
use chronik_security::Acls;
use chronik_security::acl::{AclBinding, AclBindingFilter, CLUSTER_NAME, PatternType, PermissionType};

use super::Context;
use crate::access::authorization::locked_out_principal;
use crate::kafka::handlers::prelude::*;

/// An error code and message for one ACL or filter.
type AclApiError = (ErrorCode, String);

fn require_authorizer(cx: &Context<'_>) -> Result<(), AclApiError> {
    cx.access.map(drop).ok_or_else(|| (ErrorCode::SecurityDisabled, "No Authorizer is configured.".into()))
}

/// Checks that ACLs can be changed, and that the nodes would still accept each other after `change` is applied to the
/// ACLs on the cluster. Otherwise the cluster would lose its controller, and the change could not be undone.
fn check_change(cx: &Context<'_>, change: &dyn Fn(&mut Acls)) -> Result<(), AclApiError> {
    require_authorizer(cx)?;
    let config = cx.broker.settings.config();
    let image = cx.broker.controller.image();
    if image.quorum().nth(1).is_none() {
        return Ok(());
    }
    let mut acls = image.acls().on_cluster();
    change(&mut acls);
    let principal_on = |listener| cx.broker.peers.principal_on(&config, listener);
    let Some(principal) = locked_out_principal(&config, &acls, &principal_on) else { return Ok(()) };
    let message = format!(
        "this request would disconnect the nodes from each other, because their principal {principal} would lose the \
         ClusterAction permission on the cluster; keep an ACL that allows it, or add {principal} to super.users"
    );
    Err((ErrorCode::InvalidRequest, message))
}

define_api! {
    DescribeAclsRequest => describe;
    handled_by: AnyBroker, listeners: All, scheduling: Sequential, reads: Quorum, throttling: Always,
    permission: "DESCRIBE on the cluster", guard: cluster_acl!(Describe, with_error_message),
    cost: |_, image| image.acls().len(), audit: None,
}

fn describe(cx: &Context<'_>, request: DescribeAclsRequest) -> DescribeAclsResponse {
    if let Err((error, message)) = require_authorizer(cx) {
        return DescribeAclsResponse::default().with_error_code(error.code()).with_error_message(Some(text(message)));
    }
    let filter = AclFilter {
        resource_type: request.resource_type_filter,
        pattern_type: request.pattern_type_filter,
        resource_name: request.resource_name_filter.map(|text| text.to_string()),
        principal: request.principal_filter.map(|text| text.to_string()),
        host: request.host_filter.map(|text| text.to_string()),
        operation: request.operation,
        permission: request.permission_type,
    };
    // A filter with an unknown enum value matches no ACLs.
    let bindings: Vec<AclBinding> = match AclBindingFilter::try_from(&filter) {
        Ok(filter) => cx.broker.controller.image().acls().matching(&filter).collect(),
        Err(_) => Vec::new(),
    };
    let resources = bindings.chunk_by(|a, b| a.pattern == b.pattern).map(resource).collect();
    DescribeAclsResponse::default().with_resources(resources)
}

/// Builds the response entry for a non-empty list of ACLs that share one resource pattern.
fn resource(acls: &[AclBinding]) -> DescribeAclsResource {
    let pattern = &acls[0].pattern;
    let described = acls.iter().map(|AclBinding { entry, .. }| {
        AclDescription::default()
            .with_principal(text(entry.principal.to_string()))
            .with_host(text(&entry.host))
            .with_operation(entry.operation.number())
            .with_permission_type(entry.permission.number())
    });
    DescribeAclsResource::default()
        .with_resource_type(pattern.resource_type.number())
        .with_resource_name(text(&pattern.name))
        .with_pattern_type(pattern.pattern_type.number())
        .with_acls(described.collect())
}

define_api! {
    CreateAclsRequest => async create;
    handled_by: Controller, listeners: All, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "ALTER on the cluster", guard: guard_create,
    cost: |_, _| cost::PROPORTIONAL, audit: audit!(
        |r, _| r.creations.iter().map(|a| {
            let numbers = [a.permission_type, a.operation, a.resource_pattern_type, a.resource_type];
            acl_change(numbers, [Some(&a.principal), Some(&a.host), Some(&a.resource_name)])
        }),
        |r, requested| requested.iter().zip(&r.results).map(|((acl, _), result)| (acl.clone(), result.error_code))
    ),
}

async fn create(cx: &Context<'_>, request: CreateAclsRequest) -> CreateAclsResponse {
    let count = request.creations.len();
    let acls: Vec<_> = request.creations.into_iter().map(record).collect();
    let add = |cluster_acls: &mut Acls| {
        for acl in acls.iter().filter(|acl| acl.resource_name == CLUSTER_NAME).flat_map(AclBinding::try_from) {
            cluster_acls.insert(acl);
        }
    };
    let results = match check_change(cx, &add) {
        Ok(()) => per_item_results(count, cx.controller().create_acls(CreateAcls { acls }).await),
        Err(error) => vec![Err(error); count],
    };
    create_response(results)
}

fn create_response(results: Vec<Result<(), AclApiError>>) -> CreateAclsResponse {
    let result = |result: Result<(), AclApiError>| match result {
        Ok(()) => AclCreationResult::default(),
        Err((error, message)) => {
            AclCreationResult::default().with_error_code(error.code()).with_error_message(Some(text(message)))
        }
    };
    CreateAclsResponse::default().with_results(results.into_iter().map(result).collect())
}

fn record(acl: AclCreation) -> AclRecord {
    AclRecord {
        resource_type: acl.resource_type.into(),
        pattern_type: acl.resource_pattern_type.into(),
        resource_name: acl.resource_name.to_string(),
        principal: acl.principal.to_string(),
        host: acl.host.to_string(),
        operation: acl.operation.into(),
        permission: acl.permission_type.into(),
    }
}

define_api! {
    DeleteAclsRequest => async delete;
    handled_by: Controller, listeners: All, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "ALTER on the cluster", guard: guard_delete,
    cost: |_, image| image.acls().len(), audit: audit!(
        |r, _| r.filters.iter().map(|f| {
            let numbers = [f.permission_type, f.operation, f.pattern_type_filter, f.resource_type_filter];
            acl_change(numbers, [&f.principal_filter, &f.host_filter, &f.resource_name_filter].map(Option::as_ref))
        }),
        |r, requested| requested.iter().zip(&r.filter_results).map(|((acl, _), f)| (acl.clone(), f.error_code))
    ),
}

async fn delete(cx: &Context<'_>, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let count = request.filters.len();
    let filters: Vec<_> = request.filters.into_iter().map(filter).collect();
    let remove = |cluster_acls: &mut Acls| {
        for filter in filters.iter().flat_map(AclBindingFilter::try_from) {
            for acl in cluster_acls.clone().matching(&filter) {
                cluster_acls.remove(&acl);
            }
        }
    };
    let results = match check_change(cx, &remove) {
        Ok(()) => per_item_results(count, cx.controller().delete_acls(DeleteAcls { filters }).await),
        Err(error) => vec![Err(error); count],
    };
    delete_response(results)
}

fn delete_response(results: Vec<Result<Vec<AclRecord>, AclApiError>>) -> DeleteAclsResponse {
    let result = |result: Result<Vec<AclRecord>, AclApiError>| match result {
        Ok(deleted) => DeleteAclsFilterResult::default()
            .with_error_message(None)
            .with_matching_acls(deleted.into_iter().map(matching).collect()),
        Err((error, message)) => {
            DeleteAclsFilterResult::default().with_error_code(error.code()).with_error_message(Some(text(message)))
        }
    };
    DeleteAclsResponse::default().with_filter_results(results.into_iter().map(result).collect())
}

fn filter(filter: DeleteAclsFilter) -> AclFilter {
    AclFilter {
        resource_type: filter.resource_type_filter,
        pattern_type: filter.pattern_type_filter,
        resource_name: filter.resource_name_filter.map(|text| text.to_string()),
        principal: filter.principal_filter.map(|text| text.to_string()),
        host: filter.host_filter.map(|text| text.to_string()),
        operation: filter.operation,
        permission: filter.permission_type,
    }
}

fn matching(acl: AclRecord) -> DeleteAclsMatchingAcl {
    // The stored values came from a request in which they were `i8`, so the conversion cannot fail.
    let number = |number: i32| i8::try_from(number).unwrap_or_default();
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(number(acl.resource_type))
        .with_resource_name(text(acl.resource_name))
        .with_pattern_type(number(acl.pattern_type))
        .with_principal(text(acl.principal))
        .with_host(text(acl.host))
        .with_operation(number(acl.operation))
        .with_permission_type(number(acl.permission))
}

/// Returns the controller's result for each item. If the whole request failed, returns that error `count` times.
fn per_item_results<T: Clone>(
    count: usize,
    response: Result<Vec<Result<T, AclError>>, SubmitError>,
) -> Vec<Result<T, AclApiError>> {
    match response {
        Ok(results) => results.into_iter().map(|result| result.map_err(|e| (e.code(), e.to_string()))).collect(),
        Err(e) => vec![Err((e.code(), e.to_string())); count],
    }
}

fn guard_create(request: CreateAclsRequest, access: &Arc<Access>) -> Guarded<CreateAclsRequest> {
    if access.authorize_cluster(Operation::Alter) {
        return Ok(Allowed::whole(request));
    }
    let result = AclCreationResult::default().with_error_code(CLUSTER_DENIED);
    let result = result.with_error_message(cluster_message());
    Err(CreateAclsResponse::default().with_results(vec![result; request.creations.len()]))
}

fn guard_delete(request: DeleteAclsRequest, access: &Arc<Access>) -> Guarded<DeleteAclsRequest> {
    if access.authorize_cluster(Operation::Alter) {
        return Ok(Allowed::whole(request));
    }
    let result = DeleteAclsFilterResult::default().with_error_code(CLUSTER_DENIED);
    let result = result.with_error_message(cluster_message());
    Err(DeleteAclsResponse::default().with_filter_results(vec![result; request.filters.len()]))
}

fn acl_change([permission, operation, pattern, kind]: [i8; 4], texts: [Option<&StrBytes>; 3]) -> (String, Value) {
    let [permission, operation, pattern, kind] = [
        PermissionType::from_number(permission).map(PermissionType::name),
        Operation::from_number(operation).map(Operation::name),
        PatternType::from_number(pattern).map(PatternType::name),
        ResourceType::from_number(kind).map(ResourceType::name),
    ]
    .map(|name| name.unwrap_or("UNKNOWN"));
    let [principal, host, name] = texts.map(|text| text.map_or("ANY", |text| truncate_name(text)));
    (format!("ACL:{permission} {principal} from {host} {operation} on {pattern} {kind}:{name}"), Value::Null)
}
