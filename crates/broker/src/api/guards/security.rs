//! ACLs themselves, and delegation tokens.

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
use crate::access::Access;
use crate::handlers::admin::{acls, delegation_tokens};

fn refusals<T: Clone>(count: usize) -> Vec<Result<T, acls::Refusal>> {
    vec![Err((ErrorCode::ClusterAuthorizationFailed, "Cluster authorization failed.".to_owned())); count]
}

impl Guarded for CreateAclsRequest {
    type Response = CreateAclsResponse;

    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        match access.on_cluster(Operation::Alter) {
            true => Ok(Allowed::whole(self)),
            false => Err(acls::created(refusals(self.creations.len()))),
        }
    }
}

impl Guarded for DeleteAclsRequest {
    type Response = DeleteAclsResponse;

    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        match access.on_cluster(Operation::Alter) {
            true => Ok(Allowed::whole(self)),
            false => Err(acls::deleted(refusals(self.filters.len()))),
        }
    }
}

impl Guarded for CreateDelegationTokenRequest {
    type Response = CreateDelegationTokenResponse;

    fn guard(self, access: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
        let requester = access.principal();
        let owner = delegation_tokens::owner(&self, requester);
        if owner == *requester || access.may(Operation::CreateTokens, ResourceType::User, &owner.to_string()) {
            return Ok(Allowed::whole(self));
        }
        let answer = delegation_tokens::without_token(&owner, requester, access.version);
        Err(answer.with_error_code(ErrorCode::DelegationTokenAuthorizationFailed.code()))
    }
}

/// Each token says who may, which is held against who asks where the token is found.
macro_rules! of_token {
    ($($request:ident => $response:ident;)*) => { $(
        impl Guarded for $request {
            type Response = $response;

            fn guard(self, _: &Arc<Access>) -> Result<Allowed<Self>, Self::Response> {
                Ok(Allowed::whole(self))
            }
        }
    )* };
}

of_token! {
    DescribeDelegationTokenRequest => DescribeDelegationTokenResponse;
    RenewDelegationTokenRequest => RenewDelegationTokenResponse;
    ExpireDelegationTokenRequest => ExpireDelegationTokenResponse;
}
