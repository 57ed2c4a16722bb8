//! Sends requests to a registry, retries transient failures, and converts responses to values or errors.

use std::{fmt, time::Duration};

use bytes::Bytes;
use klamm_client::Client;
use klamm_env::Backoff;
use klamm_http_client::Method;
use serde::{Deserialize, de::DeserializeOwned};
use tokio::time::sleep;

use crate::{error::Error, http::Endpoint, pacer::Pacer};

/// The backoff before each of the three retries.
const RETRY_BACKOFFS: [Backoff; 3] = [
    Backoff::fixed(Duration::from_millis(50)),
    Backoff::fixed(Duration::from_millis(250)),
    Backoff::fixed(Duration::from_secs(1)),
];

pub(crate) enum Transport {
    /// Reaches the cluster's own registry through a private API on Klamm's Kafka listener.
    Cluster(Client),
    Http(Box<Endpoint>),
}

#[derive(Deserialize)]
struct ErrorBody {
    error_code: u32,
    message: String,
}

impl Transport {
    /// Sends a request and parses the JSON response. A DELETE is never retried, because the retry would fail if the first attempt
    /// succeeded.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        target: &str,
        body: Bytes,
    ) -> Result<T, Error> {
        let (status, body) = self.send_with_retries(&method, target, body).await?;
        self.parse_response(status, &body)
    }

    /// Sends a request, retries transient failures, and returns the status and body of the last response.
    #[klamm_env::boxed]
    async fn send_with_retries(
        &self,
        method: &Method,
        target: &str,
        body: Bytes,
    ) -> Result<(u16, Bytes), Error> {
        let mut backoffs = RETRY_BACKOFFS.into_iter();
        loop {
            if let Some(pacer) = self.pacer() {
                pacer.acquire().await.map_err(|reason| Error::Unavailable(format!("{self} {reason}")))?;
            }
            let (outcome, is_retriable) = match self {
                Self::Cluster(client) => {
                    let called = Box::pin(client.call_registry(method.as_str(), target, body.clone())).await;
                    let response = called.map_err(|error| Error::Unavailable(error.to_string()))?;
                    let (status, body) = response.ok_or(Error::NoRegistry)?;
                    (Ok((status, body)), is_transient(status))
                }
                Self::Http(endpoint) => match endpoint.send(method, target, body.clone()).await {
                    Ok(response) if endpoint.record_response(&response) => continue,
                    Ok(response) => {
                        let status = response.status().as_u16();
                        let is_retriable = is_transient(status) && !endpoint.has_retry_after(&response);
                        (Ok((status, response.into_body())), is_retriable)
                    }
                    Err(error) => (
                        Err(Error::Unavailable(format!("can't reach {self}: {error}"))),
                        error.is_transient(),
                    ),
                },
            };
            match backoffs.next().filter(|_| is_retriable && method != Method::DELETE) {
                Some(backoff) => sleep(backoff.initial()).await,
                None => return outcome,
            }
        }
    }

    fn pacer(&self) -> Option<&Pacer> {
        match self {
            Self::Cluster(_) => None,
            Self::Http(endpoint) => endpoint.pacer.as_ref(),
        }
    }

    /// Returns whether the registry's refusals currently slow the requests down.
    pub(crate) fn is_throttled(&self) -> bool {
        self.pacer().is_some_and(Pacer::is_throttled)
    }

    fn parse_response<T: DeserializeOwned>(&self, status: u16, body: &[u8]) -> Result<T, Error> {
        if (200..300).contains(&status) {
            return serde_json::from_slice(if body.is_empty() { b"null" } else { body }).map_err(|error| {
                Error::Unavailable(format!("{self} does not respond as a schema registry does: {error}"))
            });
        }
        let error_body = serde_json::from_slice::<ErrorBody>(body).ok();
        let code = error_body.as_ref().map_or(status.into(), |error_body| error_body.error_code);
        let responded = |detail: &str| format!("{self} responded with status {status}: {detail}");
        let message = match (status, error_body) {
            (401, _) => responded("it needs a valid login, as in https://USER:PASSWORD@HOST"),
            (300..=399, _) => responded("it redirects; name the final URL"),
            (408 | 429 | 500.., Some(error_body)) => responded(&error_body.message),
            (408 | 429 | 500.., None) => responded("try again later"),
            (_, Some(error_body)) if code != 404 => error_body.message,
            _ => responded("check its URL"),
        };
        Err(match status {
            408 | 429 | 500.. => Error::Unavailable(message),
            _ => Error::Refused { code, message },
        })
    }
}

/// Whether a request with this response status may succeed later.
fn is_transient(status: u16) -> bool {
    matches!(status, 408 | 429 | 500..)
}

impl fmt::Display for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster(_) => f.write_str("the cluster's schema registry"),
            Self::Http(endpoint) => write!(f, "the schema registry at {endpoint}"),
        }
    }
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
