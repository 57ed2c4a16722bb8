//! CreateAcls v1-3 (KIP-140, KIP-290). Creating an ACL that already exists is not an error.

use klamm_cluster::SecurityChange;
use klamm_protocol::{CreateAclsRequest, CreateAclsResponse, ErrorCode, create_acls::AclCreationResult};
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
    request: CreateAclsRequest<'a>,
) -> Result<CreateAclsResponse<'a>, NoResponse> {
    let request_error = match incoming.authorize(Operation::Alter, Resource::Cluster) {
        false => Some(with_default_message(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)),
        true => (!incoming.service.authorizer.has_acls()).then(security_disabled),
    };
    let rules: Vec<_> = request
        .creations
        .iter()
        .map(|creation| {
            let fields = AclFields {
                resource: creation.resource_type,
                name: Some(&creation.resource_name),
                pattern: creation.resource_pattern_type,
                principal: Some(&creation.principal),
                host: Some(&creation.host),
                operation: creation.operation,
                permission: creation.permission_type,
            };
            request_error.clone().map_or_else(|| fields.acl(), Err)
        })
        .collect();
    let valid: Vec<_> = rules.iter().flatten().cloned().collect();
    let changes = valid.iter().cloned().map(SecurityChange::AddAcl).collect();
    let failed = incoming.service.alter_security(changes).await.err();
    if failed.is_none() {
        valid.iter().for_each(|acl| audit::acl_changed(incoming, "added", acl));
    }
    let result = |rule: Result<Acl, Refusal>| match (rule, &failed) {
        (Err((error_code, message)), _) => {
            AclCreationResult { error_code, error_message: Some(message.into()) }
        }
        (Ok(_), Some(code)) => {
            AclCreationResult { error_code: *code, error_message: Some(code.text().into()) }
        }
        (Ok(_), None) => AclCreationResult::default(),
    };
    Ok(CreateAclsResponse { results: rules.into_iter().map(result).collect(), ..Default::default() })
}
