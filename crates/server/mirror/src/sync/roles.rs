//! Makes the members of roles follow a source that is Klamm.
//!
//! Invariant: the mirror removes only memberships that it has seen at the source. That includes those that were also added here by hand.

use std::collections::{BTreeMap, BTreeSet};

use klamm_api::access::{AccessClient, Error as AccessError};
use klamm_security::{Membership, ROLE_PREFIX};
use serde_json::json;

use super::{RoundOutcome, SyncRound, summarize_names};
use crate::{error::SyncError, findings::Finding};

const IMPORTED_KEY_PREFIX: &str = r#"["member""#;
const MEMBERS_PER_REQUEST: usize = 1000;

fn by_key(memberships: impl Iterator<Item = Membership>) -> BTreeMap<String, Membership> {
    memberships.map(|one| (json!(["member", one.role, one.member]).to_string(), one)).collect()
}

/// Divides memberships into requests, each with the name of a role and some of its members.
fn requests<'a>(memberships: impl Iterator<Item = &'a Membership>) -> Vec<(&'a str, Vec<String>)> {
    let all = Vec::from_iter(memberships);
    let chunks = all.chunk_by(|a, b| a.role == b.role).flat_map(|role| role.chunks(MEMBERS_PER_REQUEST));
    chunks
        .map(|chunk| {
            (&chunk[0].role[ROLE_PREFIX.len()..], chunk.iter().map(|one| one.member.clone()).collect())
        })
        .collect()
}

impl SyncRound<'_> {
    /// `roles` has the principals of the roles that the source's ACLs name.
    pub(super) async fn sync_roles(
        &self,
        roles: BTreeSet<&str>,
        outcome: &mut RoundOutcome,
    ) -> Result<(), SyncError> {
        let (image, imported) = (self.host.image(), self.imported_keys(IMPORTED_KEY_PREFIX));
        if roles.is_empty() && imported.is_empty() {
            return Ok(());
        }
        let listed = match AccessClient::of(self.source).roles().await {
            Ok(listed) => listed,
            Err(AccessError::NotServed) => {
                self.report_empty_roles(roles, outcome);
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        };
        if self.is_dry_run() {
            return Ok(());
        }
        let at_source = by_key(listed.into_iter().flat_map(|role| {
            let principal = format!("{ROLE_PREFIX}{}", role.name);
            role.members.into_iter().map(move |member| Membership { role: principal.clone(), member })
        }));
        let (at_target, target) = (by_key(image.roles().iter()), AccessClient::of(self.target));
        for (key, Membership { role, member }) in &at_target {
            let is_used = roles.contains(role.as_str()) || roles.contains("Role:*");
            if is_used && !at_source.contains_key(key) && !self.is_imported_by_any_mirror(key) {
                outcome.findings.push(Finding::new(
                    format!("acl:{role}"),
                    format!("only in this cluster, {member} is a member"),
                ));
            }
        }
        let removed = Vec::from_iter(imported.iter().filter(|key| !at_source.contains_key(*key)));
        let removals = requests(removed.iter().filter_map(|key| at_target.get(*key)));
        let additions = requests(at_source.values().filter(|membership| !image.roles().contains(membership)));
        let new_keys = at_source.keys().filter(|key| !imported.contains(*key)).collect();
        self.set_imported(new_keys, true).await?;
        for (role, members) in removals {
            target.remove_members(role, members).await?;
        }
        for (role, members) in additions {
            target.add_members(role, members).await?;
        }
        self.set_imported(removed, false).await
    }

    fn report_empty_roles(&self, mut roles: BTreeSet<&str>, outcome: &mut RoundOutcome) {
        self.host.image().roles().iter().for_each(|membership| _ = roles.remove(membership.role.as_str()));
        let reason = "the role has no members here, so its ACLs neither allow nor deny; add them with `klamm role add`";
        outcome.findings.extend(roles.iter().map(|role| Finding::new(format!("acl:{role}"), reason)));
        if !roles.is_empty() {
            outcome.plan.warnings.push(format!(
                "the members of roles are not copied, so their ACLs neither allow nor deny here; add them with `klamm role add`: {}",
                summarize_names(&Vec::from_iter(roles))
            ));
        }
    }
}
