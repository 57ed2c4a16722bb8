//! The cluster's security state: ACLs, roles, quotas, SCRAM credentials, delegation tokens and ended console sessions. `klamm-security`
//! evaluates the rules.

use std::sync::Arc;

use imbl::OrdMap;
use klamm_machine::{Corrupt, Decision, Format as _};
use klamm_security::{
    Acl, Acls, Credential, DelegationToken, Mechanism, Membership, Quota, QuotaOwner, Quotas, Rate, Roles,
    session::{EndedSessions, SessionId},
};

use crate::{Caps, Cluster, ClusterRecord, Reply, Revocation, Revocations, codec::ClusterFormat};

/// A change to users' permissions, quotas, credentials or sessions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SecurityChange {
    /// Adds an ACL.
    AddAcl(Acl),
    /// Removes an ACL.
    RemoveAcl(Acl),
    /// Sets a user's SCRAM credential for one mechanism.
    SetCredential {
        /// The user's name.
        user: String,
        /// The SCRAM mechanism.
        mechanism: Mechanism,
        /// The salt and the keys that are derived from the password.
        credential: Credential,
    },
    /// Removes a user's SCRAM credential for one mechanism.
    RemoveCredential {
        /// The user's name.
        user: String,
        /// The SCRAM mechanism.
        mechanism: Mechanism,
    },
    /// Adds or replaces a delegation token.
    SetToken(DelegationToken),
    /// Changes the expiry time of a delegation token, if the token still exists.
    RenewToken {
        /// The token's id.
        id: String,
        /// The new expiry time, in milliseconds since the Unix epoch.
        expires_ms: i64,
    },
    /// Removes the delegation token with this id.
    RemoveToken(String),
    /// Sets or removes a client quota.
    SetQuota {
        /// The user, client id or IP address that the quota applies to.
        owner: QuotaOwner,
        /// The kind of quota.
        quota: Quota,
        /// The limit; None removes the quota.
        rate: Option<Rate>,
    },
    /// Adds a member to a role.
    AddMember(Membership),
    /// Removes a member from a role.
    RemoveMember(Membership),
    /// Ends a console session before it expires.
    EndSession {
        /// The principal of the session's user.
        user: String,
        /// The session's id.
        id: SessionId,
        /// Sessions that were issued before this time have expired, and are dropped from the list of ended sessions.
        expired_before_ms: i64,
    },
    /// Ends a principal's logins, and removes its passwords, delegation tokens and memberships.
    Revoke {
        /// The principal, such as `User:alice`.
        principal: String,
        /// The controller's wall time.
        at_ms: i64,
    },
    /// Replaces the caps of a team.
    SetCaps {
        /// The name of the team's role, without `Role:`.
        team: String,
        /// The new caps. The default removes them.
        caps: Caps,
    },
}

/// The SCRAM credentials, by user and mechanism.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ScramCredentials(OrdMap<(Arc<str>, Mechanism), Arc<Credential>>);

impl SecurityChange {
    /// Returns true if the change only removes something or ends a session. Such a change is allowed on a full disk.
    pub(crate) fn is_removal(&self) -> bool {
        matches!(
            self,
            Self::RemoveAcl(_)
                | Self::RemoveCredential { .. }
                | Self::RemoveToken(_)
                | Self::SetQuota { rate: None, .. }
                | Self::RemoveMember(_)
                | Self::EndSession { .. }
                | Self::Revoke { .. }
        ) || matches!(self, Self::SetCaps { caps, .. } if *caps == Caps::default())
    }

    /// Encodes the change in its persisted form, which backups also use.
    pub fn to_bytes(&self) -> Vec<u8> {
        ClusterFormat::to_bytes(self)
    }

    /// Decodes the output of [`Self::to_bytes`].
    ///
    /// # Errors
    /// If the bytes are not a valid change.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Corrupt> {
        ClusterFormat::from_bytes(bytes::Bytes::copy_from_slice(bytes))
    }
}

impl Cluster {
    /// Returns the client quotas.
    pub fn quotas(&self) -> &Quotas {
        &self.quotas
    }

    /// Returns the access control lists.
    pub fn acls(&self) -> &Acls {
        &self.acls
    }

    /// Returns the roles with their members.
    pub fn roles(&self) -> &Roles {
        &self.roles
    }

    /// Returns the console sessions that were ended by a logout.
    pub fn ended_sessions(&self) -> &EndedSessions {
        &self.ended_sessions
    }

    /// Returns the principals whose logins were ended.
    pub fn revocations(&self) -> &Revocations {
        &self.revocations
    }

    /// Returns the removals that the revocation of a principal includes.
    pub fn removals_at_revocation(&self, principal: &str) -> Vec<SecurityChange> {
        let passwords = self.credentials().filter(|(user, ..)| principal.strip_prefix("User:") == Some(user));
        let tokens = self.tokens().filter(|token| token.owner == principal || token.requester == principal);
        let memberships = self.roles.iter().filter(|membership| membership.member == principal);
        passwords
            .map(|(user, mechanism, _)| SecurityChange::RemoveCredential {
                user: user.to_string(),
                mechanism,
            })
            .chain(tokens.map(|token| SecurityChange::RemoveToken(token.id.clone())))
            .chain(memberships.map(SecurityChange::RemoveMember))
            .collect()
    }

    /// Returns a user's SCRAM credential for a mechanism.
    pub fn credential(&self, user: &str, mechanism: Mechanism) -> Option<&Arc<Credential>> {
        self.users.0.get(&(user.into(), mechanism))
    }

    /// Returns all SCRAM credentials with their user and mechanism, sorted by user.
    pub fn credentials(&self) -> impl Iterator<Item = (&Arc<str>, Mechanism, &Arc<Credential>)> {
        self.users.0.iter().map(|((user, mechanism), credential)| (user, *mechanism, credential))
    }

    /// Returns the delegation token with this id.
    pub fn token(&self, id: &str) -> Option<&Arc<DelegationToken>> {
        self.tokens.get(id)
    }

    /// Returns all delegation tokens, sorted by id.
    pub fn tokens(&self) -> impl Iterator<Item = &Arc<DelegationToken>> {
        self.tokens.values()
    }

    /// Returns the changes that revoke the delegation tokens of users who lose their last credential through `changes`.
    fn token_revocations(&self, changes: &[SecurityChange]) -> Vec<SecurityChange> {
        if !changes.iter().any(|change| matches!(change, SecurityChange::RemoveCredential { .. })) {
            return Vec::new();
        }
        let mut after = self.clone();
        changes.iter().for_each(|change| after.replay_security(change));
        let is_deleted = |user: &str| self.has_user(user) && !after.has_user(user);
        let orphaned =
            self.tokens().filter(|token| token.owner.strip_prefix("User:").is_some_and(is_deleted));
        orphaned.map(|token| SecurityChange::RemoveToken(token.id.clone())).collect()
    }

    /// Returns whether the cluster stores a password of this user.
    pub fn has_user(&self, user: &str) -> bool {
        Mechanism::ALL.into_iter().any(|mechanism| self.credential(user, mechanism).is_some())
    }

    pub(crate) fn decide_security(&self, mut changes: Vec<SecurityChange>) -> Decision<ClusterRecord, Reply> {
        changes.extend(self.token_revocations(&changes));
        match changes.is_empty() {
            true => Decision::reply(Reply::Done),
            false => Decision::record(ClusterRecord::SecurityChanged(changes), Reply::Done),
        }
    }

    pub(crate) fn has_users(&self) -> bool {
        !self.users.0.is_empty()
    }

    /// Returns whether the cluster has no users, and has not revoked this one.
    pub fn accepts_as_first_user(&self, user: &str) -> bool {
        !self.has_users() && self.revocations.of(&format!("User:{user}")).is_none()
    }

    /// Creates the initial users, except those that were revoked.
    pub(crate) fn decide_first_users(
        &self,
        mut changes: Vec<SecurityChange>,
    ) -> Decision<ClusterRecord, Reply> {
        changes.retain(
            |change| !matches!(change, SecurityChange::SetCredential { user, .. } if !self.accepts_as_first_user(user)),
        );
        self.decide_security(changes)
    }

    pub(crate) fn replay_security(&mut self, change: &SecurityChange) {
        match change {
            SecurityChange::AddAcl(acl) => self.acls.add(acl.clone()),
            SecurityChange::RemoveAcl(acl) => self.acls.remove(acl),
            SecurityChange::SetCredential { user, mechanism, credential } => {
                self.users.0.insert((user.as_str().into(), *mechanism), Arc::new(credential.clone()));
            }
            SecurityChange::RemoveCredential { user, mechanism } => {
                self.users.0.remove(&(user.as_str().into(), *mechanism));
            }
            SecurityChange::SetToken(token) => {
                self.tokens.insert(token.id.as_str().into(), Arc::new(token.clone()));
            }
            SecurityChange::RenewToken { id, expires_ms } => {
                if let Some(token) = self.tokens.get_mut(id.as_str()) {
                    *token = Arc::new(DelegationToken { expires_ms: *expires_ms, ..token.as_ref().clone() });
                }
            }
            SecurityChange::RemoveToken(id) => drop(self.tokens.remove(id.as_str())),
            SecurityChange::SetQuota { owner, quota, rate } => self.quotas.set(owner.clone(), *quota, *rate),
            SecurityChange::SetCaps { team, caps } if *caps == Caps::default() => {
                drop(self.caps.remove(team))
            }
            SecurityChange::SetCaps { team, caps } => drop(self.caps.insert(team.clone(), caps.clone())),
            SecurityChange::AddMember(membership) => self.roles.add(membership),
            SecurityChange::RemoveMember(membership) => self.roles.remove(membership),
            SecurityChange::EndSession { user, id, expired_before_ms } => {
                self.ended_sessions.evict_before(*expired_before_ms);
                self.ended_sessions.insert(user, *id);
            }
            SecurityChange::Revoke { principal, at_ms } => {
                self.removals_at_revocation(principal)
                    .iter()
                    .for_each(|removal| self.replay_security(removal));
                let number = self.revocations.last_number() + 1;
                self.revocations.insert(principal, Revocation { number, at_ms: *at_ms });
            }
        }
    }
}
