//! Fetches credentials with `aws-config`, through the store's HTTP client, and caches them until shortly before they expire.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use async_trait::async_trait;
use aws_config::{BehaviorVersion, Region, retry::RetryConfig};
use aws_credential_types::Credentials;
use aws_credential_types::provider::{
    ProvideCredentials as _, SharedCredentialsProvider, error::CredentialsError,
};
use aws_runtime::env_config::file::{EnvConfigFileKind, EnvConfigFiles};
use aws_smithy_runtime_api::client::{
    http::{HttpConnector, HttpConnectorFuture, SharedHttpConnector, http_client_fn},
    orchestrator::{HttpRequest, HttpResponse},
    result::ConnectorError,
};
use aws_smithy_types::body::SdkBody;
use aws_types::os_shim_internal::Env;
use http::StatusCode;
use klamm_env::{Clock as _, OsClock};
use klamm_http_client::causes;
use object_store::{CredentialProvider, Error, aws::AwsCredential};
use tokio::{
    sync::{Mutex, OnceCell},
    task::JoinHandle,
    time::{error::Elapsed, timeout},
};

use crate::{environment::Options, failure::StatusError};

/// Credentials are refreshed this long before they expire.
const REFRESH_BEFORE_EXPIRY_MS: i64 = 5 * 60 * 1000;
/// The minimum time between fetches from a source that keeps returning nearly expired credentials.
const REFRESH_INTERVAL_MS_MIN: i64 = 10 * 1000;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const FETCH_TIMEOUT: Duration = Duration::from_secs(120);

type Fetch = JoinHandle<Result<Result<Credentials, CredentialsError>, Elapsed>>;

/// The library's chain of sources, which sees only these variables and this configuration file.
pub(super) struct SdkProvider {
    variables: Options,
    config: String,
    region: String,
    transport: Transport,
    chain: OnceCell<SharedCredentialsProvider>,
    pending: Mutex<Option<Fetch>>,
    clock: OsClock,
    /// The credentials and the time of their refresh. Locked during a fetch, so concurrent requests share it.
    cached: Mutex<Option<(Arc<AwsCredential>, i64)>>,
}

#[derive(Debug, thiserror::Error)]
#[error("the returned credentials are empty, or have a control character")]
struct InvalidCredentials;

impl SdkProvider {
    pub(super) fn new(variables: Options, config: String, region: String, http: reqwest::Client) -> Self {
        let transport = Transport { http, last_error: Arc::default() };
        Self {
            variables,
            config,
            region,
            transport,
            chain: OnceCell::new(),
            pending: Mutex::new(None),
            clock: OsClock::new(),
            cached: Mutex::new(None),
        }
    }

    #[klamm_env::boxed]
    async fn load_chain(&self) -> SharedCredentialsProvider {
        let transport = self.transport.clone();
        let config = aws_config::defaults(BehaviorVersion::latest())
            .env(Env::from(self.variables.clone().into_iter().collect::<std::collections::HashMap<_, _>>()))
            .profile_files(
                EnvConfigFiles::builder().with_contents(EnvConfigFileKind::Config, &self.config).build(),
            )
            .region(Region::new(self.region.clone()))
            .retry_config(RetryConfig::disabled())
            .http_client(http_client_fn(move |_, _| SharedHttpConnector::new(transport.clone())));
        config.load().await.credentials_provider().expect("the default chain is used")
    }

    /// A fetch outlives a caller that gives up, and the next caller waits for it. The library does not end a `credential_process`, so
    /// each new fetch would leave another hanging one behind.
    async fn fetch(&self) -> Result<Credentials, Box<dyn std::error::Error + Send + Sync>> {
        let chain = self.chain.get_or_init(|| self.load_chain()).await.clone();
        let mut pending = self.pending.lock().await;
        let task = pending.get_or_insert_with(|| {
            self.transport.last_error.lock().take();
            tokio::spawn(timeout(FETCH_TIMEOUT, async move { chain.provide_credentials().await }))
        });
        let outcome = task.await;
        *pending = None;
        outcome??.map_err(|error| self.explain(&error))
    }

    /// Prefers a server's response to the library's error, because its status tells whether a retry can help.
    fn explain(&self, error: &CredentialsError) -> Box<dyn std::error::Error + Send + Sync> {
        self.transport.last_error.lock().take().unwrap_or_else(|| {
            let cause = causes(error).last().unwrap_or(error).to_string();
            match cause.split_once(". Stderr:") {
                Some((failure, _)) => {
                    format!("credential_process failed; run it by hand to see why ({failure})")
                }
                None if self.config.contains("\nsso_") => {
                    format!("the login by SSO is missing or invalid; run `aws sso login` ({cause})")
                }
                None if causes(error).any(|cause| cause.is::<std::io::Error>()) => {
                    format!("the token's file or the program can't be read: {cause}")
                }
                None => cause,
            }
            .into()
        })
    }
}

impl fmt::Debug for SdkProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SdkProvider").finish_non_exhaustive()
    }
}

#[async_trait]
impl CredentialProvider for SdkProvider {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> Result<Arc<AwsCredential>, Error> {
        let mut cached = self.cached.lock().await;
        if let Some((keys, _)) =
            cached.as_ref().filter(|(_, refresh_at_ms)| self.clock.wall_ms() < *refresh_at_ms)
        {
            return Ok(Arc::clone(keys));
        }
        let failed = |source| Error::Generic { store: "S3", source };
        let fetched = self.fetch().await.map_err(failed)?;
        let token = fetched.session_token().filter(|token| !token.is_empty());
        // `object_store` panics on a value that is not valid in an HTTP header.
        if [fetched.access_key_id(), fetched.secret_access_key()].contains(&"")
            || [fetched.access_key_id(), token.unwrap_or_default()]
                .iter()
                .any(|value| value.contains(char::is_control))
        {
            return Err(failed(InvalidCredentials.into()));
        }
        let keys = Arc::new(AwsCredential {
            key_id: fetched.access_key_id().to_owned(),
            secret_key: fetched.secret_access_key().to_owned(),
            token: token.map(str::to_owned),
        });
        let since_epoch = fetched.expiry().map(|time| time.duration_since(UNIX_EPOCH).unwrap_or_default());
        let expires_ms = since_epoch.and_then(|time| time.as_millis().try_into().ok()).unwrap_or(i64::MAX);
        let earliest_ms = expires_ms.min(self.clock.wall_ms() + REFRESH_INTERVAL_MS_MIN);
        *cached = Some((Arc::clone(&keys), earliest_ms.max(expires_ms - REFRESH_BEFORE_EXPIRY_MS)));
        Ok(keys)
    }
}

#[derive(Debug, Clone)]
struct Transport {
    http: reqwest::Client,
    /// Why the latest request failed, if it did.
    last_error: Arc<parking_lot::Mutex<Option<Box<dyn std::error::Error + Send + Sync>>>>,
}

impl Transport {
    async fn send(
        &self,
        request: http::Request<SdkBody>,
    ) -> reqwest::Result<(StatusCode, http::HeaderMap, bytes::Bytes)> {
        let mut request =
            reqwest::Request::try_from(request.map(|body| body.bytes().unwrap_or_default().to_vec()))?;
        *request.timeout_mut() = Some(REQUEST_TIMEOUT);
        let response = self.http.execute(request).await?;
        Ok((response.status(), response.headers().clone(), response.bytes().await?))
    }
}

impl HttpConnector for Transport {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let transport = self.clone();
        HttpConnectorFuture::new(async move {
            let request = request.try_into_http1x().map_err(|error| ConnectorError::user(error.into()))?;
            let (status, headers, body) = transport.send(request).await.map_err(|error| {
                let error = klamm_http_client::Error::from(error);
                let reason = error.to_string().into();
                *transport.last_error.lock() = Some(error.into());
                ConnectorError::other(reason, None)
            })?;
            let refusal = || StatusError { status, body: String::from_utf8_lossy(&body).into_owned() }.into();
            *transport.last_error.lock() = (!status.is_success()).then(refusal);
            let mut response = HttpResponse::new(status.into(), SdkBody::from(body));
            *response.headers_mut() =
                headers.try_into().map_err(|error| ConnectorError::other(Box::new(error), None))?;
            Ok(response)
        })
    }
}
