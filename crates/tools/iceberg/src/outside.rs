//! Publishes tables to an outside REST catalog. Klamm's own metadata file stays the source of truth.
//!
//! Invariants: each call loads the catalog's table and commits only the difference, so the next call resolves a commit with an unknown
//! outcome. No table is dropped or purged. No error contains a token, a secret or a configured URL.

mod diff;
mod login;

use std::time::Duration;

use bytes::Bytes;
use klamm_env::Env;
use klamm_http_client::{Client, Method, Options, ProxySettings, Request, StatusCode, header};
use klamm_iceberg_api::Namespace;
use serde_json::{Value, json};
use tokio::{sync::OnceCell, time::timeout};
use url::{Url, form_urlencoded};

use self::login::{ClientCredentials, Login};

const PUBLISH_TIMEOUT: Duration = Duration::from_secs(10);
/// Responses hold a table's whole metadata, in which the snapshots' offsets alone can take 8 MiB.
const RESPONSE_BYTES_MAX: usize = 32 << 20;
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
    /// Both a token and a credential are set.
    #[error("set only one of iceberg.catalog.token and iceberg.catalog.credential")]
    TwoLogins,
}

/// Why a table was not published. The catalog may still have applied the commit.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PublishError {
    #[error("the outside catalog did not respond within {} s", PUBLISH_TIMEOUT.as_secs())]
    TimedOut,
    #[error("the request to the outside catalog failed: {0}")]
    Request(#[from] klamm_http_client::Error),
    #[error("the login to the outside catalog failed: {0}")]
    Login(#[from] login::LoginError),
    #[error("the outside catalog responded to {operation} with {status}: {message}")]
    Refused { operation: &'static str, status: StatusCode, message: String },
    #[error("the outside catalog's response to {0} is not that of a REST catalog; check iceberg.catalog.url")]
    Malformed(&'static str),
    #[error("the table {table} in the outside catalog {conflict}")]
    Conflict { table: String, conflict: diff::Conflict },
}

/// A client of an outside REST catalog, shared by a broker's exports.
pub struct OutsideCatalog {
    client: Client,
    url: Url,
    warehouse: String,
    namespace: String,
    login: Login,
    /// The path of the namespaces, which includes the prefix from `/v1/config`.
    namespaces_path: OnceCell<String>,
}

impl OutsideCatalog {
    /// Creates a client. It makes no request yet.
    ///
    /// # Errors
    /// If a URL or the credential is malformed, or two logins are set.
    pub fn new(env: &Env, settings: OutsideCatalogSettings) -> Result<Self, InvalidCatalog> {
        let url = parse_url("iceberg.catalog.url", &settings.url)?;
        let login = match (settings.token.is_empty(), settings.credential.is_empty()) {
            (true, true) => Login::Anonymous,
            (false, true) => Login::Token(settings.token),
            (true, false) => {
                let (id, secret) = settings.credential.split_once(':').ok_or(InvalidCatalog::Credential)?;
                let default_url = format!("{}/v1/oauth/tokens", settings.url.trim_end_matches('/'));
                let endpoint =
                    parse_url("iceberg.catalog.token.url", or_default(&settings.token_url, &default_url))?;
                let scope = or_default(&settings.scope, "catalog");
                Login::OAuth(Box::new(ClientCredentials::new(env, endpoint, id, secret, scope)))
            }
            (false, false) => return Err(InvalidCatalog::TwoLogins),
        };
        let options = Options {
            proxies: ProxySettings::from_env(),
            response_bytes_max: RESPONSE_BYTES_MAX,
            ..Options::default()
        };
        Ok(Self {
            client: Client::new(env, options),
            url,
            warehouse: settings.warehouse,
            namespace: or_default(&settings.namespace, Namespace::Topics.name()).to_owned(),
            login,
            namespaces_path: OnceCell::new(),
        })
    }

    /// Brings the catalog's table up to `metadata`. It creates the table and its namespace if they are missing.
    pub(crate) async fn publish(
        &self,
        namespace: Namespace,
        topic: &str,
        metadata: &Value,
    ) -> Result<(), PublishError> {
        let namespace = match namespace {
            Namespace::Topics => self.namespace.clone(),
            Namespace::Errors => format!("{}_errors", self.namespace),
        };
        let commit = Box::pin(self.commit_difference(&namespace, topic, metadata));
        timeout(PUBLISH_TIMEOUT, commit).await.unwrap_or(Err(PublishError::TimedOut))
    }

    async fn commit_difference(
        &self,
        namespace: &str,
        topic: &str,
        metadata: &Value,
    ) -> Result<(), PublishError> {
        let namespaces = self.namespaces_path.get_or_try_init(|| self.load_namespaces_path()).await?;
        let path = format!("{namespaces}/{}/tables/{}", encode(namespace), encode(topic));
        let published = match self.call("loadTable", &path, None).await {
            Ok(mut table) if table["metadata"].is_object() => table["metadata"].take(),
            Ok(_) => return Err(PublishError::Malformed("loadTable")),
            Err(PublishError::Refused { status: StatusCode::NOT_FOUND, .. }) => Value::Null,
            Err(error) => return Err(error),
        };
        if published.is_null() {
            self.create_namespace(namespaces, namespace).await?;
        }
        let commit = diff::diff(&published, metadata)
            .map_err(|conflict| PublishError::Conflict { table: format!("{namespace}.{topic}"), conflict })?;
        if !commit.updates.is_empty() {
            let body = json!({
                "identifier": {"namespace": [namespace], "name": topic},
                "requirements": commit.requirements,
                "updates": commit.updates,
            });
            self.call("updateTable", &path, Some(body)).await?;
        }
        Ok(())
    }

    async fn load_namespaces_path(&self) -> Result<String, PublishError> {
        let root = format!("{}/v1", self.url.path().trim_end_matches('/'));
        let path = match self.warehouse.as_str() {
            "" => format!("{root}/config"),
            warehouse => format!("{root}/config?warehouse={}", encode(warehouse)),
        };
        let config = self.call("getConfig", &path, None).await?;
        // Catalogs send the prefix already encoded, and it may have several segments.
        let prefix = config["overrides"]["prefix"].as_str().or(config["defaults"]["prefix"].as_str());
        Ok(match prefix.unwrap_or_default().trim_matches('/') {
            "" => format!("{root}/namespaces"),
            prefix => format!("{root}/{prefix}/namespaces"),
        })
    }

    async fn create_namespace(&self, path: &str, namespace: &str) -> Result<(), PublishError> {
        let body = json!({"namespace": [namespace], "properties": {}});
        match self.call("createNamespace", path, Some(body)).await {
            // A principal that may not create namespaces can still use an existing one.
            Ok(_)
            | Err(PublishError::Refused { status: StatusCode::CONFLICT | StatusCode::FORBIDDEN, .. }) => {
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Sends a GET, or a POST if there is a body. `operation` is the request's name in the REST specification.
    async fn call(
        &self,
        operation: &'static str,
        path: &str,
        body: Option<Value>,
    ) -> Result<Value, PublishError> {
        let token = self.login.token(&self.client).await?;
        let request = build_request(path, token.as_deref(), body)?;
        let response = self.client.send(&self.url, request).await?;
        let status = response.status();
        let body: Option<Value> = serde_json::from_slice(response.body()).ok();
        if status.is_success() {
            return body.ok_or(PublishError::Malformed(operation));
        }
        // The REST specification also allows 419 for an expired token.
        if matches!(status.as_u16(), 401 | 419) {
            self.login.invalidate().await;
        }
        let body = body.unwrap_or_default();
        let mut message = body["error"]["message"].as_str().unwrap_or("no message").to_owned();
        if let Some(token) = token {
            message = message.replace(token.as_str(), "[hidden]");
        }
        let message = message.replace(char::is_control, " ").chars().take(MESSAGE_CHARS_MAX).collect();
        Err(PublishError::Refused { operation, status, message })
    }
}

fn build_request(
    path: &str,
    token: Option<&str>,
    body: Option<Value>,
) -> Result<Request<Bytes>, klamm_http_client::Error> {
    let mut request = Request::get(path).header(header::ACCEPT, "application/json");
    if let Some(token) = token {
        request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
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
