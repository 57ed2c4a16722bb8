//! Fetches the AWS credentials that `object_store` can't: from `credential_process`, from STS's AssumeRole, and from a container's endpoint
//! without a token file. They are cached until shortly before they expire. Invariant: no error quotes a successful response or a program's
//! output.

use std::{
    fmt, io,
    process::{ExitStatus, Stdio},
    sync::Arc,
};

use async_trait::async_trait;
use chrono::DateTime;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use klamm_env::{Clock as _, OsClock};
use object_store::{
    CredentialProvider, Error,
    aws::{AwsAuthorizer, AwsCredential, AwsCredentialProvider},
    client::{HttpClient, HttpError, HttpRequest, HttpRequestBody},
};
use tokio::{process::Command, sync::Mutex};
use url::{Url, form_urlencoded};

use super::Role;
use crate::failure::{StatusError, substring_between};

/// Credentials are refreshed this long before they expire.
const REFRESH_BEFORE_EXPIRY_MS: i64 = 5 * 60 * 1000;
/// The minimum time between fetches from a source that keeps returning nearly expired credentials.
const REFRESH_INTERVAL_MS_MIN: i64 = 10 * 1000;

/// The method by which temporary credentials are fetched.
pub(super) enum Request {
    Process { program: String, arguments: Vec<String> },
    AssumeRole { role: Role, source: AwsCredentialProvider, endpoint: Url, region: String },
    Container { endpoint: Url, token: Option<String> },
}

#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error("credential_process {0} can't be run: {1}")]
    Spawn(String, io::Error),
    #[error("credential_process {0} failed ({1}): run it by hand to see why")]
    Exit(String, ExitStatus),
    #[error("the returned credentials have no valid {0}")]
    Field(&'static str),
    #[error("{0}")]
    Request(#[from] http::Error),
    #[error("{0}")]
    Http(#[from] HttpError),
    #[error("{0}")]
    Status(#[from] StatusError),
    #[error("{0}")]
    Signing(#[from] Error),
}

struct CachedCredentials {
    keys: Arc<AwsCredential>,
    refresh_at_ms: i64,
}

pub(super) struct TemporaryCredentialProvider {
    request: Request,
    http: HttpClient,
    clock: OsClock,
    /// Locked during a fetch, so concurrent requests share it.
    cached: Mutex<Option<CachedCredentials>>,
}

impl TemporaryCredentialProvider {
    pub(super) fn new(request: Request, http: HttpClient) -> Self {
        Self { request, http, clock: OsClock::new(), cached: Mutex::new(None) }
    }

    async fn fetch(&self) -> Result<CachedCredentials, FetchError> {
        match &self.request {
            Request::Process { program, arguments } => {
                let mut command = Command::new(program);
                let output = command.args(arguments).stdin(Stdio::null()).kill_on_drop(true).output().await;
                let output = output.map_err(|error| FetchError::Spawn(program.clone(), error))?;
                if !output.status.success() {
                    return Err(FetchError::Exit(program.clone(), output.status));
                }
                self.parse_json(&output.stdout)
            }
            Request::AssumeRole { role, source, endpoint, region } => {
                let keys = source.get_credential().await?;
                let mut request = http::Request::post(endpoint.as_str())
                    .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
                    .body(HttpRequestBody::from(assume_role_form(role)))?;
                AwsAuthorizer::new(&keys, "sts", region).try_authorize(&mut request, None)?;
                let xml = self.send(request).await?;
                self.parse(|name| Some(substring_between(&xml, &format!("<{name}>"), "<")?.trim().to_owned()))
            }
            Request::Container { endpoint, token } => {
                let mut request = http::Request::get(endpoint.as_str());
                if let Some(token) = token {
                    request = request.header(AUTHORIZATION, token);
                }
                let request = request.body(HttpRequestBody::empty())?;
                self.parse_json(self.send(request).await?.as_bytes())
            }
        }
    }

    async fn send(&self, request: HttpRequest) -> Result<String, FetchError> {
        let (head, body) = self.http.execute(request).await?.into_parts();
        let body = String::from_utf8_lossy(&body.bytes().await?).into_owned();
        if head.status.is_success() {
            Ok(body)
        } else {
            Err(StatusError { status: head.status, body }.into())
        }
    }

    fn parse_json(&self, text: &[u8]) -> Result<CachedCredentials, FetchError> {
        let json: serde_json::Value = serde_json::from_slice(text).map_err(|_| FetchError::Field("JSON"))?;
        self.parse(|name| json[name].as_str().map(str::to_owned))
    }

    fn parse(&self, field: impl Fn(&str) -> Option<String>) -> Result<CachedCredentials, FetchError> {
        // `object_store` panics on a value that is not valid in an HTTP header.
        let optional = |name: &'static str| match field(name) {
            Some(value) if value.contains(char::is_control) => Err(FetchError::Field(name)),
            value => Ok(value.filter(|value| !value.is_empty())),
        };
        let required =
            |name: &'static str| optional(name).and_then(|value| value.ok_or(FetchError::Field(name)));
        let token = optional("SessionToken")?.or(optional("Token")?);
        let keys = AwsCredential {
            key_id: required("AccessKeyId")?,
            secret_key: required("SecretAccessKey")?,
            token,
        };
        let expires_ms = match optional("Expiration")? {
            Some(time) => DateTime::parse_from_rfc3339(&time)
                .map_err(|_| FetchError::Field("Expiration"))?
                .timestamp_millis(),
            None => i64::MAX,
        };
        let earliest_ms = expires_ms.min(self.clock.wall_ms() + REFRESH_INTERVAL_MS_MIN);
        Ok(CachedCredentials {
            keys: Arc::new(keys),
            refresh_at_ms: earliest_ms.max(expires_ms - REFRESH_BEFORE_EXPIRY_MS),
        })
    }
}

fn assume_role_form(role: &Role) -> String {
    form_urlencoded::Serializer::new(String::new())
        .append_pair("Action", "AssumeRole")
        .append_pair("Version", "2011-06-15")
        .append_pair("RoleArn", &role.arn)
        .append_pair("RoleSessionName", role.session_name.as_deref().unwrap_or("klamm"))
        .extend_pairs(role.external_id.as_ref().map(|id| ("ExternalId", id)))
        .extend_pairs(role.duration_s.as_ref().map(|seconds| ("DurationSeconds", seconds)))
        .finish()
}

impl fmt::Debug for TemporaryCredentialProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TemporaryCredentialProvider").finish_non_exhaustive()
    }
}

#[async_trait]
impl CredentialProvider for TemporaryCredentialProvider {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> Result<Arc<AwsCredential>, Error> {
        let mut cached = self.cached.lock().await;
        if let Some(fetched) = cached.as_ref().filter(|fetched| self.clock.wall_ms() < fetched.refresh_at_ms)
        {
            return Ok(Arc::clone(&fetched.keys));
        }
        let fetched =
            self.fetch().await.map_err(|error| Error::Generic { store: "S3", source: error.into() })?;
        Ok(Arc::clone(&cached.insert(fetched).keys))
    }
}
