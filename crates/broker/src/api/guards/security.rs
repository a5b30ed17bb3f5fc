//! Authorization guards for the ACL and delegation token APIs.

use std::sync::Arc;

use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, CreateDelegationTokenRequest, CreateDelegationTokenResponse,
    DeleteAclsRequest, DeleteAclsResponse, DescribeDelegationTokenRequest, DescribeDelegationTokenResponse,
    ExpireDelegationTokenRequest, ExpireDelegationTokenResponse, RenewDelegationTokenRequest,
    RenewDelegationTokenResponse,
};
use chronik_security::acl::{Operation, ResourceType};

use super::{Allowed, Guarded};
use crate::authorization::Access;
use crate::handlers::admin::{acls, delegation_tokens};

fn authorization_errors<T: Clone>(count: usize) -> Vec<Result<T, acls::AclApiError>> {
    vec![Err((ErrorCode::ClusterAuthorizationFailed, "Cluster authorization failed.".to_owned())); count]
}

impl Guarded for CreateAclsRequest {
    type Response = CreateAclsResponse;

    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        match access.authorize_cluster(Operation::Alter) {
            true => Ok(Allowed::whole(self)),
            false => Err(acls::create_response(authorization_errors(self.creations.len()))),
        }
    }
}

impl Guarded for DeleteAclsRequest {
    type Response = DeleteAclsResponse;

    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        match access.authorize_cluster(Operation::Alter) {
            true => Ok(Allowed::whole(self)),
            false => Err(acls::delete_response(authorization_errors(self.filters.len()))),
        }
    }
}

impl Guarded for CreateDelegationTokenRequest {
    type Response = CreateDelegationTokenResponse;

    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let requester = access.principal();
        let owner = delegation_tokens::owner(&self, requester);
        if owner == *requester || access.authorize(Operation::CreateTokens, ResourceType::User, &owner.to_string()) {
            return Ok(Allowed::whole(self));
        }
        let response = delegation_tokens::base_response(&owner, requester, access.version);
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
