//! The client: deadlines, retries after `Retry-After`, redirects and the limit for responses.

use std::{sync::OnceLock, time::Duration};

use bytes::{Bytes, BytesMut};
use http::{Request, Response, StatusCode, header};
use http_body_util::BodyExt as _;
use klamm_env::{Backoff, Env};
use klamm_tls::{Connector, Trust};
use reqwest::{
    Body, ClientBuilder,
    redirect::{Action, Attempt, Policy},
};
use tokio::time::{sleep, timeout};
use url::{Position, Url};

use crate::{error::Error, proxy::ProxySettings, retry_after::requested_delay};

const REDIRECTS_MAX: usize = 5;
const RETRIES_MAX: u32 = 3;
/// The shortest delay before a retry, so that `Retry-After: 0` does not cause a burst of requests.
const RETRY_BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(50), Duration::from_secs(1));
/// How long an idle connection is kept. Servers close idle connections, and a request on a closed one fails.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Starts a client that sends each request once, follows no redirect, and changes no body, whichever features `reqwest` has.
pub fn builder(tls: &Connector, proxies: ProxySettings) -> ClientBuilder {
    reqwest::Client::builder()
        .user_agent(concat!("klamm/", env!("CARGO_PKG_VERSION")))
        .tls_backend_preconfigured(tls.config())
        .proxy(proxies.into_proxy())
        .http1_only()
        .no_decompression()
        .referer(false)
        .redirect(Policy::none())
        .retry(reqwest::retry::never())
        .pool_idle_timeout(IDLE_TIMEOUT)
}

/// The settings of a [`Client`].
#[derive(Clone)]
pub struct Options {
    /// The trusted roots and the client certificate. `None`, the default, loads the system's roots at the first request.
    pub tls: Option<Connector>,
    /// The proxies. The default is [`ProxySettings::from_env`].
    pub proxies: ProxySettings,
    /// The limit for a whole call: connecting, retries, redirects and reading the body. With `None`, the default, the caller ends a
    /// call by dropping its future.
    pub timeout: Option<Duration>,
    /// A shorter limit for opening a connection, including the tunnel and the TLS handshake. The default is none.
    pub connect_timeout: Option<Duration>,
    /// A retry after `Retry-After` must begin within this time from the start of the call, and before `timeout`. If the server requests
    /// a longer delay, its response is returned at once. The default is 10 s.
    pub retry_window: Duration,
    /// The size limit of a body that is read into memory. The default is 1 MiB.
    pub response_bytes_max: usize,
    /// The number of idle connections that are kept for reuse. The default is 0.
    pub idle_connections_max: usize,
    /// Whether redirects are followed, though never from `https` to `http`. It is only for requests without secrets, and off by default.
    pub follows_redirects: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            tls: None,
            proxies: ProxySettings::from_env(),
            timeout: None,
            connect_timeout: None,
            retry_window: Duration::from_secs(10),
            response_bytes_max: 1 << 20,
            idle_connections_max: 0,
            follows_redirects: false,
        }
    }
}

/// An HTTP/1.1 client.
///
/// Where a method takes a `server` and a `request`, the URL supplies only the scheme, the host and the port. The request's URI supplies
/// the path and the query.
pub struct Client {
    env: Env,
    options: Options,
    inner: OnceLock<reqwest::Client>,
}

impl Client {
    /// Creates a client. It opens no connection yet.
    pub fn new(env: &Env, options: Options) -> Self {
        Self { env: env.clone(), options, inner: OnceLock::new() }
    }

    /// Sends a request, and returns the whole response, whatever its status. After `Retry-After`, it repeats any request but a `DELETE` up
    /// to three times.
    ///
    /// # Errors
    /// If no complete response arrives within the limits of time and size.
    #[klamm_env::boxed]
    pub async fn send(&self, server: &Url, request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        self.with_timeout(async {
            let (head, body) = self.send_with_retries(server, &request).await?.into_parts();
            Ok(Response::from_parts(head, self.read_to_end(body).await?))
        })
        .await
    }

    /// As [`Self::send`], but it returns when the head of the response has arrived. The timeout does not apply to the body.
    ///
    /// # Errors
    /// If no response begins within the timeout.
    #[klamm_env::boxed]
    pub async fn stream(&self, server: &Url, request: Request<Bytes>) -> Result<Response<Body>, Error> {
        self.with_timeout(self.send_with_retries(server, &request)).await
    }

    /// Downloads a document, with `accept` as the `Accept` header.
    ///
    /// # Errors
    /// As [`Self::send`], and if the status is not a success.
    pub async fn get(&self, url: &Url, accept: &str) -> Result<Bytes, Error> {
        let request =
            Request::get(&url[Position::BeforePath..Position::AfterQuery]).header(header::ACCEPT, accept);
        let response = self.send(url, request.body(Bytes::new())?).await?;
        if response.status().is_success() {
            Ok(response.into_body())
        } else {
            Err(Error::Status(response.status()))
        }
    }

    /// Reads a body into memory.
    ///
    /// # Errors
    /// If the connection breaks, or the body exceeds [`Options::response_bytes_max`].
    pub async fn read_to_end(&self, mut body: Body) -> Result<Bytes, Error> {
        let (mut buffer, bytes_max) = (BytesMut::new(), self.options.response_bytes_max);
        while let Some(frame) = body.frame().await.transpose()? {
            let Some(data) = frame.data_ref() else { continue };
            if data.len() > bytes_max - buffer.len() {
                return Err(Error::ResponseTooLarge { bytes_max });
            }
            buffer.extend_from_slice(data);
        }
        Ok(buffer.freeze())
    }

    /// The delay that a 429 or 503 response requests. The client has already retried as far as it could, so a caller with its own
    /// retries should not repeat such a request sooner.
    pub fn retry_after<B>(&self, response: &Response<B>) -> Option<Duration> {
        requested_delay(response.status(), response.headers(), self.env.clock.wall_ms())
    }

    #[klamm_env::boxed]
    async fn send_with_retries(
        &self,
        server: &Url,
        request: &Request<Bytes>,
    ) -> Result<Response<Body>, Error> {
        let window = self.options.retry_window.min(self.options.timeout.unwrap_or(Duration::MAX));
        let deadline = self.env.clock.monotonic().saturating_add(window);
        let mut attempts = 0;
        loop {
            let response = Response::from(self.inner()?.execute(address(server, request)?).await?);
            if response.status() == StatusCode::PROXY_AUTHENTICATION_REQUIRED {
                return Err(Error::ProxyLogin);
            }
            attempts += 1;
            let may_repeat = attempts <= RETRIES_MAX && request.method() != http::Method::DELETE;
            let delay = self.retry_after(&response).map(|delay| delay.max(RETRY_BACKOFF.delay(attempts)));
            match delay
                .filter(|delay| may_repeat && self.env.clock.monotonic().saturating_add(*delay) < deadline)
            {
                Some(delay) => {
                    drop(response);
                    sleep(delay).await;
                }
                None => return Ok(response),
            }
        }
    }

    fn inner(&self) -> Result<&reqwest::Client, Error> {
        if let Some(client) = self.inner.get() {
            return Ok(client);
        }
        let Options { tls, proxies, connect_timeout, idle_connections_max, follows_redirects, .. } =
            self.options.clone();
        let tls = tls.map_or_else(|| Connector::new(Trust::System, None), Ok)?;
        let mut builder = builder(&tls, proxies).pool_max_idle_per_host(idle_connections_max);
        if let Some(limit) = connect_timeout {
            builder = builder.connect_timeout(limit);
        }
        if follows_redirects {
            builder = builder.redirect(Policy::custom(follow_securely));
        }
        let client = builder.build()?;
        Ok(self.inner.get_or_init(|| client))
    }

    async fn with_timeout<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        match self.options.timeout {
            Some(limit) => timeout(limit, work).await.unwrap_or(Err(Error::Timeout(limit))),
            None => work.await,
        }
    }
}

/// Directs a copy of the request to `server`.
fn address(server: &Url, request: &Request<Bytes>) -> Result<reqwest::Request, Error> {
    // A URL drops these segments, so a request for the subject `.` would change the settings of all subjects.
    let is_dots = |segment: &str| matches!(&*segment.to_ascii_lowercase().replace("%2e", "."), "." | "..");
    if request.uri().path().split('/').any(is_dots) {
        return Err(Error::DotSegment);
    }
    let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
    let origin = &server[Position::BeforeHost..Position::AfterPort];
    let mut request = request.clone();
    *request.uri_mut() =
        format!("{}://{origin}{target}", server.scheme()).parse().map_err(http::Error::from)?;
    Ok(request.try_into()?)
}

fn follow_securely(attempt: Attempt<'_>) -> Action {
    if attempt.previous().len() > REDIRECTS_MAX {
        attempt.error("too many redirects; configure the final URL")
    } else if attempt.url().scheme() != "https"
        && attempt.previous().iter().any(|url| url.scheme() == "https")
    {
        let message = format!("the redirect to {} is not to https", attempt.url());
        attempt.error(message)
    } else {
        attempt.follow()
    }
}
