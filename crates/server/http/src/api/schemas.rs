//! The schemas that records are encoded and decoded with: the cluster's own, or those of `registry.url`. Both need the caller's rights.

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

/// A response decodes no further record after this time, which includes waiting. A few bytes can take long to decode.
pub(super) const DECODE_TIME_MAX: Duration = Duration::from_secs(10);

/// The parts of records that are given as JSON, and written in Confluent's wire format. `{"value": {}}` takes the topic's latest schema.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Encoding)]
pub(super) struct Encode {
    #[serde(default, deserialize_with = "object")]
    key: Option<Choice>,
    #[serde(default, deserialize_with = "object")]
    value: Option<Choice>,
}

/// A schema of the registry.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = SchemaChoice)]
struct Choice {
    /// The subject; `TOPIC-key` or `TOPIC-value` if it is not given.
    subject: Option<String>,
    /// The version; the latest if it is not given.
    #[schema(minimum = 1)]
    version: Option<i32>,
    /// The Protobuf message; the first if it is not given.
    message: Option<String>,
}

/// Reads an object or null. Serde would also take a list of a struct's fields.
pub(super) fn object<'de, D: Deserializer<'de>, T: DeserializeOwned>(
    input: D,
) -> Result<Option<T>, D::Error> {
    let members = Option::<Map<String, Value>>::deserialize(input)?;
    members.map(|members| serde_json::from_value(members.into()).map_err(D::Error::custom)).transpose()
}

pub(super) fn registry(caller: &Caller) -> RegistryClient {
    let Some(external) = &caller.watched.external_registry else {
        return RegistryClient::of_cluster(caller.client());
    };
    let principal = caller.identity.principal.clone();
    external.restricted_to(caller.watched.broker.subject_read_check(principal, caller.identity.address))
}

/// Decodes one record off the I/O threads. With a cached schema that is a single offloaded job. Otherwise the job ends when the registry
/// is asked, so that a slow registry delays no other job.
pub(super) async fn off_io_threads<T>(decoding: impl Future<Output = T>) -> T {
    let mut decoding = Box::pin(decoding);
    match klamm_env::offload(|| decoding.as_mut().poll(&mut Context::from_waker(Waker::noop()))).await {
        Poll::Ready(decoded) => decoded,
        Poll::Pending => poll_fn(|cx| klamm_env::busy(|| decoding.as_mut().poll(cx))).await,
    }
}

impl Encode {
    /// Fetches the schemas.
    pub(super) async fn encoders(self, caller: &Caller, topic: &str) -> Result<Encoders, Problem> {
        let (registry, mut encoders) = (registry(caller), Encoders::default());
        for (side, choice) in [(Side::Key, self.key), (Side::Value, self.value)] {
            let Some(Choice { subject, version, message }) = choice else { continue };
            let subject = subject.unwrap_or_else(|| side.subject(topic));
            if subject.is_empty() || version.is_some_and(|version| version < 1) {
                return Err(Problem::bad("a subject must not be empty, and versions begin at 1"));
            }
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
    let decoding = off_io_threads(async move {
        let before_fetch = wait_for_another_task();
        tokio::time::sleep(Duration::from_millis(5)).await;
        (before_fetch, wait_for_another_task())
    });
    assert_eq!(tokio::spawn(decoding).await.unwrap(), (true, true));
}
