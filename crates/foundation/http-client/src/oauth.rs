//! Requests access tokens with OAuth's client credentials grant (RFC 6749, section 4.4), and shares them among concurrent logins.
//!
//! Invariant: no error quotes the endpoint's URL or free text of its response, because either may contain a secret.

use std::{
    pin::Pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use http::{StatusCode, header};
use klamm_env::{Backoff, Env};
use oauth2::{
    AsyncHttpClient, AuthType, ClientId, ClientSecret, HttpRequest, HttpResponse, RequestTokenError, Scope,
    TokenResponse as _, TokenUrl,
    basic::{BasicClient, BasicErrorResponseType},
};
use serde_json::Value;
use tokio::sync::Mutex;
use url::Url;

use crate::{Client, Error, Options};

/// The timeout of a token request. It is shorter than that of a login, which can then still use the previous token.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// The delay between failed requests, so that reconnecting clients do not flood the endpoint.
const RETRY_BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(250), Duration::from_secs(10));
/// New logins get a new token after this time at the latest, so that they recover from a revoked token.
const REUSE_MAX: Duration = Duration::from_secs(300);
/// The lifetime that is assumed if the response has no `expires_in`.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(10);

/// Why the token endpoint issued no token.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// No response arrived.
    #[error("the request to the token endpoint failed: {0}")]
    Request(Error),
    /// The endpoint refused the request.
    #[error("the token endpoint responded with {status} ({})", .code.as_ref().map_or("no OAuth error code", AsRef::as_ref))]
    Refused {
        /// The response's status.
        status: StatusCode,
        /// The error code, if it is one of RFC 6749, section 5.2.
        code: Option<BasicErrorResponseType>,
    },
    /// The endpoint accepted the request.
    #[error("the token endpoint's response has no access_token")]
    NoToken,
}

/// Where a request carries the client's id and secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecretPlacement {
    /// In the header `Authorization`, URL-encoded as the RFC requires.
    EncodedHeader,
    /// In the same header without that encoding, as Kafka's clients send them by default.
    PlainHeader,
    /// In the form, as Iceberg's clients send them.
    Form,
}

/// A client's registration at an endpoint. It does not implement `Debug`, because of the secret.
pub struct Grant {
    /// The token endpoint.
    pub endpoint: Url,
    /// The client's id.
    pub id: String,
    /// The client's secret.
    pub secret: String,
    /// The scopes, separated by spaces.
    pub scope: Option<String>,
    /// How the id and the secret are sent.
    pub placement: SecretPlacement,
}

/// A source of tokens from one endpoint.
pub struct ClientCredentials {
    env: Env,
    grant: Grant,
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
    /// Creates the source. It makes no request yet.
    pub fn new(env: &Env, grant: Grant) -> Self {
        let token = Err(Arc::new(TokenError::NoToken));
        let cache = Cache { token, expires_at: Duration::ZERO, next_request_at: Duration::ZERO, failures: 0 };
        Self { env: env.clone(), grant, cache: Mutex::new(cache) }
    }

    /// Returns the token for a login. While the endpoint fails, that is the previous token until it expires.
    ///
    /// # Errors
    /// If there is no valid token, and the endpoint issues none.
    pub async fn token(&self) -> Result<String, Arc<TokenError>> {
        let mut cache = self.cache.lock().await;
        let started_at = self.env.clock.monotonic();
        if started_at < cache.next_request_at {
            return cache.token.clone();
        }
        match self.request_token().await {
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

    /// Discards the cached token, after a server has refused it.
    pub async fn invalidate(&self) {
        let mut cache = self.cache.lock().await;
        (cache.expires_at, cache.next_request_at) = (Duration::ZERO, Duration::ZERO);
    }

    /// Returns a new token and its lifetime.
    #[klamm_env::boxed]
    async fn request_token(&self) -> Result<(String, Duration), TokenError> {
        let Grant { endpoint, id, secret, scope, placement } = &self.grant;
        let in_form = *placement == SecretPlacement::Form;
        let oauth = BasicClient::new(ClientId::new(id.clone()))
            .set_client_secret(ClientSecret::new(secret.clone()))
            .set_auth_type(if in_form { AuthType::RequestBody } else { AuthType::BasicAuth })
            .set_token_uri(TokenUrl::from_url(endpoint.clone()));
        let client = Client::new(&self.env, Options { timeout: Some(REQUEST_TIMEOUT), ..Options::default() });
        let sender = Sender { client, grant: &self.grant, status: OnceLock::new() };
        let request = oauth.exchange_client_credentials().add_scopes(scope.clone().map(Scope::new));
        let code = match request.request_async(&sender).await {
            Ok(token) => {
                return Ok((
                    token.access_token().secret().clone(),
                    token.expires_in().unwrap_or(DEFAULT_LIFETIME),
                ));
            }
            Err(RequestTokenError::Request(error)) => return Err(TokenError::Request(error)),
            Err(RequestTokenError::ServerResponse(response)) => Some(response.error().clone()),
            Err(_) => None,
        };
        let code = code.filter(|code| !matches!(code, BasicErrorResponseType::Extension(_)));
        let refusal = sender.status.get().filter(|status| !status.is_success());
        Err(refusal.map_or(TokenError::NoToken, |&status| TokenError::Refused { status, code }))
    }
}

/// Sends the one request of a grant, and keeps the status of its response, which `oauth2` does not report.
struct Sender<'a> {
    client: Client,
    grant: &'a Grant,
    status: OnceLock<StatusCode>,
}

impl<'c> AsyncHttpClient<'c> for Sender<'_> {
    type Error = Error;
    type Future = Pin<Box<dyn Future<Output = Result<HttpResponse, Error>> + Send + 'c>>;

    fn call(&'c self, mut request: HttpRequest) -> Self::Future {
        Box::pin(async move {
            let Grant { endpoint, id, secret, placement, .. } = self.grant;
            if *placement == SecretPlacement::PlainHeader {
                let login = format!("Basic {}", BASE64_STANDARD.encode(format!("{id}:{secret}")));
                request
                    .headers_mut()
                    .insert(header::AUTHORIZATION, login.parse().map_err(http::Error::from)?);
            }
            let response = exchange(&self.client, endpoint, request).await?;
            self.status.get_or_init(|| response.status());
            Ok(response)
        })
    }
}

/// Sends a request of `oauth2` to a token endpoint. The response keeps only the fields that Klamm reads, because providers vary the types
/// of the others, and `oauth2` would refuse it.
///
/// # Errors
/// If no response arrives.
pub async fn exchange(client: &Client, endpoint: &Url, request: HttpRequest) -> Result<HttpResponse, Error> {
    let (mut head, body) = client.send(endpoint, request.map(Bytes::from)).await?.into_parts();
    let Ok(Value::Object(mut fields)) = serde_json::from_slice(&body) else {
        return Ok(HttpResponse::from_parts(head, body.into()));
    };
    let lifetime =
        fields.get("expires_in").and_then(|value| value.as_u64().or_else(|| value.as_str()?.parse().ok()));
    fields.retain(|name, _| {
        ["access_token", "id_token", "error", "error_description"].contains(&name.as_str())
    });
    fields.extend([("token_type".to_owned(), "bearer".into()), ("expires_in".to_owned(), lifetime.into())]);
    head.headers.remove(header::CONTENT_TYPE);
    if head.status.is_success() {
        head.status = StatusCode::OK;
    }
    Ok(HttpResponse::from_parts(head, Value::Object(fields).to_string().into_bytes()))
}
