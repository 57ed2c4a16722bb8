//! Requests access tokens with OAuth's client credentials grant (RFC 6749, section 4.4), and shares them among a client's connections.
//!
//! Invariant: no error quotes the endpoint's URL or free text of its response, because either may contain a secret.

use std::{io, sync::Arc, time::Duration};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use klamm_env::{Backoff, Env};
use klamm_http_client::{Request, StatusCode, header};
use klamm_mirror::{Sasl, TokenEndpoint};
use serde_json::Value;
use tokio::{sync::Mutex, time::timeout};
use url::{Url, form_urlencoded};

use crate::http_client;

/// The timeout of a token request. It is shorter than that of a login, which can then still use the previous token.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// The delay between failed requests, so that reconnecting mirrors do not flood the endpoint.
const RETRY_BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(250), Duration::from_secs(10));
/// New logins get a new token after this time at the latest, so that a mirror recovers from a revoked token.
const REUSE_MAX: Duration = Duration::from_secs(300);
/// The lifetime that is assumed if the response has no `expires_in`.
const DEFAULT_LIFETIME_SECONDS: u64 = 10;
/// The error codes of RFC 6749, section 5.2.
const ERROR_CODES: [&str; 6] = [
    "invalid_request",
    "invalid_client",
    "invalid_grant",
    "unauthorized_client",
    "unsupported_grant_type",
    "invalid_scope",
];

/// Why the token endpoint issued no token.
#[derive(Debug, thiserror::Error)]
pub(super) enum TokenError {
    #[error("the token endpoint must be an http or https URL")]
    InvalidUrl,
    #[error("the request to the token endpoint failed: {0}")]
    Request(#[from] io::Error),
    #[error("the token endpoint did not respond within {} s", REQUEST_TIMEOUT.as_secs())]
    TimedOut,
    #[error("the token endpoint responded with {status} ({})", .code.unwrap_or("no OAuth error code"))]
    Refused { status: StatusCode, code: Option<&'static str> },
    #[error("the token endpoint's response has no access_token")]
    NoToken,
}

/// A client of one token endpoint.
pub(super) struct ClientCredentials {
    env: Env,
    url: Option<Url>,
    authorization: String,
    form: Bytes,
    /// Locked during a request, so that concurrent logins share it.
    cache: Mutex<Cache>,
}

/// The outcome of the latest requests. Times are monotonic.
struct Cache {
    token: Result<String, Arc<TokenError>>,
    expires_at: Duration,
    next_request_at: Duration,
    failures: u32,
}

impl ClientCredentials {
    pub(super) fn new(env: &Env, sasl: &Sasl, endpoint: &TokenEndpoint) -> Self {
        let encode = |text: &str| -> String {
            if endpoint.urlencode {
                form_urlencoded::byte_serialize(text.as_bytes()).collect()
            } else {
                text.to_owned()
            }
        };
        let credentials = format!("{}:{}", encode(&sasl.user), encode(&sasl.password.0));
        let form = form_urlencoded::Serializer::new(String::new())
            .append_pair("grant_type", "client_credentials")
            .extend_pairs(endpoint.scope.as_ref().map(|scope| ("scope", scope)))
            .finish();
        let token = Err(Arc::new(TokenError::NoToken));
        let cache = Cache { token, expires_at: Duration::ZERO, next_request_at: Duration::ZERO, failures: 0 };
        Self {
            env: env.clone(),
            url: Url::parse(&endpoint.url).ok().filter(|url| ["http", "https"].contains(&url.scheme())),
            authorization: format!("Basic {}", BASE64_STANDARD.encode(credentials)),
            form: form.into(),
            cache: Mutex::new(cache),
        }
    }

    /// Returns the token for a login. While the endpoint fails, that is the previous token until it expires.
    pub(super) async fn token(&self) -> Result<String, Arc<TokenError>> {
        let mut cache = self.cache.lock().await;
        let started_at = self.env.clock.monotonic();
        if started_at < cache.next_request_at {
            return cache.token.clone();
        }
        match timeout(REQUEST_TIMEOUT, self.request_token()).await.unwrap_or(Err(TokenError::TimedOut)) {
            Ok((token, lifetime)) => {
                // Connections re-authenticate after four fifths of their session, and must get a new token by then.
                let next_request_at = started_at + (lifetime / 2).min(REUSE_MAX);
                let expires_at = started_at.saturating_add(lifetime);
                *cache = Cache { token: Ok(token), expires_at, next_request_at, failures: 0 };
            }
            Err(error) => {
                cache.failures = cache.failures.saturating_add(1);
                cache.next_request_at = self.env.clock.monotonic() + RETRY_BACKOFF.delay(cache.failures);
                if cache.expires_at <= cache.next_request_at {
                    cache.token = Err(Arc::new(error));
                }
            }
        }
        cache.token.clone()
    }

    /// Returns a new token and its lifetime.
    async fn request_token(&self) -> Result<(String, Duration), TokenError> {
        let url = self.url.as_ref().ok_or(TokenError::InvalidUrl)?;
        let request = Request::post("/")
            .header(header::AUTHORIZATION, &self.authorization)
            .header(header::ACCEPT, "application/json")
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(self.form.clone())
            .map_err(io::Error::other)?;
        let response = http_client::send(&self.env, url, request).await?;
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        if !response.status().is_success() {
            let code = ERROR_CODES.into_iter().find(|code| body["error"].as_str() == Some(*code));
            return Err(TokenError::Refused { status: response.status(), code });
        }
        let token = body["access_token"].as_str().ok_or(TokenError::NoToken)?;
        // Some providers send the lifetime as a string.
        let seconds = body["expires_in"].as_u64().or_else(|| body["expires_in"].as_str()?.parse().ok());
        Ok((token.to_owned(), Duration::from_secs(seconds.unwrap_or(DEFAULT_LIFETIME_SECONDS))))
    }
}
