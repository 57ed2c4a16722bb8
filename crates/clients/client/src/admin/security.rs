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

use crate::{Client, Error, ErrorCode, Result};

/// Matches everything.
const ANY: i8 = 1;

/// A user who can log in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedUser {
    /// The user's name.
    pub name: String,
    /// How the user can log in.
    pub mechanisms: Vec<&'static str>,
}

fn acl(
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
    /// The users who can log in, by name.
    pub async fn users(&self) -> Result<Vec<ListedUser>> {
        let answer = self.ask_any(&DescribeUserScramCredentialsRequest::default()).await?;
        let told = answer.get()?;
        Error::check(told.error_code, told.error_message.as_deref(), || "listing users".to_owned())?;
        let user =
            |user: &klamm_protocol::describe_user_scram_credentials::DescribeUserScramCredentialsResult<
                '_,
            >| {
                let known = user.credential_infos.iter().filter_map(|info| Mechanism::of(info.mechanism));
                ListedUser { name: user.user.to_string(), mechanisms: known.map(Mechanism::name).collect() }
            };
        Ok(told.results.iter().map(user).collect())
    }

    /// Gives a user a password, for all SCRAM mechanisms. It is salted here, and not sent.
    pub async fn set_password(&self, user: &str, password: &str) -> Result<()> {
        let iterations = std::num::NonZeroU32::new(Credential::ITERATIONS_MIN).expect("it is above 0");
        let new = |mechanism: Mechanism| {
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
        let upsertions = Mechanism::ALL.map(new).to_vec();
        self.alter_users(AlterUserScramCredentialsRequest { upsertions, ..Default::default() }).await
    }

    /// Has a user log in no more. Connections that are open go on.
    pub async fn delete_user(&self, user: &ListedUser) -> Result<()> {
        let mechanisms = user.mechanisms.iter().filter_map(|name| Mechanism::named(name));
        let gone = |mechanism: Mechanism| ScramCredentialDeletion {
            name: user.name.as_str().into(),
            mechanism: mechanism.code(),
        };
        let deletions = mechanisms.map(gone).collect();
        self.alter_users(AlterUserScramCredentialsRequest { deletions, ..Default::default() }).await
    }

    /// Makes all changes at once, or one by one for Apache Kafka, which takes one change of a user in a request.
    async fn alter_users(&self, request: AlterUserScramCredentialsRequest<'_>) -> Result<()> {
        match self.alter_users_at_once(&request).await {
            Err(error) if error.code() == Some(ErrorCode::DUPLICATE_RESOURCE) => {}
            result => return result,
        }
        for one in request.deletions {
            self.alter_users_at_once(&AlterUserScramCredentialsRequest {
                deletions: vec![one],
                ..Default::default()
            })
            .await?;
        }
        for one in request.upsertions {
            self.alter_users_at_once(&AlterUserScramCredentialsRequest {
                upsertions: vec![one],
                ..Default::default()
            })
            .await?;
        }
        Ok(())
    }

    #[klamm_env::boxed]
    async fn alter_users_at_once(&self, request: &AlterUserScramCredentialsRequest<'_>) -> Result<()> {
        let answer = self.controller().await?.ask(request, i16::MAX, self.timeout()).await?;
        for told in answer.get()?.results {
            Error::check(told.error_code, told.error_message.as_deref(), || {
                format!("changing user {}", told.user)
            })?;
        }
        Ok(())
    }

    /// How much users and clients may do.
    pub async fn quotas(&self) -> Result<Vec<(QuotaOwner, Vec<(Quota, f64)>)>> {
        let answer = self.ask_any(&DescribeClientQuotasRequest::default()).await?;
        let told = answer.get()?;
        Error::check(told.error_code, told.error_message.as_deref(), || "listing quotas".to_owned())?;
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
        Ok(told.entries.iter().flatten().map(entry).collect())
    }

    /// Changes quotas; None removes one.
    pub async fn alter_quotas(&self, owner: &QuotaOwner, changes: &[(Quota, Option<f64>)]) -> Result<()> {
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
        let request = AlterClientQuotasRequest { entries, validate_only: false };
        let answer = self.controller().await?.ask(&request, i16::MAX, self.timeout()).await?;
        for told in answer.get()?.entries {
            Error::check(told.error_code, told.error_message.as_deref(), || "changing quotas".to_owned())?;
        }
        Ok(())
    }

    /// The rules that a filter chooses.
    pub async fn acls(&self, filter: &AclFilter) -> Result<Vec<Acl>> {
        let request = DescribeAclsRequest {
            resource_type_filter: filter.resource.map_or(ANY, ResourceType::code),
            resource_name_filter: filter.name.as_deref().map(Into::into),
            pattern_type_filter: filter.pattern.map_or(ANY, Pattern::code),
            principal_filter: filter.principal.as_deref().map(Into::into),
            host_filter: filter.host.as_deref().map(Into::into),
            operation: filter.operation.map_or(ANY, Operation::code),
            permission_type: filter.permission.map_or(ANY, Permission::code),
        };
        let answer = self.ask_any(&request).await?;
        let told = answer.get()?;
        Error::check(told.error_code, told.error_message.as_deref(), || {
            "listing access control lists".to_owned()
        })?;
        let rules = told.resources.iter().flat_map(|on| {
            on.acls.iter().filter_map(|rule| {
                let of = (&*rule.principal, &*rule.host, rule.operation, rule.permission_type);
                acl((on.resource_type, &on.resource_name, on.pattern_type), of)
            })
        });
        Ok(rules.collect())
    }

    /// Adds rules.
    pub async fn add_acls(&self, acls: &[Acl]) -> Result<()> {
        let new = |acl: &Acl| AclCreation {
            resource_type: acl.resource.code(),
            resource_name: acl.name.clone().into(),
            resource_pattern_type: acl.pattern.code(),
            principal: acl.principal.clone().into(),
            host: acl.host.clone().into(),
            operation: acl.operation.code(),
            permission_type: acl.permission.code(),
        };
        let request = CreateAclsRequest { creations: acls.iter().map(new).collect() };
        let answer = self.controller().await?.ask(&request, i16::MAX, self.timeout()).await?;
        for told in answer.get()?.results {
            let what = || "adding an access control list".to_owned();
            Error::check(told.error_code, told.error_message.as_deref(), what)?;
        }
        Ok(())
    }

    /// Removes rules.
    pub async fn remove_acls(&self, acls: &[Acl]) -> Result<()> {
        let gone = |acl: &Acl| DeleteAclsFilter {
            resource_type_filter: acl.resource.code(),
            resource_name_filter: Some(acl.name.clone().into()),
            pattern_type_filter: acl.pattern.code(),
            principal_filter: Some(acl.principal.clone().into()),
            host_filter: Some(acl.host.clone().into()),
            operation: acl.operation.code(),
            permission_type: acl.permission.code(),
        };
        let request = DeleteAclsRequest { filters: acls.iter().map(gone).collect() };
        let answer = self.controller().await?.ask(&request, i16::MAX, self.timeout()).await?;
        for told in answer.get()?.filter_results {
            let what = || "removing an access control list".to_owned();
            Error::check(told.error_code, told.error_message.as_deref(), what)?;
        }
        Ok(())
    }
}
