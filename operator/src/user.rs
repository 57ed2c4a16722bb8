//! Reconciles a KlammUser: observes the user, executes the planner's steps and writes the status. Users without a resource are left alone.

mod secret;
mod spec;

use std::collections::BTreeSet;

use serde::Deserialize;

use self::spec::UserStatus;
pub use self::spec::{KlammUser, definition};
use crate::access::{
    ObservedPrincipals, PasswordAction, Principal, PrincipalResource, PrincipalSettings, Step, execute_step,
    plan,
};
use crate::cluster::connection::ADMIN_USER;
use crate::managed::{ManagedNamesLedger, ManagedResource, NotReadyReason, StatusReporter};
use crate::rest::{Login, RestClient, RestError};

/// The number of SCRAM mechanisms for which the REST API sets a password: SCRAM-SHA-256 and SCRAM-SHA-512.
const SCRAM_MECHANISM_COUNT: usize = 2;

impl PrincipalResource for KlammUser {
    const KIND_LABEL: &str = "user";
    const REMOVAL_EVENT: (&str, &str) = ("UserDeleted", "password");

    fn managed_names(ledger: &mut ManagedNamesLedger) -> &mut BTreeSet<String> {
        &mut ledger.users
    }

    async fn load(
        rest: &RestClient,
        _format_level: Option<i32>,
    ) -> Result<ObservedPrincipals, NotReadyReason> {
        Ok(ObservedPrincipals::load_users(rest).await?)
    }

    async fn reconcile(
        reporter: &StatusReporter<'_, Self>,
        target: Result<(&RestClient, &ObservedPrincipals), NotReadyReason>,
        ledger: &mut ManagedNamesLedger,
    ) -> kube::Result<Option<NotReadyReason>> {
        let resource = reporter.resource;
        let mut status = resource.status.clone().unwrap_or_default();
        let result = match target {
            Ok((rest, access)) => apply(reporter, rest, access, ledger, &mut status).await,
            Err(problem) => Err(problem),
        };
        status.observed_generation = resource.metadata.generation;
        reporter.set_ready_condition(&mut status.conditions, &result).await;
        if resource.status.as_ref() != Some(&status) {
            reporter.context.set_status(resource, &status).await?;
        }
        Ok(result.err())
    }

    /// True if the user has switched to External authentication, and still has the password that the operator set.
    fn deletes_password(&self, access: &ObservedPrincipals) -> bool {
        self.secret_name().is_none()
            && self.status.as_ref().is_some_and(|status| status.secret_version.is_some())
            && access.mechanism_counts.contains_key(self.claimed_name())
    }

    async fn remove(
        rest: &RestClient,
        access: &ObservedPrincipals,
        name: &str,
    ) -> Result<(), NotReadyReason> {
        // The name comes from the ledger, which users can edit, so protect the admin user and the wildcard.
        if name == ADMIN_USER || name == "*" {
            return Ok(());
        }
        let user = Principal::User(name);
        let password_action = if access.mechanism_counts.contains_key(name) {
            PasswordAction::Delete
        } else {
            PasswordAction::Keep
        };
        for step in plan(&PrincipalSettings::default(), &access.settings_of(user), password_action) {
            execute_step(rest, user, &step, None).await?;
        }
        Ok(())
    }
}

async fn apply(
    reporter: &StatusReporter<'_, KlammUser>,
    rest: &RestClient,
    access: &ObservedPrincipals,
    ledger: &mut ManagedNamesLedger,
    status: &mut UserStatus,
) -> Result<String, NotReadyReason> {
    let resource = reporter.resource;
    let name = resource.claimed_name();
    let (stored, secret_problem) = match resource.secret_name() {
        None => (None, None),
        Some(secret) => match secret::load_password(reporter.context, resource, &secret).await {
            Ok(stored) => (Some(stored), None),
            // A broken Secret must not delay the revocation of an existing user's permissions.
            Err(problem) if resource.has_been_ready() || ledger.users.contains(name) => (None, Some(problem)),
            Err(problem) => return Err(problem),
        },
    };
    ledger.users.insert(name.to_owned());
    ledger.save().await?;
    let version = stored.as_ref().map(|stored| stored.version.clone());
    let is_same_secret = version == status.secret_version;
    let mechanism_count = access.mechanism_counts.get(name).copied().unwrap_or(0);
    let password_action = match &stored {
        Some(_) if mechanism_count < SCRAM_MECHANISM_COUNT => PasswordAction::Set,
        Some(stored) => {
            match verify_password(rest, name, &stored.password).await?.unwrap_or(is_same_secret) {
                true => PasswordAction::Keep,
                false => PasswordAction::Set,
            }
        }
        None if resource.deletes_password(access) => PasswordAction::Delete,
        None => PasswordAction::Keep,
    };
    let user = Principal::User(name);
    let desired = PrincipalSettings::from_spec(
        &user.to_string(),
        &resource.spec.acls,
        resource.spec.quotas.as_ref(),
        &[],
    );
    for step in plan(&desired, &access.settings_of(user), password_action) {
        execute_step(rest, user, &step, stored.as_ref().map(|stored| stored.password.as_str())).await?;
        let (reason, note) = step.describe();
        let is_drift = resource.is_ready() && (step != Step::SetPassword || is_same_secret);
        reporter.record_change(reason, &note, is_drift).await;
    }
    if let Some(problem) = secret_problem {
        return Err(problem);
    }
    (status.secret_name, status.secret_version) = (resource.secret_name(), version);
    status.user_name = Some(name.to_owned());
    Ok(format!("the user {name} matches the spec"))
}

/// Checks a password by logging in with it. Returns `None` if the cluster can't verify it, as with `http.console=off`.
async fn verify_password(rest: &RestClient, name: &str, password: &str) -> Result<Option<bool>, RestError> {
    #[derive(Deserialize)]
    struct Session {
        user: Option<String>,
        password_login: bool,
    }
    // HTTP basic authentication can't carry a user name that contains a colon.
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
