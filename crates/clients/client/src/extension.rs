//! Low-level calls for Klamm's own tools: private APIs, such as the backup API, and raw Kafka requests.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use klamm_env::Backoff;
use klamm_protocol::{ApiKey, ErrorCode, Request};
use serde::{
    Serialize,
    de::{DeserializeOwned, IgnoredAny},
};

use crate::{Client, Error, Result, connection::Answer};

/// The delay before a call to the controller is retried.
const CONTROLLER_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(250));

/// The request type of a private API with JSON messages. A response is a `Result` of the reply or a [`Self::Failure`].
pub trait JsonRequest: Serialize {
    /// The API's key and version.
    const API: (i16, i16);
    /// The API's subject, such as `mirrors`, for the error message about a malformed response.
    const SUBJECT: Option<&'static str> = None;
    /// The error in a broker's response.
    type Failure: DeserializeOwned;
    /// The error type that calls of this API return.
    type Error: From<Error> + From<Self::Failure>;

    /// Returns the bytes that precede the JSON in the request's body.
    fn prefix(&self) -> Vec<u8> {
        Vec::new()
    }

    /// Whether a call that ended with this failure may succeed if it is retried.
    fn is_retriable(failure: &Self::Failure) -> bool;

    /// Returns the error for a broker that does not support the API.
    fn not_served(client: &Client) -> Self::Error;
}

fn encode_json_request<R: JsonRequest>(request: &R) -> Bytes {
    let mut body = request.prefix();
    serde_json::to_writer(&mut body, request).expect("requests are JSON");
    body.into()
}

fn decode_json_response<R: JsonRequest, T: DeserializeOwned>(
    client: &Client,
    broker: i32,
    response: Option<Bytes>,
) -> std::result::Result<T, R::Error> {
    let Some(response) = response else { return Err(R::not_served(client)) };
    match serde_json::from_slice::<std::result::Result<T, R::Failure>>(&response) {
        Ok(Ok(reply)) => Ok(reply),
        Ok(Err(failure)) => Err(failure.into()),
        Err(error) => Err(malformed_response_error(broker, R::SUBJECT, &error).into()),
    }
}

fn malformed_response_error(broker: i32, subject: Option<&str>, error: &serde_json::Error) -> Error {
    let about = subject.map(|subject| format!(" about {subject}")).unwrap_or_default();
    Error::Other(format!("the response of broker {broker}{about} is malformed: {error}"))
}

fn is_retriable_response<R: JsonRequest>(response: &[u8]) -> bool {
    let result = serde_json::from_slice::<std::result::Result<IgnoredAny, R::Failure>>(response);
    matches!(result, Ok(Err(failure)) if R::is_retriable(&failure))
}

impl Client {
    /// Calls a broker, once, with Kafka's request header of version 1 and any body. Returns the body of the response, or None if the
    /// broker's ApiVersions lacks this version of the API.
    pub async fn call_extension(
        &self,
        broker: i32,
        (key, version): (i16, i16),
        body: Vec<Bytes>,
        wait_max: Duration,
    ) -> Result<Option<Bytes>> {
        self.broker_connection(broker).await?.call_extension(key, version, body, wait_max).await
    }

    /// Sends a request of a private JSON API to a broker, once.
    pub async fn call_broker_json<R: JsonRequest, T: DeserializeOwned>(
        &self,
        broker: i32,
        request: &R,
        wait_max: Duration,
    ) -> std::result::Result<T, R::Error> {
        let response =
            self.call_extension(broker, R::API, vec![encode_json_request(request)], wait_max).await?;
        decode_json_response::<R, T>(self, broker, response)
    }

    /// Sends a request of a private JSON API to the controller. Retriable errors and failures are retried until the client's timeout.
    pub async fn call_controller_json<R: JsonRequest, T: DeserializeOwned>(
        &self,
        request: &R,
        wait_max: Duration,
    ) -> std::result::Result<T, R::Error> {
        let (broker, response) = self
            .call_controller_extension(
                R::API,
                encode_json_request(request),
                wait_max,
                is_retriable_response::<R>,
            )
            .await?;
        decode_json_response::<R, T>(self, broker, response)
    }

    /// Sends a [`Self::call_extension`] request to the controller, and returns the controller's id with the response. A retriable error, or
    /// a response for which `is_retriable` holds, is retried until the client's timeout.
    fn call_controller_extension(
        &self,
        api: (i16, i16),
        body: Bytes,
        wait_max: Duration,
        is_retriable: fn(&[u8]) -> bool,
    ) -> BoxFuture<'_, Result<(i32, Option<Bytes>)>> {
        Box::pin(async move {
            let clock = &self.env().clock;
            let deadline = clock.monotonic() + self.timeout();
            loop {
                let result = match self.refresh(Some(&[]), false).await {
                    Ok(metadata) => {
                        let call =
                            self.call_extension(metadata.controller, api, vec![body.clone()], wait_max);
                        call.await.map(|response| (metadata.controller, response))
                    }
                    // A failed first connection means a wrong address or login, which a retry does not fix.
                    Err(error) if self.known().brokers.is_empty() => return Err(error),
                    Err(error) => Err(error),
                };
                let should_retry = match &result {
                    Ok((_, response)) => response.as_deref().is_some_and(is_retriable),
                    Err(error) => error.is_retriable(),
                };
                if !should_retry || clock.monotonic() >= deadline {
                    return result;
                }
                tokio::time::sleep(CONTROLLER_BACKOFF.initial()).await;
            }
        })
    }

    /// Returns the highest version of an API, up to `cap`, that a broker and this client support. If `broker` is None, any broker is used.
    pub async fn version_at(&self, broker: Option<i32>, api: ApiKey, cap: i16) -> Result<i16> {
        match broker {
            Some(broker) => self.broker_connection(broker).await?.version(api, cap),
            None => self.any_connection().await?.version(api, cap),
        }
    }

    /// Sends a request once, in a version up to `cap`. If `broker` is None, any broker is used.
    pub async fn call<R: Request>(&self, broker: Option<i32>, request: &R, cap: i16) -> Result<Answer<R>> {
        let connection = match broker {
            Some(broker) => self.broker_connection(broker).await?,
            None => self.any_connection().await?,
        };
        connection.request(request, cap, self.timeout()).await
    }

    /// Sends a request to a group's coordinator. `code` extracts the error code from the response. Retriable errors are retried until the
    /// deadline.
    pub async fn call_coordinator<R: Request>(
        &self,
        group: &str,
        request: &R,
        cap: i16,
        code: impl Fn(&R::Response<'_>) -> ErrorCode,
    ) -> Result<Answer<R>> {
        self.send_to_coordinator(group, request, cap, code).await
    }
}
