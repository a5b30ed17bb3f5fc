//! Authorization guards for the ACL and delegation token APIs.

use std::sync::Arc;

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::create_acls_response::AclCreationResult;
use chronik_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use chronik_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, CreateDelegationTokenRequest, DeleteAclsRequest, DeleteAclsResponse,
};
use chronik_security::acl::{Operation, ResourceType};

use super::{Allowed, CLUSTER_DENIED, Guarded, cluster_message};
use crate::authorization::Access;
use crate::wire::tokens;

impl Guarded for CreateAclsRequest {
    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        if access.authorize_cluster(Operation::Alter) {
            return Ok(Allowed::whole(self));
        }
        let result = AclCreationResult::default().with_error_code(CLUSTER_DENIED);
        let result = result.with_error_message(cluster_message());
        Err(CreateAclsResponse::default().with_results(vec![result; self.creations.len()]))
    }
}

impl Guarded for DeleteAclsRequest {
    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        if access.authorize_cluster(Operation::Alter) {
            return Ok(Allowed::whole(self));
        }
        let result = DeleteAclsFilterResult::default().with_error_code(CLUSTER_DENIED);
        let result = result.with_error_message(cluster_message());
        Err(DeleteAclsResponse::default().with_filter_results(vec![result; self.filters.len()]))
    }
}

impl Guarded for CreateDelegationTokenRequest {
    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let requester = access.principal();
        let owner = tokens::owner(&self, requester);
        if owner == *requester || access.authorize(Operation::CreateTokens, ResourceType::User, &owner.to_string()) {
            return Ok(Allowed::whole(self));
        }
        let response = tokens::base_response(&owner, requester, access.version);
        Err(response.with_error_code(ErrorCode::DelegationTokenAuthorizationFailed.code()))
    }
}
