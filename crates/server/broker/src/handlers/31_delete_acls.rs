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
    let mut filter_results = Vec::with_capacity(request.filters.len());
    for filter in &request.filters {
        filter_results.push(match delete(incoming, filter).await {
            Ok(deleted) => DeleteAclsFilterResult {
                matching_acls: deleted.iter().map(matching_acl).collect(),
                error_message: None,
                ..Default::default()
            },
            Err((error_code, message)) => DeleteAclsFilterResult {
                error_code,
                error_message: Some(message.into()),
                ..Default::default()
            },
        });
    }
    Ok(DeleteAclsResponse { filter_results, ..Default::default() })
}

/// Deletes the ACLs that match a filter, and returns them.
async fn delete(
    incoming: &Routed<'_, AccessService>,
    filter: &DeleteAclsFilter<'_>,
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
    let image = incoming.service.local_shards.image.load();
    let deleted: Vec<Acl> = image.acls().iter().filter(|acl| filter.matches(acl)).cloned().collect();
    let changes = deleted.iter().cloned().map(SecurityChange::RemoveAcl).collect();
    incoming.service.alter_security(changes).await.map_err(with_default_message)?;
    deleted.iter().for_each(|acl| audit::acl_changed(incoming, "removed", acl));
    Ok(deleted)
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
