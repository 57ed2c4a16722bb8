//! The client: deadlines, retries after `Retry-After`, redirects and the reuse of connections.

use std::{sync::OnceLock, time::Duration};

use bytes::Bytes;
use http::{Request, Response, header};
use klamm_env::{Backoff, Env};
use klamm_tls::{BadPem, Connector, Trust};
use tokio::time::{sleep, timeout};
use url::{Position, Url};

use crate::{
    body::Body, connection::Connection, error::Error, pool::Pool, proxy::ProxySettings,
    retry_after::requested_delay,
};

const REDIRECTS_MAX: usize = 5;
const RETRIES_MAX: u32 = 3;
/// The shortest delay before a retry, so that `Retry-After: 0` does not cause a burst of requests.
const RETRY_BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(50), Duration::from_secs(1));

/// The settings of a [`Client`].
#[derive(Clone)]
pub struct Options {
    /// The trusted roots and the client certificate. `None`, the default, loads the system's roots at the first `https` request.
    pub tls: Option<Connector>,
    /// The proxies. The default is none; [`ProxySettings::from_env`] reads them from the environment.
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
}

impl Default for Options {
    fn default() -> Self {
        Self {
            tls: None,
            proxies: ProxySettings::default(),
            timeout: None,
            connect_timeout: None,
            retry_window: Duration::from_secs(10),
            response_bytes_max: 1 << 20,
            idle_connections_max: 0,
        }
    }
}

/// An HTTP/1.1 client.
///
/// Where a method takes a `server` and a `request`, the URL supplies only the scheme, the host and the port. The request's URI is the
/// path and the query, which are sent without normalization. The client sets `Host` and `User-Agent`.
pub struct Client {
    env: Env,
    options: Options,
    system_tls: OnceLock<Result<Connector, BadPem>>,
    pool: Pool,
}

/// Whether a request may be sent more than once.
#[derive(Clone, Copy)]
enum RetryPolicy {
    /// The request is sent once. It gets a new connection, because the server may be closing an idle one.
    Never,
    /// A retry must begin before this monotonic time.
    Until(Duration),
}

impl Client {
    /// Creates a client. It opens no connection yet.
    pub fn new(env: &Env, options: Options) -> Self {
        let pool = Pool::new(options.idle_connections_max);
        Self { env: env.clone(), options, system_tls: OnceLock::new(), pool }
    }

    /// Sends a request, and returns the whole response, whatever its status. It retries up to three times after `Retry-After`.
    ///
    /// # Errors
    /// If no complete response arrives within the limits of time and size.
    #[klamm_env::boxed]
    pub async fn send(&self, server: &Url, request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        with_timeout(self.options.timeout, self.fetch(server, &request, self.retry_policy_from_now())).await
    }

    /// As [`Self::send`], for a request that must not be repeated. It uses a new connection, and never retries.
    ///
    /// # Errors
    /// As [`Self::send`].
    #[klamm_env::boxed]
    pub async fn send_once(&self, server: &Url, request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        with_timeout(self.options.timeout, self.fetch(server, &request, RetryPolicy::Never)).await
    }

    /// As [`Self::send`], but it returns when the head of the response has arrived. The timeout does not apply to the body, and the
    /// connection is not reused.
    ///
    /// # Errors
    /// If no response begins within the timeout.
    #[klamm_env::boxed]
    pub async fn stream(&self, server: &Url, request: Request<Bytes>) -> Result<Response<Body>, Error> {
        let exchange = self.send_with_retries(server, &request, self.retry_policy_from_now());
        with_timeout(self.options.timeout, exchange).await.map(|(response, _)| response)
    }

    /// Downloads a public document, with `accept` as the `Accept` header. It follows redirects, but not from `https` to `http`.
    ///
    /// # Errors
    /// As [`Self::send`], and if the final status is not a success.
    #[klamm_env::boxed]
    pub async fn get(&self, url: &Url, accept: &str) -> Result<Bytes, Error> {
        with_timeout(self.options.timeout, self.follow_redirects(url.clone(), accept)).await
    }

    /// The delay that a 429 or 503 response requests. The client has already retried as far as it could, so a caller with its own
    /// retries should not repeat such a request sooner.
    pub fn retry_after<B>(&self, response: &Response<B>) -> Option<Duration> {
        requested_delay(response.status(), response.headers(), self.env.clock.wall_ms())
    }

    fn retry_policy_from_now(&self) -> RetryPolicy {
        let window = self.options.retry_window.min(self.options.timeout.unwrap_or(Duration::MAX));
        RetryPolicy::Until(self.env.clock.monotonic().saturating_add(window))
    }

    async fn follow_redirects(&self, mut url: Url, accept: &str) -> Result<Bytes, Error> {
        let retry = self.retry_policy_from_now();
        for _ in 0..=REDIRECTS_MAX {
            let request = Request::get(&url[Position::BeforePath..Position::AfterQuery])
                .header(header::ACCEPT, accept)
                .body(Bytes::new())?;
            let response = self.fetch(&url, &request, retry).await?;
            let status = response.status();
            if status.is_success() {
                return Ok(response.into_body());
            }
            let location = response.headers().get(header::LOCATION).filter(|_| status.is_redirection());
            let next = location.and_then(|location| url.join(location.to_str().ok()?).ok());
            url = match next {
                Some(next) if next.scheme() == "https" || next.scheme() == url.scheme() => next,
                Some(next) => return Err(Error::InsecureRedirect(next)),
                None => return Err(Error::Status(status)),
            };
        }
        Err(Error::TooManyRedirects)
    }

    /// Reads the final response into memory, and returns its connection to the pool.
    #[klamm_env::boxed]
    async fn fetch(
        &self,
        server: &Url,
        request: &Request<Bytes>,
        retry: RetryPolicy,
    ) -> Result<Response<Bytes>, Error> {
        let (response, connection) = self.send_with_retries(server, request, retry).await?;
        let (head, body) = response.into_parts();
        let body = body.read_to_end().await?;
        self.pool.put(server, connection, self.env.clock.monotonic());
        Ok(Response::from_parts(head, body))
    }

    /// Sends the request until a response is final, and returns that response with its connection.
    #[klamm_env::boxed]
    async fn send_with_retries(
        &self,
        server: &Url,
        request: &Request<Bytes>,
        retry: RetryPolicy,
    ) -> Result<(Response<Body>, Connection), Error> {
        let mut attempts = 0;
        loop {
            let mut connection = self.connection(server, retry).await?;
            let response = connection.send(server, Request::clone(request)).await?;
            let response = response.map(|body| Body::new(body, self.options.response_bytes_max));
            attempts += 1;
            let Some(delay) = self.retry_delay(&response, attempts, retry) else {
                return Ok((response, connection));
            };
            drop((response, connection));
            sleep(delay).await;
        }
    }

    /// The delay before the next attempt, or `None` if the response is final.
    fn retry_delay(&self, response: &Response<Body>, attempts: u32, retry: RetryPolicy) -> Option<Duration> {
        let RetryPolicy::Until(deadline) = retry else { return None };
        let delay = self.retry_after(response)?.max(RETRY_BACKOFF.delay(attempts));
        let is_in_time = self.env.clock.monotonic().saturating_add(delay) < deadline;
        (attempts <= RETRIES_MAX && is_in_time).then_some(delay)
    }

    /// Takes an idle connection if the request may use one, and opens a new one otherwise.
    async fn connection(&self, server: &Url, retry: RetryPolicy) -> Result<Connection, Error> {
        if matches!(retry, RetryPolicy::Until(_))
            && let Some(connection) = self.pool.take(server, self.env.clock.monotonic())
        {
            return Ok(connection);
        }
        let tls = if server.scheme() == "https" { Some(self.tls()?) } else { None };
        let proxy = self.options.proxies.select(server);
        with_timeout(
            self.options.connect_timeout,
            Box::pin(Connection::open(&*self.env.net, server, proxy, tls)),
        )
        .await
    }

    fn tls(&self) -> Result<&Connector, Error> {
        if let Some(connector) = &self.options.tls {
            return Ok(connector);
        }
        let system = self.system_tls.get_or_init(|| Connector::new(Trust::System, None));
        system.as_ref().map_err(|error| Error::TlsConfig(error.clone()))
    }
}

async fn with_timeout<T>(
    limit: Option<Duration>,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    match limit {
        Some(limit) => timeout(limit, work).await.unwrap_or(Err(Error::Timeout(limit))),
        None => work.await,
    }
}
