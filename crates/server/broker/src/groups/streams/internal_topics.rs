//! Creates the missing repartition topics and changelogs of a streams group.
//!
//! The broker sends itself a CreateTopics request in the name of the member whose heartbeat found them missing. So the member's ACLs and
//! mutation quota apply, and the audit log names it. The heartbeat does not wait; later heartbeats report a failure.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use klamm_group::InternalTopic;
use klamm_protocol::{
    ApiKey, CreateTopicsRequest, CreateTopicsResponse, Decode as _, Decoder, ErrorCode,
    create_topics::{CreatableTopic, CreatableTopicConfig},
    decode_response_header, encode_request_frame,
};
use parking_lot::Mutex;

use crate::{CoordinatorService, ResponseAction, Session, request::context::Routed};

/// The maximum number of groups whose topics this broker creates at a time. Other groups start with a later heartbeat.
const CONCURRENT_CREATIONS_MAX: usize = 32;
/// The maximum number of groups whose last failure is kept. A failure takes at most a few KiB.
const KEPT_FAILURES_MAX: usize = 1_000;
/// The maximum number of partitions that one attempt creates, as in Kafka's controller. Later heartbeats create the other topics.
const PARTITIONS_PER_CREATION_MAX: i64 = 10_000;
/// The number of topics that a failure lists by name.
const LISTED_TOPICS_MAX: usize = 3;
/// The number of forbidden topics that one attempt lists, and writes to the audit log.
const LISTED_DENIALS_MAX: usize = 20;
/// A failed creation is retried after this number of heartbeat intervals.
const RETRY_HEARTBEAT_INTERVALS: u32 = 2;

const CREATE_TOPICS_VERSION: i16 = 7;
const LENGTH_PREFIX_BYTES: usize = 4;

type MissingTopics = BTreeMap<Arc<str>, InternalTopic>;

/// The reason that internal topics are still missing. The messages are Kafka's.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum CreationError {
    #[error("Unauthorized to CREATE on topics {}.", .0.join(", "))]
    Unauthorized(Vec<Arc<str>>),
    #[error("Creation failed: {}{}.", .listed.join(", "), if *.unlisted > 0 { format!(" and {unlisted} more") } else { String::new() })]
    Failed { listed: Vec<String>, unlisted: usize },
}

impl CreationError {
    /// Summarizes the failed topics, each with its reason. Returns None if there are none.
    fn of_topics<'a>(mut failures: impl Iterator<Item = (&'a str, &'a str)>) -> Option<Self> {
        let first = failures.by_ref().take(LISTED_TOPICS_MAX);
        let listed: Vec<_> = first.map(|(topic, reason)| format!("{topic} ({reason:.500})")).collect();
        (!listed.is_empty()).then(|| Self::Failed { listed, unlisted: failures.count() })
    }

    fn of_all_topics(topics: &MissingTopics, reason: &str) -> Option<Self> {
        Self::of_topics(topics.keys().map(|name| (&**name, reason)))
    }
}

/// The groups whose topics are being created, and the recent failures. The keys are hashes of a group's id and a principal.
#[derive(Default)]
struct Attempts {
    running: BTreeSet<u64>,
    /// Each failure, with the time of the next attempt.
    failures: BTreeMap<u64, (Duration, CreationError)>,
}

/// Runs at most one creation at a time for each group, and backs off after a failure.
#[derive(Default)]
pub(crate) struct InternalTopicCreator(Mutex<Attempts>);

impl InternalTopicCreator {
    /// Starts to create a group's missing topics, unless that is in progress or has just failed. Returns the last failure.
    pub(crate) fn start(
        &self,
        incoming: &Routed<'_, CoordinatorService>,
        group: &str,
        topics: MissingTopics,
        heartbeat_interval: Duration,
    ) -> Option<CreationError> {
        let service = Arc::clone(incoming.service);
        let key = BuildHasherDefault::<DefaultHasher>::new().hash_one((group, incoming.principal.to_text()));
        let backoff = heartbeat_interval * RETRY_HEARTBEAT_INTERVALS;
        let last_failure = {
            let mut attempts = self.0.lock();
            let (retry_at, failure) = attempts.failures.get(&key).cloned().unzip();
            let is_due = retry_at.is_none_or(|retry_at| retry_at <= service.env.clock.monotonic());
            if !is_due || attempts.running.len() >= CONCURRENT_CREATIONS_MAX || !attempts.running.insert(key)
            {
                return failure;
            }
            failure
        };
        if let Some(refusal) = refusal(incoming, &topics) {
            self.finish(key, Some((service.env.clock.monotonic() + backoff, refusal.clone())));
            return Some(refusal);
        }
        let (session, client_id) = (incoming.open_session(), Arc::clone(&incoming.client.name));
        tokio::spawn(async move {
            let failure = create(session, &client_id, &first_batch(topics)).await;
            service
                .internal_topics
                .finish(key, failure.map(|failure| (service.env.clock.monotonic() + backoff, failure)));
        });
        last_failure
    }

    fn finish(&self, key: u64, failure: Option<(Duration, CreationError)>) {
        let Attempts { running, failures } = &mut *self.0.lock();
        running.remove(&key);
        failures.remove(&key);
        failures.extend(failure.map(|failure| (key, failure)));
        if failures.len() > KEPT_FAILURES_MAX
            && let Some((&oldest, _)) = failures.iter().min_by_key(|(_, (retry_at, _))| *retry_at)
        {
            failures.remove(&oldest);
        }
    }
}

/// Returns the reason to create none of the topics: the member may not create one of them, or one is too large.
fn refusal(incoming: &Routed<'_, CoordinatorService>, topics: &MissingTopics) -> Option<CreationError> {
    let denied = topics.keys().filter(|name| !incoming.may_create(name));
    let denied: Vec<_> = denied.take(LISTED_DENIALS_MAX).cloned().collect();
    if !denied.is_empty() {
        return Some(CreationError::Unauthorized(denied));
    }
    let oversized =
        topics.iter().filter(|(_, topic)| i64::from(topic.partitions) > PARTITIONS_PER_CREATION_MAX);
    CreationError::of_topics(
        oversized.map(|(name, _)| (&**name, "Excessively large number of partitions per request.")),
    )
}

/// Returns as many of the topics as one attempt may create.
fn first_batch(mut topics: MissingTopics) -> MissingTopics {
    let mut partitions = 0;
    topics.retain(|_, topic| {
        partitions += i64::from(topic.partitions);
        partitions <= PARTITIONS_PER_CREATION_MAX
    });
    topics
}

/// Sends the CreateTopics request, and returns its failure.
async fn create(mut session: Session, client_id: &str, topics: &MissingTopics) -> Option<CreationError> {
    let frame = match encode_request_frame(CREATE_TOPICS_VERSION, 0, Some(client_id), &create_request(topics))
    {
        Ok(parts) => Bytes::from(parts.concat()).slice(LENGTH_PREFIX_BYTES..),
        Err(error) => return CreationError::of_all_topics(topics, &error.to_string()),
    };
    let frame = match session.call(frame).1.await {
        ResponseAction::Frame(parts) => Bytes::from(parts.concat()).slice(LENGTH_PREFIX_BYTES..),
        ResponseAction::Close(reason) => return CreationError::of_all_topics(topics, &reason),
        ResponseAction::Nothing => {
            return CreationError::of_all_topics(topics, "the controller did not respond");
        }
    };
    let mut decoder = Decoder::new(&frame);
    let header = decode_response_header(&mut decoder, ApiKey::CreateTopics, CREATE_TOPICS_VERSION);
    let results = match header.and_then(|_| CreateTopicsResponse::decode(&mut decoder, CREATE_TOPICS_VERSION))
    {
        Ok(response) => response.topics,
        Err(error) => return CreationError::of_all_topics(topics, &error.to_string()),
    };
    // An existing topic is no failure: this broker's copy of the metadata can be behind the controller's.
    let failed = results
        .iter()
        .filter(|topic| ![ErrorCode::NONE, ErrorCode::TOPIC_ALREADY_EXISTS].contains(&topic.error_code));
    CreationError::of_topics(
        failed.map(|topic| (&*topic.name, topic.error_message.as_deref().unwrap_or(topic.error_code.text()))),
    )
}

fn create_request(topics: &MissingTopics) -> CreateTopicsRequest<'_> {
    let topics = topics.iter().map(|(name, topic)| CreatableTopic {
        name: (&**name).into(),
        num_partitions: topic.partitions,
        replication_factor: if topic.replication_factor == 0 { -1 } else { topic.replication_factor },
        assignments: Vec::new(),
        configs: topic
            .configs
            .iter()
            .map(|(name, value)| CreatableTopicConfig {
                name: (&**name).into(),
                value: Some((&**value).into()),
            })
            .collect(),
    });
    CreateTopicsRequest { topics: topics.collect(), ..Default::default() }
}
