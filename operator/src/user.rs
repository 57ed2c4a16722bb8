//! KlammUser: observes a user, carries out the planner's steps and writes the status. Users without a resource are left alone.

mod plan;
mod secret;
mod spec;

use std::collections::BTreeMap;

use http::Method;
use serde::Deserialize;
use serde_json::json;

use self::plan::{Credential, Limits, Rights, Rule, Step, plan};
use self::spec::UserStatus;
pub use self::spec::{KlammUser, definition};
use crate::admin::{self, Claim, Ledger, Problem, Reporter, encode};
use crate::connection::ADMIN_USER;
use crate::context::Context;
use crate::rest::{Login, Rest, RestError};

/// A password that the REST API sets serves SCRAM-SHA-256 and SCRAM-SHA-512.
const MECHANISMS: usize = 2;

/// The passwords, rules and quotas of all users, read once in a pass.
pub struct Access {
    /// How many mechanisms each user with a password has.
    mechanisms: BTreeMap<String, usize>,
    rights: BTreeMap<String, Rights>,
}

impl Access {
    pub async fn load(rest: &Rest) -> Result<Self, RestError> {
        #[derive(Deserialize)]
        struct User {
            name: String,
            mechanisms: Vec<String>,
        }
        #[derive(Deserialize)]
        struct Quota {
            user: Option<String>,
            client: Option<String>,
            #[serde(flatten)]
            limits: Limits,
        }
        let users = admin::list::<User>(rest, "users").await?;
        let mut rights = BTreeMap::<String, Rights>::new();
        for rule in admin::list::<Rule>(rest, "acls").await? {
            if let Some(name) = rule.principal.strip_prefix("User:") {
                rights.entry(name.to_owned()).or_default().rules.insert(rule);
            }
        }
        for quota in admin::list::<Quota>(rest, "quotas").await? {
            if let (Some(name), None) = (quota.user, quota.client) {
                rights.entry(name).or_default().limits = quota.limits;
            }
        }
        Ok(Self {
            mechanisms: users.into_iter().map(|user| (user.name, user.mechanisms.len())).collect(),
            rights,
        })
    }

    fn rights(&self, name: &str) -> Rights {
        self.rights.get(name).cloned().unwrap_or_default()
    }
}

/// Applies the resource, or reports why there is no `target` for it. Returns what keeps it from being ready.
pub async fn reconcile(
    context: &Context,
    resource: &KlammUser,
    target: Result<(&Rest, &Access), Problem>,
    ledger: &mut Ledger,
) -> kube::Result<Option<Problem>> {
    let reporter = Reporter { context, resource };
    let mut status = resource.status.clone().unwrap_or_default();
    let result = match target {
        Ok((rest, access)) => apply(&reporter, rest, access, ledger, &mut status).await,
        Err(problem) => Err(problem),
    };
    status.observed_generation = resource.metadata.generation;
    reporter.conclude(&mut status.conditions, &result).await;
    if resource.status.as_ref() != Some(&status) {
        context.set_status(resource, &status).await?;
    }
    Ok(result.err())
}

async fn apply(
    reporter: &Reporter<'_, KlammUser>,
    rest: &Rest,
    access: &Access,
    ledger: &mut Ledger,
    status: &mut UserStatus,
) -> Result<String, Problem> {
    let resource = reporter.resource;
    let name = resource.claimed_name();
    let (stored, secret_problem) = match resource.secret_name() {
        None => (None, None),
        Some(secret) => match secret::obtain(reporter.context, resource, &secret).await {
            Ok(stored) => (Some(stored), None),
            // A broken Secret must not hold up the withdrawal of a right.
            Err(problem) if resource.is_established() || ledger.users.contains(name) => (None, Some(problem)),
            Err(problem) => return Err(problem),
        },
    };
    ledger.users.insert(name.to_owned());
    ledger.save().await?;
    let version = stored.as_ref().map(|stored| stored.version.clone());
    let is_same_secret = version == status.secret_version;
    let mechanisms = access.mechanisms.get(name).copied().unwrap_or(0);
    let credential = match &stored {
        Some(_) if mechanisms < MECHANISMS => Credential::Wrong,
        Some(stored) => match accepts(rest, name, &stored.password).await?.unwrap_or(is_same_secret) {
            true => Credential::Fine,
            false => Credential::Wrong,
        },
        // It has changed to External, and still has the password that the operator set.
        None if secret_problem.is_none() && status.secret_version.is_some() && mechanisms > 0 => {
            Credential::Unwanted
        }
        None => Credential::Fine,
    };
    for step in plan(&Rights::of(name, &resource.spec), &access.rights(name), credential) {
        execute(rest, name, &step, stored.as_ref().map(|stored| stored.password.as_str())).await?;
        let (reason, note) = step.describe();
        let is_drift = resource.is_ready() && (step != Step::SetPassword || is_same_secret);
        reporter.changed(reason, &note, is_drift).await;
    }
    if let Some(problem) = secret_problem {
        return Err(problem);
    }
    (status.secret_name, status.secret_version) = (resource.secret_name(), version);
    status.user_name = Some(name.to_owned());
    Ok(format!("the user {name} matches the spec"))
}

/// Tries the password. `None` if the cluster can't tell, as with `http.console=off`.
async fn accepts(rest: &Rest, name: &str, password: &str) -> Result<Option<bool>, RestError> {
    #[derive(Deserialize)]
    struct Session {
        user: Option<String>,
        password_login: bool,
    }
    // HTTP's basic authentication ends the name at a colon.
    if name.contains(':') {
        return Ok(None);
    }
    let login = Login { user: name.to_owned(), password: password.to_owned() };
    match rest.with_login(login).get::<Session>("/api/v1/session").await {
        Ok(session) => Ok(session.password_login.then_some(session.user.is_some())),
        Err(RestError::Refused { status: 403 | 404, .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

async fn execute(rest: &Rest, name: &str, step: &Step, password: Option<&str>) -> Result<(), RestError> {
    let user = format!("/api/v1/users/{}", encode(name));
    let (method, path, body) = match step {
        Step::SetPassword => (Method::PUT, user.as_str(), Some(json!({ "password": password }))),
        Step::DeletePassword => (Method::DELETE, user.as_str(), None),
        Step::AddRules(rules) => (Method::POST, "/api/v1/acls", Some(json!(rules))),
        Step::RemoveRules(rules) => (Method::DELETE, "/api/v1/acls", Some(json!(rules))),
        Step::SetQuotas(limits) => {
            let mut body = json!(limits);
            body["user"] = json!(name);
            (Method::PUT, "/api/v1/quotas", Some(body))
        }
    };
    rest.send(method, path, body.as_ref()).await.map(drop)
}

/// Removes a user's password, rules and quotas.
pub async fn remove(rest: &Rest, access: &Access, name: &str) -> Result<(), Problem> {
    // The name is from the ledger, which people can edit.
    if name == ADMIN_USER || name == "*" {
        return Ok(());
    }
    let credential =
        if access.mechanisms.contains_key(name) { Credential::Unwanted } else { Credential::Fine };
    for step in plan(&Rights::default(), &access.rights(name), credential) {
        execute(rest, name, &step, None).await?;
    }
    Ok(())
}
