//! The HTTP client of the cloud stores. It uses HTTP/1.1 and rustls, with one connection pool for each backend.
//! Invariant: every request to the store's bucket goes through this client and is counted. Requests for credentials are not counted.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use http::{HeaderValue, Method, Request as Http, header};
use http_body_util::BodyExt as _;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{
        Client,
        connect::{HttpConnector as Tcp, capture_connection},
    },
    rt::{TokioExecutor, TokioTimer},
};
use klamm_store::{Request, Usage};
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
        HttpService,
    },
};
use rustls::{ClientConfig, RootCertStore, crypto::ring};
use rustls_native_certs::{load_certs_from_paths, load_native_certs};

use crate::{
    environment::Options,
    error::ConfigError,
    overlap::{Overlap, RequestBody},
    paging,
    proxy::ProxyConnector,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an idle connection stays in the pool. Stores close idle connections, and a request on a closed one fails.
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(15);
const TCP_KEEPALIVE_IDLE_TIME: Duration = Duration::from_secs(30);
/// The response header in which S3 names the bucket's region, if the request went to another region.
const BUCKET_REGION_HEADER: &str = "x-amz-bucket-region";

/// The HTTP connection pool of one store. It counts the requests to the bucket in `usage`.
#[derive(Debug, Clone)]
pub(crate) struct HttpConnectionPool {
    client: Client<HttpsConnector<ProxyConnector>, RequestBody>,
    usage: Arc<Usage>,
    bucket: Arc<str>,
}

/// The store responded with a redirect, because the bucket is in another region.
#[derive(Debug, thiserror::Error)]
#[error("the bucket is in another region{}", .region.as_ref().map(|region| format!(": {region}")).unwrap_or_default())]
pub(crate) struct WrongRegionError {
    pub(crate) region: Option<String>,
}

impl HttpConnectionPool {
    /// Creates the pool for the store that has `bucket`. It trusts the certificates in `ca_bundle` if that is given, and otherwise the
    /// system's.
    pub(crate) fn new(
        ca_bundle: Option<&str>,
        bucket: &str,
        options: &Options,
        usage: Arc<Usage>,
    ) -> Result<Self, ConfigError> {
        let mut tcp = Tcp::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        tcp.set_keepalive(Some(TCP_KEEPALIVE_IDLE_TIME));
        #[expect(deprecated, reason = "the other provider is C that takes minutes to build")]
        let crypto = ring::default_provider();
        let tls = ClientConfig::builder_with_provider(Arc::new(crypto))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(root_certificates(ca_bundle)?)
            .with_no_client_auth();
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1()
            .wrap_connector(ProxyConnector::new(tcp, options));
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(POOL_IDLE_TIMEOUT)
            .build(connector);
        Ok(Self { client, usage, bucket: bucket.into() })
    }
}

fn root_certificates(file: Option<&str>) -> Result<RootCertStore, ConfigError> {
    let found = match file {
        Some(file) => load_certs_from_paths(Some(file.as_ref()), None),
        // Reads SSL_CERT_FILE and SSL_CERT_DIR, or else the system's default locations.
        None => load_native_certs(),
    };
    let mut roots = RootCertStore::empty();
    let (added, _) = roots.add_parsable_certificates(found.certs);
    match file {
        Some(file) if added == 0 => Err(ConfigError::EmptyCaBundle { file: file.to_owned() }),
        // A machine without root certificates is not an error: plain HTTP still works.
        _ => Ok(roots),
    }
}

/// Classifies a request to `bucket` for the usage counters. Returns None if the request is not for that bucket.
fn kind<B>(request: &Http<B>, bucket: &str) -> Option<Request> {
    let uri = request.uri();
    let is_bucket_host = |host: &str| host.strip_prefix(bucket).is_some_and(|rest| rest.starts_with('.'));
    if !uri.host().is_some_and(is_bucket_host) && !uri.path().split('/').any(|part| part == bucket) {
        return None;
    }
    let has_parameter =
        |parameter: &str| uri.query().is_some_and(|query| query.split('&').any(|part| part == parameter));
    Some(match *request.method() {
        Method::PUT
            if ["x-amz-copy-source", "x-goog-copy-source", "x-ms-copy-source"]
                .iter()
                .any(|header| request.headers().contains_key(*header)) =>
        {
            Request::Copy
        }
        Method::PUT => Request::Put,
        Method::POST if has_parameter("delete") || has_parameter("comp=batch") => Request::Delete,
        // The requests that create and complete a multipart upload.
        Method::POST => Request::Put,
        Method::DELETE => Request::Delete,
        _ if has_parameter("list-type=2") || has_parameter("comp=list") => Request::List,
        _ => Request::Get,
    })
}

fn error(error: hyper_util::client::legacy::Error) -> HttpError {
    let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Unknown };
    HttpError::new(kind, error)
}

#[async_trait]
impl HttpService for HttpConnectionPool {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let kind = kind(&request, &self.bucket);
        if let Some(kind) = kind {
            self.usage.add_request(kind);
            self.usage.add_bytes(kind, request.body().content_length() as u64);
        }
        let agent = HeaderValue::from_static(concat!("klamm/", env!("CARGO_PKG_VERSION")));
        request.headers_mut().insert(header::USER_AGENT, agent);
        let overlap = request.extensions_mut().remove::<Overlap>();
        let mut request = request.map(|body| match &overlap {
            Some(overlap) => overlap.withhold(body),
            None => body.boxed_unsync(),
        });
        let connection = capture_connection(&mut request);
        let (head, body) = self.client.request(request).await.map_err(error)?.into_parts();
        if head.status.is_success() {
            paging::note_response();
        }
        if let Some(overlap) = overlap {
            overlap.record_response(&head.headers);
        }
        // MinIO closes the connection after this response without announcing it, so the next put on it would have an unknown outcome.
        if head.status == http::StatusCode::PRECONDITION_FAILED
            && let Some(connection) = &*connection.connection_metadata()
        {
            connection.poison();
        }
        if head.status.is_redirection() && head.status != http::StatusCode::NOT_MODIFIED {
            let region = head.headers.get(BUCKET_REGION_HEADER).and_then(|region| region.to_str().ok());
            return Err(HttpError::new(
                HttpErrorKind::Unknown,
                WrongRegionError { region: region.map(str::to_owned) },
            ));
        }
        let usage = Arc::clone(&self.usage);
        let body =
            body.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error)).map_frame(move |frame| {
                if let (Some(kind), Some(data)) = (kind, frame.data_ref()) {
                    usage.add_bytes(kind, data.len() as u64);
                }
                frame
            });
        Ok(HttpResponse::from_parts(head, HttpResponseBody::new(body)))
    }
}

impl HttpConnector for HttpConnectionPool {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_requests_to_the_bucket() {
        for (method, uri, header, expected) in [
            ("PUT", "https://s3.eu-west-1.amazonaws.com/b/p/1", "x", Some(Request::Put)),
            ("PUT", "https://b.s3.eu-west-1.amazonaws.com/p/1", "x", Some(Request::Put)),
            ("PUT", "https://b.s3.eu-west-1.amazonaws.com/p/1", "x-amz-copy-source", Some(Request::Copy)),
            ("POST", "http://127.0.0.1:9000/b/p/1?uploads=", "x", Some(Request::Put)),
            ("POST", "http://127.0.0.1:9000/b?delete", "x", Some(Request::Delete)),
            (
                "POST",
                "https://a.blob.core.windows.net/b?restype=container&comp=batch",
                "x",
                Some(Request::Delete),
            ),
            (
                "GET",
                "https://a.blob.core.windows.net/b?restype=container&comp=list",
                "x",
                Some(Request::List),
            ),
            ("GET", "https://storage.googleapis.com/b?list-type=2&prefix=p%2F", "x", Some(Request::List)),
            ("GET", "https://storage.googleapis.com/b/p%2F1", "x", Some(Request::Get)),
            ("HEAD", "https://storage.googleapis.com/b/p%2F1", "x", Some(Request::Get)),
            ("DELETE", "https://storage.googleapis.com/b/p%2F1", "x", Some(Request::Delete)),
            ("PUT", "http://169.254.169.254/latest/api/token", "x", None),
            ("POST", "https://bb.s3.amazonaws.com/", "x", None),
        ] {
            let request = Http::builder().method(method).uri(uri).header(header, "y").body(()).unwrap();
            assert_eq!(kind(&request, "b"), expected, "{method} {uri} {header}");
        }
    }
}
