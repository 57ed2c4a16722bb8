//! Users' passwords (KIP-554), quotas (KIP-546) and access control lists (KIP-140, KIP-290).

use klamm_protocol::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest, DeleteAclsRequest,
    DescribeAclsRequest, DescribeClientQuotasRequest, DescribeUserScramCredentialsRequest,
    alter_client_quotas::{OpData, RequestEntityData, RequestEntryData},
    alter_user_scram_credentials::{ScramCredentialDeletion, ScramCredentialUpsertion},
    create_acls::AclCreation,
    delete_acls::DeleteAclsFilter,
};
use klamm_security::{
    Acl, AclFilter, Credential, Mechanism, Named, Operation, Pattern, Permission, Quota, QuotaOwner,
    ResourceType,
};

use crate::{Client, Effect, Error, ErrorCode, Result};

/// The code that matches any value in a field of an ACL filter.
const ACL_FILTER_ANY: i8 = 1;

/// A user who has SCRAM credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedUser {
    /// The user's name.
    pub name: String,
    /// The names of the SCRAM mechanisms for which the user has credentials.
    pub mechanisms: Vec<&'static str>,
}

fn acl_from_wire(
    (resource, name, pattern): (i8, &str, i8),
    (principal, host, operation, permission): (&str, &str, i8, i8),
) -> Option<Acl> {
    Some(Acl {
        resource: ResourceType::of(resource)?,
        pattern: Pattern::of(pattern)?,
        name: name.to_owned(),
        principal: principal.to_owned(),
        host: host.to_owned(),
        operation: Operation::of(operation)?,
        permission: Permission::of(permission)?,
    })
}

impl Client {
    /// Returns the users who have SCRAM credentials, sorted by name.
    pub async fn users(&self) -> Result<Vec<ListedUser>> {
        let raw_response = self.send_to_any(&DescribeUserScramCredentialsRequest::default()).await?;
        let response = raw_response.get()?;
        Error::check(response.error_code, response.error_message.as_deref(), || "listing users".to_owned())?;
        let user =
            |user: &klamm_protocol::describe_user_scram_credentials::DescribeUserScramCredentialsResult<
                '_,
            >| {
                let mechanisms =
                    user.credential_infos.iter().filter_map(|info| Mechanism::of(info.mechanism));
                ListedUser {
                    name: user.user.to_string(),
                    mechanisms: mechanisms.map(Mechanism::name).collect(),
                }
            };
        Ok(response.results.iter().map(user).collect())
    }

    /// Sets a user's password for all SCRAM mechanisms. The password is salted and hashed locally, and is never sent.
    pub async fn set_password(&self, user: &str, password: &str) -> Result<()> {
        let iterations = std::num::NonZeroU32::new(Credential::ITERATIONS_MIN).expect("it is above 0");
        let upsertion = |mechanism: Mechanism| {
            let salt = self.env().entropy.bytes16().to_vec();
            let salted_password = mechanism.salt(password, &salt, iterations).into();
            let (name, mechanism) = (user.into(), mechanism.code());
            ScramCredentialUpsertion {
                name,
                mechanism,
                iterations: iterations.get() as i32,
                salt: salt.into(),
                salted_password,
            }
        };
        let upsertions = Mechanism::ALL.map(upsertion).to_vec();
        self.alter_users(AlterUserScramCredentialsRequest { upsertions, ..Default::default() }).await
    }

    /// Deletes a user's credentials, so that the user can no longer log in. Klamm also revokes the user; in Kafka, its connections stay open.
    pub async fn delete_user(&self, user: &ListedUser) -> Result<()> {
        let mechanisms = user.mechanisms.iter().filter_map(|name| Mechanism::named(name));
        let deletion = |mechanism: Mechanism| ScramCredentialDeletion {
            name: user.name.as_str().into(),
            mechanism: mechanism.code(),
        };
        let deletions = mechanisms.map(deletion).collect();
        self.alter_users(AlterUserScramCredentialsRequest { deletions, ..Default::default() }).await
    }

    /// Sends all credential changes in one request. Falls back to one request for each change, because Apache Kafka accepts only one change
    /// per user in a request.
    async fn alter_users(&self, request: AlterUserScramCredentialsRequest<'_>) -> Result<()> {
        match self.send_credential_changes(&request).await {
            Err(error) if error.code() == Some(ErrorCode::DUPLICATE_RESOURCE) => {}
            result => return result,
        }
        for one in request.deletions {
            self.send_credential_changes(&AlterUserScramCredentialsRequest {
                deletions: vec![one],
                ..Default::default()
            })
            .await?;
        }
        for one in request.upsertions {
            self.send_credential_changes(&AlterUserScramCredentialsRequest {
                upsertions: vec![one],
                ..Default::default()
            })
            .await?;
        }
        Ok(())
    }

    #[klamm_env::boxed]
    async fn send_credential_changes(&self, request: &AlterUserScramCredentialsRequest<'_>) -> Result<()> {
        let raw_response =
            self.controller_connection().await?.request(request, i16::MAX, self.timeout()).await?;
        for result in raw_response.get()?.results {
            Error::check(result.error_code, result.error_message.as_deref(), || {
                format!("changing user {}", result.user)
            })?;
        }
        Ok(())
    }

    /// Returns all quotas, grouped by the user, client id or address that they apply to.
    pub async fn quotas(&self) -> Result<Vec<(QuotaOwner, Vec<(Quota, f64)>)>> {
        let raw_response = self.send_to_any(&DescribeClientQuotasRequest::default()).await?;
        let response = raw_response.get()?;
        Error::check(response.error_code, response.error_message.as_deref(), || "listing quotas".to_owned())?;
        let entry = |entry: &klamm_protocol::describe_client_quotas::EntryData<'_>| {
            let part = |kind: &str| {
                let part = entry.entity.iter().find(|part| part.entity_type == kind)?;
                Some(
                    part.entity_name
                        .as_deref()
                        .map_or(Named::Default, |name| Named::Exactly(name.to_owned())),
                )
            };
            let rates =
                entry.values.iter().filter_map(|value| Some((Quota::named(&value.key)?, value.value)));
            (
                QuotaOwner { user: part("user"), client: part("client-id"), address: part("ip") },
                rates.collect(),
            )
        };
        Ok(response.entries.iter().flatten().map(entry).collect())
    }

    /// Changes quotas. A value of None removes the quota.
    pub async fn alter_quotas(
        &self,
        owner: &QuotaOwner,
        changes: &[(Quota, Option<f64>)],
        effect: Effect,
    ) -> Result<()> {
        let part = |kind: &'static str, name: &Option<Named>| {
            let entity_name = match name.as_ref()? {
                Named::Default => None,
                Named::Exactly(name) => Some(name.clone().into()),
            };
            Some(RequestEntityData { entity_type: kind.into(), entity_name })
        };
        let parts = [part("user", &owner.user), part("client-id", &owner.client), part("ip", &owner.address)];
        let entity = parts.into_iter().flatten().collect();
        let op = |(quota, rate): &(Quota, Option<f64>)| OpData {
            key: quota.name().into(),
            value: rate.unwrap_or_default(),
            remove: rate.is_none(),
        };
        let entries = vec![RequestEntryData { entity, ops: changes.iter().map(op).collect() }];
        let request = AlterClientQuotasRequest { entries, validate_only: effect == Effect::Validate };
        let raw_response =
            self.controller_connection().await?.request(&request, i16::MAX, self.timeout()).await?;
        for result in raw_response.get()?.entries {
            Error::check(result.error_code, result.error_message.as_deref(), || {
                "changing quotas".to_owned()
            })?;
        }
        Ok(())
    }

    /// Returns the ACLs that match a filter.
    pub async fn acls(&self, filter: &AclFilter) -> Result<Vec<Acl>> {
        let request = DescribeAclsRequest {
            resource_type_filter: filter.resource.map_or(ACL_FILTER_ANY, ResourceType::code),
            resource_name_filter: filter.name.as_deref().map(Into::into),
            pattern_type_filter: filter.pattern.map_or(ACL_FILTER_ANY, Pattern::code),
            principal_filter: filter.principal.as_deref().map(Into::into),
            host_filter: filter.host.as_deref().map(Into::into),
            operation: filter.operation.map_or(ACL_FILTER_ANY, Operation::code),
            permission_type: filter.permission.map_or(ACL_FILTER_ANY, Permission::code),
        };
        let raw_response = self.send_to_any(&request).await?;
        let response = raw_response.get()?;
        Error::check(response.error_code, response.error_message.as_deref(), || {
            "listing access control lists".to_owned()
        })?;
        let rules = response.resources.iter().flat_map(|resource| {
            resource.acls.iter().filter_map(|rule| {
                let entry = (&*rule.principal, &*rule.host, rule.operation, rule.permission_type);
                acl_from_wire((resource.resource_type, &resource.resource_name, resource.pattern_type), entry)
            })
        });
        Ok(rules.collect())
    }

    /// Creates ACLs.
    pub async fn add_acls(&self, acls: &[Acl]) -> Result<()> {
        let creation = |acl: &Acl| AclCreation {
            resource_type: acl.resource.code(),
            resource_name: acl.name.clone().into(),
            resource_pattern_type: acl.pattern.code(),
            principal: acl.principal.clone().into(),
            host: acl.host.clone().into(),
            operation: acl.operation.code(),
            permission_type: acl.permission.code(),
        };
        let request = CreateAclsRequest { creations: acls.iter().map(creation).collect() };
        let raw_response =
            self.controller_connection().await?.request(&request, i16::MAX, self.timeout()).await?;
        for result in raw_response.get()?.results {
            let what = || "adding an access control list".to_owned();
            Error::check(result.error_code, result.error_message.as_deref(), what)?;
        }
        Ok(())
    }

    /// Deletes ACLs.
    pub async fn remove_acls(&self, acls: &[Acl]) -> Result<()> {
        let exact_filter = |acl: &Acl| DeleteAclsFilter {
            resource_type_filter: acl.resource.code(),
            resource_name_filter: Some(acl.name.clone().into()),
            pattern_type_filter: acl.pattern.code(),
            principal_filter: Some(acl.principal.clone().into()),
            host_filter: Some(acl.host.clone().into()),
            operation: acl.operation.code(),
            permission_type: acl.permission.code(),
        };
        let request = DeleteAclsRequest { filters: acls.iter().map(exact_filter).collect() };
        let raw_response =
            self.controller_connection().await?.request(&request, i16::MAX, self.timeout()).await?;
        for result in raw_response.get()?.filter_results {
            let what = || "removing an access control list".to_owned();
            Error::check(result.error_code, result.error_message.as_deref(), what)?;
        }
        Ok(())
    }
}
