//! What KlammUser and KlammRole share: reads the rights of principals from a cluster, and carries out the planner's steps.

mod plan;
mod spec;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use http::Method;
use serde::Deserialize;
use serde_json::json;

pub use self::plan::{Credential, Rights, Step, plan};
use self::plan::{Limits, Rule};
pub use self::spec::{Acl, Quotas};
use crate::managed::{Claim, Ledger, Problem, Reporter};
use crate::rest::{Rest, RestError, encode, list};

/// A kind of resource that manages a principal.
pub trait AccessResource: Claim {
    /// `user` or `role`, for messages.
    const NOUN: &str;
    /// The reason of the event after a removal, and what is removed beside ACLs and quotas.
    const DELETION: (&str, &str);

    /// The ledger's list for this kind.
    fn ledger_names(ledger: &mut Ledger) -> &mut BTreeSet<String>;

    /// Reads all principals of this kind. `format_level` is the one in the KlammCluster's status.
    async fn load(rest: &Rest, format_level: Option<i32>) -> Result<Access, Problem>;

    /// Applies the resource, or reports why there is no `target` for it. Returns what keeps it from being ready.
    async fn reconcile(
        reporter: &Reporter<'_, Self>,
        target: Result<(&Rest, &Access), Problem>,
        ledger: &mut Ledger,
    ) -> kube::Result<Option<Problem>>;

    /// Removes a principal whose resource is gone.
    async fn remove(rest: &Rest, access: &Access, name: &str) -> Result<(), Problem>;
}

/// A user or a role, by name. It is displayed as in ACLs.
#[derive(Clone, Copy)]
pub enum Principal<'a> {
    User(&'a str),
    Role(&'a str),
}

impl Principal<'_> {
    /// The user name under which its quotas are stored.
    fn quota_user(self) -> String {
        match self {
            Self::User(name) => name.to_owned(),
            Self::Role(_) => self.to_string(),
        }
    }

    /// Its path in the REST API.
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

/// The state of all users or of all roles, read once in a pass.
#[derive(Default)]
pub struct Access {
    /// How many mechanisms each user with a password has.
    pub mechanisms: BTreeMap<String, usize>,
    /// Rules and members, by principal.
    rights: BTreeMap<String, Rights>,
    /// Quotas, by [`Principal::quota_user`].
    limits: BTreeMap<String, Limits>,
}

impl Access {
    pub async fn of_users(rest: &Rest) -> Result<Self, RestError> {
        #[derive(Deserialize)]
        struct User {
            name: String,
            mechanisms: Vec<String>,
        }
        let users = list::<User>(rest, "users").await?;
        let mechanisms = users.into_iter().map(|user| (user.name, user.mechanisms.len())).collect();
        Ok(Self { mechanisms, ..Self::load_rules_and_quotas(rest).await? })
    }

    pub async fn of_roles(rest: &Rest) -> Result<Self, RestError> {
        #[derive(Deserialize)]
        struct Role {
            name: String,
            members: BTreeSet<String>,
        }
        let mut access = Self::load_rules_and_quotas(rest).await?;
        for Role { name, members } in list(rest, "roles").await? {
            access.rights.entry(Principal::Role(&name).to_string()).or_default().members = members;
        }
        Ok(access)
    }

    async fn load_rules_and_quotas(rest: &Rest) -> Result<Self, RestError> {
        #[derive(Deserialize)]
        struct Quota {
            user: Option<String>,
            client: Option<String>,
            #[serde(flatten)]
            limits: Limits,
        }
        let mut access = Self::default();
        for rule in list::<Rule>(rest, "acls").await? {
            access.rights.entry(rule.principal.clone()).or_default().rules.insert(rule);
        }
        for quota in list::<Quota>(rest, "quotas").await? {
            if let (Some(name), None) = (quota.user, quota.client) {
                access.limits.insert(name, quota.limits);
            }
        }
        Ok(access)
    }

    pub fn rights(&self, principal: Principal) -> Rights {
        let limits = self.limits.get(&principal.quota_user()).copied().unwrap_or_default();
        Rights { limits, ..self.rights.get(&principal.to_string()).cloned().unwrap_or_default() }
    }
}

/// Carries out one step. Only [`Step::SetPassword`] needs `password`.
pub async fn execute(
    rest: &Rest,
    principal: Principal<'_>,
    step: &Step,
    password: Option<&str>,
) -> Result<(), RestError> {
    let own = principal.path();
    let (method, path, body) = match step {
        Step::SetPassword => (Method::PUT, own, Some(json!({ "password": password }))),
        Step::DeletePassword => (Method::DELETE, own, None),
        Step::AddMembers(members) => (Method::POST, own + "/members", Some(json!(members))),
        Step::RemoveMembers(members) => (Method::DELETE, own + "/members", Some(json!(members))),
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
fn a_user_and_a_role_of_one_name_are_distinct() {
    let names = |principal: Principal| [principal.to_string(), principal.quota_user(), principal.path()];
    assert_eq!(names(Principal::User("a")), ["User:a", "a", "/api/v1/users/a"]);
    assert_eq!(names(Principal::Role("a")), ["Role:a", "Role:a", "/api/v1/roles/a"]);
}
