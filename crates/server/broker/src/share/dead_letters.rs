//! Copies the records that a share group has given up on to its dead-letter topic (KIP-1191). The records stay in the group's window until
//! the topic has stored them, so a crash in between can duplicate a dead letter but never loses one.

use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering},
};

use klamm_cluster::Topic;
use klamm_env::offload;
use klamm_group::{DeadLetterCause, DeadLetterRange, DeliveryRequest, GroupId, PartitionDelivery};
use klamm_model::{Offset, PartitionId};
use klamm_protocol::{ErrorCode, Uuid};
use klamm_records::{
    BatchBuilder, BatchError, BatchHeader, Compression, DecompressCap, Limits, RecordIter, decompress,
    single, validate,
};
use klamm_shard::ReadLimits;

use super::{cursor::ShareCursor, leading::LeaderPartition};
use crate::{
    Broker, Operation,
    config::share_settings::DeadLetterTopic,
    fetch::batches::{StoredBatch, batches},
    produce::schemas::{BatchSchemaCheck, RegistryView},
    request::errors,
};

/// The size at which a batch of dead letters is full.
const BATCH_FULL_BYTES: usize = 512 << 10;

/// Spawns a task that copies a partition's dead letters, unless there are none or such a task is already running.
pub(super) fn spawn_copy_task(
    broker: &Arc<Broker>,
    group: &GroupId,
    id: PartitionId,
    cursor: &Arc<ShareCursor>,
) {
    if cursor.dead_letters().is_empty() || cursor.is_archiving.swap(true, Ordering::AcqRel) {
        return;
    }
    let (broker, group, cursor) = (Arc::clone(broker), group.clone(), Arc::clone(cursor));
    tokio::spawn(async move {
        let mut result = Ok(());
        while result.is_ok() && !cursor.dead_letters().is_empty() {
            result = copy_and_archive_batch(&broker, &group, id, &cursor).await;
        }
        cursor.is_archiving.store(false, Ordering::Release);
        match result {
            // More dead letters may have arrived since the loop's last check.
            Ok(()) => spawn_copy_task(&broker, &group, id, &cursor),
            Err(error) if broker.share_sessions.log_limit.allows(broker.env.clock.monotonic()) => {
                tracing::warn!(%group, error = error.text(), "dead letters wait for the group's next fetch");
            }
            Err(_) => {}
        }
    });
}

/// Copies one batch of dead letters, then reports their offsets to the coordinator as archived.
async fn copy_and_archive_batch(
    broker: &Broker,
    group: &GroupId,
    id: PartitionId,
    cursor: &ShareCursor,
) -> Result<(), ErrorCode> {
    let (leading, settings) = (broker.leader_partition(id)?, broker.share_settings(group.as_str()));
    let mut archived = cursor.copied.lock().clone();
    if archived.is_empty() {
        archived = copy_or_drop(
            broker,
            (group, &leading),
            &cursor.dead_letters(),
            settings.dead_letter_topic.as_ref(),
        )
        .await?;
        cursor.copied.lock().clone_from(&archived);
    }
    let delivery = DeliveryRequest {
        group: group.clone(),
        member: "".into(),
        session: 0,
        offer: 0,
        rules: settings.rules,
        splits_batches: false,
        is_final: false,
        partitions: vec![PartitionDelivery { archived, ..leading.delivery() }],
    };
    let sent = broker.env.clock.monotonic();
    let replies =
        broker.send_share_delivery(delivery).await.map_err(|_| ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
    cursor.copied.lock().clear();
    replies
        .iter()
        .for_each(|reply| cursor.update_from_reply(&reply.availability, sent, broker.env.clock.monotonic()));
    Ok(())
}

/// Copies pending records to the dead-letter topic, or drops them if no usable topic is configured. Returns the offsets that no longer need
/// a dead letter.
async fn copy_or_drop(
    broker: &Broker,
    (group, leading): (&GroupId, &LeaderPartition),
    pending: &[DeadLetterRange],
    config: Option<&DeadLetterTopic>,
) -> Result<Vec<Range<Offset>>, ErrorCode> {
    if let Some(config) = config {
        match destination(broker, config) {
            Ok(topic) => {
                return append_dead_letters(broker, (group, leading), pending, (&topic, config)).await;
            }
            Err(error) if broker.share_sessions.log_limit.allows(broker.env.clock.monotonic()) => {
                let (topic, partition) = (&config.name, leading.view.id.index);
                let offset = pending.first().map(|first| first.offsets.start);
                tracing::error!(%group, topic, partition, offset, "records are given up without dead letters: the topic {error}");
            }
            Err(_) => {}
        }
    }
    Ok(pending.iter().map(|letters| letters.offsets.clone()).collect())
}

/// The reason why a topic cannot receive dead letters. In the log, the message follows the words "the topic".
#[derive(Debug, thiserror::Error)]
enum DestinationError {
    #[error("lacks the prefix '{prefix}' (errors.deadletterqueue.topic.name.prefix)")]
    MissingPrefix { prefix: String },
    #[error("is the audit topic")]
    AuditTopic,
    #[error("may not be written by the user who configured the dead letters")]
    Unauthorized,
    #[error("does not exist")]
    UnknownTopic,
    #[error("is a read-only mirror")]
    ReadOnly,
    #[error("lacks errors.deadletterqueue.group.enable=true")]
    NotEnabled,
}

/// Looks up and validates the dead-letter topic. A group's configuration can name any topic, so the topic has to opt in.
fn destination(broker: &Broker, config: &DeadLetterTopic) -> Result<Arc<Topic>, DestinationError> {
    if !config.name.starts_with(&config.prefix) {
        return Err(DestinationError::MissingPrefix { prefix: config.prefix.clone() });
    }
    if broker.audit_topic() == Some(config.name.as_str()) {
        return Err(DestinationError::AuditTopic);
    }
    if !config.authorize_owner(broker, Operation::Write, &config.name) {
        return Err(DestinationError::Unauthorized);
    }
    let topic = broker.topic(&config.name, Uuid::ZERO).map_err(|_| DestinationError::UnknownTopic)?;
    broker.require_not_mirrored(&topic).map_err(|_| DestinationError::ReadOnly)?;
    match broker.tunables().log.with(&topic.configs).accepts_dead_letters {
        true => Ok(topic),
        false => Err(DestinationError::NotEnabled),
    }
}

/// Appends one batch of dead letters to `topic`. Returns the source offsets that the batch covers.
async fn append_dead_letters(
    broker: &Broker,
    (group, leading): (&GroupId, &LeaderPartition),
    pending: &[DeadLetterRange],
    (topic, config): (&Topic, &DeadLetterTopic),
) -> Result<Vec<Range<Offset>>, ErrorCode> {
    let id = leading.view.id;
    let source = broker.topic("", Uuid(id.topic.0))?;
    let copies_records =
        config.copies_records && config.authorize_owner(broker, Operation::Read, source.name.as_str());
    let origin = [source.name.to_string(), id.index.to_string(), group.to_string()];
    let batch = BatchBuilder::new(Compression::default());
    let mut letters = DeadLetterBatch {
        broker,
        destination: topic,
        batch,
        origin,
        copies_records,
        wall_ms: broker.env.clock.wall_ms(),
    };
    let mut archived = Vec::new();
    for pending in pending {
        let Range { start, end } = pending.offsets;
        let marks = leading.view.watermarks();
        if end > marks.high_watermark {
            // These offsets are beyond this broker's high watermark, so a later leader delivered them.
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        let mut next_offset = start.max(marks.log_start).min(end);
        while next_offset < end && letters.batch.bytes() < BATCH_FULL_BYTES {
            let fetched = leading
                .partitions
                .read(&leading.view, next_offset, ReadLimits { end, ..ReadLimits::from(0) }, true)
                .await;
            let first = batches(fetched.map_err(|error| errors::read_error_code(&error))?.pieces).next();
            next_offset = match first {
                Some(stored) => offload(|| letters.add_batch(&stored, next_offset..end, pending)).await,
                None => end,
            };
        }
        archived.extend((start < next_offset).then_some(start..next_offset));
    }
    if letters.batch.record_count() > 0 {
        let batch = letters.batch.build().and_then(|bytes| validate(single(&bytes)?, &Limits::broker()));
        let index = id.index % i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        broker
            .append_internal_batch(
                PartitionId { topic: topic.id, index },
                batch.map_err(|_| ErrorCode::CORRUPT_MESSAGE)?,
            )
            .await?;
    }
    Ok(archived)
}

/// Builds one record batch for the dead-letter topic.
struct DeadLetterBatch<'a> {
    broker: &'a Broker,
    destination: &'a Topic,
    batch: BatchBuilder,
    /// The source topic, the source partition and the group id, for the headers.
    origin: [String; 3],
    copies_records: bool,
    wall_ms: i64,
}

impl DeadLetterBatch<'_> {
    /// Adds a dead letter for each record of `stored` within `offsets`, until the batch is full. Returns the first offset that was not
    /// processed.
    fn add_batch(
        &mut self,
        stored: &StoredBatch,
        offsets: Range<Offset>,
        pending: &DeadLetterRange,
    ) -> Offset {
        let Some(header) = stored.header() else { return offsets.end };
        let offsets = offsets.start.max(header.base_offset)..offsets.end.min(header.next_offset());
        let mut next_offset = offsets.start;
        if self.add_records(stored, &header, &mut next_offset, offsets.end, pending).is_err() {
            // Unreadable records are a likely cause of dead letters, so they still get one, without key or value.
            while next_offset < offsets.end && self.batch.bytes() < BATCH_FULL_BYTES {
                self.add(next_offset, (None, None), pending);
                next_offset += 1;
            }
        }
        next_offset
    }

    fn add_records(
        &mut self,
        stored: &StoredBatch,
        header: &BatchHeader,
        next_offset: &mut Offset,
        end: Offset,
        pending: &DeadLetterRange,
    ) -> Result<(), BatchError> {
        let payload = decompress(header.attributes.codec()?, &stored.payload(), DecompressCap::default())?;
        let Self { broker, destination, .. } = *self;
        let (image, tunables) = (broker.local_shards.image.load(), broker.tunables());
        let log = tunables.log.with(&destination.configs);
        let view = RegistryView {
            registry: image.registry(),
            cache: &broker.schemas,
            is_current: false,
            clock: &*broker.env.clock,
            arrived: broker.env.clock.monotonic(),
            may_read: &|_| false,
        };
        let mut schemas = BatchSchemaCheck::new(view, destination.name.as_str(), &log);
        for record in RecordIter::new(&payload, header.record_count) {
            let record = record?;
            let offset = record.offset(header);
            if (*next_offset..end).contains(&offset) {
                // The destination's schema validation also applies to dead letters. A dead letter without key and value always passes, and
                // its headers still identify the record.
                let has_contents = self.copies_records && schemas.accepts(record.key, record.value);
                self.add(
                    offset,
                    if has_contents { (record.key, record.value) } else { (None, None) },
                    pending,
                );
                *next_offset = offset + 1;
                if self.batch.bytes() >= BATCH_FULL_BYTES {
                    return Ok(());
                }
            }
        }
        *next_offset = end;
        Ok(())
    }

    /// Adds one dead letter, with the same headers as in Kafka.
    fn add(
        &mut self,
        offset: Offset,
        (key, value): (Option<&[u8]>, Option<&[u8]>),
        pending: &DeadLetterRange,
    ) {
        let [topic, partition, group] = &self.origin;
        let (offset, deliveries) = (offset.to_string(), pending.deliveries.to_string());
        let message = match pending.cause {
            DeadLetterCause::Rejected => "Offset rejected by client.",
            DeadLetterCause::DeliveryLimit => "Offset delivery count exceeded the threshold.",
        };
        let headers = [
            ("__dlq.errors.topic", topic.as_str()),
            ("__dlq.errors.partition", partition),
            ("__dlq.errors.offset", &offset),
            ("__dlq.errors.group", group),
            ("__dlq.errors.delivery.count", &deliveries),
            ("__dlq.errors.message", message),
        ];
        self.batch.push(
            self.wall_ms,
            key,
            value,
            &headers.map(|(name, text)| (name.as_bytes(), Some(text.as_bytes()))),
        );
    }
}
