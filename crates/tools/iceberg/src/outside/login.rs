//! Logins to an outside catalog: a fixed bearer token, those of OAuth's client credentials grant (RFC 6749, section 4.4), or AWS's SigV4.
//!
//! Invariant: no error quotes the token endpoint's response, which may repeat the secret.

use std::time::Duration;

use bytes::Bytes;
use klamm_env::Env;
use klamm_http_client::{Client, Request, StatusCode, header};
use klamm_store_object::{AwsIdentity, AwsIdentityError};
use serde_json::Value;
use tokio::sync::Mutex;
use url::{Position, Url, form_urlencoded};

/// The lifetime that is assumed if the response has no `expires_in`.
const DEFAULT_LIFETIME_SECONDS: u64 = 300;

#[derive(Debug, thiserror::Error)]
pub(crate) enum LoginError {
    #[error("the request to the token endpoint failed: {0}")]
    Request(#[from] klamm_http_client::Error),
    #[error(
        "the token endpoint responded with {0} and no token; check iceberg.catalog.credential, .scope and .token.url"
    )]
    NoToken(StatusCode),
    #[error("the token is not valid in an HTTP header")]
    InvalidToken,
    #[error(transparent)]
    Aws(#[from] AwsIdentityError),
}

pub(super) enum Login {
    Anonymous,
    Token(String),
    OAuth(Box<ClientCredentials>),
    Aws { identity: Box<AwsIdentity>, service: String, region: String },
}

impl Login {
    /// Adds the login's headers to a request for `server`. Returns the secret among them, which a response may repeat.
    pub(super) async fn authorize(
        &self,
        client: &Client,
        server: &Url,
        request: &mut Request<Bytes>,
    ) -> Result<Option<String>, LoginError> {
        let token = match self {
            Self::Anonymous => return Ok(None),
            Self::Token(token) => token.clone(),
            Self::OAuth(credentials) => credentials.token(client).await?,
            Self::Aws { identity, service, region } => {
                identity.sign(&server[..Position::BeforePath], request, service, region).await?;
                return Ok(request
                    .headers()
                    .get("x-amz-security-token")
                    .and_then(|token| Some(token.to_str().ok()?.to_owned())));
            }
        };
        let value = format!("Bearer {token}").parse().map_err(|_| LoginError::InvalidToken)?;
        request.headers_mut().insert(header::AUTHORIZATION, value);
        Ok(Some(token))
    }

    pub(super) fn signs_for(&self, name: &str) -> bool {
        matches!(self, Self::Aws { service, .. } if service == name)
    }

    /// Discards the cached token, after the catalog has refused it.
    pub(super) async fn invalidate(&self) {
        if let Self::OAuth(credentials) = self {
            *credentials.cache.lock().await = None;
        }
    }
}

pub(super) struct ClientCredentials {
    env: Env,
    endpoint: Url,
    form: Bytes,
    /// The token, and the monotonic time of its renewal. Locked during a request, so that concurrent exports share it.
    cache: Mutex<Option<(String, Duration)>>,
}

impl ClientCredentials {
    pub(super) fn new(env: &Env, endpoint: Url, id: &str, secret: &str, scope: &str) -> Self {
        let form = form_urlencoded::Serializer::new(String::new())
            .append_pair("grant_type", "client_credentials")
            .append_pair("client_id", id)
            .append_pair("client_secret", secret)
            .append_pair("scope", scope)
            .finish();
        Self { env: env.clone(), endpoint, form: form.into(), cache: Mutex::new(None) }
    }

    /// Returns the cached token during the first half of its lifetime, and then a new one.
    async fn token(&self, client: &Client) -> Result<String, LoginError> {
        let mut cache = self.cache.lock().await;
        let now = self.env.clock.monotonic();
        if let Some((token, renew_at)) = &*cache
            && now < *renew_at
        {
            return Ok(token.clone());
        }
        let request = Request::post(&self.endpoint[Position::BeforePath..Position::AfterQuery])
            .header(header::ACCEPT, "application/json")
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(self.form.clone())
            .map_err(klamm_http_client::Error::InvalidRequest)?;
        let response = client.send(&self.endpoint, request).await?;
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let token = body["access_token"].as_str().ok_or(LoginError::NoToken(response.status()))?;
        let lifetime = Duration::from_secs(body["expires_in"].as_u64().unwrap_or(DEFAULT_LIFETIME_SECONDS));
        *cache = Some((token.to_owned(), now.saturating_add(lifetime / 2)));
        Ok(token.to_owned())
    }
}
