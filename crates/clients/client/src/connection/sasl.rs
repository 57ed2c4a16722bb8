//! Authenticates with SASL (KIP-152), and re-authenticates on the same connection before the session expires (KIP-368).
//!
//! Invariant: no other request is queued during a login. A connection whose login failed or was interrupted is not used again.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use klamm_env::Env;
use klamm_kerberos::{Initiator, KerberosError};
use klamm_protocol::{ErrorCode, SaslAuthenticateRequest, SaslHandshakeRequest};
use klamm_security::{Mechanism, plain, scram};
use tokio::{
    sync::{Mutex, MutexGuard},
    time::timeout,
};

use super::Connection;
use crate::{Error, Login, Result, TokenSource, login::Issuer};

/// The credentials with which a client authenticates.
pub(super) enum Credentials {
    Password(Login),
    Token(TokenSource),
}

/// A SASL session with a limited lifetime, which must be renewed.
pub(super) struct SaslSession {
    env: Env,
    credentials: Credentials,
    /// The monotonic time at which to re-authenticate. The lock is held during a re-authentication, which blocks other requests.
    renew_at: Mutex<Duration>,
}

/// Permission to queue one request. No re-authentication can start while it is held.
pub(super) type SendPermit<'a> = MutexGuard<'a, Duration>;

/// Sets the flag when it is dropped, unless it was disarmed by taking the reference out.
struct SetOnDrop<'a>(Option<&'a AtomicBool>);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(flag) = self.0 {
            flag.store(true, Ordering::Relaxed);
        }
    }
}

impl SaslSession {
    /// Authenticates a new connection. Returns None if the session never expires.
    pub(super) async fn authenticate(
        connection: &Connection,
        env: &Env,
        credentials: Credentials,
        wait_max: Duration,
    ) -> Result<Option<Self>> {
        let Some(renew_at) = log_in(connection, env, &credentials, wait_max).await? else { return Ok(None) };
        Ok(Some(Self { env: env.clone(), credentials, renew_at: Mutex::new(renew_at) }))
    }

    /// Waits for earlier callers, re-authenticates if that is due, and returns the permit to queue one request.
    pub(super) async fn acquire_send_permit(
        &self,
        connection: &Connection,
        wait_max: Duration,
    ) -> Result<SendPermit<'_>> {
        let mut renew_at = self.renew_at.lock().await;
        if self.env.clock.monotonic() < *renew_at {
            return Ok(renew_at);
        }
        if connection.is_broken() {
            let why = "its login was not renewed".to_owned();
            return Err(Error::Closed { address: connection.address.clone(), why });
        }
        let mut abandon = SetOnDrop(Some(&connection.is_abandoned));
        let renewed = log_in(connection, &self.env, &self.credentials, wait_max).await?;
        abandon.0.take();
        *renew_at = renewed.unwrap_or(Duration::MAX);
        Ok(renew_at)
    }
}

/// Logs in. If the login expires, returns when to renew it: after four fifths of its lifetime.
async fn log_in(
    connection: &Connection,
    env: &Env,
    credentials: &Credentials,
    wait_max: Duration,
) -> Result<Option<Duration>> {
    let started = env.clock.monotonic();
    let lifetime_ms = match credentials {
        Credentials::Password(login) => {
            let error_context = format!("logging in at {} as {}", connection.address, login.user);
            let exchange = SaslExchange { connection, error_context, wait_max };
            exchange.authenticate_with_password(login, env.entropy.bytes16()).await?
        }
        Credentials::Token(TokenSource { issuer: Issuer::Kerberos(initiator), check, .. }) => {
            let error_context = format!("logging in at {} with Kerberos", connection.address);
            check(&connection.address).map_err(|error| Error::Other(format!("{error_context}: {error}")))?;
            let exchange = SaslExchange { connection, error_context, wait_max };
            Box::pin(exchange.with_kerberos(initiator)).await?
        }
        Credentials::Token(source) => {
            let error_context = format!("logging in at {} with a token", connection.address);
            let exchange = SaslExchange { connection, error_context, wait_max };
            exchange.with_token(source).await?
        }
    };
    let lifetime_ms = u64::try_from(lifetime_ms).ok().filter(|ms| *ms > 0);
    Ok(lifetime_ms.map(|ms| started.saturating_add(Duration::from_millis(ms - ms / 5))))
}

/// The SASL message exchange of one login.
struct SaslExchange<'a> {
    connection: &'a Connection,
    /// The description of this login in error messages.
    error_context: String,
    wait_max: Duration,
}

impl SaslExchange<'_> {
    /// Authenticates with PLAIN or SCRAM. Returns the session's lifetime in milliseconds; 0 for no limit.
    async fn authenticate_with_password(&self, login: &Login, nonce: [u8; 16]) -> Result<i64> {
        self.handshake(login.mechanism.map_or("PLAIN", Mechanism::name)).await?;
        let Some(mechanism) = login.mechanism else {
            let message = plain::write(plain::Login { user: &login.user, password: &login.password });
            return Ok(self.send(message).await?.1);
        };
        let refused = |refused: scram::ScramError| Error::Other(format!("{}: {refused}", self.error_context));
        let (client, first) = scram::Client::new(mechanism, &login.user, &login.password, nonce);
        let (challenge, _) = self.send(first).await?;
        let (proving, last) = client.respond(&challenge).map_err(refused)?;
        let (signature, lifetime_ms) = self.send(last).await?;
        proving.finish(&signature).map_err(refused)?;
        Ok(lifetime_ms)
    }

    /// Authenticates with GSSAPI (RFC 4752). Returns the session's lifetime in milliseconds; 0 for no limit.
    async fn with_kerberos(&self, initiator: &Initiator) -> Result<i64> {
        let failed = |error: KerberosError| Error::Other(format!("{}: {error}", self.error_context));
        let address = self.connection.address.as_str();
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        self.handshake("GSSAPI").await?;
        let (pending, ticket) = initiator.start(host, self.wait_max).await.map_err(failed)?;
        let (proof, _) = self.send(ticket).await?;
        let pending = pending.verify(proof, self.wait_max).await.map_err(failed)?;
        let (offer, _) = self.send(Vec::new()).await?;
        let choice = pending.finish(&offer).map_err(failed)?;
        Ok(self.send(choice).await?.1)
    }

    /// Authenticates with OAUTHBEARER (RFC 7628). Returns the session's lifetime in milliseconds; 0 for no limit.
    async fn with_token(&self, source: &TokenSource) -> Result<i64> {
        let Ok(token) = timeout(self.wait_max, source.token_for(&self.connection.address)).await else {
            return Err(Error::TimedOut {
                what: "getting a token".to_owned(),
                after: self.wait_max,
                last: None,
            });
        };
        let token = token?;
        // A broker may quote the token that it rejects, and callers log errors.
        self.send_token(&token, &source.extensions).await.map_err(|error| match error {
            Error::Refused { what, code, message } => {
                Error::Refused { what, code, message: message.map(|text| text.replace(&token, "[token]")) }
            }
            other => other,
        })
    }

    async fn send_token(&self, token: &str, extensions: &str) -> Result<i64> {
        let message = format!("n,,\u{1}auth=Bearer {token}\u{1}{extensions}\u{1}");
        self.handshake("OAUTHBEARER").await?;
        let (status, lifetime_ms) = self.send(message.into_bytes()).await?;
        if status.is_empty() {
            return Ok(lifetime_ms);
        }
        // The token was rejected. The broker reports the reason only after the client has acknowledged the rejection.
        self.send(vec![1]).await?;
        let message = Some(String::from_utf8_lossy(&status).into_owned());
        Err(Error::Refused {
            what: self.error_context.clone(),
            code: ErrorCode::SASL_AUTHENTICATION_FAILED,
            message,
        })
    }

    async fn handshake(&self, mechanism: &str) -> Result<()> {
        let request = SaslHandshakeRequest { mechanism: mechanism.into() };
        let raw_response = self.connection.request_during_login(&request, self.wait_max).await?;
        let response = raw_response.get()?;
        let message = (response.error_code == ErrorCode::UNSUPPORTED_SASL_MECHANISM)
            .then(|| format!("{mechanism} is not served there; {} are", response.mechanisms.join(", ")));
        Error::check(response.error_code, message.as_deref(), || self.error_context.clone())
    }

    /// Sends one SaslAuthenticate request. Returns the broker's SASL message, and the session's lifetime in milliseconds.
    async fn send(&self, message: Vec<u8>) -> Result<(Vec<u8>, i64)> {
        let request = SaslAuthenticateRequest { auth_bytes: message.into() };
        let raw_response = self.connection.request_during_login(&request, self.wait_max).await?;
        let response = raw_response.get()?;
        Error::check(response.error_code, response.error_message.as_deref(), || self.error_context.clone())?;
        Ok((response.auth_bytes.into_owned(), response.session_lifetime_ms))
    }
}
