//! Lists and changes roles. These functions assume that the caller has already been authorized.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use klamm_api::access::{Failure, Members, Role};
use klamm_cluster::{Caps, Command, Reply, SecurityChange};
use klamm_security::{InvalidName, Membership, Named, ROLE_PREFIX, role_principal};

use crate::{AccessService, Principal, observability::audit};

/// The maximum number of members in one call. All changes of a call are written as one record.
const MEMBERS_PER_CALL_MAX: usize = 10_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MemberChange {
    Add,
    Remove,
}

/// Changes roles on behalf of a caller that has the Alter permission on the cluster.
pub(super) struct RoleAdmin<'a> {
    pub(super) service: &'a AccessService,
    pub(super) principal: &'a Principal,
    pub(super) address: SocketAddr,
}

fn invalid_name(error: InvalidName) -> Failure {
    Failure::Invalid(error.to_string())
}

impl RoleAdmin<'_> {
    /// Adds members to a role or removes them. Returns the number of memberships that changed.
    pub(super) async fn change_members(
        &self,
        change: MemberChange,
        request: &Members,
    ) -> Result<usize, Failure> {
        let Members { role, members } = request;
        role_principal(role).map_err(invalid_name)?;
        if members.len() > MEMBERS_PER_CALL_MAX {
            return Err(Failure::Invalid(format!("name at most {MEMBERS_PER_CALL_MAX} members at once")));
        }
        let memberships = members.iter().map(|member| Membership::new(role, member));
        let mut memberships = memberships.collect::<Result<BTreeSet<_>, _>>().map_err(invalid_name)?;
        self.require_controller().await?;
        let image = self.service.local_shards.image.load();
        memberships
            .retain(|membership| image.roles().contains(membership) == (change == MemberChange::Remove));
        let (record, label): (fn(Membership) -> SecurityChange, _) = match change {
            MemberChange::Add => (SecurityChange::AddMember, "member added"),
            MemberChange::Remove => (SecurityChange::RemoveMember, "member removed"),
        };
        self.service.alter_security_and_propagate(memberships.iter().cloned().map(record).collect()).await?;
        for Membership { member, .. } in &memberships {
            audit::role_changed(&self.service.audit, self.principal, self.address, label, role, Some(member));
        }
        Ok(memberships.len())
    }

    /// Deletes the role's members, ACLs, quotas and caps in one record.
    pub(super) async fn delete(&self, name: &str) -> Result<(), Failure> {
        let role = role_principal(name).map_err(invalid_name)?;
        self.require_controller().await?;
        let image = self.service.local_shards.image.load();
        let members = image.roles().iter().filter(|membership| membership.role == role);
        let acls = image.acls().iter().filter(|acl| acl.principal == role).cloned();
        let mut changes: Vec<_> =
            members.map(SecurityChange::RemoveMember).chain(acls.map(SecurityChange::RemoveAcl)).collect();
        let user = Some(Named::Exactly(role.clone()));
        for (owner, rates) in image.quotas().iter().filter(|(owner, _)| owner.user == user) {
            let removal =
                |quota: &_| SecurityChange::SetQuota { owner: owner.clone(), quota: *quota, rate: None };
            changes.extend(rates.keys().map(removal));
        }
        if image.caps().contains_key(name) {
            changes.push(SecurityChange::SetCaps { team: name.to_owned(), caps: Caps::default() });
        }
        if changes.is_empty() {
            return Err(Failure::NotFound(format!("there is no role {name}")));
        }
        self.service.alter_security_and_propagate(changes).await?;
        audit::role_changed(&self.service.audit, self.principal, self.address, "deleted", name, None);
        Ok(())
    }

    /// Checks that ACLs are enabled and that this broker is still the controller. A deposed controller must not conclude from its stale
    /// image that nothing has to change.
    pub(super) async fn require_controller(&self) -> Result<(), Failure> {
        self.service.require_authorizer()?;
        let proven = async { self.service.local_shards.cluster()?.prove_ownership().await };
        proven
            .await
            .map(drop)
            .map_err(|error| Failure::Unavailable(format!("the controller is changing: {error}")))
    }
}

impl AccessService {
    /// Returns all roles that have members or ACLs, sorted by name.
    pub(super) fn list_roles(&self) -> Result<Vec<Role>, Failure> {
        self.require_authorizer()?;
        let (image, mut roles) = (self.local_shards.image.load(), BTreeMap::<String, Role>::new());
        for Membership { role, member } in image.roles().iter() {
            roles.entry(role).or_default().members.push(member);
        }
        for acl in image.acls().iter().filter(|acl| acl.principal.starts_with(ROLE_PREFIX)) {
            roles.entry(acl.principal.clone()).or_default().acl_count += 1;
        }
        let named = roles.into_iter().filter_map(|(principal, role)| {
            let name = principal.strip_prefix(ROLE_PREFIX).filter(|name| role_principal(name).is_ok())?;
            Some(Role { name: name.to_owned(), ..role })
        });
        Ok(named.collect())
    }

    /// Returns the names of the roles that the principal, or one of its groups, is a member of.
    pub fn roles_of(&self, principal: &Principal) -> Vec<String> {
        let image = self.local_shards.image.load();
        let roles = principal.subject(&image, "").role_principals();
        roles.into_iter().filter_map(|role| role.strip_prefix(ROLE_PREFIX)).map(str::to_owned).collect()
    }

    /// Applies security changes on the controller, and waits until they have reached the other brokers.
    pub(super) async fn alter_security_and_propagate(
        &self,
        changes: Vec<SecurityChange>,
    ) -> Result<(), Failure> {
        let unavailable = |error| Failure::Unavailable(format!("the change may not have been made: {error}"));
        let cluster = self.local_shards.cluster().map_err(unavailable)?;
        match cluster.submit_one(Command::AlterSecurity(changes)).await.map_err(unavailable)? {
            Reply::Done => {
                self.metadata.followers.await_propagation(cluster.durable()).await;
                Ok(())
            }
            _ => {
                Err(Failure::Unavailable("the store of the cluster's metadata is full; make room".to_owned()))
            }
        }
    }

    pub(super) fn require_authorizer(&self) -> Result<(), Failure> {
        if self.authorizer.has_acls() { Ok(()) } else { Err(Failure::NoAuthorizer) }
    }
}
