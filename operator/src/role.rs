//! Reconciles a KlammRole: observes the role, executes the planner's steps and writes the status. Roles without a resource are left alone.

mod spec;

use std::collections::BTreeSet;

use http::Method;

pub use self::spec::{KlammRole, definition};
use crate::access::{
    ObservedPrincipals, PasswordAction, Principal, PrincipalResource, PrincipalSettings, execute_step, plan,
};
use crate::managed::{ManagedNamesLedger, ManagedResource, NotReadyReason, StatusReporter};
use crate::rest::{RestClient, RestError};

/// The format level that introduced roles.
const FORMAT_LEVEL_MIN: i32 = 3;

impl PrincipalResource for KlammRole {
    const KIND_LABEL: &str = "role";
    const REMOVAL_EVENT: (&str, &str) = ("RoleDeleted", "members");

    fn managed_names(ledger: &mut ManagedNamesLedger) -> &mut BTreeSet<String> {
        &mut ledger.roles
    }

    async fn load(
        rest: &RestClient,
        format_level: Option<i32>,
    ) -> Result<ObservedPrincipals, NotReadyReason> {
        // If the status has no format level yet, leave the check to the brokers, which reject role members below that level.
        if let Some(level) = format_level.filter(|level| *level < FORMAT_LEVEL_MIN) {
            let message = format!(
                "roles need format level {FORMAT_LEVEL_MIN}, and the cluster is at {level}; upgrade the KlammCluster's image, and raise its spec.formatLevel"
            );
            return Err(NotReadyReason::new("FormatLevelTooLow", message));
        }
        Ok(ObservedPrincipals::load_roles(rest).await?)
    }

    async fn reconcile(
        reporter: &StatusReporter<'_, Self>,
        target: Result<(&RestClient, &ObservedPrincipals), NotReadyReason>,
        ledger: &mut ManagedNamesLedger,
    ) -> kube::Result<Option<NotReadyReason>> {
        let resource = reporter.resource;
        let mut status = resource.status.clone().unwrap_or_default();
        let result = match target {
            Ok((rest, access)) => apply(reporter, rest, access, ledger).await,
            Err(problem) => Err(problem),
        };
        if result.is_ok() {
            status.role_name = Some(resource.claimed_name().to_owned());
        }
        status.observed_generation = resource.metadata.generation;
        reporter.set_ready_condition(&mut status.conditions, &result).await;
        if resource.status.as_ref() != Some(&status) {
            reporter.context.set_status(resource, &status).await?;
        }
        Ok(result.err())
    }

    fn deletes_password(&self, _access: &ObservedPrincipals) -> bool {
        false
    }

    async fn remove(
        rest: &RestClient,
        _access: &ObservedPrincipals,
        name: &str,
    ) -> Result<(), NotReadyReason> {
        match rest.send(Method::DELETE, &Principal::Role(name).path(), None).await {
            Ok(_) | Err(RestError::Refused { status: 404, .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

async fn apply(
    reporter: &StatusReporter<'_, KlammRole>,
    rest: &RestClient,
    access: &ObservedPrincipals,
    ledger: &mut ManagedNamesLedger,
) -> Result<String, NotReadyReason> {
    let resource = reporter.resource;
    let (name, spec) = (resource.claimed_name(), &resource.spec);
    ledger.roles.insert(name.to_owned());
    ledger.save().await?;
    let role = Principal::Role(name);
    let desired =
        PrincipalSettings::from_spec(&role.to_string(), &spec.acls, spec.quotas.as_ref(), &spec.members);
    for step in plan(&desired, &access.settings_of(role), PasswordAction::Keep) {
        execute_step(rest, role, &step, None).await?;
        let (reason, note) = step.describe();
        reporter.record_change(reason, &note, resource.is_ready()).await;
    }
    Ok(format!("the role {name} matches the spec"))
}
