//! A client for the brokers' REST API (docs/reference/http.md). The password never appears in an error or in `Debug` output.

mod url;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, header};
use http_body_util::{BodyExt, Limited};
use reqwest::{Client, redirect::Policy};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub use self::url::encode;

const CALL_TIMEOUT: Duration = Duration::from_secs(15);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const RESPONSE_BYTES_MAX: usize = 32 << 20;

#[derive(Debug, thiserror::Error)]
pub enum RestError {
    #[error("can't reach {url}: {cause}")]
    Unreachable { url: String, cause: String },
    /// The broker returned an HTTP error status. `message` is the `error` field of the response.
    #[error("{message} (HTTP {status})")]
    Refused { status: u16, message: String },
    #[error("{url} gave a response that the operator does not understand: {cause}")]
    Malformed { url: String, cause: String },
}

#[derive(Debug, thiserror::Error)]
#[error("it has no usable certificate in PEM")]
pub struct InvalidCaCertificate;

#[derive(Clone)]
pub struct Login {
    pub user: String,
    pub password: String,
}

/// A client for one cluster's REST API. It is cheap to clone. Clones share connections, on which a broker verifies the password only once a
/// minute.
#[derive(Clone)]
pub struct RestClient {
    client: Client,
    /// The scheme, host and port, such as `https://events.prod.svc:8080`.
    base_url: String,
    login: Option<Login>,
}

impl RestClient {
    pub fn new(
        base_url: String,
        ca_pem: Option<&[u8]>,
        login: Option<Login>,
    ) -> Result<Self, InvalidCaCertificate> {
        let mut roots = rustls::RootCertStore::empty();
        if let Some(pem) = ca_pem
            && roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem).flatten()).0 == 0
        {
            return Err(InvalidCaCertificate);
        }
        #[expect(
            deprecated,
            reason = "ring has no post-quantum algorithms; the other provider takes minutes to build"
        )]
        let tls =
            rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
                .with_safe_default_protocol_versions()
                .expect("ring supports the default versions")
                .with_root_certificates(roots)
                .with_no_client_auth();
        // Brokers are in the same Kubernetes cluster, and only they may get the password.
        let client = Client::builder().tls_backend_preconfigured(tls).no_proxy().redirect(Policy::none());
        let client =
            client.connect_timeout(CONNECT_TIMEOUT).build().expect("the TLS configuration is rustls's");
        Ok(Self { client, base_url, login })
    }

    /// Returns a client that shares this one's connections, but authenticates as another user.
    pub fn with_login(&self, login: Login) -> Self {
        Self { login: Some(login), ..self.clone() }
    }

    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, RestError> {
        self.call(Method::GET, path, None).await
    }

    /// Sends a request to `path`, such as `/api/v1/topics`, and parses the JSON response. `path` must be URL-encoded. An empty body is
    /// parsed as `null`.
    pub async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, RestError> {
        let body = self.send(method, path, body).await?;
        serde_json::from_slice(if body.is_empty() { b"null" } else { &body })
            .map_err(|error| RestError::Malformed { url: self.base_url.clone(), cause: error.to_string() })
    }

    /// Sends a request like `call`, but returns the raw response body, which need not be JSON.
    pub async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Bytes, RestError> {
        // A URL drops these segments, so the request would be for another resource.
        if path
            .split('?')
            .take(1)
            .flat_map(|path| path.split('/'))
            .any(|segment| matches!(segment, "." | ".."))
        {
            return Err(RestError::Refused {
                status: 400,
                message: "the names . and .. can't be managed".to_owned(),
            });
        }
        let mut request = self.client.request(method, format!("{}{path}", self.base_url));
        if let Some(Login { user, password }) = &self.login {
            request = request.basic_auth(user, Some(password));
        }
        if let Some(body) = body {
            request = request.header(header::CONTENT_TYPE, "application/json").body(body.to_string());
        }
        let exchange = async {
            let (head, body) = http::Response::from(request.send().await?).into_parts();
            let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await?.to_bytes();
            Ok::<_, Box<dyn std::error::Error + Send + Sync>>((head.status, body))
        };
        let unreachable = |cause| RestError::Unreachable { url: self.base_url.clone(), cause };
        let (status, body) = tokio::time::timeout(CALL_TIMEOUT, exchange)
            .await
            .map_err(|_| unreachable(format!("no response in {} s", CALL_TIMEOUT.as_secs())))?
            .map_err(|error| unreachable(root_cause(&*error)))?;
        if status.is_success() {
            return Ok(body);
        }
        let message = serde_json::from_slice::<Value>(&body)
            .ok()
            .and_then(|json| json["error"].as_str().map(str::to_owned))
            .unwrap_or_else(|| String::from_utf8_lossy(&body).trim().chars().take(500).collect());
        Err(RestError::Refused { status: status.as_u16(), message })
    }
}

/// Fetches all pages of the list at `/api/v1/KIND`.
pub async fn list<T: DeserializeOwned>(rest: &RestClient, kind: &str) -> Result<Vec<T>, RestError> {
    #[derive(Deserialize)]
    struct Page<T> {
        #[serde(alias = "users", alias = "acls", alias = "quotas", alias = "roles")]
        items: Vec<T>,
        next: Option<String>,
    }
    let (mut all, mut after) = (Vec::new(), String::new());
    loop {
        let page: Page<T> = rest.get(&format!("/api/v1/{kind}?limit=1000{after}")).await?;
        all.extend(page.items);
        let Some(next) = page.next else { return Ok(all) };
        after = format!("&after={}", encode(&next));
    }
}

fn root_cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}
