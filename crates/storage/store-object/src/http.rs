//! Connects `object_store` to the HTTP client, with one connection pool for each backend.
//! Invariant: every request to the store's bucket goes through this client and is counted. Requests for credentials are not counted.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use http::{Method, Request as Http, Response, header};
use http_body_util::BodyExt as _;
use klamm_http_client::{Body, ProxySettings};
use klamm_store::{Request, Usage};
use klamm_tls::{Connector, Trust};
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
        HttpService,
    },
};
use parking_lot::RwLock;

use crate::{
    environment::{Options, read_text},
    error::ConfigError,
    overlap::Overlap,
    paging,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const TCP_KEEPALIVE_IDLE_TIME: Duration = Duration::from_secs(30);
/// The response header in which S3 names the bucket's region, if the request went to another region.
const BUCKET_REGION_HEADER: &str = "x-amz-bucket-region";

/// The HTTP connection pool of one store. It counts the requests to the bucket in `usage`.
#[derive(Clone)]
pub(crate) struct HttpConnectionPool {
    tls: Connector,
    proxies: ProxySettings,
    client: Arc<RwLock<reqwest::Client>>,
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
        let tls = match ca_bundle {
            None => Connector::new(Trust::System, None)?,
            Some(file) => {
                let unusable = || ConfigError::EmptyCaBundle { file: file.to_owned() };
                let pem = read_text(file.as_ref()).map_err(|_| unusable())?;
                Connector::new(Trust::Only(pem.as_bytes()), None).map_err(|_| unusable())?
            }
        };
        // A forwarding proxy may cache responses, and would ask the metadata service of its own machine.
        let proxies = ProxySettings {
            http: String::new(),
            ..ProxySettings::from_variables(|name| options.get(name).cloned())
        };
        let client = Arc::new(RwLock::new(build_client(&tls, &proxies)?));
        Ok(Self { tls, proxies, client, usage, bucket: bucket.into() })
    }

    /// The client, for requests that are not counted.
    pub(crate) fn client(&self) -> reqwest::Client {
        self.client.read().clone()
    }
}

impl std::fmt::Debug for HttpConnectionPool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HttpConnectionPool").field("bucket", &self.bucket).finish_non_exhaustive()
    }
}

fn build_client(tls: &Connector, proxies: &ProxySettings) -> reqwest::Result<reqwest::Client> {
    let builder = klamm_http_client::builder(tls, proxies.clone());
    builder.connect_timeout(CONNECT_TIMEOUT).tcp_keepalive(TCP_KEEPALIVE_IDLE_TIME).build()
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

fn error(error: reqwest::Error) -> HttpError {
    let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Unknown };
    HttpError::new(kind, klamm_http_client::Error::from(error))
}

#[async_trait]
impl HttpService for HttpConnectionPool {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let kind = kind(&request, &self.bucket);
        if let Some(kind) = kind {
            self.usage.add_request(kind);
            self.usage.add_bytes(kind, request.body().content_length() as u64);
        }
        let overlap = request.extensions_mut().remove::<Overlap>();
        let request = request.map(|body| match &overlap {
            Some(overlap) => overlap.withhold(body),
            None => Body::wrap(body),
        });
        let response = self.client().execute(request.try_into().map_err(error)?).await.map_err(error)?;
        let (head, body) = Response::from(response).into_parts();
        if head.status.is_success() {
            paging::note_response();
        }
        if let Some(overlap) = overlap {
            overlap.record_response(&head.headers);
        }
        // MinIO closes the connection after this response without announcing it, so the next put on it would have an unknown outcome.
        // The library can discard only the whole pool.
        if head.status == http::StatusCode::PRECONDITION_FAILED
            && head.headers.get(header::SERVER).is_some_and(|server| server.as_bytes().starts_with(b"MinIO"))
        {
            *self.client.write() = build_client(&self.tls, &self.proxies).map_err(error)?;
        }
        if head.status.is_redirection() && head.status != http::StatusCode::NOT_MODIFIED {
            let region = head.headers.get(BUCKET_REGION_HEADER).and_then(|region| region.to_str().ok());
            return Err(HttpError::new(
                HttpErrorKind::Unknown,
                WrongRegionError { region: region.map(str::to_owned) },
            ));
        }
        let usage = Arc::clone(&self.usage);
        let body = body
            .map_err(|error| {
                HttpError::new(HttpErrorKind::Interrupted, klamm_http_client::Error::from(error))
            })
            .map_frame(move |frame| {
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
