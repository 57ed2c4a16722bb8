//! Reads and changes many topics with few requests, and validates changes without making them.
//!
//! Contract: each call returns one outcome for each item, in the order of the items. It fails as a whole only if a request does.

use std::collections::BTreeMap;

use klamm_protocol::{
    CreatePartitionsRequest, CreateTopicsRequest, ErrorCode, Message as _, Request,
    create_partitions::CreatePartitionsTopic,
    create_topics::{CreatableTopic, CreatableTopicConfig},
};

use crate::{Client, Error, NewTopic, Result};

/// The most topics in a request.
pub(super) const TOPICS_PER_REQUEST_MAX: usize = 250;
/// The most new partitions in a request with several topics. Kafka's controller refuses a request with about 10,000.
const PARTITIONS_PER_REQUEST_MAX: usize = 4_000;

/// Whether a request makes its changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// The broker only checks the changes.
    Validate,
    /// The broker makes them.
    Apply,
}

/// An item's name, error code and error message in a response.
pub(super) type ItemResponse = (String, ErrorCode, Option<String>);

/// An item of a request to the controller.
pub(super) trait BatchItem {
    type Request: Request;

    fn name(&self) -> &str;

    /// Describes the failure of this item.
    fn failure(&self) -> String;

    fn new_partitions(&self) -> usize {
        0
    }

    fn request(items: &[&Self], timeout_ms: i32, validate_only: bool) -> Self::Request;

    fn responses(response: &<Self::Request as Request>::Response<'_>) -> Vec<ItemResponse>;
}

impl BatchItem for NewTopic {
    type Request = CreateTopicsRequest<'static>;

    fn name(&self) -> &str {
        &self.name
    }

    fn failure(&self) -> String {
        format!("can't create topic {}", self.name)
    }

    fn new_partitions(&self) -> usize {
        self.partitions.map_or(1, |count| count.unsigned_abs() as usize)
    }

    fn request(items: &[&Self], timeout_ms: i32, validate_only: bool) -> Self::Request {
        let config = |(name, value): &(String, String)| CreatableTopicConfig {
            name: name.clone().into(),
            value: Some(value.clone().into()),
        };
        let topic = |new: &&Self| CreatableTopic {
            name: new.name.clone().into(),
            num_partitions: new.partitions.unwrap_or(-1),
            replication_factor: new.replicas.unwrap_or(-1),
            assignments: vec![],
            configs: new.configs.iter().map(config).collect(),
        };
        CreateTopicsRequest { topics: items.iter().map(topic).collect(), timeout_ms, validate_only }
    }

    fn responses(response: &klamm_protocol::CreateTopicsResponse<'_>) -> Vec<ItemResponse> {
        let topics = response.topics.iter();
        topics
            .map(|one| (one.name.to_string(), one.error_code, one.error_message.as_deref().map(Into::into)))
            .collect()
    }
}

/// A topic's name and its new number of partitions.
impl BatchItem for (String, i32) {
    type Request = CreatePartitionsRequest<'static>;

    fn name(&self) -> &str {
        &self.0
    }

    fn failure(&self) -> String {
        format!("can't give topic {} {} partitions", self.0, self.1)
    }

    fn new_partitions(&self) -> usize {
        self.1.unsigned_abs() as usize
    }

    fn request(items: &[&Self], timeout_ms: i32, validate_only: bool) -> Self::Request {
        let topic = |(name, count): &&Self| CreatePartitionsTopic {
            name: name.clone().into(),
            count: *count,
            assignments: None,
        };
        CreatePartitionsRequest { topics: items.iter().map(topic).collect(), timeout_ms, validate_only }
    }

    fn responses(response: &klamm_protocol::CreatePartitionsResponse<'_>) -> Vec<ItemResponse> {
        let results = response.results.iter();
        results
            .map(|one| (one.name.to_string(), one.error_code, one.error_message.as_deref().map(Into::into)))
            .collect()
    }
}

/// Returns the first items that fit into one request.
fn next_batch<'a, T: BatchItem>(items: impl Iterator<Item = &'a T>) -> Vec<&'a T> {
    let (mut batch, mut partitions) = (Vec::new(), 0);
    for item in items.take(TOPICS_PER_REQUEST_MAX) {
        partitions += item.new_partitions();
        if partitions > PARTITIONS_PER_REQUEST_MAX && !batch.is_empty() {
            break;
        }
        batch.push(item);
    }
    batch
}

impl Client {
    /// Creates topics with distinct names. It does not wait until they can be used.
    pub async fn create_topics(&self, topics: &[NewTopic], effect: Effect) -> Result<Vec<Result<()>>> {
        self.send_in_batches(topics, effect).await
    }

    /// Increases the numbers of partitions of distinct topics.
    pub async fn grow_topics(&self, topics: &[(String, i32)], effect: Effect) -> Result<Vec<Result<()>>> {
        self.send_in_batches(topics, effect).await
    }

    /// Sends items to the controller. Those that a quota throttles are retried until none has succeeded for the client's timeout.
    pub(super) async fn send_in_batches<T: BatchItem>(
        &self,
        items: &[T],
        effect: Effect,
    ) -> Result<Vec<Result<()>>> {
        let (mut outcomes, mut backoff) = (BTreeMap::<&str, Result<()>>::new(), self.backoff());
        loop {
            let batch = next_batch(items.iter().filter(|item| !outcomes.contains_key(item.name())));
            if batch.is_empty() {
                return Ok(items.iter().map(|item| outcomes[item.name()].clone()).collect());
            }
            let request = T::request(&batch, self.timeout_ms(), effect == Effect::Validate);
            // Only an error that all items have is retried as a whole.
            let common_error = |response: &<T::Request as Request>::Response<'_>| {
                let codes = T::responses(response).into_iter().map(|(_, code, _)| code);
                codes.reduce(|all, code| if all == code { all } else { ErrorCode::NONE }).unwrap_or_default()
            };
            let raw_response = self.send_to_controller(&request, common_error).await?;
            let (responses, throttle_ms) =
                raw_response.get().map(|response| (T::responses(&response), response.throttle_time_ms()))?;
            let is_throttled = |code| code == ErrorCode::THROTTLING_QUOTA_EXCEEDED;
            if responses.iter().any(|(_, code, _)| code.is_ok()) {
                backoff = self.backoff();
            }
            let retries = responses.iter().any(|(_, code, _)| is_throttled(*code))
                && responses.iter().any(|(_, code, _)| !is_throttled(*code))
                && self.wait_out_throttle(&backoff, throttle_ms).await;
            for item in batch {
                let outcome = match responses.iter().find(|(name, ..)| name == item.name()) {
                    Some((_, code, _)) if retries && is_throttled(*code) => continue,
                    Some((_, code, message)) => Error::check(*code, message.as_deref(), || item.failure()),
                    None => Err(Error::Other(format!("{}: the broker's response omits it", item.failure()))),
                };
                outcomes.insert(item.name(), outcome);
            }
        }
    }
}
