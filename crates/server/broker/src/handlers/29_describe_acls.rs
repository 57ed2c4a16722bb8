//! DescribeAcls v1-3 (KIP-140, KIP-290).

use klamm_protocol::{
    DescribeAclsRequest, DescribeAclsResponse, ErrorCode,
    describe_acls::{AclDescription, DescribeAclsResource},
};

use crate::{
    AccessService,
    auth::{
        acls::{AclFields, Refusal, security_disabled, with_default_message},
        authorizer::{Operation, Resource},
    },
    request::context::{NoResponse, Routed},
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, AccessService>,
    request: DescribeAclsRequest<'a>,
) -> Result<DescribeAclsResponse<'a>, NoResponse> {
    Ok(describe(incoming, &request).unwrap_or_else(|(error_code, message)| DescribeAclsResponse {
        error_code,
        error_message: Some(message.into()),
        ..Default::default()
    }))
}

fn describe<'a>(
    incoming: &Routed<'_, AccessService>,
    request: &DescribeAclsRequest<'_>,
) -> Result<DescribeAclsResponse<'a>, Refusal> {
    if !incoming.authorize(Operation::Describe, Resource::Cluster) {
        return Err(with_default_message(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
    }
    if !incoming.service.authorizer.has_acls() {
        return Err(security_disabled());
    }
    let fields = AclFields {
        resource: request.resource_type_filter,
        name: request.resource_name_filter.as_deref(),
        pattern: request.pattern_type_filter,
        principal: request.principal_filter.as_deref(),
        host: request.host_filter.as_deref(),
        operation: request.operation,
        permission: request.permission_type,
    };
    let filter = fields.filter()?;
    let image = incoming.service.local_shards.image.load();
    let mut resources: Vec<DescribeAclsResource<'a>> = Vec::new();
    for acl in image.acls().iter().filter(|acl| filter.matches(acl)) {
        let (resource_type, pattern_type) = (acl.resource.code(), acl.pattern.code());
        let is_last = |last: &DescribeAclsResource<'_>| {
            (last.resource_type, last.pattern_type, &*last.resource_name)
                == (resource_type, pattern_type, acl.name.as_str())
        };
        if !resources.last().is_some_and(is_last) {
            let resource_name = acl.name.clone().into();
            resources.push(DescribeAclsResource {
                resource_type,
                resource_name,
                pattern_type,
                acls: Vec::new(),
            });
        }
        resources.last_mut().expect("pushed above").acls.push(AclDescription {
            principal: acl.principal.clone().into(),
            host: acl.host.clone().into(),
            operation: acl.operation.code(),
            permission_type: acl.permission.code(),
        });
    }
    Ok(DescribeAclsResponse { resources, ..Default::default() })
}
