//! Creates and deletes ACLs (KIP-140), with the same validation as Kafka's controller.

use chronik_security::Acls;
use chronik_security::acl::{
    AclBinding, AclBindingFilter, CLUSTER_NAME, Operation, PatternType, PermissionType, ResourceType, canonical_host,
};

use super::EntryBuilder;
use crate::error::AclError;
use crate::image::acl_record;
use crate::record::{AclRecord, Record};
use crate::request::{AclFilter, CreateAcls, DeleteAcls};

/// The maximum number of ACLs that the filters of one request may match, as in Kafka. The response lists every match.
const MAX_DELETED: usize = 10_000;
/// The maximum number of comparisons of a filter with an ACL for one DeleteAcls request. It is limited because
/// matching blocks all other controller work.
const MAX_COMPARISONS: usize = 10_000_000;
/// The maximum number of matches that one DeleteAcls request may collect, including those of rejected filters.
const MAX_COLLECTED: usize = 5 * MAX_DELETED;

impl EntryBuilder<'_> {
    /// Creates ACLs and returns one result per ACL, in request order. A rejected ACL does not affect the rest.
    pub(super) fn create_acls(&mut self, request: CreateAcls) -> Vec<Result<(), AclError>> {
        request.acls.into_iter().map(|record| self.create_acl(record)).collect()
    }

    fn create_acl(&mut self, mut record: AclRecord) -> Result<(), AclError> {
        check_names(&record)?;
        record.host = canonical_host(&record.host);
        let acl = AclBinding::try_from(&record)?;
        let acls = self.image.acls();
        if acls.contains(&acl) {
            return Ok(());
        }
        if acls.len() >= self.limits.max_acls {
            return Err(AclError::TooManyAcls(self.limits.max_acls));
        }
        Ok(self.try_add(vec![Record::Acl(record)])?)
    }

    /// Deletes the matching ACLs and returns one result per filter, in request order. An ACL that matches several
    /// filters is listed in each result.
    pub(super) fn delete_acls(&mut self, request: DeleteAcls) -> Vec<Result<Vec<AclRecord>, AclError>> {
        let before = self.image.acls().clone();
        let mut valid = request.filters.iter().filter_map(|filter| AclBindingFilter::try_from(filter).ok());
        if valid.try_fold(MAX_COMPARISONS, |left, filter| left.checked_sub(before.comparisons(&filter))).is_none() {
            return request.filters.iter().map(|_| Err(AclError::TooManyFilters)).collect();
        }
        let mut remaining = MAX_DELETED;
        let mut collected = 0;
        let delete = |filter| self.delete_matching(&before, filter, &mut remaining, &mut collected);
        request.filters.iter().map(delete).collect()
    }

    fn delete_matching(
        &mut self,
        before: &Acls,
        filter: &AclFilter,
        remaining: &mut usize,
        collected: &mut usize,
    ) -> Result<Vec<AclRecord>, AclError> {
        if *collected > MAX_COLLECTED {
            return Err(AclError::TooManyFilters);
        }
        let filter = AclBindingFilter::try_from(filter)?;
        let matches: Vec<AclBinding> = before.matching(&filter).take(*remaining + 1).collect();
        *collected += matches.len();
        if matches.len() > *remaining {
            return Err(AclError::TooManyMatches(MAX_DELETED));
        }
        let not_yet_deleted = matches.iter().filter(|acl| self.image.acls().contains(acl));
        self.try_add(not_yet_deleted.map(|acl| Record::RemoveAcl(acl_record(acl))).collect())?;
        *remaining -= matches.len();
        Ok(matches.iter().map(acl_record).collect())
    }
}

fn check_names(record: &AclRecord) -> Result<(), AclError> {
    let AclRecord { resource_type, resource_name, principal, host, .. } = record;
    if *resource_type == i32::from(ResourceType::Cluster.number()) && resource_name != CLUSTER_NAME {
        return Err(AclError::ClusterName);
    }
    if resource_name.is_empty() {
        return Err(AclError::EmptyName);
    }
    // Kafka accepts control characters. Chronik rejects them because they can make a name look like a different one
    // when ACLs are listed.
    if [resource_name, principal, host].into_iter().any(|text| text.contains(char::is_control)) {
        return Err(AclError::ControlCharacter);
    }
    Ok(())
}

/// Converts a filter from its wire codes. Fails on an unknown code, which could not match any ACL.
impl TryFrom<&AclFilter> for AclBindingFilter {
    type Error = AclError;

    fn try_from(filter: &AclFilter) -> Result<Self, AclError> {
        Ok(AclBindingFilter {
            resource_type: ResourceType::from_number(filter.resource_type).ok_or(AclError::UnknownPattern)?,
            pattern_type: PatternType::from_number(filter.pattern_type).ok_or(AclError::UnknownPattern)?,
            name: filter.resource_name.clone(),
            principal: filter.principal.clone(),
            host: filter.host.as_deref().map(canonical_host),
            operation: Operation::from_number(filter.operation).ok_or(AclError::UnknownEntry)?,
            permission: PermissionType::from_number(filter.permission).ok_or(AclError::UnknownEntry)?,
        })
    }
}
