//! SASL authentication of a connection (KIP-43, KIP-152), and the lifetime of its login (KIP-368).

use std::{net::SocketAddr, sync::Arc, time::Duration};

use klamm_bearer::{BadToken, Bearer};
use klamm_cluster::Cluster;
use klamm_env::{Clock, busy};
use klamm_kerberos::{KerberosError, ServerExchange, ServerStep};
use klamm_security::{Credential, Mechanism, plain, scram};
use parking_lot::Mutex;

use crate::{
    AccessService, DelegationTokens, Listener, Principal, ReservedName, TokenValidator,
    request::listener::Sasl,
};

/// The delay after each failed authentication, which slows down password guessing.
pub(crate) const FAILED_LOGIN_DELAY: Duration = Duration::from_millis(100);

/// The reason why an identity provider's token is rejected. The message is sent to the client.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BearerTokenError {
    /// The listener has no keys to verify tokens with.
    #[error("OAUTHBEARER is not configured")]
    NotConfigured,
    /// The verifier refused the token, for this reason.
    #[error("{0}")]
    Invalid(BadToken),
    #[error("it was issued before its user was revoked")]
    Revoked,
    #[error(transparent)]
    ReservedName(#[from] ReservedName),
}

/// Returns the principal of a verified token.
pub(super) fn principal_of(bearer: &Bearer) -> Principal {
    Principal::user(&bearer.user).with_groups(bearer.groups.iter().map(String::as_str))
}

/// The authentication state of a connection.
pub(crate) struct Login(Mutex<LoginState>);

/// The kind of credential that a client has proved.
#[derive(Clone)]
pub(crate) enum LoginSource {
    StoredPassword(Mechanism, Arc<Credential>),
    Bearer,
    Other,
}

struct LoginState {
    /// The number of the cluster's last revocation when the client connected.
    known_revocation: u64,
    source: LoginSource,
    /// Whether the listener requires SASL authentication.
    has_sasl: bool,
    /// The client's principal. None until the client has authenticated.
    principal: Option<Principal>,
    /// The user who created the delegation token that the client logged in with. That user knows its secret.
    token_requester: Option<String>,
    /// The monotonic time at which the client must re-authenticate. None for never.
    expires_at: Option<Duration>,
    exchange: SaslExchange,
    /// The mechanism of the last exchange, and the user that the client named in it.
    attempt: (&'static str, Option<String>),
    /// The name and version of the client library, as reported in ApiVersions.
    software: (String, String),
    /// Whether the client's next frames are bare SASL tokens without request headers (SaslHandshake v0).
    is_raw: bool,
}

enum SaslExchange {
    None,
    Chosen(Sasl),
    Scram {
        /// The user that is authenticated if the client's proof is valid. None if there is no such user.
        authenticated: Option<AuthenticatedUser>,
        pending: Box<scram::AwaitingClientFinal>,
    },
    /// The client's Kerberos ticket is valid, and the security layer is being negotiated.
    Kerberos(ServerExchange),
    /// The broker has reported that the client's token is invalid. The client must respond once more before the login fails (RFC 7628).
    BadToken(BearerTokenError),
    /// Authentication failed. The client can't retry on this connection.
    Failed,
}

/// The result of a successful SASL exchange.
struct AuthenticatedUser {
    principal: Principal,
    /// When the credential expires, in wall-clock milliseconds. None if the mechanism sets no expiry.
    expires_ms: Option<i64>,
    token_requester: Option<String>,
    source: LoginSource,
}

impl AuthenticatedUser {
    fn without_expiry(user: &str, source: LoginSource) -> Self {
        Self { principal: Principal::user(user), expires_ms: None, token_requester: None, source }
    }
}

/// The reason why a SASL request is rejected. The message may be sent to the client.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SaslError {
    /// The request is not expected in the connection's current state.
    #[error("{0}")]
    IllegalState(&'static str),
    /// The client failed to prove its identity.
    #[error("{0}")]
    Failed(String),
    /// The client's Kerberos login failed.
    #[error("Authentication failed with SASL mechanism GSSAPI: {}", without_detail(.0))]
    Kerberos(#[from] KerberosError),
    /// The client's token can't be verified now.
    #[error("{}", BadToken::KeysNotLoaded)]
    KeysUnavailable,
}

/// Describes an error to a client. Only the log gets the library's own message, which names the broker's files and keys.
fn without_detail(error: &KerberosError) -> String {
    match error {
        KerberosError::Failed { kind, .. } => kind.to_string(),
        other => other.to_string(),
    }
}

/// The response token, and the user if the exchange is complete.
type Progress = (Vec<u8>, Option<AuthenticatedUser>);

/// The broker's response to one SASL token.
pub(crate) struct SaslStep {
    /// None after the last token of GSSAPI, to which a client without request headers expects no response.
    pub(crate) token: Option<Vec<u8>>,
    /// The login's lifetime in milliseconds. 0 if the login lasts as long as the connection, or if the exchange is not complete.
    pub(crate) lifetime_ms: i64,
}

impl Login {
    /// Creates the state of a new connection. Without SASL, the client starts as the anonymous principal.
    pub(crate) fn new(has_sasl: bool, known_revocation: u64) -> Self {
        let principal = (!has_sasl).then(Principal::anonymous);
        let exchange = SaslExchange::None;
        Self(Mutex::new(LoginState {
            known_revocation,
            token_requester: None,
            source: LoginSource::Other,
            has_sasl,
            principal,
            expires_at: None,
            exchange,
            attempt: Default::default(),
            software: Default::default(),
            is_raw: false,
        }))
    }

    /// Creates the state of a client that was already authenticated elsewhere.
    pub(crate) fn authenticated(principal: Principal, known_revocation: u64) -> Self {
        let login = Self::new(false, known_revocation);
        login.0.lock().principal = Some(principal);
        login
    }

    /// Sets the principal from the client's certificate. Has no effect on a SASL listener.
    pub(crate) fn accept_certificate(&self, principal: Principal) {
        let mut state = self.0.lock();
        if !state.has_sasl {
            state.principal = Some(principal);
        }
    }

    /// Marks the client as unauthenticated, because no mapping rule matches its certificate. Has no effect on a SASL listener.
    pub(crate) fn reject_certificate(&self) {
        let mut state = self.0.lock();
        if !state.has_sasl {
            state.principal = None;
        }
    }

    /// The client library's name and version.
    pub(crate) fn software(&self) -> (String, String) {
        self.0.lock().software.clone()
    }

    pub(crate) fn set_software(&self, name: &str, version: &str) {
        self.0.lock().software = (name.to_owned(), version.to_owned());
    }

    /// Returns the client's principal, or None if the client has not authenticated or its login has expired.
    pub(crate) fn principal(&self, clock: &dyn Clock) -> Option<Principal> {
        let state = self.0.lock();
        state.principal.clone().filter(|_| state.expires_at.is_none_or(|at| clock.monotonic() < at))
    }

    /// Returns the client's principal, even if its login has expired.
    pub(crate) fn last_principal(&self) -> Option<Principal> {
        self.0.lock().principal.clone()
    }

    pub(crate) fn is_revoked(&self, image: &Cluster) -> bool {
        let state = self.0.lock();
        let mut users = state.principal.iter().map(Principal::as_str).chain(state.token_requester.as_deref());
        users.any(|user| image.revocations().is_revoked_since(user, state.known_revocation))
    }

    pub(crate) fn source(&self) -> LoginSource {
        self.0.lock().source.clone()
    }

    /// Whether the client has never authenticated. False for a client whose login has only expired.
    pub(crate) fn is_unauthenticated(&self) -> bool {
        self.0.lock().principal.is_none()
    }

    /// Whether the next frame is a token without a header.
    pub(crate) fn is_raw(&self) -> bool {
        self.0.lock().is_raw
    }

    /// Selects the mechanism that a SaslHandshake request names. Returns false if that mechanism is not enabled, and an error if no
    /// handshake is expected now.
    pub(crate) fn select_mechanism(
        &self,
        mechanism: &str,
        enabled: &[Sasl],
        is_raw: bool,
    ) -> Result<bool, SaslError> {
        let mut state = self.0.lock();
        let is_expected = state.has_sasl && matches!(state.exchange, SaslExchange::None);
        if !is_expected {
            return Err(SaslError::IllegalState("SaslHandshake is not expected now"));
        }
        let Some(chosen) = Sasl::named(mechanism).filter(|sasl| enabled.contains(sasl)) else {
            state.exchange = SaslExchange::Failed;
            return Ok(false);
        };
        (state.exchange, state.is_raw) = (SaslExchange::Chosen(chosen), is_raw);
        state.attempt = (chosen.name(), None);
        Ok(true)
    }

    /// Selects GSSAPI for a new connection that starts with a Kerberos token in place of a handshake, as clients from before KIP-43 do.
    pub(crate) fn select_kerberos_without_handshake(&self) {
        let mut state = self.0.lock();
        if state.principal.is_none() && matches!(state.exchange, SaslExchange::None) {
            (state.exchange, state.is_raw) = (SaslExchange::Chosen(Sasl::Kerberos), true);
            state.attempt = (Sasl::Kerberos.name(), None);
        }
    }

    /// Returns the mechanism whose first message is due.
    pub(crate) fn chosen_mechanism(&self) -> Option<Sasl> {
        if let SaslExchange::Chosen(mechanism) = self.0.lock().exchange { Some(mechanism) } else { None }
    }

    /// Processes one SASL token from the client. The outcome of a finished exchange is written to the audit log.
    pub(crate) async fn step(
        &self,
        service: &AccessService,
        listener: &Listener,
        address: SocketAddr,
        token: &[u8],
    ) -> Result<SaslStep, SaslError> {
        // SASL requests don't overlap, so the state can't change while a ticket or a token is verified.
        let progress = match (self.chosen_mechanism(), &listener.kerberos) {
            (Some(Sasl::Token), _) => Box::pin(self.accept_bearer_token(service, listener, token)).await,
            (Some(Sasl::Kerberos), Some(acceptor)) => {
                let accepted = Box::pin(acceptor.accept(token)).await;
                accepted.map_err(SaslError::Kerberos).map(|(exchange, response)| {
                    self.0.lock().exchange = SaslExchange::Kerberos(exchange);
                    (response, None)
                })
            }
            _ => self.0.lock().advance(service, listener, token),
        };
        self.record_progress(service, listener, address, progress)
    }

    async fn accept_bearer_token(
        &self,
        service: &AccessService,
        listener: &Listener,
        message: &[u8],
    ) -> Result<Progress, SaslError> {
        let token =
            klamm_bearer::extract_token(message).map_err(|error| SaslError::Failed(error.to_string()))?;
        match service.verify_bearer_token(listener.tokens.as_deref(), token).await {
            Ok((principal, expires_ms)) => {
                self.0.lock().exchange = SaslExchange::None;
                Ok((
                    Vec::new(),
                    Some(AuthenticatedUser {
                        principal,
                        expires_ms: Some(expires_ms),
                        token_requester: None,
                        source: LoginSource::Bearer,
                    }),
                ))
            }
            Err(BearerTokenError::Invalid(BadToken::KeysNotLoaded)) => Err(SaslError::KeysUnavailable),
            Err(error) => {
                self.0.lock().exchange = SaslExchange::BadToken(error);
                Ok((br#"{"status":"invalid_token"}"#.to_vec(), None))
            }
        }
    }

    fn record_progress(
        &self,
        service: &AccessService,
        listener: &Listener,
        address: SocketAddr,
        progress: Result<Progress, SaslError>,
    ) -> Result<SaslStep, SaslError> {
        let mut state = self.0.lock();
        let advanced = progress.and_then(|(token, authenticated)| match (&state.principal, authenticated) {
            (Some(previous), Some(authenticated)) if *previous != authenticated.principal => {
                Err(SaslError::Failed("re-authentication can't change the connection's user".to_owned()))
            }
            (_, authenticated) => Ok((token, authenticated)),
        });
        match advanced {
            Ok((token, None)) => Ok(SaslStep { token: Some(token), lifetime_ms: 0 }),
            Ok((token, Some(authenticated))) => {
                let principal = authenticated.principal;
                service.audit.log_login(&principal, address, state.attempt.0);
                let valid_for =
                    lifetime(listener.login_valid_for, authenticated.expires_ms, service.env.clock.wall_ms());
                state.expires_at = valid_for.map(|valid_for| service.env.clock.monotonic() + valid_for);
                state.source = authenticated.source;
                (state.principal, state.is_raw) = (Some(principal), false);
                state.token_requester = authenticated.token_requester;
                let lifetime_ms = valid_for.map_or(0, |valid_for| valid_for.as_millis() as i64);
                let token = (state.attempt.0 != Sasl::Kerberos.name()).then_some(token);
                Ok(SaslStep { token, lifetime_ms })
            }
            Err(error) => {
                let user = state.attempt.1.as_deref();
                match &error {
                    SaslError::IllegalState(_) => {}
                    SaslError::KeysUnavailable => {
                        service.audit.log_failed_login(user, address, &error.to_string())
                    }
                    SaslError::Failed(reason) => service.audit.log_failed_login(user, address, reason),
                    SaslError::Kerberos(cause) => {
                        service.audit.log_failed_login(user, address, &cause.to_string())
                    }
                }
                state.exchange = SaslExchange::Failed;
                Err(error)
            }
        }
    }
}

impl LoginState {
    /// Advances the exchange by one token.
    fn advance(
        &mut self,
        service: &AccessService,
        listener: &Listener,
        token: &[u8],
    ) -> Result<Progress, SaslError> {
        let invalid = |mechanism: &str| {
            SaslError::Failed(format!(
                "Authentication failed during authentication due to invalid credentials with SASL mechanism {mechanism}"
            ))
        };
        let image = service.local_shards.image.load();
        match std::mem::replace(&mut self.exchange, SaslExchange::None) {
            SaslExchange::None | SaslExchange::Failed | SaslExchange::Chosen(Sasl::Token) => {
                Err(SaslError::IllegalState("SaslAuthenticate is not expected now"))
            }
            SaslExchange::Chosen(Sasl::Plain) => {
                let login = plain::read(token).map_err(|error| SaslError::Failed(error.to_string()))?;
                self.attempt.1 = Some(login.user.to_owned());
                let source = match &listener.plain_users {
                    Some(users) => users.accepts(login.user, login.password).then_some(LoginSource::Other),
                    None => service
                        .verify_password(login.user, login.password, &Mechanism::ALL)
                        .map(|(mechanism, credential)| LoginSource::StoredPassword(mechanism, credential)),
                };
                match source {
                    Some(source) => {
                        Ok((Vec::new(), Some(AuthenticatedUser::without_expiry(login.user, source))))
                    }
                    None => Err(SaslError::Failed(
                        "Authentication failed: Invalid username or password".to_owned(),
                    )),
                }
            }
            SaslExchange::Chosen(Sasl::Scram(mechanism)) => {
                let first =
                    scram::ClientFirst::read(token).map_err(|error| SaslError::Failed(error.to_string()))?;
                let (user, secret) = (first.user.clone(), image.secret().unwrap_or_default());
                self.attempt.1 = Some(user.clone());
                let token = image.token(&user).filter(|token| token.expires_ms > service.env.clock.wall_ms());
                let (authenticated, credential) =
                    match (first.is_token, token, image.credential(&user, mechanism)) {
                        (true, Some(token), _)
                            if service.config.logins.delegation_tokens != DelegationTokens::Disabled =>
                        {
                            let principal = Principal::named(&token.owner).by_token(true);
                            let credential = busy(|| token.credential(mechanism, &secret));
                            (
                                Some(AuthenticatedUser {
                                    principal,
                                    expires_ms: Some(token.expires_ms),
                                    token_requester: Some(token.requester.clone()),
                                    source: LoginSource::Other,
                                }),
                                credential,
                            )
                        }
                        (false, _, Some(stored)) => {
                            let source = LoginSource::StoredPassword(mechanism, Arc::clone(stored));
                            (Some(AuthenticatedUser::without_expiry(&user, source)), stored.as_ref().clone())
                        }
                        // A decoy credential hides from the client that the user does not exist.
                        _ => (None, Credential::decoy(mechanism, &secret, &user)),
                    };
                let (pending, token) = first.challenge(mechanism, credential, service.env.entropy.bytes16());
                self.exchange = SaslExchange::Scram { authenticated, pending: Box::new(pending) };
                Ok((token, None))
            }
            SaslExchange::Chosen(Sasl::Kerberos) => Err(SaslError::IllegalState("GSSAPI is not configured")),
            SaslExchange::Kerberos(exchange) => match exchange.step(token)? {
                ServerStep::Challenge(exchange, challenge) => {
                    self.exchange = SaslExchange::Kerberos(exchange);
                    Ok((challenge, None))
                }
                // As in Kafka, the ticket's lifetime does not limit the login's.
                ServerStep::Authenticated(user) => {
                    service.check_issued_name(&user).map_err(|error| SaslError::Failed(error.to_string()))?;
                    Ok((Vec::new(), Some(AuthenticatedUser::without_expiry(&user, LoginSource::Other))))
                }
            },
            SaslExchange::BadToken(error) => {
                Err(SaslError::Failed(format!("{}: {error}", r#"{"status":"invalid_token"}"#)))
            }
            SaslExchange::Scram { authenticated, pending } => {
                let token = pending.finish(token).map_err(|_| invalid("SCRAM"))?;
                authenticated
                    .map(|authenticated| (token, Some(authenticated)))
                    .ok_or_else(|| invalid("SCRAM"))
            }
        }
    }
}

/// Returns the lifetime of a login on any interface: the time until its credential expires, capped at `limit`. None means unlimited.
pub(crate) fn lifetime(limit: Option<Duration>, expires_ms: Option<i64>, now_ms: i64) -> Option<Duration> {
    let remaining_ms = expires_ms.map(|expires_ms| expires_ms.saturating_sub(now_ms).max(0).unsigned_abs());
    limit.into_iter().chain(remaining_ms.map(Duration::from_millis)).min()
}

impl AccessService {
    /// Verifies a bearer token. Returns its principal and its expiry time.
    pub(crate) async fn verify_bearer_token(
        &self,
        tokens: Option<&dyn TokenValidator>,
        token: &str,
    ) -> Result<(Principal, i64), BearerTokenError> {
        let bearer = tokens
            .ok_or(BearerTokenError::NotConfigured)?
            .check_with_current_keys(token)
            .await
            .map_err(BearerTokenError::Invalid)?;
        self.check_provider_name(&bearer.user)?;
        let principal = principal_of(&bearer);
        if self.is_token_revoked(&principal, token, bearer.expires_ms) {
            return Err(BearerTokenError::Revoked);
        }
        Ok((principal, bearer.expires_ms))
    }

    /// Returns the user's credential for the first of `mechanisms` that has one, if the password matches it. Takes about a millisecond.
    pub(crate) fn verify_password(
        &self,
        user: &str,
        password: &str,
        mechanisms: &[Mechanism],
    ) -> Option<(Mechanism, Arc<Credential>)> {
        let image = self.local_shards.image.load();
        let lookup = |mechanism| Some((mechanism, image.credential(user, mechanism)?));
        let Some((mechanism, credential)) = mechanisms.iter().copied().find_map(lookup) else {
            // Check a decoy credential, so that the response time does not reveal which users exist.
            let mechanism = *mechanisms.first()?;
            let decoy = Credential::decoy(mechanism, &image.secret().unwrap_or_default(), user);
            busy(|| std::hint::black_box(decoy.accepts(mechanism, password)));
            return None;
        };
        busy(|| credential.accepts(mechanism, password)).then(|| (mechanism, Arc::clone(credential)))
    }
}
