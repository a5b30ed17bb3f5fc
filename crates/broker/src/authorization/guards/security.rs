//! Authorization guards for the ACL and delegation token APIs.

use std::sync::Arc;

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::create_acls_response::AclCreationResult;
use chronik_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use chronik_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, CreateDelegationTokenRequest, CreateDelegationTokenResponse,
    DeleteAclsRequest, DeleteAclsResponse, DescribeDelegationTokenRequest, DescribeDelegationTokenResponse,
    ExpireDelegationTokenRequest, ExpireDelegationTokenResponse, RenewDelegationTokenRequest,
    RenewDelegationTokenResponse,
};
use chronik_security::acl::{Operation, ResourceType};

use super::{Allowed, Guarded};
use crate::authorization::Access;
use crate::wire::{text, tokens};

const CLUSTER_DENIED: &str = "Cluster authorization failed.";

impl Guarded for CreateAclsRequest {
    type Response = CreateAclsResponse;

    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        if access.authorize_cluster(Operation::Alter) {
            return Ok(Allowed::whole(self));
        }
        let result = AclCreationResult::default().with_error_code(ErrorCode::ClusterAuthorizationFailed.code());
        let result = result.with_error_message(Some(text(CLUSTER_DENIED)));
        Err(CreateAclsResponse::default().with_results(vec![result; self.creations.len()]))
    }
}

impl Guarded for DeleteAclsRequest {
    type Response = DeleteAclsResponse;

    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        if access.authorize_cluster(Operation::Alter) {
            return Ok(Allowed::whole(self));
        }
        let result = DeleteAclsFilterResult::default().with_error_code(ErrorCode::ClusterAuthorizationFailed.code());
        let result = result.with_error_message(Some(text(CLUSTER_DENIED)));
        Err(DeleteAclsResponse::default().with_filter_results(vec![result; self.filters.len()]))
    }
}

impl Guarded for CreateDelegationTokenRequest {
    type Response = CreateDelegationTokenResponse;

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

/// Implements [`Guarded`] as a pass-through. Access to an existing token depends on its owner, requester and renewers,
/// so the check happens when the token is looked up.
macro_rules! guard_deferred_to_token {
    ($($request:ident => $response:ident;)*) => { $(
        impl Guarded for $request {
            type Response = $response;

            fn guard(self, _: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
                Ok(Allowed::whole(self))
            }
        }
    )* };
}

guard_deferred_to_token! {
    DescribeDelegationTokenRequest => DescribeDelegationTokenResponse;
    RenewDelegationTokenRequest => RenewDelegationTokenResponse;
    ExpireDelegationTokenRequest => ExpireDelegationTokenResponse;
}
