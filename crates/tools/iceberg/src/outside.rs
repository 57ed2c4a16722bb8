//! Publishes tables to an outside REST catalog. Klamm's own metadata file stays the source of truth.
//!
//! Invariants: each update loads the catalog's table and commits only the difference, so the next one resolves a commit with an unknown
//! outcome. No table is dropped or purged. No error contains a token, a secret or a configured URL.

mod diff;
mod login;
mod tables;

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use klamm_api::iceberg::Namespace;
use klamm_env::Env;
use klamm_http_client::{
    Client, Method, Options, Request, StatusCode, header,
    oauth::{ClientCredentials, Grant, SecretPlacement},
};
use klamm_store_object::AwsIdentity;
use serde_json::Value;
use tokio::{
    sync::{OnceCell, Semaphore, SemaphorePermit},
    time::timeout,
};
use url::{Url, form_urlencoded};

use self::login::Login;
pub(crate) use self::{
    diff::may_have_lost_files,
    tables::{Identifier, Updated, Wanted, other_manifest_lists},
};

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Responses hold a table's whole metadata, in which the snapshots' offsets alone can take 8 MiB.
const RESPONSE_BYTES_MAX: usize = 32 << 20;
/// The number of tables that are published at a time. Each has its metadata in memory several times.
const CONCURRENT_TABLES: usize = 12;
const MESSAGE_CHARS_MAX: usize = 500;

/// The broker keys `iceberg.catalog.*`. An empty string means that the key is not set.
#[derive(Clone, Default)]
pub struct OutsideCatalogSettings {
    /// The catalog's URL, without `/v1`.
    pub url: String,
    /// The warehouse to select, if the catalog has several.
    pub warehouse: String,
    /// The tables' namespace, by default `topics`. Error tables are in `NAME_errors`.
    pub namespace: String,
    /// A fixed bearer token.
    pub token: String,
    /// `ID:SECRET` for OAuth's client credentials grant.
    pub credential: String,
    /// The OAuth scope, by default `catalog`.
    pub scope: String,
    /// The OAuth token endpoint, by default the catalog's `/v1/oauth/tokens`.
    pub token_url: String,
    /// The service for which requests are signed with AWS's SigV4, such as `glue`.
    pub sigv4_service: String,
    /// The region of those signatures, by default that in the URL.
    pub sigv4_region: String,
    /// The environment variables with AWS's credentials.
    pub variables: BTreeMap<String, String>,
}

/// Why the settings of an outside catalog are invalid.
#[derive(Debug, thiserror::Error)]
pub enum InvalidCatalog {
    /// The URL in this key is unusable.
    #[error("{0} must be an http or https URL without a user or password")]
    Url(&'static str),
    /// The credential has no colon.
    #[error("iceberg.catalog.credential must have the form ID:SECRET")]
    Credential,
    /// Several ways to log in are set.
    #[error(
        "set only one of iceberg.catalog.token, iceberg.catalog.credential and iceberg.catalog.sigv4.service"
    )]
    TwoLogins,
    /// The service or the region of SigV4 is missing or malformed.
    #[error(
        "iceberg.catalog.sigv4.service and .sigv4.region must be names such as glue and eu-west-1; only a URL of AWS implies the region"
    )]
    Signing,
}

/// Why a table was not published. The catalog may still have applied the commit.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PublishError {
    #[error("the outside catalog did not respond within {} s", CALL_TIMEOUT.as_secs())]
    TimedOut,
    #[error("the request to the outside catalog failed: {0}")]
    Request(#[from] klamm_http_client::Error),
    #[error("the login to the outside catalog failed: {0}")]
    Login(#[from] login::LoginError),
    #[error("the outside catalog responded to {operation} with {status}: {message}")]
    Refused { operation: &'static str, status: StatusCode, message: String },
    #[error("the outside catalog's response to {0} is not that of a REST catalog; check iceberg.catalog.url")]
    Malformed(&'static str),
    #[error("the outside catalog has accepted a commit, and not applied it")]
    Ignored,
    #[error("the table {table} in the outside catalog {conflict}")]
    Conflict { table: String, conflict: diff::Conflict },
}

/// A client of an outside REST catalog, shared by a broker's exports.
pub struct OutsideCatalog {
    env: Env,
    client: Client,
    url: Url,
    warehouse: String,
    namespace: String,
    login: Login,
    /// The start of all paths, with the prefix from `/v1/config`.
    root: OnceCell<String>,
    permits: Semaphore,
}

impl OutsideCatalog {
    /// Creates a client. It makes no request yet.
    ///
    /// # Errors
    /// If a URL or the credential is malformed, or two logins are set.
    pub fn new(env: &Env, settings: OutsideCatalogSettings) -> Result<Self, InvalidCatalog> {
        let url = parse_url("iceberg.catalog.url", &settings.url)?;
        let login = match (settings.token.is_empty(), settings.credential.is_empty()) {
            (true, true) if !(settings.sigv4_service.is_empty() && settings.sigv4_region.is_empty()) => {
                let in_url = url
                    .domain()
                    .filter(|host| host.contains(".amazonaws.com"))
                    .and_then(|host| host.split(".amazonaws.com").next()?.rsplit('.').next());
                let (service, region) = (
                    settings.sigv4_service,
                    or_default(&settings.sigv4_region, in_url.unwrap_or_default()).to_owned(),
                );
                let is_name = |name: &&String| {
                    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
                };
                [&service, &region].iter().all(is_name).then_some(()).ok_or(InvalidCatalog::Signing)?;
                Login::Aws { identity: AwsIdentity::new(settings.variables).into(), service, region }
            }
            _ if !settings.sigv4_service.is_empty() => return Err(InvalidCatalog::TwoLogins),
            (true, true) => Login::Anonymous,
            (false, true) => Login::Token(settings.token),
            (true, false) => {
                let (id, secret) = settings.credential.split_once(':').ok_or(InvalidCatalog::Credential)?;
                let default_url = format!("{}/v1/oauth/tokens", settings.url.trim_end_matches('/'));
                let endpoint =
                    parse_url("iceberg.catalog.token.url", or_default(&settings.token_url, &default_url))?;
                let (id, secret) = (id.to_owned(), secret.to_owned());
                let scope = Some(or_default(&settings.scope, "catalog").to_owned());
                let grant = Grant { endpoint, id, secret, scope, placement: SecretPlacement::Form };
                Login::OAuth(Box::new(ClientCredentials::new(env, grant)))
            }
            (false, false) => return Err(InvalidCatalog::TwoLogins),
        };
        let options = Options { response_bytes_max: RESPONSE_BYTES_MAX, ..Options::default() };
        Ok(Self {
            env: env.clone(),
            client: Client::new(env, options),
            url,
            warehouse: settings.warehouse,
            namespace: or_default(&settings.namespace, Namespace::Topics.name()).to_owned(),
            login,
            root: OnceCell::new(),
            permits: Semaphore::new(CONCURRENT_TABLES),
        })
    }

    /// Returns the name of one of a topic's tables. `namespace` is the topic's own choice.
    pub(crate) fn identifier(&self, kind: Namespace, namespace: Option<&str>, table: &str) -> Identifier {
        let suffix = if kind == Namespace::Errors { "_errors" } else { "" };
        Identifier {
            namespace: format!("{}{suffix}", namespace.unwrap_or(&self.namespace)),
            name: table.to_owned(),
        }
    }

    /// Waits for the right to publish a table. Returns None if other tables keep the catalog busy, so that the export goes on.
    pub(crate) async fn permit(&self) -> Option<SemaphorePermit<'_>> {
        timeout(CALL_TIMEOUT, self.permits.acquire()).await.ok()?.ok()
    }

    async fn load_root(&self) -> Result<String, PublishError> {
        let root = format!("{}/v1", self.url.path().trim_end_matches('/'));
        let path = match self.warehouse.as_str() {
            "" => format!("{root}/config"),
            warehouse => format!("{root}/config?warehouse={}", encode(warehouse)),
        };
        let config = self.send("getConfig", &path, None, false).await?;
        // Catalogs send the prefix already encoded, and it may have several segments.
        let prefix = config["overrides"]["prefix"].as_str().or(config["defaults"]["prefix"].as_str());
        Ok(match prefix.unwrap_or_default().trim_matches('/') {
            "" => root,
            prefix => format!("{root}/{prefix}"),
        })
    }

    /// Sends a GET, or a POST if there is a body. `operation` is the request's name in the REST specification.
    #[klamm_env::boxed]
    async fn call(
        &self,
        operation: &'static str,
        path: &str,
        body: Option<Value>,
        wants_credentials: bool,
    ) -> Result<Value, PublishError> {
        let call = async {
            let root = self.root.get_or_try_init(|| self.load_root()).await?;
            self.send(operation, &format!("{root}/{path}"), body, wants_credentials).await
        };
        timeout(CALL_TIMEOUT, call).await.unwrap_or(Err(PublishError::TimedOut))
    }

    #[klamm_env::boxed]
    async fn send(
        &self,
        operation: &'static str,
        path: &str,
        body: Option<Value>,
        wants_credentials: bool,
    ) -> Result<Value, PublishError> {
        let mut request = build_request(path, body, wants_credentials)?;
        let secret = self.login.authorize(&self.url, &mut request).await?;
        let response = self.client.send(&self.url, request).await?;
        let status = response.status();
        let body: Option<Value> = serde_json::from_slice(response.body()).ok();
        if status.is_success() {
            return body
                .or((status == StatusCode::NO_CONTENT).then_some(Value::Null))
                .ok_or(PublishError::Malformed(operation));
        }
        // The REST specification also allows 419 for an expired token.
        if matches!(status.as_u16(), 401 | 419) {
            self.login.invalidate().await;
        }
        let body = body.unwrap_or_default();
        let mut message =
            body["error"]["message"].as_str().or(body["message"].as_str()).unwrap_or("no message").to_owned();
        if let Some(secret) = secret {
            message = message.replace(secret.as_str(), "[hidden]");
        }
        let message = message.replace(char::is_control, " ").chars().take(MESSAGE_CHARS_MAX).collect();
        Err(PublishError::Refused { operation, status, message })
    }
}

fn build_request(
    path: &str,
    body: Option<Value>,
    wants_credentials: bool,
) -> Result<Request<Bytes>, klamm_http_client::Error> {
    let mut request = Request::get(path).header(header::ACCEPT, "application/json");
    if wants_credentials {
        request = request.header("X-Iceberg-Access-Delegation", "vended-credentials");
    }
    if body.is_some() {
        request = request.method(Method::POST).header(header::CONTENT_TYPE, "application/json");
    }
    Ok(request.body(body.map(|body| Bytes::from(body.to_string())).unwrap_or_default())?)
}

fn parse_url(key: &'static str, text: &str) -> Result<Url, InvalidCatalog> {
    Url::parse(text)
        .ok()
        .filter(|url| {
            matches!(url.scheme(), "http" | "https") && url.username().is_empty() && url.password().is_none()
        })
        .ok_or(InvalidCatalog::Url(key))
}

fn or_default<'a>(setting: &'a str, default: &'a str) -> &'a str {
    if setting.is_empty() { default } else { setting }
}

/// Percent-encodes a path segment or a query value.
fn encode(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>().replace('+', "%20")
}
