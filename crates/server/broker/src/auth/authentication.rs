//! The login rule of HTTP, gRPC and PostgreSQL's protocol. It mirrors SASL on the Kafka listeners (`sasl`).
//!
//! Contract: only enabled mechanisms log in. A login ends with its token, or after `connections.max.reauth.ms`. Each interface ends
//! whatever it serves for an [`Identity`] once that has expired.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use klamm_bearer::Bearer;
use klamm_env::Clock;
use klamm_model::LevelTooLow;
use klamm_security::{Credential, Mechanism};

use crate::{
    Broker, Principal, Sasl,
    auth::sasl::{FAILURE_DELAY, lifetime},
    observability::audit_queue::AuditQueue,
};

/// The credentials of a caller that does not speak Kafka's protocol.
#[derive(Clone, Copy)]
pub enum Proof<'a> {
    /// Nothing.
    None,
    /// A password.
    Password {
        /// Whose it is.
        user: &'a str,
        /// The password.
        password: &'a str,
    },
    /// A token of an identity provider.
    Token(&'a str),
}

/// Why a caller is not logged in. The text is for the caller.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// There are no credentials.
    #[error("log in with a user and its password, or with a token")]
    Required,
    /// The user is unknown, or the password is not the user's.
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
    /// The login's lifetime is over.
    #[error("the login has expired (by its token, or connections.max.reauth.ms); log in again")]
    Expired,
}

/// Why a single sign-on failed. The text is for the user.
#[derive(Debug, thiserror::Error)]
pub enum SignOnError {
    /// The callback, its code or the ID token is not valid.
    #[error("{0}")]
    Refused(String),
    /// The provider did not respond, or not as the protocol demands.
    #[error("{0}")]
    Provider(String),
    /// The user has groups, which the cluster's format level does not allow.
    #[error(transparent)]
    LevelTooLow(#[from] LevelTooLow),
    /// The login has already expired.
    #[error(transparent)]
    Login(#[from] LoginError),
}

/// A caller that was admitted.
#[derive(Clone)]
pub struct Identity {
    /// Who it is.
    pub principal: Principal,
    /// Where it connects from.
    pub address: SocketAddr,
    pub(super) verified: Verified,
    /// By the monotonic clock.
    pub(super) expires_at: Option<Duration>,
    clock: Arc<dyn Clock>,
    pub(crate) audit: Arc<AuditQueue>,
}

/// What a login rests on.
#[derive(Clone)]
pub(super) enum Verified {
    Nothing,
    Password(Mechanism, Arc<Credential>),
    /// A password of the configuration, which does not change while the broker runs.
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
    /// Whether the caller showed credentials.
    pub fn is_authenticated(&self) -> bool {
        !matches!(self.verified, Verified::Nothing)
    }

    /// Waits until the login has expired, which may be never.
    pub async fn expired(&self) -> LoginError {
        match self.expires_at.map(|at| at.saturating_sub(self.clock.monotonic())) {
            None => std::future::pending().await,
            Some(left) if left.is_zero() => {}
            Some(left) => tokio::time::sleep(left).await,
        }
        LoginError::Expired
    }
}

impl Broker {
    /// [`Self::authenticate`] by the header `Authorization` of HTTP and gRPC.
    ///
    /// # Errors
    /// As that.
    pub async fn authenticate_header(
        &self,
        authorization: Option<&str>,
        address: SocketAddr,
    ) -> Result<Identity, LoginError> {
        // Schemes are case-insensitive (RFC 9110, 11.1).
        let credentials = |wanted: &str| {
            let (scheme, credentials) = authorization?.split_once(' ')?;
            scheme.eq_ignore_ascii_case(wanted).then(|| credentials.trim())
        };
        let basic =
            credentials("Basic").and_then(|text| String::from_utf8(BASE64_STANDARD.decode(text).ok()?).ok());
        let proof = match basic.as_deref().and_then(|text| text.split_once(':')) {
            Some((user, password)) => Proof::Password { user, password },
            None => credentials("Bearer").map_or(Proof::None, Proof::Token),
        };
        self.authenticate(proof, address).await
    }

    /// Logs a caller in. The outcome gets an audit line, and wrong credentials are refused after a delay.
    ///
    /// # Errors
    /// If the credentials are refused, or missing where a listener authenticates clients.
    pub async fn authenticate(&self, proof: Proof<'_>, address: SocketAddr) -> Result<Identity, LoginError> {
        let identity = self
            .verify_proof(proof)
            .and_then(|(principal, verified)| self.begin_login(principal, address, verified));
        let (mechanism, user) = match proof {
            Proof::None => return identity,
            Proof::Password { user, .. } => ("password", Some(user)),
            Proof::Token(_) => ("token", None),
        };
        match &identity {
            Ok(identity) => self.log_login(&identity.principal, address, mechanism),
            Err(error) => {
                self.log_failed_login(user, address, &error.to_string());
                tokio::time::sleep(FAILURE_DELAY).await;
            }
        }
        identity
    }

    /// Logs in the user whom the console's OpenID provider has authenticated, or records why it has not.
    ///
    /// # Errors
    /// If the provider's login failed, or the cluster can't have the user's groups.
    pub fn accept_single_sign_on(
        &self,
        outcome: Result<Bearer, SignOnError>,
        address: SocketAddr,
    ) -> Result<Identity, SignOnError> {
        let identity = outcome.and_then(|bearer| {
            let verified = Verified::SingleSignOn { expires_ms: bearer.expires_ms };
            self.begin_login(self.principal_of(&bearer)?, address, verified).map_err(SignOnError::Login)
        });
        match &identity {
            Ok(identity) => self.log_login(&identity.principal, address, "oidc"),
            Err(error) => self.log_failed_login(None, address, &error.to_string()),
        }
        identity
    }

    /// A new login of a caller that shows the same credentials again, without the cost of verifying them. None if the token has expired,
    /// or the password was changed or deleted.
    pub fn reauthenticate(&self, earlier: &Identity) -> Option<Identity> {
        if let Verified::Password(mechanism, credential) = &earlier.verified
            && self.local_shards.image.load().credential(earlier.principal.name(), *mechanism) != Some(credential)
        {
            return None;
        }
        self.begin_login(earlier.principal.clone(), earlier.address, earlier.verified.clone()).ok()
    }

    fn verify_proof(&self, proof: Proof<'_>) -> Result<(Principal, Verified), LoginError> {
        let logins = &self.config.logins;
        let is_enabled = |sasl: Sasl| logins.mechanisms.contains(&sasl);
        match proof {
            Proof::None if logins.are_asked_by_http => Err(LoginError::Required),
            Proof::None => Ok((Principal::anonymous(), Verified::Nothing)),
            Proof::Password { user, password }
                if is_enabled(Sasl::Plain) && logins.plain_users.accepts(user, password) =>
            {
                Ok((Principal::user(user), Verified::PlainUser))
            }
            Proof::Password { user, password } => {
                // These protocols have no SCRAM exchange here. A password counts if it would log in on a Kafka listener.
                let mut usable = Mechanism::ALL.to_vec();
                usable.retain(|scram| is_enabled(Sasl::Plain) || is_enabled(Sasl::Scram(*scram)));
                if usable.is_empty() {
                    return Err(LoginError::PasswordsDisabled);
                }
                let (mechanism, credential) =
                    self.verify_password(user, password, &usable).ok_or(LoginError::WrongPassword)?;
                Ok((Principal::user(user), Verified::Password(mechanism, credential)))
            }
            Proof::Token(_) if !is_enabled(Sasl::Token) => Err(LoginError::TokensDisabled),
            Proof::Token(token) => {
                let (principal, expires_ms) = self
                    .check_token(logins.tokens.as_deref(), token)
                    .map_err(|error| LoginError::BadToken(error.to_string()))?;
                Ok((principal, Verified::Token { expires_ms }))
            }
        }
    }

    pub(super) fn begin_login(
        &self,
        principal: Principal,
        address: SocketAddr,
        verified: Verified,
    ) -> Result<Identity, LoginError> {
        let (clock, limit) = (Arc::clone(&self.env.clock), self.config.logins.valid_for);
        let valid_for = match verified {
            Verified::Nothing => None,
            Verified::Password(..) | Verified::PlainUser => limit,
            Verified::Token { expires_ms } | Verified::SingleSignOn { expires_ms } => {
                lifetime(limit, Some(expires_ms), clock.wall_ms())
            }
        };
        if valid_for == Some(Duration::ZERO) {
            return Err(LoginError::Expired);
        }
        let expires_at = valid_for.map(|valid_for| clock.monotonic() + valid_for);
        Ok(Identity { principal, address, verified, expires_at, clock, audit: Arc::clone(&self.audit) })
    }
}
