//! Console sessions: signed claims that any broker of the cluster accepts (`docs/adr/0055`).
//!
//! Contract: a session ends when it expires, when its password or provider changes, or at a logout or revocation.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use bytes::Bytes;
use klamm_api::access::Failure;
use klamm_cluster::{Cluster, SecurityChange};
use klamm_env::Backoff;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_peer::Refusal;
use klamm_security::{
    GROUP_PREFIX, Mechanism,
    session::{self, EndedSessions, LIFETIME_MS_MAX, SIGNATURE_BYTES, SessionId},
};
use parking_lot::Mutex;

use super::authentication::VerifiedCredential;
use crate::{AccessService, Identity, Principal, Sasl, cluster::calls::EndSession, observability::audit};

const CLAIMS_FORMAT_VERSION: u8 = 1;
const REDUCED_CLAIMS_FORMAT_VERSION: u8 = 2;
/// The longest principal that keeps all its groups. By default, nginx accepts 4 KiB of response headers, which also hold the redirect.
const WHOLE_PRINCIPAL_BYTES_MAX: usize = 1400;
/// How long a logout waits for the controller.
const LOGOUT_TIMEOUT: Duration = Duration::from_secs(8);
const LOGOUT_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(200));

/// A logout did not reach the other brokers.
#[derive(Debug, thiserror::Error)]
#[error(
    "the controller does not respond, so other brokers accept a copy of the cookie until it expires or the password changes"
)]
pub struct LogoutError;

/// The sessions that were logged out on this broker.
#[derive(Default)]
pub(crate) struct LocalSessions {
    ended: Mutex<EndedSessions>,
}

/// How the user of a session logged in. The numeric values are stored in cookies.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LoginMethod {
    ScramSha256 = 1,
    ScramSha512 = 2,
    PlainUser = 3,
    Token = 4,
    SingleSignOn = 5,
}

impl LoginMethod {
    const ALL: [Self; 5] =
        [Self::ScramSha256, Self::ScramSha512, Self::PlainUser, Self::Token, Self::SingleSignOn];
}

/// The signed contents of a session.
struct SessionClaims {
    id: SessionId,
    expires_ms: i64,
    method: LoginMethod,
    principal: Principal,
    /// Whether the principal lacks its unused groups. The signature then covers [`used_groups`], so that a new deny rule ends the session.
    is_reduced: bool,
}

impl SessionClaims {
    fn encode(&self) -> Vec<u8> {
        let mut out = PayloadWriter::default();
        out.u8(if self.is_reduced { REDUCED_CLAIMS_FORMAT_VERSION } else { CLAIMS_FORMAT_VERSION });
        out.i64(self.id.issued_ms);
        out.u64(self.id.nonce);
        out.i64(self.expires_ms);
        out.u8(self.method as u8);
        out.bytes(self.principal.to_text().as_bytes());
        out.finish().concat()
    }

    fn decode(bytes: &[u8]) -> Result<Self, Corrupt> {
        let mut input = PayloadReader::new(Bytes::copy_from_slice(bytes));
        let is_reduced = match input.u8()? {
            CLAIMS_FORMAT_VERSION => false,
            REDUCED_CLAIMS_FORMAT_VERSION => true,
            _ => return Err(Corrupt::Malformed("a session's version")),
        };
        let id = SessionId { issued_ms: input.i64()?, nonce: input.u64()? };
        let (expires_ms, method) = (input.i64()?, input.u8()?);
        let method = LoginMethod::ALL.into_iter().find(|known| *known as u8 == method);
        let method = method.ok_or(Corrupt::Malformed("a session's login method"))?;
        Ok(Self { id, expires_ms, method, principal: Principal::from_text(&input.text()?), is_reduced })
    }
}

/// Returns the principals of the groups that an ACL or a role names.
fn used_groups(image: &Cluster) -> BTreeSet<&str> {
    let principals = image.acls().iter().map(|acl| acl.principal.as_str()).chain(image.roles().all_members());
    principals.filter(|principal| principal.starts_with(GROUP_PREFIX)).collect()
}

impl AccessService {
    /// Creates a signed session for a login, encoded as a cookie value. Returns None if the caller presented no credentials, or is revoked.
    pub fn issue_session(&self, identity: &Identity) -> Option<String> {
        let method = match identity.verified {
            VerifiedCredential::Anonymous => return None,
            VerifiedCredential::Password(Mechanism::Sha256, _) => LoginMethod::ScramSha256,
            VerifiedCredential::Password(Mechanism::Sha512, _) => LoginMethod::ScramSha512,
            VerifiedCredential::PlainUser => LoginMethod::PlainUser,
            VerifiedCredential::Token { .. } => LoginMethod::Token,
            VerifiedCredential::SingleSignOn { .. } => LoginMethod::SingleSignOn,
        };
        let (image, whole) = (self.local_shards.image.load(), &identity.principal);
        let is_reduced = whole.to_text().len() > WHOLE_PRINCIPAL_BYTES_MAX;
        let principal = if is_reduced { self.without_unused_groups(whole, &image) } else { whole.clone() };
        let id = SessionId { issued_ms: self.env.clock.wall_ms(), nonce: self.env.entropy.u64() };
        let expires_ms = id.issued_ms + identity.session_lifetime_ms();
        let claims = SessionClaims { id, expires_ms, method, principal, is_reduced };
        let (binding, signed) = (self.session_binding(&identity.verified, &claims, &image), claims.encode());
        let signature = session::sign(&image.secret()?, &binding, &signed);
        (!identity.is_revoked()).then(|| BASE64_URL_SAFE_NO_PAD.encode([signature, signed].concat()))
    }

    /// Keeps at least one group, for the rules of `Group:*`.
    fn without_unused_groups(&self, principal: &Principal, image: &Cluster) -> Principal {
        let (used, all) = (used_groups(image), principal.groups());
        let mut kept =
            all.iter().filter(|group| used.contains(group.as_str()) || self.authorizer.is_super_user(group));
        let kept = kept.next().or(all.first()).into_iter().chain(kept);
        principal.clone().with_groups(kept.map(|group| &group[GROUP_PREFIX.len()..]))
    }

    fn session_binding(
        &self,
        verified: &VerifiedCredential,
        claims: &SessionClaims,
        image: &Cluster,
    ) -> Vec<u8> {
        let mut binding = self.credential_binding(verified, &claims.principal);
        binding.extend(&self.config.logins.session_secret);
        if let Some(revocation) = image.revocations().of(claims.principal.as_str()) {
            binding.extend(revocation.number.to_be_bytes());
        }
        if claims.is_reduced {
            for group in used_groups(image) {
                binding.extend((group.len() as u32).to_be_bytes().iter().chain(group.as_bytes()));
            }
        }
        binding
    }

    /// Returns the identity of a session, if the session is valid. Authorization uses `address`, the address of the current request.
    pub fn resume_session(&self, session: &str, address: SocketAddr) -> Option<Identity> {
        let known_revocation = self.last_revocation();
        let (claims, verified) = self.verify_session(session)?;
        let clock = &self.env.clock;
        let remaining_ms =
            u64::try_from(claims.expires_ms - clock.wall_ms()).ok().filter(|remaining| *remaining > 0)?;
        let is_ended = self.sessions.ended.lock().contains(claims.principal.as_str(), claims.id);
        let mut identity = self
            .create_identity(claims.principal, address, verified, known_revocation)
            .ok()
            .filter(|_| !is_ended)?;
        identity.expires_at = Some(clock.monotonic() + Duration::from_millis(remaining_ms));
        Some(identity)
    }

    /// Ends a session on all brokers. Does nothing if the session is invalid.
    ///
    /// # Errors
    /// If the session was ended only on this broker.
    #[klamm_env::boxed]
    pub async fn end_session(&self, session: &str, address: SocketAddr) -> Result<(), LogoutError> {
        let Some((SessionClaims { id, principal, .. }, _)) = self.verify_session(session) else {
            return Ok(());
        };
        // The margin of one more lifetime covers brokers whose clocks are behind.
        let expired_before_ms = self.env.clock.wall_ms() - 2 * LIFETIME_MS_MAX;
        let is_new = {
            let mut ended = self.sessions.ended.lock();
            let is_new = !ended.contains(principal.as_str(), id);
            ended.evict_before(expired_before_ms);
            ended.insert(principal.as_str(), id);
            is_new
        };
        if is_new {
            audit::logged_out(&self.audit, &principal, address);
        }
        let change =
            SecurityChange::EndSession { user: principal.as_str().to_owned(), id, expired_before_ms };
        let shared = async {
            while self.propagate_logout(&change).await.is_none() {
                tokio::time::sleep(LOGOUT_BACKOFF.initial()).await;
            }
        };
        tokio::time::timeout(LOGOUT_TIMEOUT, shared).await.map_err(|_| LogoutError)
    }

    async fn propagate_logout(&self, change: &SecurityChange) -> Option<()> {
        if self.local_shards.cluster().is_ok() {
            return self.alter_security_and_propagate(vec![change.clone()]).await.ok();
        }
        let (image, peers) = (self.local_shards.image.load(), self.local_shards.peers()?);
        peers.call(EndSession, &image, image.controller()?, change, LOGOUT_TIMEOUT).await.ok()
    }

    /// Serves [`EndSession`].
    pub(crate) async fn handle_end_session(&self, change: SecurityChange) -> Result<(), Refusal> {
        if !matches!(change, SecurityChange::EndSession { .. }) {
            return Err(Failure::Invalid("the call names no session".to_owned()).into());
        }
        Ok(self.alter_security_and_propagate(vec![change]).await?)
    }

    /// Verifies a session's signature and returns its claims. Returns None if the session is invalid, has expired, or was ended
    /// cluster-wide.
    fn verify_session(&self, session: &str) -> Option<(SessionClaims, VerifiedCredential)> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(session).ok()?;
        let (signature, signed) = bytes.split_at_checked(SIGNATURE_BYTES)?;
        let (claims, image) = (SessionClaims::decode(signed).ok()?, self.local_shards.image.load());
        let verified = self.current_credential(&claims, &image)?;
        let binding = self.session_binding(&verified, &claims, &image);
        let is_valid = claims.expires_ms > self.env.clock.wall_ms()
            && session::verify(&image.secret()?, &binding, signed, signature)
            && !image.ended_sessions().contains(claims.principal.as_str(), claims.id);
        is_valid.then_some((claims, verified))
    }

    /// Looks up the current credential for a session's user. Returns None if the user was deleted or the mechanism is disabled.
    fn current_credential(&self, claims: &SessionClaims, image: &Cluster) -> Option<VerifiedCredential> {
        let (logins, user, expires_ms) = (&self.config.logins, claims.principal.name(), claims.expires_ms);
        let is_enabled = |sasl| logins.mechanisms.contains(&sasl);
        let password = |mechanism| {
            let credential = image.credential(user, mechanism)?;
            (is_enabled(Sasl::Plain) || is_enabled(Sasl::Scram(mechanism)))
                .then(|| VerifiedCredential::Password(mechanism, Arc::clone(credential)))
        };
        match claims.method {
            LoginMethod::ScramSha256 => password(Mechanism::Sha256),
            LoginMethod::ScramSha512 => password(Mechanism::Sha512),
            LoginMethod::PlainUser => (is_enabled(Sasl::Plain)
                && logins.plain_users.digest_of(user).is_some())
            .then_some(VerifiedCredential::PlainUser),
            LoginMethod::Token => (is_enabled(Sasl::Token) && logins.tokens.is_some())
                .then_some(VerifiedCredential::Token { expires_ms }),
            LoginMethod::SingleSignOn => {
                (!logins.single_sign_on.is_empty()).then_some(VerifiedCredential::SingleSignOn { expires_ms })
            }
        }
    }

    /// Returns the extra signed bytes that tie a session to the user's current password, or to the provider's current settings.
    fn credential_binding(&self, verified: &VerifiedCredential, principal: &Principal) -> Vec<u8> {
        let logins = &self.config.logins;
        match verified {
            VerifiedCredential::Password(_, credential) => {
                [&credential.salt[..], &credential.stored_key[..]].concat()
            }
            VerifiedCredential::PlainUser => {
                logins.plain_users.digest_of(principal.name()).unwrap_or_default().to_vec()
            }
            VerifiedCredential::SingleSignOn { .. } => logins.single_sign_on.clone().into_bytes(),
            VerifiedCredential::Token { .. } => logins.token_binding.clone().into_bytes(),
            VerifiedCredential::Anonymous => Vec::new(),
        }
    }
}
