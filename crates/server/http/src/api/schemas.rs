//! Access to the schemas that encode and decode records, from the cluster's own registry or from `registry.url`. Both check the caller's
//! permissions.

use std::{
    future::poll_fn,
    task::{Context, Poll, Waker},
    time::Duration,
};

use klamm_registry_client::{Encoders, RegistryClient, SchemaChoice};
use klamm_schema::Side;
use serde::{
    Deserialize, Deserializer,
    de::{DeserializeOwned, Error as _},
};
use serde_json::{Map, Value};
use utoipa::ToSchema;

use crate::{caller::Caller, problem::Problem};

/// A response decodes no further records after this time, including time spent waiting. Even a few bytes can take long to decode.
pub(super) const DECODE_TIME_MAX: Duration = Duration::from_secs(10);

/// The parts of records that are given as JSON and written in Confluent's wire format. `{"value": {}}` uses the topic's latest schema.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Encoding)]
pub(super) struct Encode {
    #[serde(default, deserialize_with = "deserialize_optional_object")]
    key: Option<Choice>,
    #[serde(default, deserialize_with = "deserialize_optional_object")]
    value: Option<Choice>,
}

/// Selects a schema in the registry.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = SchemaChoice)]
struct Choice {
    /// The subject; `TOPIC-key` or `TOPIC-value` by default.
    subject: Option<String>,
    /// The version; the latest by default.
    #[schema(minimum = 1)]
    version: Option<i32>,
    /// The Protobuf message; the first by default.
    message: Option<String>,
}

/// Deserializes a JSON object or null. By default, serde would also accept a struct's fields as an array.
pub(super) fn deserialize_optional_object<'de, D: Deserializer<'de>, T: DeserializeOwned>(
    input: D,
) -> Result<Option<T>, D::Error> {
    let members = Option::<Map<String, Value>>::deserialize(input)?;
    members.map(|members| serde_json::from_value(members.into()).map_err(D::Error::custom)).transpose()
}

pub(super) fn validate_choice(subject: Option<&str>, version: Option<i32>) -> Result<(), Problem> {
    if subject == Some("") || version.is_some_and(|version| version < 1) {
        return Err(Problem::bad_request("a subject must not be empty, and versions begin at 1"));
    }
    Ok(())
}

pub(super) fn registry(caller: &Caller) -> RegistryClient {
    let Some(external) = &caller.app.external_registry else {
        return RegistryClient::of_cluster(caller.client());
    };
    let principal = caller.identity.principal.clone();
    external.restricted_to(caller.app.broker.registry.subject_read_check(principal, caller.identity.address))
}

/// Decodes one record off the I/O threads. With a cached schema, that is a single offloaded job. Otherwise the job ends when the registry
/// is called, so that a slow registry delays no other job.
pub(super) async fn decode_off_io_threads<T>(decoding: impl Future<Output = T>) -> T {
    let mut decoding = Box::pin(decoding);
    match klamm_env::offload(|| decoding.as_mut().poll(&mut Context::from_waker(Waker::noop()))).await {
        Poll::Ready(decoded) => decoded,
        Poll::Pending => poll_fn(|cx| klamm_env::busy(|| decoding.as_mut().poll(cx))).await,
    }
}

impl Encode {
    /// Fetches the selected schemas and returns their encoders.
    pub(super) async fn encoders(self, caller: &Caller, topic: &str) -> Result<Encoders, Problem> {
        let (registry, mut encoders) = (registry(caller), Encoders::default());
        for (side, choice) in [(Side::Key, self.key), (Side::Value, self.value)] {
            let Some(Choice { subject, version, message }) = choice else { continue };
            validate_choice(subject.as_deref(), version)?;
            let subject = subject.unwrap_or_else(|| side.subject(topic));
            encoders.add(&registry, side, SchemaChoice { subject, version, message }).await?;
        }
        Ok(encoders)
    }
}

#[cfg(test)]
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn decoding_leaves_the_only_worker_to_other_tasks() {
    let wait_for_another_task = || {
        let (sender, receiver) = std::sync::mpsc::channel();
        tokio::spawn(async move { sender.send(()) });
        receiver.recv_timeout(Duration::from_secs(60)).is_ok()
    };
    let decoding = decode_off_io_threads(async move {
        let before_fetch = wait_for_another_task();
        tokio::time::sleep(Duration::from_millis(5)).await;
        (before_fetch, wait_for_another_task())
    });
    assert_eq!(tokio::spawn(decoding).await.unwrap(), (true, true));
}
