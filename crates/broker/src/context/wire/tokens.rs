//! The principals in the requests and responses of the delegation token APIs.

use chronik_protocol::StrBytes;
use chronik_protocol::messages::{CreateDelegationTokenRequest, CreateDelegationTokenResponse};
use chronik_security::Principal;

use super::text;

/// The first version whose responses include the token requester (KIP-373).
pub(crate) const FIRST_WITH_REQUESTER: i16 = 3;
pub(crate) const NO_TIMESTAMP: i64 = -1;

/// Returns the owner of the new token, which defaults to the requester.
pub(crate) fn owner(request: &CreateDelegationTokenRequest, requester: &Principal) -> Principal {
    let kind = request.owner_principal_type.as_deref().unwrap_or_default().to_owned();
    let name = request.owner_principal_name.as_deref().filter(|name| !name.is_empty());
    name.map_or_else(|| requester.clone(), |name| Principal { kind, name: name.to_owned() })
}

/// Returns a response with only the principals filled in, which both success and error responses contain.
pub(crate) fn base_response(owner: &Principal, requester: &Principal, version: i16) -> CreateDelegationTokenResponse {
    let mut response = CreateDelegationTokenResponse::default();
    (response.principal_type, response.principal_name) = (text(&owner.kind), text(&owner.name));
    if version >= FIRST_WITH_REQUESTER {
        (response.token_requester_principal_type, response.token_requester_principal_name) =
            split_principal(&requester.to_string());
    }
    [response.issue_timestamp_ms, response.expiry_timestamp_ms, response.max_timestamp_ms] = [NO_TIMESTAMP; 3];
    response
}

/// Splits a principal string such as `User:alice` into its type and name.
pub(crate) fn split_principal(principal: &str) -> (StrBytes, StrBytes) {
    let (kind, name) = principal.split_once(':').unwrap_or_default();
    (text(kind), text(name))
}
