//! Authorized-operations bit fields (KIP-430), with one bit per Kafka `AclOperation` code. These list every operation
//! that a resource type supports. If an authorizer is configured, the denied operations are later removed from the
//! response.

use chronik_security::acl::ResourceType;

/// The value reported when the client did not request the authorized operations.
pub(super) const NOT_REQUESTED: i32 = i32::MIN;

/// Returns the bit field of the operations that apply to `resource_type`, or [`NOT_REQUESTED`].
pub(super) fn on(resource_type: ResourceType, is_requested: bool) -> i32 {
    if !is_requested {
        return NOT_REQUESTED;
    }
    resource_type.operations().iter().fold(0, |bits, operation| bits | 1 << operation.number())
}
