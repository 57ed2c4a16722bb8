//! Creates and deletes topics, and adds partitions to them.

use std::time::Duration;

use klamm_protocol::{
    DeleteTopicsRequest, ErrorCode, Message as _, MetadataRequest, Request, delete_topics::DeleteTopicState,
    metadata::MetadataRequestTopic,
};

use crate::{Client, Effect, Error, Result, backoff::Backoff, connection::Answer};

/// The specification of a topic to create.
#[derive(Debug, Clone, Default)]
pub struct NewTopic {
    /// The topic's name.
    pub name: String,
    /// The number of partitions; the broker's default if `None`.
    pub partitions: Option<i32>,
    /// The replication factor; the broker's default if `None`.
    pub replicas: Option<i16>,
    /// The topic's configuration overrides, as keys and values.
    pub configs: Vec<(String, String)>,
}

impl Client {
    pub(super) fn timeout_ms(&self) -> i32 {
        i32::try_from(self.timeout().as_millis()).unwrap_or(i32::MAX)
    }

    /// Sends a request to the controller, and retries if the controller has moved or throttles the request. `code` extracts the error code
    /// from the response.
    pub(super) async fn send_to_controller<R: Request>(
        &self,
        request: &R,
        code: impl Fn(&R::Response<'_>) -> ErrorCode,
    ) -> Result<Answer<R>> {
        let mut backoff = self.backoff();
        loop {
            let raw_response =
                self.controller_connection().await?.request(request, i16::MAX, self.timeout()).await?;
            let (code, throttle_ms) =
                raw_response.get().map(|response| (code(&response), response.throttle_time_ms()))?;
            if code == ErrorCode::THROTTLING_QUOTA_EXCEEDED
                && self.wait_out_throttle(&backoff, throttle_ms).await
            {
                continue;
            }
            if code != ErrorCode::NOT_CONTROLLER {
                return Ok(raw_response);
            }
            let what = format!("{} at the controller", R::API);
            let error = Error::Refused { what: what.clone(), code, message: None };
            self.sleep_before_retry(&mut backoff, &what, error).await?;
        }
    }

    /// Waits for the throttle time that a broker returned (KIP-599). Returns false immediately if the wait would exceed the deadline.
    pub(super) async fn wait_out_throttle(&self, backoff: &Backoff, throttle_ms: i32) -> bool {
        let wait = Duration::from_millis(throttle_ms.max(1).unsigned_abs().into());
        let has_time = wait < backoff.left(self.env().clock.monotonic());
        if has_time {
            tokio::time::sleep(wait).await;
        }
        has_time
    }

    /// Creates a topic, and waits until it can be used.
    pub async fn create_topic(&self, new: &NewTopic) -> Result<()> {
        self.create_topics(std::slice::from_ref(new), Effect::Apply).await?.remove(0)?;
        // The new topic may take a moment to appear in a broker's metadata.
        let mut backoff = self.backoff();
        loop {
            match self.topic(&new.name, false).await {
                Ok(_) => return Ok(()),
                // The topic was created, but Create does not imply Describe.
                Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => return Ok(()),
                Err(Error::NoTopic { .. }) => {
                    let what = format!("waiting for topic {}", new.name);
                    let code = ErrorCode::LEADER_NOT_AVAILABLE;
                    let error = Error::Refused { what: what.clone(), code, message: None };
                    self.sleep_before_retry(&mut backoff, &what, error).await?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the topics among `names` that exist, and that the client is known to lack the right to delete.
    pub async fn undeletable_topics(&self, names: &[String]) -> Result<Vec<String>> {
        const DELETE: i32 = 1 << 6;
        let topic =
            |name: &String| MetadataRequestTopic { name: Some(name.clone().into()), ..Default::default() };
        let request = MetadataRequest {
            topics: Some(names.iter().map(topic).collect()),
            allow_auto_topic_creation: false,
            include_cluster_authorized_operations: false,
            include_topic_authorized_operations: true,
            ..Default::default()
        };
        let response = self.send_to_any(&request).await?;
        let topics = response.get()?.topics;
        // A negative set of operations is unknown.
        let denied = topics.iter().filter(|one| {
            one.error_code.is_ok() && one.topic_authorized_operations & (DELETE | i32::MIN) == 0
        });
        Ok(denied.filter_map(|one| Some(one.name.as_ref()?.to_string())).collect())
    }

    /// Deletes topics, and returns the result for each. Deletions that a quota throttles are retried until the timeout (KIP-599).
    pub async fn delete_topics(&self, names: &[String]) -> Result<Vec<(String, Result<()>)>> {
        let (backoff, mut names, mut outcomes) = (self.backoff(), names.to_vec(), Vec::new());
        loop {
            let (results, throttle_ms) = self.delete_topics_once(&names).await?;
            let is_throttled = |error: &Error| error.code() == Some(ErrorCode::THROTTLING_QUOTA_EXCEEDED);
            let (throttled, finished): (Vec<_>, Vec<_>) =
                results.into_iter().partition(|(_, result)| result.as_ref().is_err_and(is_throttled));
            outcomes.extend(finished);
            if throttled.is_empty() || !self.wait_out_throttle(&backoff, throttle_ms).await {
                outcomes.extend(throttled);
                return Ok(outcomes);
            }
            names = throttled.into_iter().map(|(name, _)| name).collect();
        }
    }

    /// Sends one DeleteTopics request. Returns the result for each topic, and the throttle time.
    #[klamm_env::boxed]
    async fn delete_topics_once(&self, names: &[String]) -> Result<(Vec<(String, Result<()>)>, i32)> {
        let state =
            |name: &String| DeleteTopicState { name: Some(name.clone().into()), ..Default::default() };
        let request = DeleteTopicsRequest {
            topics: names.iter().map(state).collect(),
            topic_names: names.iter().map(|name| name.clone().into()).collect(),
            timeout_ms: self.timeout_ms(),
        };
        let connection = self.controller_connection().await?;
        // Version 6 moves the names from `topic_names` to `topics`, and a request can't use both.
        let request = match connection.version(klamm_protocol::ApiKey::DeleteTopics, i16::MAX)? {
            6.. => request,
            _ => DeleteTopicsRequest { topics: vec![], ..request },
        };
        let raw_response = connection.request(&request, i16::MAX, self.timeout()).await?;
        let outcome = |result: klamm_protocol::delete_topics::DeletableTopicResult<'_>| {
            let name = result.name.as_deref().unwrap_or_default().to_owned();
            let what = || format!("can't delete topic {name}");
            let done = Error::check(result.error_code, result.error_message.as_deref(), what);
            (name, done)
        };
        let response = raw_response.get()?;
        Ok((response.responses.into_iter().map(outcome).collect(), response.throttle_time_ms))
    }

    /// Increases the number of partitions of a topic to `count`.
    pub async fn grow_topic(&self, name: &str, count: i32) -> Result<()> {
        self.grow_topics(&[(name.to_owned(), count)], Effect::Apply).await?.remove(0)
    }
}
