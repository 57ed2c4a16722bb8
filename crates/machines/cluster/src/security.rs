//! Who may do what, and how much: access control lists, quotas, and what is kept of users' passwords. The rules themselves are in `klamm-security`.

use std::{num::NonZeroU32, sync::Arc};

use imbl::OrdMap;
use klamm_machine::{Corrupt, Decision, PayloadReader, PayloadWriter};
use klamm_model::{FormatLevel, LevelTooLow, use_format_level};
use klamm_security::{
    Acl, Acls, Credential, DelegationToken, Mechanism, Membership, Named, Operation, Pattern, Permission,
    Quota, QuotaOwner, Quotas, Rate, ResourceType, Roles,
    session::{EndedSessions, SessionId},
};

use crate::{Cluster, ClusterRecord, Reply};

const ACL_ADDED: u8 = 1;
const ACL_REMOVED: u8 = 2;
const CREDENTIAL_SET: u8 = 3;
const CREDENTIAL_REMOVED: u8 = 4;
const QUOTA_SET: u8 = 5;
const TOKEN_SET: u8 = 6;
const TOKEN_REMOVED: u8 = 7;
const TOKEN_RENEWED: u8 = 8;
/// Since format level 3.
const MEMBER_ADDED: u8 = 9;
/// Since format level 3.
const MEMBER_REMOVED: u8 = 10;
/// Since format level 3.
const SESSION_ENDED: u8 = 11;

/// A change of what users may do, or of how they log in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SecurityChange {
    /// A rule is there from now on.
    AddAcl(Acl),
    /// A rule is gone.
    RemoveAcl(Acl),
    /// A user has this password.
    SetCredential {
        /// The user's name.
        user: String,
        /// The mechanism.
        mechanism: Mechanism,
        /// What is kept of the password.
        credential: Credential,
    },
    /// A user can't log in by this mechanism any more.
    RemoveCredential {
        /// The user's name.
        user: String,
        /// The mechanism.
        mechanism: Mechanism,
    },
    /// A delegation token is there.
    SetToken(DelegationToken),
    /// A delegation token expires at another time, if it is still there.
    RenewToken {
        /// Its id.
        id: String,
        /// When, by the wall clock in milliseconds.
        expires_ms: i64,
    },
    /// A delegation token is gone.
    RemoveToken(String),
    /// Clients may do so much, or without limit.
    SetQuota {
        /// Which clients.
        owner: QuotaOwner,
        /// What.
        quota: Quota,
        /// How much; None for no limit.
        rate: Option<Rate>,
    },
    /// A role gains a member.
    AddMember(Membership),
    /// A role loses a member.
    RemoveMember(Membership),
    /// A console session ends before it expires.
    EndSession {
        /// The principal of its user.
        user: String,
        /// The session.
        id: SessionId,
        /// Sessions that were issued before this time have expired, and are no longer listed.
        expired_before_ms: i64,
    },
}

/// What is kept of users' passwords.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Users(OrdMap<(Arc<str>, Mechanism), Arc<Credential>>);

fn mechanism_of(code: u8) -> Result<Mechanism, Corrupt> {
    i8::try_from(code).ok().and_then(Mechanism::of).ok_or(Corrupt::Unknown("an unknown SCRAM mechanism"))
}

pub(crate) fn encode_acl(out: &mut PayloadWriter, acl: &Acl) {
    let codes = [acl.resource.code(), acl.pattern.code(), acl.operation.code(), acl.permission.code()];
    codes.iter().for_each(|code| out.u8(code.unsigned_abs()));
    [&acl.name, &acl.principal, &acl.host].iter().for_each(|text| out.bytes(text.as_bytes()));
}

pub(crate) fn decode_acl(input: &mut PayloadReader) -> Result<Acl, Corrupt> {
    fn known<T>(input: &mut PayloadReader, of: fn(i8) -> Option<T>) -> Result<T, Corrupt> {
        i8::try_from(input.u8()?)
            .ok()
            .and_then(of)
            .ok_or(Corrupt::Unknown("an unknown enum value in an access control list"))
    }
    let (resource, pattern) = (known(input, ResourceType::of)?, known(input, Pattern::of)?);
    let (operation, permission) = (known(input, Operation::of)?, known(input, Permission::of)?);
    let (name, principal, host) = (input.text()?, input.text()?, input.text()?);
    Ok(Acl { resource, pattern, name, principal, host, operation, permission })
}

impl SecurityChange {
    /// Whether it only takes something away.
    pub(crate) fn removes(&self) -> bool {
        matches!(
            self,
            Self::RemoveAcl(_)
                | Self::RemoveCredential { .. }
                | Self::RemoveToken(_)
                | Self::SetQuota { rate: None, .. }
                | Self::RemoveMember(_)
                | Self::EndSession { .. }
        )
    }

    /// Checks that a cluster at this level may store the change.
    ///
    /// # Errors
    /// If the change needs a higher level.
    pub fn check_level(&self, level: FormatLevel) -> Result<(), LevelTooLow> {
        match self {
            Self::AddMember(_) | Self::RemoveMember(_) => level.require(FormatLevel::ROLES, "a role"),
            Self::EndSession { .. } => level.require(FormatLevel::SHARED_SESSIONS, "a logout on all brokers"),
            _ => Ok(()),
        }
    }

    /// Its persisted form, which backups hold too.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = PayloadWriter::default();
        self.encode(&mut out);
        out.finish().concat()
    }

    /// Reads [`Self::to_bytes`].
    ///
    /// # Errors
    /// If these are other bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Corrupt> {
        let mut input = PayloadReader::new(bytes::Bytes::copy_from_slice(bytes));
        let change = Self::decode(&mut input)?;
        input.finish().map(|()| change)
    }

    pub(crate) fn encode(&self, out: &mut PayloadWriter) {
        match self {
            Self::AddAcl(acl) => {
                out.u8(ACL_ADDED);
                encode_acl(out, acl);
            }
            Self::RemoveAcl(acl) => {
                out.u8(ACL_REMOVED);
                encode_acl(out, acl);
            }
            Self::SetCredential { user, mechanism, credential } => {
                out.u8(CREDENTIAL_SET);
                out.bytes(user.as_bytes());
                out.u8(mechanism.code().unsigned_abs());
                out.u32(credential.iterations.get());
                [&credential.salt, &credential.stored_key, &credential.server_key]
                    .iter()
                    .for_each(|bytes| out.bytes(bytes));
            }
            Self::RemoveCredential { user, mechanism } => {
                out.u8(CREDENTIAL_REMOVED);
                out.bytes(user.as_bytes());
                out.u8(mechanism.code().unsigned_abs());
            }
            Self::SetToken(token) => {
                out.u8(TOKEN_SET);
                [&token.id, &token.owner, &token.requester]
                    .iter()
                    .for_each(|text| out.bytes(text.as_bytes()));
                out.u32(token.renewers.len() as u32);
                token.renewers.iter().for_each(|renewer| out.bytes(renewer.as_bytes()));
                [token.issued_ms, token.expires_ms, token.max_expires_ms].iter().for_each(|ms| out.i64(*ms));
            }
            Self::RenewToken { id, expires_ms } => {
                out.u8(TOKEN_RENEWED);
                out.bytes(id.as_bytes());
                out.i64(*expires_ms);
            }
            Self::RemoveToken(id) => {
                out.u8(TOKEN_REMOVED);
                out.bytes(id.as_bytes());
            }
            Self::SetQuota { owner, quota, rate } => {
                out.u8(QUOTA_SET);
                match &owner.address {
                    Some(address) => {
                        out.u8(OF_ADDRESS);
                        encode_name(out, Some(address));
                    }
                    None => {
                        encode_name(out, owner.user.as_ref());
                        encode_name(out, owner.client.as_ref());
                    }
                }
                out.bytes(quota.name().as_bytes());
                out.u8(rate.is_some().into());
                out.u64(rate.map_or(0.0, Rate::get).to_bits());
            }
            Self::AddMember(membership) => encode_membership(out, MEMBER_ADDED, membership),
            Self::RemoveMember(membership) => encode_membership(out, MEMBER_REMOVED, membership),
            Self::EndSession { user, id, expired_before_ms } => {
                use_format_level(FormatLevel::SHARED_SESSIONS);
                out.u8(SESSION_ENDED);
                out.bytes(user.as_bytes());
                out.i64(id.issued_ms);
                out.u64(id.nonce);
                out.i64(*expired_before_ms);
            }
        }
    }

    pub(crate) fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        match input.u8()? {
            ACL_ADDED => decode_acl(input).map(Self::AddAcl),
            ACL_REMOVED => decode_acl(input).map(Self::RemoveAcl),
            CREDENTIAL_SET => {
                let (user, mechanism) = (input.text()?, mechanism_of(input.u8()?)?);
                let iterations =
                    NonZeroU32::new(input.u32()?).ok_or(Corrupt::Malformed("a password without iterations"))?;
                let (salt, stored_key, server_key) =
                    (input.bytes()?.into(), input.bytes()?.into(), input.bytes()?.into());
                let credential = Credential { salt, iterations, stored_key, server_key };
                Ok(Self::SetCredential { user, mechanism, credential })
            }
            CREDENTIAL_REMOVED => {
                Ok(Self::RemoveCredential { user: input.text()?, mechanism: mechanism_of(input.u8()?)? })
            }
            TOKEN_SET => {
                let (id, owner, requester) = (input.text()?, input.text()?, input.text()?);
                let renewers = (0..input.count(4)?).map(|_| input.text()).collect::<Result<_, _>>()?;
                let (issued_ms, expires_ms, max_expires_ms) = (input.i64()?, input.i64()?, input.i64()?);
                let token =
                    DelegationToken { id, owner, requester, renewers, issued_ms, expires_ms, max_expires_ms };
                Ok(Self::SetToken(token))
            }
            TOKEN_RENEWED => Ok(Self::RenewToken { id: input.text()?, expires_ms: input.i64()? }),
            TOKEN_REMOVED => input.text().map(Self::RemoveToken),
            QUOTA_SET => {
                let owner = match input.u8()? {
                    OF_ADDRESS => QuotaOwner { address: decode_name(input)?, ..QuotaOwner::default() },
                    kind => QuotaOwner {
                        user: decode_named(kind, input)?,
                        client: decode_name(input)?,
                        address: None,
                    },
                };
                let quota = Quota::named(&input.text()?).ok_or(Corrupt::Unknown("an unknown quota"))?;
                let (is_there, rate) = (input.u8()? != 0, Rate::new(f64::from_bits(input.u64()?)));
                let rate = rate.ok_or(Corrupt::Malformed("a quota that is not a number"))?;
                Ok(Self::SetQuota { owner, quota, rate: is_there.then_some(rate) })
            }
            MEMBER_ADDED => decode_membership(input).map(Self::AddMember),
            MEMBER_REMOVED => decode_membership(input).map(Self::RemoveMember),
            SESSION_ENDED => Ok(Self::EndSession {
                user: input.text()?,
                id: SessionId { issued_ms: input.i64()?, nonce: input.u64()? },
                expired_before_ms: input.i64()?,
            }),
            _ => Err(Corrupt::Unknown("an unknown change of security")),
        }
    }
}

fn encode_membership(out: &mut PayloadWriter, tag: u8, membership: &Membership) {
    use_format_level(FormatLevel::ROLES);
    out.u8(tag);
    out.bytes(membership.role.as_bytes());
    out.bytes(membership.member.as_bytes());
}

fn decode_membership(input: &mut PayloadReader) -> Result<Membership, Corrupt> {
    Ok(Membership { role: input.text()?, member: input.text()? })
}

/// A quota's owner is an address. Else this byte says how the user is named.
const OF_ADDRESS: u8 = 3;

fn encode_name(out: &mut PayloadWriter, name: Option<&Named>) {
    match name {
        None => out.u8(0),
        Some(Named::Default) => out.u8(1),
        Some(Named::Exactly(name)) => {
            out.u8(2);
            out.bytes(name.as_bytes());
        }
    }
}

fn decode_name(input: &mut PayloadReader) -> Result<Option<Named>, Corrupt> {
    let kind = input.u8()?;
    decode_named(kind, input)
}

fn decode_named(kind: u8, input: &mut PayloadReader) -> Result<Option<Named>, Corrupt> {
    match kind {
        0 => Ok(None),
        1 => Ok(Some(Named::Default)),
        2 => input.text().map(|name| Some(Named::Exactly(name))),
        _ => Err(Corrupt::Unknown("an unknown owner of a quota")),
    }
}

impl Cluster {
    /// How much clients may do.
    pub fn quotas(&self) -> &Quotas {
        &self.quotas
    }

    /// The access control lists.
    pub fn acls(&self) -> &Acls {
        &self.acls
    }

    /// The members of roles.
    pub fn roles(&self) -> &Roles {
        &self.roles
    }

    /// The console sessions that were ended by a logout.
    pub fn ended_sessions(&self) -> &EndedSessions {
        &self.ended_sessions
    }

    /// What is kept of a user's password.
    pub fn credential(&self, user: &str, mechanism: Mechanism) -> Option<&Arc<Credential>> {
        self.users.0.get(&(user.into(), mechanism))
    }

    /// The users who can log in, by name, with the mechanisms of each.
    pub fn credentials(&self) -> impl Iterator<Item = (&Arc<str>, Mechanism, &Arc<Credential>)> {
        self.users.0.iter().map(|((user, mechanism), credential)| (user, *mechanism, credential))
    }

    /// A delegation token.
    pub fn token(&self, id: &str) -> Option<&Arc<DelegationToken>> {
        self.tokens.get(id)
    }

    /// All delegation tokens, by id.
    pub fn tokens(&self) -> impl Iterator<Item = &Arc<DelegationToken>> {
        self.tokens.values()
    }

    /// Revokes the delegation tokens of users who lose their last credential by these changes.
    fn revocations(&self, changes: &[SecurityChange]) -> Vec<SecurityChange> {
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

    fn has_user(&self, user: &str) -> bool {
        Mechanism::ALL.into_iter().any(|mechanism| self.credential(user, mechanism).is_some())
    }

    pub(crate) fn secure(&self, mut changes: Vec<SecurityChange>) -> Decision<ClusterRecord, Reply> {
        if let Err(error) = changes.iter().try_for_each(|change| change.check_level(self.format_level)) {
            return Decision::reply(Reply::LevelTooLow(error));
        }
        changes.extend(self.revocations(&changes));
        match changes.is_empty() {
            true => Decision::reply(Reply::Done),
            false => Decision::record(ClusterRecord::SecurityChanged(changes), Reply::Done),
        }
    }

    pub(crate) fn has_users(&self) -> bool {
        !self.users.0.is_empty()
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
            SecurityChange::AddMember(membership) => self.roles.add(membership),
            SecurityChange::RemoveMember(membership) => self.roles.remove(membership),
            SecurityChange::EndSession { user, id, expired_before_ms } => {
                self.ended_sessions.evict_before(*expired_before_ms);
                self.ended_sessions.insert(user, *id);
            }
        }
    }
}
