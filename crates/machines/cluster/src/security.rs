//! The cluster's security state: ACLs, roles, quotas, SCRAM credentials, delegation tokens and ended console sessions. `klamm-security`
//! evaluates the rules.

use std::{num::NonZeroU32, sync::Arc};

use imbl::OrdMap;
use klamm_machine::{Corrupt, Decision, PayloadReader, PayloadWriter};
use klamm_model::{FormatLevel, LevelTooLow, record_format_level_use};
use klamm_security::{
    Acl, Acls, Credential, DelegationToken, Mechanism, Membership, Named, Operation, Pattern, Permission,
    Quota, QuotaOwner, Quotas, Rate, ResourceType, Roles,
    session::{EndedSessions, SessionId},
};

use crate::{Caps, Cluster, ClusterRecord, Reply, Revocation, Revocations};

const ACL_ADDED_TAG: u8 = 1;
const ACL_REMOVED_TAG: u8 = 2;
const CREDENTIAL_SET_TAG: u8 = 3;
const CREDENTIAL_REMOVED_TAG: u8 = 4;
const QUOTA_SET_TAG: u8 = 5;
const TOKEN_SET_TAG: u8 = 6;
const TOKEN_REMOVED_TAG: u8 = 7;
const TOKEN_RENEWED_TAG: u8 = 8;
/// Since format level 3.
const ROLE_MEMBER_ADDED_TAG: u8 = 9;
/// Since format level 3.
const ROLE_MEMBER_REMOVED_TAG: u8 = 10;
/// Since format level 3.
const SESSION_ENDED_TAG: u8 = 11;
/// Since format level 4.
const REVOKED_TAG: u8 = 12;
/// Since format level 4.
const CAPS_SET_TAG: u8 = 13;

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

fn mechanism_from_code(code: u8) -> Result<Mechanism, Corrupt> {
    i8::try_from(code).ok().and_then(Mechanism::of).ok_or(Corrupt::Unknown("an unknown SCRAM mechanism"))
}

pub(crate) fn encode_acl(out: &mut PayloadWriter, acl: &Acl) {
    let codes = [acl.resource.code(), acl.pattern.code(), acl.operation.code(), acl.permission.code()];
    codes.iter().for_each(|code| out.u8(code.unsigned_abs()));
    [&acl.name, &acl.principal, &acl.host].iter().for_each(|text| out.bytes(text.as_bytes()));
}

pub(crate) fn decode_acl(input: &mut PayloadReader) -> Result<Acl, Corrupt> {
    fn decode_enum<T>(input: &mut PayloadReader, of: fn(i8) -> Option<T>) -> Result<T, Corrupt> {
        i8::try_from(input.u8()?)
            .ok()
            .and_then(of)
            .ok_or(Corrupt::Unknown("an unknown enum value in an access control list"))
    }
    let (resource, pattern) = (decode_enum(input, ResourceType::of)?, decode_enum(input, Pattern::of)?);
    let (operation, permission) = (decode_enum(input, Operation::of)?, decode_enum(input, Permission::of)?);
    let (name, principal, host) = (input.text()?, input.text()?, input.text()?);
    Ok(Acl { resource, pattern, name, principal, host, operation, permission })
}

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

    /// Checks that a cluster at this level may store the change.
    ///
    /// # Errors
    /// If the change needs a higher level.
    pub fn check_level(&self, level: FormatLevel) -> Result<(), LevelTooLow> {
        match self {
            Self::AddMember(_) | Self::RemoveMember(_) => level.require(FormatLevel::ROLES, "a role"),
            Self::EndSession { .. } => level.require(FormatLevel::SHARED_SESSIONS, "a logout on all brokers"),
            Self::Revoke { .. } => level.require(Revocations::LEVEL, "a revocation"),
            Self::SetCaps { .. } => level.require(FormatLevel::TEAM_CAPS, "a team's cap"),
            _ => Ok(()),
        }
    }

    /// Encodes the change in its persisted form, which backups also use.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = PayloadWriter::default();
        self.encode(&mut out);
        out.finish().concat()
    }

    /// Decodes the output of [`Self::to_bytes`].
    ///
    /// # Errors
    /// If the bytes are not a valid change.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Corrupt> {
        let mut input = PayloadReader::new(bytes::Bytes::copy_from_slice(bytes));
        let change = Self::decode(&mut input)?;
        input.finish().map(|()| change)
    }

    pub(crate) fn encode(&self, out: &mut PayloadWriter) {
        match self {
            Self::AddAcl(acl) => {
                out.u8(ACL_ADDED_TAG);
                encode_acl(out, acl);
            }
            Self::RemoveAcl(acl) => {
                out.u8(ACL_REMOVED_TAG);
                encode_acl(out, acl);
            }
            Self::SetCredential { user, mechanism, credential } => {
                out.u8(CREDENTIAL_SET_TAG);
                out.bytes(user.as_bytes());
                out.u8(mechanism.code().unsigned_abs());
                out.u32(credential.iterations.get());
                [&credential.salt, &credential.stored_key, &credential.server_key]
                    .iter()
                    .for_each(|bytes| out.bytes(bytes));
            }
            Self::RemoveCredential { user, mechanism } => {
                out.u8(CREDENTIAL_REMOVED_TAG);
                out.bytes(user.as_bytes());
                out.u8(mechanism.code().unsigned_abs());
            }
            Self::SetToken(token) => {
                out.u8(TOKEN_SET_TAG);
                [&token.id, &token.owner, &token.requester]
                    .iter()
                    .for_each(|text| out.bytes(text.as_bytes()));
                out.u32(token.renewers.len() as u32);
                token.renewers.iter().for_each(|renewer| out.bytes(renewer.as_bytes()));
                [token.issued_ms, token.expires_ms, token.max_expires_ms].iter().for_each(|ms| out.i64(*ms));
            }
            Self::RenewToken { id, expires_ms } => {
                out.u8(TOKEN_RENEWED_TAG);
                out.bytes(id.as_bytes());
                out.i64(*expires_ms);
            }
            Self::RemoveToken(id) => {
                out.u8(TOKEN_REMOVED_TAG);
                out.bytes(id.as_bytes());
            }
            Self::SetQuota { owner, quota, rate } => {
                out.u8(QUOTA_SET_TAG);
                match &owner.address {
                    Some(address) => {
                        out.u8(IP_QUOTA_OWNER_TAG);
                        encode_quota_entity_name(out, Some(address));
                    }
                    None => {
                        encode_quota_entity_name(out, owner.user.as_ref());
                        encode_quota_entity_name(out, owner.client.as_ref());
                    }
                }
                out.bytes(quota.name().as_bytes());
                out.u8(rate.is_some().into());
                out.u64(rate.map_or(0.0, Rate::get).to_bits());
            }
            Self::AddMember(membership) => encode_membership(out, ROLE_MEMBER_ADDED_TAG, membership),
            Self::RemoveMember(membership) => encode_membership(out, ROLE_MEMBER_REMOVED_TAG, membership),
            Self::EndSession { user, id, expired_before_ms } => {
                record_format_level_use(FormatLevel::SHARED_SESSIONS);
                out.u8(SESSION_ENDED_TAG);
                out.bytes(user.as_bytes());
                out.i64(id.issued_ms);
                out.u64(id.nonce);
                out.i64(*expired_before_ms);
            }
            Self::Revoke { principal, at_ms } => {
                record_format_level_use(Revocations::LEVEL);
                out.u8(REVOKED_TAG);
                out.bytes(principal.as_bytes());
                out.i64(*at_ms);
            }
            Self::SetCaps { team, caps } => {
                out.u8(CAPS_SET_TAG);
                out.bytes(team.as_bytes());
                caps.encode(out);
            }
        }
    }

    pub(crate) fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        match input.u8()? {
            ACL_ADDED_TAG => decode_acl(input).map(Self::AddAcl),
            ACL_REMOVED_TAG => decode_acl(input).map(Self::RemoveAcl),
            CREDENTIAL_SET_TAG => {
                let (user, mechanism) = (input.text()?, mechanism_from_code(input.u8()?)?);
                let iterations = NonZeroU32::new(input.u32()?)
                    .ok_or(Corrupt::Malformed("a password without iterations"))?;
                let (salt, stored_key, server_key) =
                    (input.bytes()?.into(), input.bytes()?.into(), input.bytes()?.into());
                let credential = Credential { salt, iterations, stored_key, server_key };
                Ok(Self::SetCredential { user, mechanism, credential })
            }
            CREDENTIAL_REMOVED_TAG => Ok(Self::RemoveCredential {
                user: input.text()?,
                mechanism: mechanism_from_code(input.u8()?)?,
            }),
            TOKEN_SET_TAG => {
                let (id, owner, requester) = (input.text()?, input.text()?, input.text()?);
                let renewers = (0..input.count(4)?).map(|_| input.text()).collect::<Result<_, _>>()?;
                let (issued_ms, expires_ms, max_expires_ms) = (input.i64()?, input.i64()?, input.i64()?);
                let token =
                    DelegationToken { id, owner, requester, renewers, issued_ms, expires_ms, max_expires_ms };
                Ok(Self::SetToken(token))
            }
            TOKEN_RENEWED_TAG => Ok(Self::RenewToken { id: input.text()?, expires_ms: input.i64()? }),
            TOKEN_REMOVED_TAG => input.text().map(Self::RemoveToken),
            QUOTA_SET_TAG => {
                let owner = match input.u8()? {
                    IP_QUOTA_OWNER_TAG => {
                        QuotaOwner { address: decode_quota_entity_name(input)?, ..QuotaOwner::default() }
                    }
                    kind => QuotaOwner {
                        user: decode_entity_name_of_kind(kind, input)?,
                        client: decode_quota_entity_name(input)?,
                        address: None,
                    },
                };
                let quota = Quota::named(&input.text()?).ok_or(Corrupt::Unknown("an unknown quota"))?;
                let (is_set, rate) = (input.u8()? != 0, Rate::new(f64::from_bits(input.u64()?)));
                let rate = rate.ok_or(Corrupt::Malformed("a quota that is not a number"))?;
                Ok(Self::SetQuota { owner, quota, rate: is_set.then_some(rate) })
            }
            ROLE_MEMBER_ADDED_TAG => decode_membership(input).map(Self::AddMember),
            ROLE_MEMBER_REMOVED_TAG => decode_membership(input).map(Self::RemoveMember),
            SESSION_ENDED_TAG => Ok(Self::EndSession {
                user: input.text()?,
                id: SessionId { issued_ms: input.i64()?, nonce: input.u64()? },
                expired_before_ms: input.i64()?,
            }),
            REVOKED_TAG => Ok(Self::Revoke { principal: input.text()?, at_ms: input.i64()? }),
            CAPS_SET_TAG => Ok(Self::SetCaps { team: input.text()?, caps: Caps::decode(input)? }),
            _ => Err(Corrupt::Unknown("an unknown change of security")),
        }
    }
}

fn encode_membership(out: &mut PayloadWriter, tag: u8, membership: &Membership) {
    record_format_level_use(FormatLevel::ROLES);
    out.u8(tag);
    out.bytes(membership.role.as_bytes());
    out.bytes(membership.member.as_bytes());
}

fn decode_membership(input: &mut PayloadReader) -> Result<Membership, Corrupt> {
    Ok(Membership { role: input.text()?, member: input.text()? })
}

/// The first byte of a quota owner that is an IP address. For other owners, this byte is the tag of the user's name.
const IP_QUOTA_OWNER_TAG: u8 = 3;

fn encode_quota_entity_name(out: &mut PayloadWriter, name: Option<&Named>) {
    match name {
        None => out.u8(0),
        Some(Named::Default) => out.u8(1),
        Some(Named::Exactly(name)) => {
            out.u8(2);
            out.bytes(name.as_bytes());
        }
    }
}

fn decode_quota_entity_name(input: &mut PayloadReader) -> Result<Option<Named>, Corrupt> {
    let kind = input.u8()?;
    decode_entity_name_of_kind(kind, input)
}

fn decode_entity_name_of_kind(kind: u8, input: &mut PayloadReader) -> Result<Option<Named>, Corrupt> {
    match kind {
        0 => Ok(None),
        1 => Ok(Some(Named::Default)),
        2 => input.text().map(|name| Some(Named::Exactly(name))),
        _ => Err(Corrupt::Unknown("an unknown owner of a quota")),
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
        if let Err(error) = changes.iter().try_for_each(|change| change.check_level(self.format_level)) {
            return Decision::reply(Reply::LevelTooLow(error));
        }
        changes.extend(self.token_revocations(&changes));
        match changes.is_empty() {
            true => Decision::reply(Reply::Done),
            false => Decision::record(ClusterRecord::SecurityChanged(changes), Reply::Done),
        }
    }

    pub(crate) fn has_users(&self) -> bool {
        !self.users.0.is_empty()
    }

    /// Creates the initial users, except those that were revoked.
    pub(crate) fn decide_first_users(
        &self,
        mut changes: Vec<SecurityChange>,
    ) -> Decision<ClusterRecord, Reply> {
        let is_revoked = |user: &str| self.revocations.of(&format!("User:{user}")).is_some();
        changes.retain(
            |change| !matches!(change, SecurityChange::SetCredential { user, .. } if is_revoked(user)),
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
