//! DeleteAcls v1-3 (KIP-140, KIP-290).

use klamm_cluster::SecurityChange;
use klamm_protocol::{
    DeleteAclsRequest, DeleteAclsResponse, ErrorCode,
    delete_acls::{DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsMatchingAcl},
};
use klamm_security::Acl;

use crate::{
    AccessService,
    auth::{
        acls::{AclFields, Refusal, security_disabled, with_default_message},
        authorizer::{Operation, Resource},
    },
    observability::audit,
    request::context::{NoResponse, Routed},
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, AccessService>,
    request: DeleteAclsRequest<'a>,
) -> Result<DeleteAclsResponse<'a>, NoResponse> {
    // An ACL that several filters match is reported for the first.
    let image = incoming.service.local_shards.image.load();
    let mut remaining: Vec<&Acl> = image.acls().iter().collect();
    let mut matches = Vec::with_capacity(request.filters.len());
    for filter in &request.filters {
        matches.push(take_matching(incoming, filter, &mut remaining));
    }
    let changes = matches.iter().flatten().flatten().cloned().map(SecurityChange::RemoveAcl).collect();
    let removed = incoming.service.alter_security(changes).await;
    let to_result = |matched: Result<Vec<Acl>, Refusal>| match matched
        .and_then(|acls| removed.map(|()| acls).map_err(with_default_message))
    {
        Ok(deleted) => {
            deleted.iter().for_each(|acl| audit::acl_changed(incoming, "removed", acl));
            let matching_acls = deleted.iter().map(matching_acl).collect();
            DeleteAclsFilterResult { matching_acls, error_message: None, ..Default::default() }
        }
        Err((error_code, message)) => {
            DeleteAclsFilterResult { error_code, error_message: Some(message.into()), ..Default::default() }
        }
    };
    Ok(DeleteAclsResponse {
        filter_results: matches.into_iter().map(to_result).collect(),
        ..Default::default()
    })
}

/// Removes the ACLs that match a filter from `remaining`, and returns them.
fn take_matching(
    incoming: &Routed<'_, AccessService>,
    filter: &DeleteAclsFilter<'_>,
    remaining: &mut Vec<&Acl>,
) -> Result<Vec<Acl>, Refusal> {
    if !incoming.authorize(Operation::Alter, Resource::Cluster) {
        return Err(with_default_message(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
    }
    if !incoming.service.authorizer.has_acls() {
        return Err(security_disabled());
    }
    let fields = AclFields {
        resource: filter.resource_type_filter,
        name: filter.resource_name_filter.as_deref(),
        pattern: filter.pattern_type_filter,
        principal: filter.principal_filter.as_deref(),
        host: filter.host_filter.as_deref(),
        operation: filter.operation,
        permission: filter.permission_type,
    };
    let filter = fields.filter()?;
    Ok(remaining.extract_if(.., |acl| filter.matches(acl)).cloned().collect())
}

fn matching_acl<'a>(acl: &Acl) -> DeleteAclsMatchingAcl<'a> {
    DeleteAclsMatchingAcl {
        resource_type: acl.resource.code(),
        resource_name: acl.name.clone().into(),
        pattern_type: acl.pattern.code(),
        principal: acl.principal.clone().into(),
        host: acl.host.clone().into(),
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
        error_message: None,
        ..Default::default()
    }
}
