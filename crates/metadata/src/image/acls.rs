//! Converts between ACL records and ACL bindings.

use chronik_security::Principal;
use chronik_security::acl::{
    AccessControlEntry, AclBinding, Operation, PatternType, PermissionType, ResourcePattern, ResourceType,
};

use crate::error::AclError;
use crate::record::AclRecord;

/// Converts a record to a binding. Rejects only records that cannot represent an ACL, because records already in the
/// log must remain readable in later versions.
impl TryFrom<&AclRecord> for AclBinding {
    type Error = AclError;

    fn try_from(r: &AclRecord) -> Result<Self, AclError> {
        let to_code = |number: i32| i8::try_from(number).unwrap_or_default();
        let invalid =
            |field: &'static str| move |name: &str| AclError::Invalid { field: field.into(), value: name.into() };
        let pattern = ResourcePattern {
            resource_type: ResourceType::from_acl_number(to_code(r.resource_type)).map_err(invalid("resourceType"))?,
            pattern_type: PatternType::from_acl_number(to_code(r.pattern_type)).map_err(invalid("patternType"))?,
            name: r.resource_name.clone(),
        };
        let operation = Operation::from_acl_number(to_code(r.operation)).map_err(invalid("operation"))?;
        let permission = PermissionType::from_acl_number(to_code(r.permission)).map_err(invalid("permissionType"))?;
        let principal = Principal::parse(&r.principal).ok_or_else(|| match r.principal.contains(':') {
            true => AclError::EmptyPrincipal(r.principal.clone()),
            false => AclError::Principal(r.principal.clone()),
        })?;
        Ok(AclBinding { pattern, entry: AccessControlEntry { principal, host: r.host.clone(), operation, permission } })
    }
}

pub(crate) fn record(acl: &AclBinding) -> AclRecord {
    let AclBinding { pattern, entry } = acl;
    AclRecord {
        resource_type: pattern.resource_type.number().into(),
        pattern_type: pattern.pattern_type.number().into(),
        resource_name: pattern.name.clone(),
        principal: entry.principal.to_string(),
        host: entry.host.clone(),
        operation: entry.operation.number().into(),
        permission: entry.permission.number().into(),
    }
}
