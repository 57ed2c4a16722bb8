//! Copies ACLs and quotas, and names the users that can't be copied.
//!
//! Invariant: the mirror changes or removes only what it has added. It records that before it adds, and forgets it after it removes.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::{Client, Error, ErrorCode};
use klamm_cluster::MirrorChange;
use klamm_mirror_api::Part;
use klamm_security::{
    Acl, AclFilter, Named, Pattern, Permission, Quota, QuotaOwner, ROLE_PREFIX, ResourceType,
};
use serde_json::json;

use super::{Outcome, Round, some_of};
use crate::{error::SyncError, patterns, source};

/// ACLs in one request.
const ACLS_AT_ONCE: usize = 500;

/// The stored keys are JSON arrays, whose first item says what they are of.
const ACL_KEYS: &str = r#"["acl""#;
const QUOTA_KEYS: &str = r#"["quota""#;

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

/// What the source has. None if it has no such thing, or does not show it, which is reported.
fn shown<T>(what: &str, result: Result<T, Error>, outcome: &mut Outcome) -> Option<T> {
    match result {
        Ok(found) => return Some(found),
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => {}
        Err(error @ (Error::Refused { .. } | Error::NotServed { .. })) if !error.is_retriable() => {
            outcome.plan.warnings.push(format!("{what} are not copied: {}", source::describe(&error)));
        }
        Err(error) => outcome.errors.push(source::describe(&error)),
    }
    None
}

impl Round<'_> {
    pub(super) async fn security(&self, outcome: &mut Outcome) {
        if self.stored.copies(Part::Acls)
            && let Some(theirs) = shown("ACLs", acls(self.source).await, outcome)
            && let Err(why) = self.acls(theirs, outcome).await
        {
            outcome.errors.push(format!("ACLs are not copied: {why}"));
        }
        if self.stored.copies(Part::Quotas)
            && let Some(theirs) = shown("quotas", quotas(self.source).await, outcome)
            && let Err(why) = self.quotas(theirs, outcome).await
        {
            outcome.errors.push(format!("quotas are not copied: {why}"));
        }
        let users = self.source.users().await;
        // Listing users and listing all groups take the same right.
        let is_denied =
            users.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
        if is_denied && self.stored.copies(Part::Groups) {
            let warning = "the mirror lacks Describe on the source's cluster, so groups that it may not describe are hidden, and not copied";
            outcome.plan.warnings.push(warning.to_owned());
        }
        if let Some(theirs) = shown("SCRAM users", users, outcome)
            && let Ok(ours) = self.target.users().await
        {
            let ours: BTreeSet<_> = ours.into_iter().map(|user| user.name).collect();
            let missing: Vec<_> =
                theirs.into_iter().map(|user| user.name).filter(|name| !ours.contains(name)).collect();
            if !missing.is_empty() {
                outcome.plan.warnings.push(format!(
                    "SCRAM users are not copied, because no API shows their secrets; add them with `klamm user`: {}",
                    some_of(&missing)
                ));
            }
        }
    }

    fn imported(&self, kind: &str) -> BTreeSet<String> {
        let image = self.host.image();
        let keys = image.mirrors().get(self.name).into_iter().flat_map(|mirror| &mirror.imported);
        keys.filter(|key| key.starts_with(kind)).cloned().collect()
    }

    async fn record(&self, keys: Vec<&String>, is_imported: bool) -> Result<(), SyncError> {
        let changes = keys.into_iter().map(|key| MirrorChange::Imported(key.clone(), is_imported)).collect();
        Ok(self.host.change(self.name, changes).await?)
    }

    async fn acls(&self, mut theirs: BTreeMap<String, Acl>, outcome: &mut Outcome) -> Result<(), SyncError> {
        let image = self.host.image();
        let is_mirrored = |name: &str| {
            image.mirrors().get(self.name).is_some_and(|mirror| mirror.topics.contains_key(name))
        };
        theirs.retain(|_, acl| {
            let names_a_topic =
                acl.resource == ResourceType::Topic && acl.pattern == Pattern::Literal && acl.name != "*";
            // A denial may restrict a prefix that is allowed.
            let is_denial = acl.permission == Permission::Deny;
            is_denial
                || !names_a_topic
                || patterns::selects(&self.stored.settings, &acl.name)
                || is_mirrored(&acl.name)
        });
        let local: BTreeSet<_> = image.roles().iter().map(|membership| membership.role).collect();
        let roles =
            theirs.values().map(|acl| &acl.principal).filter(|principal| principal.starts_with(ROLE_PREFIX));
        let empty: BTreeSet<_> = roles.filter(|role| !local.contains(*role)).cloned().collect();
        if !empty.is_empty() {
            outcome.plan.warnings.push(format!(
                "the members of roles are not copied, so their ACLs neither allow nor deny here; add them with `klamm role add`: {}",
                some_of(&Vec::from_iter(empty))
            ));
        }
        if !self.host.has_acls() {
            let warning = format!(
                "{} ACLs are not copied: this cluster does not authorize clients (docs/operate/security.md)",
                theirs.len()
            );
            outcome.plan.warnings.extend((!theirs.is_empty()).then_some(warning));
            return Ok(());
        }
        outcome.plan.acls = theirs.len() as u64;
        if self.is_dry() {
            return Ok(());
        }
        let (ours, imported) = (acls(self.target).await.map_err(SyncError::Target)?, self.imported(ACL_KEYS));
        let new: Vec<_> = theirs.keys().filter(|key| !ours.contains_key(*key)).collect();
        let gone: Vec<_> = imported.iter().filter(|key| !theirs.contains_key(*key)).collect();
        self.record(new.iter().copied().filter(|key| !imported.contains(*key)).collect(), true).await?;
        for keys in new.chunks(ACLS_AT_ONCE) {
            let acls: Vec<_> = keys.iter().map(|key| theirs[*key].clone()).collect();
            self.target.add_acls(&acls).await.map_err(SyncError::Target)?;
        }
        for keys in gone.chunks(ACLS_AT_ONCE) {
            let acls: Vec<_> = keys.iter().filter_map(|key| ours.get(*key).cloned()).collect();
            self.target.remove_acls(&acls).await.map_err(SyncError::Target)?;
        }
        self.record(gone, false).await
    }

    async fn quotas(
        &self,
        theirs: BTreeMap<String, (QuotaOwner, Quota, f64)>,
        outcome: &mut Outcome,
    ) -> Result<(), SyncError> {
        let (ours, imported) =
            (quotas(self.target).await.map_err(SyncError::Target)?, self.imported(QUOTA_KEYS));
        let differing = theirs.keys().filter(|key| ours.get(*key) != theirs.get(*key));
        let (kept, changed): (Vec<_>, Vec<_>) =
            differing.partition(|key| ours.contains_key(*key) && !imported.contains(*key));
        if !kept.is_empty() {
            outcome.plan.warnings.push(format!(
                "{} quotas are not copied: this cluster has set other rates for them",
                kept.len()
            ));
        }
        outcome.plan.quotas = (theirs.len() - kept.len()) as u64;
        if self.is_dry() {
            return Ok(());
        }
        let gone: Vec<_> = imported.iter().filter(|key| !theirs.contains_key(*key)).collect();
        self.record(changed.iter().copied().filter(|key| !imported.contains(*key)).collect(), true).await?;
        for key in changed.iter().chain(&gone) {
            let rate = theirs.get(*key).map(|(.., rate)| *rate);
            let Some((owner, quota, _)) = theirs.get(*key).or(ours.get(*key)) else { continue };
            self.target.alter_quotas(owner, &[(*quota, rate)]).await.map_err(SyncError::Target)?;
        }
        self.record(gone, false).await
    }
}
