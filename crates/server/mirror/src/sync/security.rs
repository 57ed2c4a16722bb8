//! Copies ACLs and quotas, and reports the missing SCRAM users, which can't be copied.
//!
//! Invariant: the mirror changes or removes only the ACLs and quotas that it added. It marks each as imported before adding it, and clears
//! the mark after removing it.

use std::collections::{BTreeMap, BTreeSet};

use klamm_api::mirror::Part;
use klamm_client::{Client, Effect, Error, ErrorCode, ListedUser};
use klamm_cluster::MirrorChange;
use klamm_security::{
    Acl, AclFilter, Named, Pattern, Permission, Quota, QuotaOwner, ROLE_PREFIX, ResourceType,
};
use serde_json::json;

use super::{RoundOutcome, SyncRound, summarize_names};
use crate::{error::SyncError, findings::Finding, patterns, source};

/// The maximum number of ACLs in one request.
const ACLS_PER_REQUEST: usize = 500;

/// The prefix of the keys that mark ACLs as imported. Each key is a JSON array whose first item is the kind, `acl` or `quota`.
const IMPORTED_ACL_KEY_PREFIX: &str = r#"["acl""#;
const IMPORTED_QUOTA_KEY_PREFIX: &str = r#"["quota""#;

fn acl_key(acl: &Acl) -> String {
    let codes = [acl.resource.code(), acl.pattern.code(), acl.operation.code(), acl.permission.code()];
    json!(["acl", codes, acl.name, acl.principal, acl.host]).to_string()
}

fn quota_key(owner: &QuotaOwner, quota: Quota) -> String {
    let part = |name: &Option<Named>| match name {
        Some(Named::Exactly(name)) => json!(name),
        Some(Named::Default) => json!(true),
        None => json!(null),
    };
    json!(["quota", quota.name(), part(&owner.user), part(&owner.client), part(&owner.address)]).to_string()
}

/// Returns the name of a quota's finding, such as `quota:user=alice/client=batch`. The default entity has an empty name.
fn quota_finding_name(owner: &QuotaOwner) -> String {
    let parts = [("user", &owner.user), ("client", &owner.client), ("ip", &owner.address)];
    let parts = parts.into_iter().filter_map(|(kind, name)| match name.as_ref()? {
        Named::Exactly(name) => Some(format!("{kind}={name}")),
        Named::Default => Some(format!("{kind}=")),
    });
    format!("quota:{}", parts.collect::<Vec<_>>().join("/"))
}

async fn acls(client: &Client) -> Result<BTreeMap<String, Acl>, Error> {
    Ok(client.acls(&AclFilter::default()).await?.into_iter().map(|acl| (acl_key(&acl), acl)).collect())
}

async fn quotas(client: &Client) -> Result<BTreeMap<String, (QuotaOwner, Quota, f64)>, Error> {
    let mut all = BTreeMap::new();
    for (owner, rates) in client.quotas().await? {
        all.extend(
            rates.into_iter().map(|(quota, rate)| (quota_key(&owner, quota), (owner.clone(), quota, rate))),
        );
    }
    Ok(all)
}

/// Returns the value of a request to the source. On an error it returns None, and adds a warning or an error to `outcome`, unless the
/// source simply has security disabled. With `finding`, the warning also becomes a finding of that name.
fn ok_or_report<T>(
    subject: &str,
    finding: Option<&str>,
    result: Result<T, Error>,
    outcome: &mut RoundOutcome,
) -> Option<T> {
    match result {
        Ok(found) => return Some(found),
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => {}
        Err(error @ (Error::Refused { .. } | Error::NotServed { .. })) if !error.is_retriable() => {
            let warning = format!("{subject} are not copied: {}", source::describe_error(&error));
            outcome.findings.extend(finding.map(|name| Finding::new(name, warning.clone())));
            outcome.plan.warnings.push(warning);
        }
        Err(error) => outcome.errors.push(source::describe_error(&error)),
    }
    None
}

impl SyncRound<'_> {
    pub(super) async fn sync_security(&self, outcome: &mut RoundOutcome) {
        if self.stored.copies(Part::Acls)
            && let Some(at_source) = ok_or_report("ACLs", Some("acls"), acls(self.source).await, outcome)
            && let Err(reason) = self.sync_acls(at_source, outcome).await
        {
            outcome.errors.push(format!("ACLs are not copied: {reason}"));
        }
        if self.stored.copies(Part::Quotas)
            && let Some(at_source) =
                ok_or_report("quotas", Some("quotas"), quotas(self.source).await, outcome)
            && let Err(reason) = self.sync_quotas(at_source, outcome).await
        {
            outcome.errors.push(format!("quotas are not copied: {reason}"));
        }
        let users = self.source.users().await;
        // Listing users and listing all groups need the same permission, so this denial means that groups are hidden too.
        let is_denied =
            users.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
        if is_denied && self.stored.copies(Part::Groups) {
            let warning = "the mirror lacks Describe on the source's cluster, so groups that it may not describe are hidden, and not copied";
            outcome.plan.warnings.push(warning.to_owned());
            outcome.findings.push(Finding::new("groups", warning));
        }
        let finding = self.host.authenticates_clients().then_some("users");
        if let Some(at_source) = ok_or_report("SCRAM users", finding, users, outcome)
            && let Err(error) = self.report_missing_users(at_source, outcome).await
        {
            outcome.errors.push(format!("SCRAM users are not compared: {error}"));
        }
    }

    /// Reports the users that lack any of their SCRAM credentials here. They are no findings if clients need not log in here.
    async fn report_missing_users(
        &self,
        mut at_source: Vec<ListedUser>,
        outcome: &mut RoundOutcome,
    ) -> Result<(), Error> {
        let at_target: BTreeMap<_, _> =
            self.target.users().await?.into_iter().map(|user| (user.name, user.mechanisms)).collect();
        let mut missing = Vec::new();
        for ListedUser { name, mechanisms } in &mut at_source {
            mechanisms.retain(|mechanism| at_target.get(name).is_none_or(|here| !here.contains(mechanism)));
            if mechanisms.is_empty() {
                continue;
            }
            if self.host.authenticates_clients() {
                let reason = format!(
                    "it can't log in here with {}; add it with `klamm user set`",
                    mechanisms.join(" or ")
                );
                outcome.findings.push(Finding::new(format!("user:{name}"), reason));
            }
            missing.push(name);
        }
        if !missing.is_empty() {
            outcome.plan.warnings.push(format!(
                "SCRAM users are not copied, because no API shows their secrets; add them with `klamm user`: {}",
                summarize_names(&missing)
            ));
        }
        Ok(())
    }

    /// Returns true if any mirror of this cluster has imported the ACL or quota with this key, and so follows its removal.
    pub(super) fn is_imported_by_any_mirror(&self, key: &str) -> bool {
        self.host.image().mirrors().values().any(|mirror| mirror.imported.contains(key))
    }

    /// Returns the finding for an ACL that the source lacks, or None if the ACL applies only to topics that are not mirrored.
    fn local_acl_finding(&self, acl: &Acl) -> Option<Finding> {
        let mut topics = Vec::new();
        if acl.resource == ResourceType::Topic {
            let applies = |name: &&String| match acl.pattern {
                Pattern::Literal => acl.name == "*" || acl.name == **name,
                Pattern::Prefixed => name.starts_with(acl.name.as_str()),
            };
            let image = self.host.image();
            topics = image.mirrors().get(self.name)?.topics.keys().filter(applies).cloned().collect();
            if topics.is_empty() {
                return None;
            }
        }
        let reason = format!(
            "only this cluster has the ACL {} {} on {} {} {} from host {}",
            acl.permission.name(),
            acl.operation.name(),
            acl.pattern.name(),
            acl.resource.name(),
            acl.name,
            acl.host
        );
        Some(Finding::new(format!("acl:{}", acl.principal), reason).only_for(topics))
    }

    pub(super) async fn set_imported(&self, keys: Vec<&String>, is_imported: bool) -> Result<(), SyncError> {
        let changes = keys.into_iter().map(|key| MirrorChange::Imported(key.clone(), is_imported)).collect();
        Ok(self.host.change(self.name, changes).await?)
    }

    async fn sync_acls(
        &self,
        mut at_source: BTreeMap<String, Acl>,
        outcome: &mut RoundOutcome,
    ) -> Result<(), SyncError> {
        let image = self.host.image();
        let is_mirrored = |name: &str| {
            image.mirrors().get(self.name).is_some_and(|mirror| mirror.topics.contains_key(name))
        };
        let all_source_keys: BTreeSet<String> = at_source.keys().cloned().collect();
        at_source.retain(|_, acl| {
            let names_a_topic =
                acl.resource == ResourceType::Topic && acl.pattern == Pattern::Literal && acl.name != "*";
            // Always copy Deny ACLs, because one may restrict a prefix that another ACL allows.
            let is_denial = acl.permission == Permission::Deny;
            is_denial
                || !names_a_topic
                || patterns::is_topic_selected(&self.stored.settings, &acl.name)
                || is_mirrored(&acl.name)
        });
        if !self.host.has_acls() {
            let warning = format!(
                "{} ACLs are not copied: this cluster does not authorize clients (docs/operate/security.md)",
                at_source.len()
            );
            if !at_source.is_empty() {
                outcome.findings.push(Finding::new("acls", warning.clone()));
                outcome.plan.warnings.push(warning);
            }
            return Ok(());
        }
        let roles = at_source
            .values()
            .map(|acl| acl.principal.as_str())
            .filter(|name| name.starts_with(ROLE_PREFIX))
            .collect();
        if let Err(error) = Box::pin(self.sync_roles(roles, outcome)).await {
            outcome.errors.push(format!("the members of roles are not copied: {error}"));
        }
        outcome.plan.acls = at_source.len() as u64;
        if self.is_dry_run() {
            return Ok(());
        }
        let (at_target, imported) = (
            acls(self.target).await.map_err(SyncError::Target)?,
            self.imported_keys(IMPORTED_ACL_KEY_PREFIX),
        );
        if self.compares_everything() {
            for (key, acl) in &at_target {
                if !all_source_keys.contains(key) && !self.is_imported_by_any_mirror(key) {
                    outcome.findings.extend(self.local_acl_finding(acl));
                }
            }
        }
        let new: Vec<_> = at_source.keys().filter(|key| !at_target.contains_key(*key)).collect();
        let removed: Vec<_> = imported.iter().filter(|key| !at_source.contains_key(*key)).collect();
        self.set_imported(new.iter().copied().filter(|key| !imported.contains(*key)).collect(), true).await?;
        for keys in new.chunks(ACLS_PER_REQUEST) {
            let acls: Vec<_> = keys.iter().map(|key| at_source[*key].clone()).collect();
            self.target.add_acls(&acls).await.map_err(SyncError::Target)?;
        }
        for keys in removed.chunks(ACLS_PER_REQUEST) {
            let acls: Vec<_> = keys.iter().filter_map(|key| at_target.get(*key).cloned()).collect();
            self.target.remove_acls(&acls).await.map_err(SyncError::Target)?;
        }
        self.set_imported(removed, false).await
    }

    async fn sync_quotas(
        &self,
        at_source: BTreeMap<String, (QuotaOwner, Quota, f64)>,
        outcome: &mut RoundOutcome,
    ) -> Result<(), SyncError> {
        let (at_target, imported) = (
            quotas(self.target).await.map_err(SyncError::Target)?,
            self.imported_keys(IMPORTED_QUOTA_KEY_PREFIX),
        );
        let differing = at_source.keys().filter(|key| at_target.get(*key) != at_source.get(*key));
        let (kept, changed): (Vec<_>, Vec<_>) =
            differing.partition(|key| at_target.contains_key(*key) && !imported.contains(*key));
        if !kept.is_empty() {
            outcome.plan.warnings.push(format!(
                "{} quotas are not copied: this cluster has set other rates for them",
                kept.len()
            ));
        }
        for (key, (owner, quota, rate)) in &at_target {
            let finding = |there: &str| {
                let reason = format!("{} is {rate} here, and {there} at the source", quota.name());
                Finding::new(quota_finding_name(owner), reason)
            };
            match at_source.get(key) {
                Some((.., there)) if there != rate && !imported.contains(key) => {
                    outcome.findings.push(finding(&there.to_string()))
                }
                None if !self.is_imported_by_any_mirror(key) => {
                    outcome.findings.push(finding("not set").only_for(Vec::new()))
                }
                _ => {}
            }
        }
        outcome.plan.quotas = (at_source.len() - kept.len()) as u64;
        if self.is_dry_run() {
            return Ok(());
        }
        let removed: Vec<_> = imported.iter().filter(|key| !at_source.contains_key(*key)).collect();
        self.set_imported(changed.iter().copied().filter(|key| !imported.contains(*key)).collect(), true)
            .await?;
        for key in changed.iter().chain(&removed) {
            let rate = at_source.get(*key).map(|(.., rate)| *rate);
            let Some((owner, quota, _)) = at_source.get(*key).or(at_target.get(*key)) else { continue };
            self.target
                .alter_quotas(owner, &[(*quota, rate)], Effect::Apply)
                .await
                .map_err(SyncError::Target)?;
        }
        self.set_imported(removed, false).await
    }
}
