//! Admin requests that describe, create and delete ACLs (KIP-140, KIP-290).

use chronik_protocol::StrBytes;
use chronik_protocol::messages::create_acls_request::AclCreation;
use chronik_protocol::messages::delete_acls_request::DeleteAclsFilter;
use chronik_protocol::messages::metadata_request::MetadataRequestTopic;
use chronik_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, MetadataRequest};
use chronik_security::Principal;
use chronik_security::acl::{
    AccessControlEntry, AclBinding, AclBindingFilter, Operation, PatternType, PermissionType, ResourcePattern,
    ResourceType,
};

use crate::client::Client;
use crate::error::{ApiError, ClientError, check_error};
use crate::metadata::{str_bytes, topic_name};

impl Client {
    /// Returns the ACLs that match `filter`.
    ///
    /// # Errors
    ///
    /// Fails if the request fails or the broker rejects it. Returns [`ClientError::UnknownAcl`] if a matching ACL
    /// cannot be parsed, because skipping it would make the list incomplete.
    pub async fn describe_acls(&mut self, filter: &AclBindingFilter) -> Result<Vec<AclBinding>, ClientError> {
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(filter.resource_type.number())
            .with_resource_name_filter(filter.name.as_deref().map(str_bytes))
            .with_pattern_type_filter(filter.pattern_type.number())
            .with_principal_filter(filter.principal.as_deref().map(str_bytes))
            .with_host_filter(filter.host.as_deref().map(str_bytes))
            .with_operation(filter.operation.number())
            .with_permission_type(filter.permission.number());
        let response = self.any_broker().await?.call(&request).await?;
        check_error(response.error_code, response.error_message.as_ref())?;
        let mut acls = Vec::new();
        for resource in response.resources {
            let pattern = parse_pattern(resource.resource_type, resource.pattern_type, &resource.resource_name)?;
            for acl in resource.acls {
                let entry = parse_entry(&acl.principal, &acl.host, acl.operation, acl.permission_type)?;
                acls.push(AclBinding { pattern: pattern.clone(), entry });
            }
        }
        Ok(acls)
    }

    /// Returns the first of `topics` that the user may not read (KIP-430), or `None` if the broker reports none.
    ///
    /// # Errors
    ///
    /// Fails if the Metadata request fails.
    pub async fn find_unreadable(&mut self, topics: &[&str]) -> Result<Option<String>, ClientError> {
        const FIRST_WITH_OPERATIONS: i16 = 8;
        const NOT_REPORTED: i32 = i32::MIN;
        let broker = self.any_broker().await?;
        if broker.negotiated_version::<MetadataRequest>()? < FIRST_WITH_OPERATIONS {
            return Ok(None);
        }
        let entry = |name: &&str| MetadataRequestTopic::default().with_name(Some(topic_name(name)));
        let request = MetadataRequest::default()
            .with_topics(Some(topics.iter().map(entry).collect()))
            .with_allow_auto_topic_creation(false)
            .with_include_topic_authorized_operations(true);
        let described = broker.call(&request).await?.topics;
        let is_denied = |bits: i32| bits != NOT_REPORTED && bits & (1 << Operation::Read.number()) == 0;
        let denied = described.into_iter().find(|topic| is_denied(topic.topic_authorized_operations));
        Ok(denied.and_then(|topic| topic.name).map(|name| name.to_string()))
    }

    /// Creates ACLs and returns one result for each, in the order of `acls`.
    ///
    /// # Errors
    ///
    /// Fails if the request fails or the response does not contain exactly one result for each ACL.
    pub async fn create_acls(&mut self, acls: &[AclBinding]) -> Result<Vec<Result<(), ApiError>>, ClientError> {
        let creation = |AclBinding { pattern, entry }: &AclBinding| {
            AclCreation::default()
                .with_resource_type(pattern.resource_type.number())
                .with_resource_name(str_bytes(&pattern.name))
                .with_resource_pattern_type(pattern.pattern_type.number())
                .with_principal(str_bytes(&entry.principal.to_string()))
                .with_host(str_bytes(&entry.host))
                .with_operation(entry.operation.number())
                .with_permission_type(entry.permission.number())
        };
        let request = CreateAclsRequest::default().with_creations(acls.iter().map(creation).collect());
        let response = self.call_controller(&request).await?;
        if response.results.len() != acls.len() {
            return Err(ClientError::IncompleteResponse("CreateAcls"));
        }
        Ok(response
            .results
            .iter()
            .map(|result| check_error(result.error_code, result.error_message.as_ref()))
            .collect())
    }

    /// Deletes the ACLs that match `filter` and returns them.
    ///
    /// # Errors
    ///
    /// Fails if the request fails or the broker rejects the filter or any deletion. Returns [`ClientError::UnknownAcl`]
    /// if a deleted ACL cannot be parsed.
    pub async fn delete_acls(&mut self, filter: &AclBindingFilter) -> Result<Vec<AclBinding>, ClientError> {
        let delete_filter = DeleteAclsFilter::default()
            .with_resource_type_filter(filter.resource_type.number())
            .with_resource_name_filter(filter.name.as_deref().map(str_bytes))
            .with_pattern_type_filter(filter.pattern_type.number())
            .with_principal_filter(filter.principal.as_deref().map(str_bytes))
            .with_host_filter(filter.host.as_deref().map(str_bytes))
            .with_operation(filter.operation.number())
            .with_permission_type(filter.permission.number());
        let response = self.call_controller(&DeleteAclsRequest::default().with_filters(vec![delete_filter])).await?;
        let result = response.filter_results.into_iter().next().ok_or(ClientError::IncompleteResponse("DeleteAcls"))?;
        check_error(result.error_code, result.error_message.as_ref())?;
        let deleted = result.matching_acls.into_iter().map(|acl| {
            check_error(acl.error_code, acl.error_message.as_ref())?;
            Ok(AclBinding {
                pattern: parse_pattern(acl.resource_type, acl.pattern_type, &acl.resource_name)?,
                entry: parse_entry(&acl.principal, &acl.host, acl.operation, acl.permission_type)?,
            })
        });
        deleted.collect()
    }
}

fn parse_pattern(resource_type: i8, pattern_type: i8, name: &StrBytes) -> Result<ResourcePattern, ClientError> {
    Ok(ResourcePattern {
        resource_type: ResourceType::from_number(resource_type).ok_or(ClientError::UnknownAcl)?,
        pattern_type: PatternType::from_number(pattern_type).ok_or(ClientError::UnknownAcl)?,
        name: name.to_string(),
    })
}

fn parse_entry(principal: &str, host: &str, operation: i8, permission: i8) -> Result<AccessControlEntry, ClientError> {
    // Kafka also stores ACLs whose principal has an empty name, so the name is not validated here.
    let (kind, name) = principal.split_once(':').ok_or(ClientError::UnknownAcl)?;
    Ok(AccessControlEntry {
        principal: Principal { kind: kind.to_owned(), name: name.to_owned() },
        host: host.to_owned(),
        operation: Operation::from_number(operation).ok_or(ClientError::UnknownAcl)?,
        permission: PermissionType::from_number(permission).ok_or(ClientError::UnknownAcl)?,
    })
}
