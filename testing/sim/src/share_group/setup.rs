//! Chooses what kind of queue a run has, and creates it.
//!
//! The group's configuration comes first, and the queue last. So a broker that knows the queue knows the rest, too.

use klamm_protocol::{
    CreateTopicsRequest, ErrorCode, IncrementalAlterConfigsRequest, Request,
    create_topics::{CreatableTopic, CreatableTopicConfig},
    incremental_alter_configs::{AlterConfigsResource, AlterableConfig},
};

use super::{DEAD_LETTER_TOPIC, DELIVERIES_MAX, GROUP, TOPIC};
use crate::{
    Rng,
    client::{Client, Lost},
    guide::Guide,
    model::Shared,
};

/// The resource type of groups, and the operation that sets a value.
const GROUP_RESOURCE: i8 = 32;
const SET: i8 = 0;

/// The queue of a run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shape {
    pub(super) partitions: i32,
    /// Some records come in transactions, and the group reads committed ones.
    pub(super) has_transactions: bool,
    pub(super) is_compacted: bool,
    pub(super) has_dead_letters: bool,
    pub(super) copies_dead_records: bool,
    pub(super) deliveries_max: i16,
    pub(super) lock_ms: u64,
    locks_max: u32,
}

impl Shape {
    pub(super) fn choose(rng: &mut Rng) -> Self {
        let has_dead_letters = rng.one_in(2);
        Self {
            partitions: rng.within(1..5) as i32,
            has_transactions: rng.one_in(3),
            is_compacted: rng.one_in(3),
            has_dead_letters,
            copies_dead_records: rng.one_in(2),
            // Only a dead letter shows for certain that a record has reached the limit.
            deliveries_max: if has_dead_letters {
                *rng.pick(&[5, 8, DELIVERIES_MAX])
            } else {
                DELIVERIES_MAX
            },
            lock_ms: *rng.pick(&[1000, 2500]),
            locks_max: *rng.pick(&[100, 2000]),
        }
    }
}

/// However long it takes.
pub(super) async fn create(guide: &mut Guide, model: &Shared, shape: Shape) {
    // The last read of a run with one broker waits until it knows which topics there are.
    model.borrow_mut().others.insert(TOPIC.to_owned(), None);
    configure_group(guide, model, shape).await;
    if shape.has_dead_letters {
        create_topic(guide, model, DEAD_LETTER_TOPIC, 1, &[("errors.deadletterqueue.group.enable", "true")])
            .await;
    }
    let policy = if shape.is_compacted { "compact" } else { "delete" };
    let configs = [("cleanup.policy", policy), ("min.cleanable.dirty.ratio", "0.01")];
    create_topic(guide, model, TOPIC, shape.partitions, &configs).await;
}

async fn configure_group(guide: &mut Guide, model: &Shared, shape: Shape) {
    let isolation = if shape.has_transactions { "read_committed" } else { "read_uncommitted" };
    let mut values = vec![
        ("share.auto.offset.reset", "earliest".to_owned()),
        ("share.isolation.level", isolation.to_owned()),
        ("share.delivery.count.limit", shape.deliveries_max.to_string()),
        ("share.record.lock.duration.ms", shape.lock_ms.to_string()),
        ("share.partition.max.record.locks", shape.locks_max.to_string()),
    ];
    if shape.has_dead_letters {
        values.push(("errors.deadletterqueue.topic.name", DEAD_LETTER_TOPIC.to_owned()));
        values.push(("errors.deadletterqueue.copy.record.enable", shape.copies_dead_records.to_string()));
    }
    let configs = values
        .into_iter()
        .map(|(name, value)| AlterableConfig {
            name: name.into(),
            config_operation: SET,
            value: Some(value.into()),
        })
        .collect();
    let resource =
        AlterConfigsResource { resource_type: GROUP_RESOURCE, resource_name: GROUP.into(), configs };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    insist(guide, model, 1, &request, |response| response.responses[0].error_code).await;
}

async fn create_topic(
    guide: &mut Guide,
    model: &Shared,
    name: &str,
    partitions: i32,
    configs: &[(&str, &str)],
) {
    // The records are very old by their timestamps.
    let configs = configs
        .iter()
        .copied()
        .chain([("retention.ms", "-1")])
        .map(|(key, value)| CreatableTopicConfig { name: key.into(), value: Some(value.into()) })
        .collect();
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: partitions,
        replication_factor: -1,
        configs,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
    insist(guide, model, 7, &request, |response| response.topics[0].error_code).await;
    model.borrow_mut().others.insert(name.to_owned(), Some(partitions as usize));
}

/// Retries at any broker until the change is made.
async fn insist<R: Request>(
    guide: &mut Guide,
    model: &Shared,
    version: i16,
    request: &R,
    code: impl Fn(&R::Response<'_>) -> ErrorCode,
) {
    loop {
        let mut client = guide.any().await;
        match call(&mut client, version, request, &code).await {
            Ok(ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS) => return,
            Ok(error) if error.is_retriable() => {}
            Ok(error) => model.borrow_mut().refuse(format!("{GROUP}: {} fails: {error:?}", R::API)),
            Err(lost) => model.borrow_mut().lost(GROUP, &lost),
        }
        guide.pause(100).await;
    }
}

async fn call<R: Request>(
    client: &mut Client,
    version: i16,
    request: &R,
    code: impl Fn(&R::Response<'_>) -> ErrorCode,
) -> Result<ErrorCode, Lost> {
    let reply = client.call(version, request).await?;
    Ok(code(&reply.decode::<R>()?))
}
