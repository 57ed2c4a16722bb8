//! Authentication for HTTP, gRPC and PostgreSQL's protocol. It follows the same rules as SASL on the Kafka listeners (`sasl`).
//!
//! Contract: only enabled mechanisms are accepted. A login expires with its token, or after `connections.max.reauth.ms`. Each interface
//! stops serving an [`Identity`] once it has expired.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use klamm_bearer::{BadToken, Bearer};
use klamm_cluster::Cluster;
use klamm_env::Clock;
use klamm_security::{Credential, Mechanism, session::LIFETIME_MS_MAX};
use klamm_shard::Image;

use crate::{
    AccessService, Principal, ReservedName, Sasl,
    auth::sasl::{BearerTokenError, FAILED_LOGIN_DELAY, lifetime},
    observability::{audit, audit_queue::AuditQueue},
};

/// The credentials of a caller that does not speak Kafka's protocol.
#[derive(Clone, Copy)]
pub enum Proof<'a> {
    /// The caller sent no credentials.
    None,
    /// A user name and password.
    Password {
        /// The user name.
        user: &'a str,
        /// The password.
        password: &'a str,
    },
    /// A bearer token from an identity provider.
    Token(&'a str),
}

/// The reason why authentication failed. The message is sent to the caller.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// The caller sent no credentials, but authentication is required.
    #[error("log in with a user and its password, or with a token")]
    Required,
    /// The user is unknown, or the password does not match.
    #[error("the user or the password is wrong")]
    WrongPassword,
    /// Neither PLAIN nor SCRAM is enabled.
    #[error("passwords are not enabled (sasl.enabled.mechanisms); log in with a token")]
    PasswordsDisabled,
    /// OAUTHBEARER is not enabled.
    #[error("tokens are not enabled (sasl.enabled.mechanisms); log in with a password")]
    TokensDisabled,
    /// The token is invalid, for this reason.
    #[error("the token is refused: {0}")]
    BadToken(String),
    /// The login has expired.
    #[error("the login has expired (by its token, or connections.max.reauth.ms); log in again")]
    Expired,
    /// The token can't be verified now.
    #[error("the token issuer's keys can't be loaded; try again")]
    KeysUnavailable,
}

/// The reason why a single sign-on failed. The message is shown to the user.
#[derive(Debug, thiserror::Error)]
pub enum SignOnError {
    /// The callback, its code or the ID token is not valid.
    #[error("{0}")]
    Refused(String),
    /// The identity provider did not respond, or its response violated the protocol.
    #[error("{0}")]
    Provider(String),
    /// The user's name belongs to a user with a password.
    #[error(transparent)]
    ReservedName(#[from] ReservedName),
    /// The login has already expired.
    #[error(transparent)]
    Login(#[from] LoginError),
}

/// An admitted caller: its principal, its address, and when its login expires.
#[derive(Clone)]
pub struct Identity {
    /// The caller's principal.
    pub principal: Principal,
    /// The address that the caller connects from.
    pub address: SocketAddr,
    pub(super) verified: VerifiedCredential,
    /// When the login expires, on the monotonic clock. None if it never does.
    pub(super) expires_at: Option<Duration>,
    /// The number of the cluster's last revocation before the credential was verified.
    known_revocation: u64,
    image: Arc<Image<Cluster>>,
    clock: Arc<dyn Clock>,
    pub(crate) audit: Arc<AuditQueue>,
}

/// The credential that was verified for a login.
#[derive(Clone)]
pub(super) enum VerifiedCredential {
    Anonymous,
    Password(Mechanism, Arc<Credential>),
    /// A password from the broker's configuration, which does not change while the broker runs.
    PlainUser,
    Token {
        expires_ms: i64,
    },
    /// A login at the console's OpenID provider.
    SingleSignOn {
        expires_ms: i64,
    },
}

impl Identity {
    /// Whether the caller presented credentials.
    pub fn is_authenticated(&self) -> bool {
        !matches!(self.verified, VerifiedCredential::Anonymous)
    }

    /// Returns the lifetime of a session that is issued for this login now.
    pub fn session_lifetime_ms(&self) -> i64 {
        let remaining = self.expires_at.map(|at| at.saturating_sub(self.clock.monotonic()));
        remaining
            .and_then(|time| i64::try_from(time.as_millis()).ok())
            .unwrap_or(i64::MAX)
            .min(LIFETIME_MS_MAX)
    }

    pub(super) fn is_revoked(&self) -> bool {
        self.image.load().revocations().is_revoked_since(self.principal.as_str(), self.known_revocation)
    }

    /// Waits until the login expires, or its user is revoked, and audits that.
    pub async fn expired(&self) -> LoginError {
        let mut changes = self.image.changes();
        let revoked = async { while !self.is_revoked() && changes.changed().await.is_ok() {} };
        match self.expires_at.map(|at| at.saturating_sub(self.clock.monotonic())) {
            None => revoked.await,
            Some(remaining) if remaining.is_zero() => {}
            Some(remaining) => _ = tokio::time::timeout(remaining, revoked).await,
        }
        audit::login_ended(self);
        LoginError::Expired
    }
}

impl AccessService {
    /// Authenticates a caller by the `Authorization` header of an HTTP or gRPC request.
    ///
    /// # Errors
    /// The same as for [`Self::authenticate`].
    pub async fn authenticate_header(
        &self,
        authorization: Option<&str>,
        address: SocketAddr,
    ) -> Result<Identity, LoginError> {
        // Schemes are case-insensitive (RFC 9110, 11.1).
        let credentials = |expected_scheme: &str| {
            let (scheme, credentials) = authorization?.split_once(' ')?;
            scheme.eq_ignore_ascii_case(expected_scheme).then(|| credentials.trim())
        };
        let basic =
            credentials("Basic").and_then(|text| String::from_utf8(BASE64_STANDARD.decode(text).ok()?).ok());
        let proof = match basic.as_deref().and_then(|text| text.split_once(':')) {
            // confluent-kafka's `AvroProducer` and `AvroConsumer` send an empty user and password if they have no credentials.
            Some(("", "")) => Proof::None,
            Some((user, password)) => Proof::Password { user, password },
            None => credentials("Bearer").map_or(Proof::None, Proof::Token),
        };
        self.authenticate(proof, address).await
    }

    /// Authenticates a caller and writes the outcome to the audit log. Invalid credentials are rejected only after a delay.
    ///
    /// # Errors
    /// If the credentials are invalid, or if they are missing although a listener requires authentication.
    pub async fn authenticate(&self, proof: Proof<'_>, address: SocketAddr) -> Result<Identity, LoginError> {
        let known_revocation = self.last_revocation();
        let identity = self.verify_proof(proof).await.and_then(|(principal, verified)| {
            self.create_identity(principal, address, verified, known_revocation)
        });
        let (mechanism, user) = match proof {
            Proof::None => return identity,
            Proof::Password { user, .. } => ("password", Some(user)),
            Proof::Token(_) => ("token", None),
        };
        match &identity {
            Ok(identity) => self.audit.log_login(&identity.principal, address, mechanism),
            Err(error) => {
                self.audit.log_failed_login(user, address, &error.to_string());
                tokio::time::sleep(FAILED_LOGIN_DELAY).await;
            }
        }
        identity
    }

    /// Audits that a request was refused because it had no credentials. [`Self::authenticate`] leaves that to its caller, which may only
    /// be finding out whether there is a login.
    pub fn audit_missing_login(&self, error: &LoginError, address: SocketAddr) {
        if *error == LoginError::Required {
            self.audit.log_failed_login(None, address, "the request has no valid login");
        }
    }

    /// Logs in a user whom the console's OpenID provider has authenticated. Both success and failure are written to the audit log.
    ///
    /// # Errors
    /// If the login at the provider failed or has expired, or if the user has groups and the cluster's format level does not allow them.
    pub fn accept_single_sign_on(
        &self,
        outcome: Result<Bearer, SignOnError>,
        address: SocketAddr,
    ) -> Result<Identity, SignOnError> {
        let identity = outcome.and_then(|bearer| {
            self.check_provider_name(&bearer.user)?;
            let verified = VerifiedCredential::SingleSignOn { expires_ms: bearer.expires_ms };
            self.create_identity(
                super::sasl::principal_of(&bearer),
                address,
                verified,
                self.last_revocation(),
            )
            .map_err(SignOnError::Login)
        });
        match &identity {
            Ok(identity) => self.audit.log_login(&identity.principal, address, "oidc"),
            Err(error) => self.audit.log_failed_login(None, address, &error.to_string()),
        }
        identity
    }

    /// Renews the login of a caller that presents the same credentials again, without the cost of verifying them. Returns None if the token
    /// has expired, or if the password was changed or deleted.
    pub fn reauthenticate(&self, earlier: &Identity) -> Option<Identity> {
        if let VerifiedCredential::Password(mechanism, credential) = &earlier.verified
            && self.local_shards.image.load().credential(earlier.principal.name(), *mechanism)
                != Some(credential)
        {
            return None;
        }
        self.create_identity(
            earlier.principal.clone(),
            earlier.address,
            earlier.verified.clone(),
            earlier.known_revocation,
        )
        .ok()
    }

    async fn verify_proof(&self, proof: Proof<'_>) -> Result<(Principal, VerifiedCredential), LoginError> {
        let logins = &self.config.logins;
        let is_enabled = |sasl: Sasl| logins.mechanisms.contains(&sasl);
        match proof {
            Proof::None if logins.http_requires_login => Err(LoginError::Required),
            Proof::None => Ok((Principal::anonymous(), VerifiedCredential::Anonymous)),
            Proof::Password { user, password }
                if is_enabled(Sasl::Plain) && logins.plain_users.accepts(user, password) =>
            {
                Ok((Principal::user(user), VerifiedCredential::PlainUser))
            }
            Proof::Password { user, password } => {
                // These protocols have no SCRAM exchange here. A password is accepted if it would be valid on a Kafka listener.
                let mut usable = Mechanism::ALL.to_vec();
                usable.retain(|scram| is_enabled(Sasl::Plain) || is_enabled(Sasl::Scram(*scram)));
                if usable.is_empty() {
                    return Err(LoginError::PasswordsDisabled);
                }
                let (mechanism, credential) =
                    self.verify_password(user, password, &usable).ok_or(LoginError::WrongPassword)?;
                Ok((Principal::user(user), VerifiedCredential::Password(mechanism, credential)))
            }
            Proof::Token(_) if !is_enabled(Sasl::Token) => Err(LoginError::TokensDisabled),
            Proof::Token(token) => {
                let (principal, expires_ms) = self
                    .verify_bearer_token(logins.tokens.as_deref(), token)
                    .await
                    .map_err(|error| match error {
                        BearerTokenError::Invalid(BadToken::KeysNotLoaded) => LoginError::KeysUnavailable,
                        error => LoginError::BadToken(error.to_string()),
                    })?;
                Ok((principal, VerifiedCredential::Token { expires_ms }))
            }
        }
    }

    pub(super) fn create_identity(
        &self,
        principal: Principal,
        address: SocketAddr,
        verified: VerifiedCredential,
        known_revocation: u64,
    ) -> Result<Identity, LoginError> {
        let (clock, limit) = (Arc::clone(&self.env.clock), self.config.logins.valid_for);
        // A session or a cached login can be older than the user who has taken its name.
        if let VerifiedCredential::Token { .. } | VerifiedCredential::SingleSignOn { .. } = verified {
            self.check_provider_name(principal.name())
                .map_err(|error| LoginError::BadToken(error.to_string()))?;
        }
        let valid_for = match verified {
            VerifiedCredential::Anonymous => None,
            VerifiedCredential::Password(..) | VerifiedCredential::PlainUser => limit,
            VerifiedCredential::Token { expires_ms } | VerifiedCredential::SingleSignOn { expires_ms } => {
                lifetime(limit, Some(expires_ms), clock.wall_ms())
            }
        };
        if valid_for == Some(Duration::ZERO) {
            return Err(LoginError::Expired);
        }
        let expires_at = valid_for.map(|valid_for| clock.monotonic() + valid_for);
        let (image, audit) = (Arc::clone(&self.local_shards.image), Arc::clone(&self.audit.queue));
        let identity =
            Identity { principal, address, verified, expires_at, known_revocation, image, clock, audit };
        if identity.is_revoked() { Err(LoginError::Expired) } else { Ok(identity) }
    }
}
