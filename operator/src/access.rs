//! Code shared by KlammUser and KlammRole: reads the ACLs, quotas and members of principals from a cluster, and executes the planner's
//! steps.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use http::Method;
pub use klamm_resources::access::{Acl, Quotas};
use klamm_resources::principal::{AclRule, QuotaLimits};
pub use klamm_resources::principal::{PasswordAction, PrincipalSettings, Step, plan};
use serde::Deserialize;
use serde_json::json;

use crate::managed::{ManagedNamesLedger, ManagedResource, NotReadyReason, StatusReporter};
use crate::rest::{RestClient, RestError, encode, list};

/// A custom resource that manages a principal: KlammUser or KlammRole.
pub trait PrincipalResource: ManagedResource {
    /// `user` or `role`, for messages.
    const KIND_LABEL: &str;
    /// For the event that reports a principal's removal: the event's reason, and a word for the data removed besides ACLs and quotas.
    const REMOVAL_EVENT: (&str, &str);

    /// Returns the ledger's set of managed names for this resource kind.
    fn managed_names(ledger: &mut ManagedNamesLedger) -> &mut BTreeSet<String>;

    /// Reads all principals of this kind from the cluster. `format_level` comes from the KlammCluster's status.
    async fn load(rest: &RestClient, format_level: Option<i32>)
    -> Result<ObservedPrincipals, NotReadyReason>;

    /// Applies the resource to the cluster and updates its status. If `target` is an error, only reports that error in the status. Returns
    /// the problem that keeps the resource from being ready, if any.
    async fn reconcile(
        reporter: &StatusReporter<'_, Self>,
        target: Result<(&RestClient, &ObservedPrincipals), NotReadyReason>,
        ledger: &mut ManagedNamesLedger,
    ) -> kube::Result<Option<NotReadyReason>>;

    /// Returns true if reconciling the resource deletes a password, which also removes the user from its roles.
    fn deletes_password(&self, access: &ObservedPrincipals) -> bool;

    /// Removes a principal from the cluster after its resource was deleted.
    async fn remove(rest: &RestClient, access: &ObservedPrincipals, name: &str)
    -> Result<(), NotReadyReason>;
}

/// A user or a role, by name. It is displayed in the form that ACLs use, such as `User:alice`.
#[derive(Clone, Copy)]
pub enum Principal<'a> {
    User(&'a str),
    Role(&'a str),
}

impl Principal<'_> {
    /// Returns the user name under which the cluster stores this principal's quotas.
    fn quota_user(self) -> String {
        match self {
            Self::User(name) => name.to_owned(),
            Self::Role(_) => self.to_string(),
        }
    }

    /// Returns this principal's path in the REST API.
    pub fn path(self) -> String {
        match self {
            Self::User(name) => format!("/api/v1/users/{}", encode(name)),
            Self::Role(name) => format!("/api/v1/roles/{}", encode(name)),
        }
    }
}

impl fmt::Display for Principal<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => write!(f, "User:{name}"),
            Self::Role(name) => write!(f, "Role:{name}"),
        }
    }
}

/// The current state of all users or of all roles in a cluster, read once per reconciliation pass.
#[derive(Default)]
pub struct ObservedPrincipals {
    /// The number of SCRAM mechanisms for which each user has a password, by user name.
    pub mechanism_counts: BTreeMap<String, usize>,
    /// ACL rules and role members, by principal.
    settings: BTreeMap<String, PrincipalSettings>,
    /// Quotas, by [`Principal::quota_user`].
    limits: BTreeMap<String, QuotaLimits>,
}

impl ObservedPrincipals {
    pub async fn load_users(rest: &RestClient) -> Result<Self, RestError> {
        #[derive(Deserialize)]
        struct User {
            name: String,
            mechanisms: Vec<String>,
        }
        let users = list::<User>(rest, "users").await?;
        let mechanism_counts = users.into_iter().map(|user| (user.name, user.mechanisms.len())).collect();
        Ok(Self { mechanism_counts, ..Self::load_rules_and_quotas(rest).await? })
    }

    pub async fn load_roles(rest: &RestClient) -> Result<Self, RestError> {
        #[derive(Deserialize)]
        struct Role {
            name: String,
            members: BTreeSet<String>,
        }
        let mut access = Self::load_rules_and_quotas(rest).await?;
        for Role { name, members } in list(rest, "roles").await? {
            access.settings.entry(Principal::Role(&name).to_string()).or_default().members = members;
        }
        Ok(access)
    }

    async fn load_rules_and_quotas(rest: &RestClient) -> Result<Self, RestError> {
        #[derive(Deserialize)]
        struct Quota {
            user: Option<String>,
            client: Option<String>,
            #[serde(flatten)]
            limits: QuotaLimits,
        }
        let mut access = Self::default();
        for rule in list::<AclRule>(rest, "acls").await? {
            access.settings.entry(rule.principal.clone()).or_default().rules.insert(rule);
        }
        for quota in list::<Quota>(rest, "quotas").await? {
            if let (Some(name), None) = (quota.user, quota.client) {
                access.limits.insert(name, quota.limits);
            }
        }
        Ok(access)
    }

    pub fn settings_of(&self, principal: Principal) -> PrincipalSettings {
        let limits = self.limits.get(&principal.quota_user()).copied().unwrap_or_default();
        PrincipalSettings { limits, ..self.settings.get(&principal.to_string()).cloned().unwrap_or_default() }
    }
}

/// Executes one step through the REST API. Only [`Step::SetPassword`] needs `password`.
pub async fn execute_step(
    rest: &RestClient,
    principal: Principal<'_>,
    step: &Step,
    password: Option<&str>,
) -> Result<(), RestError> {
    let principal_path = principal.path();
    let (method, path, body) = match step {
        Step::SetPassword => (Method::PUT, principal_path, Some(json!({ "password": password }))),
        Step::DeletePassword => (Method::DELETE, principal_path, None),
        Step::AddMembers(members) => (Method::POST, principal_path + "/members", Some(json!(members))),
        Step::RemoveMembers(members) => (Method::DELETE, principal_path + "/members", Some(json!(members))),
        Step::AddRules(rules) => (Method::POST, "/api/v1/acls".to_owned(), Some(json!(rules))),
        Step::RemoveRules(rules) => (Method::DELETE, "/api/v1/acls".to_owned(), Some(json!(rules))),
        Step::SetQuotas(limits) => {
            let mut body = json!(limits);
            body["user"] = json!(principal.quota_user());
            (Method::PUT, "/api/v1/quotas".to_owned(), Some(body))
        }
    };
    rest.send(method, &path, body.as_ref()).await.map(drop)
}

#[test]
fn user_and_role_with_the_same_name_are_distinct() {
    let names = |principal: Principal| [principal.to_string(), principal.quota_user(), principal.path()];
    assert_eq!(names(Principal::User("a")), ["User:a", "a", "/api/v1/users/a"]);
    assert_eq!(names(Principal::Role("a")), ["Role:a", "Role:a", "/api/v1/roles/a"]);
}
