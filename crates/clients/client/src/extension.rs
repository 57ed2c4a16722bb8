//! Calls for Klamm's own tools: APIs that are not Kafka's, such as that for backups, and plain requests. Not a stable interface.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use klamm_protocol::{ApiKey, ErrorCode, Request};

use crate::{Client, Result, connection::Answer};

/// The pause before a call of the controller is retried.
const CONTROLLER_BACKOFF: Duration = Duration::from_millis(250);

impl Client {
    /// Calls a broker, once, with Kafka's request header of version 1 and any body. Returns the body of the response, or None if the
    /// broker's ApiVersions lacks this version of the API. Not a stable interface.
    #[doc(hidden)]
    pub async fn call_extension(
        &self,
        broker: i32,
        (key, version): (i16, i16),
        body: Vec<Bytes>,
        wait_max: Duration,
    ) -> Result<Option<Bytes>> {
        self.node(broker).await?.call_extension(key, version, body, wait_max).await
    }

    /// [`Self::call_extension`] at the controller, whose id it also returns. A retriable error, or a response for which `is_retriable`
    /// holds, is retried until the client's timeout. Not a stable interface.
    #[doc(hidden)]
    pub fn call_controller_extension(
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
                    Ok(known) => {
                        let call = self.call_extension(known.controller, api, vec![body.clone()], wait_max);
                        call.await.map(|response| (known.controller, response))
                    }
                    // A failed first connection means a wrong address or login, which a retry does not fix.
                    Err(error) if self.known().brokers.is_empty() => return Err(error),
                    Err(error) => Err(error),
                };
                let retries = match &result {
                    Ok((_, response)) => response.as_deref().is_some_and(is_retriable),
                    Err(error) => error.is_retriable(),
                };
                if !retries || clock.monotonic() >= deadline {
                    return result;
                }
                tokio::time::sleep(CONTROLLER_BACKOFF).await;
            }
        })
    }

    /// The highest version of an API, up to `cap`, that a broker and this client have. Without a broker, any is asked.
    #[doc(hidden)]
    pub async fn version_at(&self, broker: Option<i32>, api: ApiKey, cap: i16) -> Result<i16> {
        match broker {
            Some(broker) => self.node(broker).await?.version(api, cap),
            None => self.any().await?.version(api, cap),
        }
    }

    /// Sends a request once, in a version up to `cap`. Without a broker, any is asked.
    #[doc(hidden)]
    pub async fn call<R: Request>(&self, broker: Option<i32>, request: &R, cap: i16) -> Result<Answer<R>> {
        let connection = match broker {
            Some(broker) => self.node(broker).await?,
            None => self.any().await?,
        };
        connection.ask(request, cap, self.timeout()).await
    }

    /// Sends a request to a group's coordinator. `code` finds the error in the response; a retriable one is retried until the deadline.
    #[doc(hidden)]
    pub async fn call_coordinator<R: Request>(
        &self,
        group: &str,
        request: &R,
        cap: i16,
        code: impl Fn(&R::Response<'_>) -> ErrorCode,
    ) -> Result<Answer<R>> {
        self.ask_coordinator(group, request, cap, code).await
    }
}
