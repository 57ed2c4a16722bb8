//! The cluster that files are applied to, and a reading of its access rules.

use std::collections::{BTreeMap, BTreeSet};

use klamm_api::access::{AccessClient, Error as AccessError, Failure};
use klamm_client::{Client, ErrorCode};
use klamm_registry_client::RegistryClient;
use klamm_security::{Acl, AclFilter, QuotaOwner, ROLE_PREFIX};

use crate::{ApplyError, format::CapsSpec, rules::Rates};

/// The clients of a cluster.
#[derive(Clone)]
pub struct Cluster {
    /// Its brokers.
    pub client: Client,
    /// Its schema registry.
    pub registry: RegistryClient,
}

/// A cluster's ACLs, roles and caps, each by principal.
#[derive(Default)]
pub(crate) struct AccessRules {
    pub(crate) acls: BTreeMap<String, BTreeSet<Acl>>,
    pub(crate) members: BTreeMap<String, BTreeSet<String>>,
    /// The caps of all teams, which may be empty.
    pub(crate) caps: BTreeMap<String, CapsSpec>,
    /// The reason why the cluster can't have ACLs.
    pub(crate) lacks_acls: Option<&'static str>,
    /// The reason why it can't have roles.
    pub(crate) lacks_roles: Option<String>,
}

impl Cluster {
    pub(crate) async fn quotas(&self) -> Result<BTreeMap<QuotaOwner, Rates>, ApplyError> {
        let all = self.client.quotas().await?.into_iter();
        Ok(all.map(|(owner, rates)| (owner, rates.into_iter().collect())).collect())
    }

    pub(crate) async fn access_rules(&self) -> Result<AccessRules, ApplyError> {
        let mut rules = AccessRules::default();
        match self.client.acls(&AclFilter::default()).await {
            Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => {
                rules.lacks_acls = Some("the cluster has no authorizer, so it takes no ACLs");
            }
            acls => acls?
                .into_iter()
                .for_each(|acl| _ = rules.acls.entry(acl.principal.clone()).or_default().insert(acl)),
        }
        let access = AccessClient::of(&self.client);
        match access.roles().await {
            Err(
                error @ (AccessError::NotServed
                | AccessError::Refused(Failure::NoAuthorizer | Failure::Invalid(_))),
            ) => {
                rules.lacks_roles = Some(error.to_string());
                return Ok(rules);
            }
            roles => {
                let roles = roles?.into_iter().filter(|role| !role.members.is_empty());
                rules.members.extend(
                    roles.map(|role| {
                        (format!("{ROLE_PREFIX}{}", role.name), role.members.into_iter().collect())
                    }),
                );
            }
        }
        match access.teams().await {
            // The controller is of a release without caps.
            Err(AccessError::Refused(Failure::Invalid(_))) => {}
            teams => rules.caps.extend(
                teams?.into_iter().map(|team| (format!("{ROLE_PREFIX}{}", team.name), team.caps.into())),
            ),
        }
        Ok(rules)
    }
}
