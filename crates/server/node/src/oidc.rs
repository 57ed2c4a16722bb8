//! The console's OpenID Connect client. `oauth2` runs the authorization code flow with PKCE, and `klamm-bearer` verifies the ID token.
//!
//! The provider is first contacted at a login, so a broker can start while it is down. Its keys are fetched at each login, so they are
//! never stale.

use std::{fmt, io, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::{Request, header};
use klamm_bearer::{BadToken, Bearer, KeySet, NamingRules, TokenRules};
use klamm_env::Env;
use klamm_http::{IdentityProvider, LoginAttempt, SignOnError};
use klamm_http_client::oauth;
use oauth2::{
    AsyncHttpClient, AuthType, AuthUrl, AuthorizationCode, ClientId, ClientSecret, CsrfToken, EndpointNotSet,
    EndpointSet, ExtraTokenFields, HttpRequest, HttpResponse, PkceCodeChallenge, PkceCodeVerifier,
    RedirectUrl, RequestTokenError, Scope, StandardRevocableToken, StandardTokenResponse, TokenResponse as _,
    TokenUrl,
    basic::{
        BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse, BasicTokenType,
    },
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::{sync::Semaphore, time::timeout};
use url::Url;

use crate::{
    Config,
    config::access::{OidcSettings, is_safe_for_secrets},
    http_client,
};

/// The timeout for all calls to the provider in one step of a login.
const LOGIN_STEP_TIMEOUT: Duration = Duration::from_secs(15);
/// The maximum number of concurrent calls to the provider, because unauthenticated clients can trigger them.
const CONCURRENT_CALLS_MAX: usize = 16;
const DISCOVERY_CACHE_TTL: Duration = Duration::from_secs(600);

#[derive(Debug, Serialize, Deserialize)]
struct IdTokenField {
    id_token: Option<String>,
}

impl ExtraTokenFields for IdTokenField {}

type Client<Endpoints = EndpointSet> = oauth2::Client<
    BasicErrorResponse,
    StandardTokenResponse<IdTokenField, BasicTokenType>,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
    Endpoints,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    Endpoints,
>;

/// The provider's discovery document.
#[derive(Deserialize)]
struct Metadata {
    issuer: String,
    authorization_endpoint: Url,
    token_endpoint: Url,
    jwks_uri: Url,
    userinfo_endpoint: Option<Url>,
    #[serde(default)]
    token_endpoint_auth_methods_supported: Vec<String>,
}

/// The client of one OpenID provider.
pub(crate) struct OidcProvider {
    env: Env,
    settings: OidcSettings,
    /// The token rules. The issuer is replaced by [`Metadata::issuer`], which may differ from the configured one by a trailing
    /// slash.
    rules: TokenRules,
    naming: NamingRules,
    /// The cached discovery document, with the monotonic time at which it was fetched.
    metadata: Mutex<Option<(Duration, Arc<Metadata>)>>,
    calls: Semaphore,
}

fn provider_error(resource: &str, error: impl fmt::Display) -> SignOnError {
    SignOnError::Provider(format!("can't read the provider's {resource}: {error}"))
}

fn bad_token(error: BadToken) -> SignOnError {
    SignOnError::Refused(match error {
        BadToken::UnknownKey | BadToken::KeysNotLoaded => {
            "the ID token is not signed with one of the provider's keys".to_owned()
        }
        BadToken::Invalid(reason) => format!("the ID token is refused: {reason}"),
    })
}

impl OidcProvider {
    pub(crate) fn new(env: Env, config: &Config, settings: OidcSettings) -> Self {
        let rules = config.token_rules(settings.issuer.clone(), vec![settings.client_id.clone()]);
        Self {
            env,
            settings,
            rules,
            naming: config.naming_rules(),
            metadata: Mutex::default(),
            calls: Semaphore::new(CONCURRENT_CALLS_MAX),
        }
    }

    async fn with_call_limits<T>(
        &self,
        calls: BoxFuture<'_, Result<T, SignOnError>>,
    ) -> Result<T, SignOnError> {
        let admitted = async {
            let _permit = self.calls.acquire().await;
            calls.await
        };
        let timed_out = || {
            SignOnError::Provider(format!(
                "the provider did not respond within {} s",
                LOGIN_STEP_TIMEOUT.as_secs()
            ))
        };
        timeout(LOGIN_STEP_TIMEOUT, admitted).await.unwrap_or_else(|_| Err(timed_out()))
    }

    async fn metadata(&self) -> Result<Arc<Metadata>, SignOnError> {
        let (now, cached) = (self.env.clock.monotonic(), self.metadata.lock().clone());
        if let Some((_, metadata)) = cached.filter(|(read_at, _)| now < *read_at + DISCOVERY_CACHE_TTL) {
            return Ok(metadata);
        }
        let metadata =
            Arc::new(self.discover().await.map_err(|error| provider_error("configuration", error))?);
        *self.metadata.lock() = Some((now, Arc::clone(&metadata)));
        Ok(metadata)
    }

    async fn discover(&self) -> io::Result<Metadata> {
        let issuer = self.settings.issuer.trim_end_matches('/');
        let url =
            Url::parse(&format!("{issuer}/.well-known/openid-configuration")).map_err(io::Error::other)?;
        let metadata: Metadata = serde_json::from_slice(&http_client::get(&self.env, &url).await?)?;
        if metadata.issuer.trim_end_matches('/') != issuer {
            return Err(io::Error::other(format!(
                "its issuer is {:.255}, and not http.oidc.issuer",
                metadata.issuer
            )));
        }
        let endpoints = [&metadata.authorization_endpoint, &metadata.token_endpoint, &metadata.jwks_uri];
        if let Some(url) =
            endpoints.into_iter().chain(&metadata.userinfo_endpoint).find(|url| !is_safe_for_secrets(url))
        {
            return Err(io::Error::other(format!("its endpoint {url} does not use https")));
        }
        Ok(metadata)
    }

    fn client(&self, metadata: &Metadata, redirect_uri: &str) -> Result<Client, SignOnError> {
        let redirect_uri = RedirectUrl::new(redirect_uri.to_owned()).map_err(|_| {
            SignOnError::Refused("the console's URL is not known; set http.oidc.console.url".to_owned())
        })?;
        let offers = |method: &str| {
            metadata.token_endpoint_auth_methods_supported.iter().any(|supported| supported == method)
        };
        let is_in_body = offers("client_secret_post") && !offers("client_secret_basic");
        let client = Client::<EndpointNotSet>::new(ClientId::new(self.settings.client_id.clone()))
            .set_auth_uri(AuthUrl::from_url(metadata.authorization_endpoint.clone()))
            .set_token_uri(TokenUrl::from_url(metadata.token_endpoint.clone()))
            .set_redirect_uri(redirect_uri)
            .set_auth_type(if is_in_body { AuthType::RequestBody } else { AuthType::BasicAuth });
        Ok(match &self.settings.client_secret {
            Some(secret) => client.set_client_secret(ClientSecret::new(secret.clone())),
            None => client,
        })
    }

    async fn authenticate(&self, code: &str, attempt: &LoginAttempt) -> Result<Bearer, SignOnError> {
        let metadata = self.metadata().await?;
        let (id_token, access_token) = self.exchange(&metadata, code, attempt).await?;
        let keys = http_client::get(&self.env, &metadata.jwks_uri)
            .await
            .map_err(|error| provider_error("keys", error))?;
        let keys = KeySet::read(&keys).map_err(|error| provider_error("keys", error))?;
        let rules = TokenRules { issuer: metadata.issuer.clone(), ..self.rules.clone() };
        let now_ms = self.env.clock.wall_ms();
        let mut claims = keys
            .id_token_claims(&id_token, &rules, (&self.settings.client_id, &attempt.nonce), now_ms)
            .map_err(bad_token)?;
        if let Some(url) = metadata.userinfo_endpoint.as_ref().filter(|_| claims.lacks_user_or_groups(&rules))
        {
            let userinfo =
                self.userinfo(url, &access_token).await.map_err(|error| provider_error("userinfo", error))?;
            claims.add_userinfo(userinfo).map_err(bad_token)?;
        }
        // A person needs the user claim, because the fallback claim would name the console.
        claims.identity(&rules).map_err(bad_token)?;
        let bearer = self.naming.identity(&claims, &rules).map_err(bad_token)?;
        if let Some(group) =
            self.settings.required_group.as_ref().filter(|group| !bearer.groups.contains(group))
        {
            return Err(SignOnError::Refused(format!(
                "the user {:.255} is not in the group {group}",
                bearer.user
            )));
        }
        let expires_ms =
            now_ms.saturating_add(i64::try_from(self.settings.session.as_millis()).unwrap_or(i64::MAX));
        Ok(Bearer { expires_ms, ..bearer })
    }

    /// Exchanges an authorization code for the ID token and the access token.
    async fn exchange(
        &self,
        metadata: &Metadata,
        code: &str,
        attempt: &LoginAttempt,
    ) -> Result<(String, String), SignOnError> {
        let client = self.client(metadata, &attempt.redirect_uri)?;
        let request = client.exchange_code(AuthorizationCode::new(code.to_owned()));
        let request = request.set_pkce_verifier(PkceCodeVerifier::new(attempt.verifier.clone()));
        let tokens = request.request_async(self).await.map_err(|error| match error {
            RequestTokenError::ServerResponse(error) => {
                SignOnError::Refused(format!("the provider refused the code: {:.255}", error.to_string()))
            }
            RequestTokenError::Request(error) => provider_error("tokens", error),
            other => provider_error("tokens", other),
        })?;
        let id_token = tokens.extra_fields().id_token.clone();
        let id_token = id_token.ok_or_else(|| provider_error("tokens", "the response has no ID token"))?;
        Ok((id_token, tokens.access_token().secret().clone()))
    }

    async fn userinfo(&self, url: &Url, access_token: &str) -> io::Result<Value> {
        let request = Request::get(url.as_str())
            .header(header::AUTHORIZATION, format!("Bearer {access_token}"))
            .header(header::ACCEPT, "application/json");
        let request = request.body(Bytes::new()).map_err(io::Error::other)?;
        let response =
            http_client::without_redirects(&self.env).send(url, request).await.map_err(io::Error::other)?;
        if !response.status().is_success() {
            return Err(io::Error::other(format!("the server responded with {}", response.status())));
        }
        Ok(serde_json::from_slice(response.body())?)
    }
}

#[async_trait]
impl IdentityProvider for OidcProvider {
    fn console_url(&self) -> Option<&str> {
        self.settings.console_url.as_deref()
    }

    async fn begin(&self, redirect_uri: &str) -> Result<(String, LoginAttempt), SignOnError> {
        let metadata = self.with_call_limits(Box::pin(self.metadata())).await?;
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let nonce = CsrfToken::new_random().into_secret();
        let (url, state) = self
            .client(&metadata, redirect_uri)?
            .authorize_url(CsrfToken::new_random)
            .add_scopes(self.settings.scopes.iter().cloned().map(Scope::new))
            .add_extra_param("nonce", &nonce)
            .set_pkce_challenge(challenge)
            .url();
        let (state, verifier, redirect_uri) =
            (state.into_secret(), verifier.into_secret(), redirect_uri.to_owned());
        Ok((url.into(), LoginAttempt { state, verifier, nonce, redirect_uri }))
    }

    async fn redeem(&self, code: &str, attempt: &LoginAttempt) -> Result<Bearer, SignOnError> {
        self.with_call_limits(Box::pin(self.authenticate(code, attempt))).await
    }
}

impl<'c> AsyncHttpClient<'c> for OidcProvider {
    type Error = io::Error;
    type Future = BoxFuture<'c, io::Result<HttpResponse>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        Box::pin(async move {
            let url = Url::parse(&request.uri().to_string()).map_err(io::Error::other)?;
            oauth::exchange(&http_client::without_redirects(&self.env), &url, request)
                .await
                .map_err(io::Error::other)
        })
    }
}
