//! Copies records that a share group has given up to its dead-letter topic (KIP-1191). They stay in the group's window until the topic
//! has them, so a crash in between repeats a dead letter and loses none.

use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering},
};

use klamm_cluster::Topic;
use klamm_env::offload;
use klamm_group::{DeadLetterCause, DeadLetters, Delivery, GroupId, PartitionDelivery};
use klamm_model::{Offset, PartitionId};
use klamm_protocol::{ErrorCode, Uuid};
use klamm_records::{
    BatchBuilder, BatchError, BatchHeader, Compression, DecompressCap, Limits, RecordIter, decompress,
    single, validate,
};
use klamm_shard::Room;

use super::{cursor::Cursor, leading::Leading};
use crate::{
    Broker, Operation,
    config::share_settings::DeadLetterTopic,
    fetch::batches::{Stored, batches},
    produce::schemas::{RegistryView, SchemaCheck},
    request::errors,
};

/// One batch of dead letters ends at so many bytes.
const BATCH_BYTES: usize = 512 << 10;

/// Starts to copy the dead letters of a partition, if there are any and nobody does.
pub(super) fn start(broker: &Arc<Broker>, group: &GroupId, id: PartitionId, cursor: &Arc<Cursor>) {
    if cursor.dead_letters().is_empty() || cursor.is_archiving.swap(true, Ordering::AcqRel) {
        return;
    }
    let (broker, group, cursor) = (Arc::clone(broker), group.clone(), Arc::clone(cursor));
    tokio::spawn(async move {
        let mut result = Ok(());
        while result.is_ok() && !cursor.dead_letters().is_empty() {
            result = archive(&broker, &group, id, &cursor).await;
        }
        cursor.is_archiving.store(false, Ordering::Release);
        match result {
            // More may have come since the last look.
            Ok(()) => start(&broker, &group, id, &cursor),
            Err(error) if broker.share_sessions.lines.allows(broker.env.clock.monotonic()) => {
                tracing::warn!(%group, error = error.text(), "dead letters wait for the group's next fetch");
            }
            Err(_) => {}
        }
    });
}

/// Copies some dead letters, and tells the coordinator.
async fn archive(
    broker: &Broker,
    group: &GroupId,
    id: PartitionId,
    cursor: &Cursor,
) -> Result<(), ErrorCode> {
    let (leading, settings) = (broker.leading(id)?, broker.share_settings(group.as_str()));
    let mut archived = cursor.copied.lock().clone();
    if archived.is_empty() {
        archived =
            dispose(broker, (group, &leading), &cursor.dead_letters(), settings.dead_letter_topic.as_ref())
                .await?;
        cursor.copied.lock().clone_from(&archived);
    }
    let delivery = Delivery {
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
    let replies = broker.deliver_shares(delivery).await.map_err(|_| ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
    cursor.copied.lock().clear();
    replies.iter().for_each(|reply| cursor.learn(&reply.availability, sent, broker.env.clock.monotonic()));
    Ok(())
}

/// Returns the offsets that need no dead letter any more.
async fn dispose(
    broker: &Broker,
    (group, leading): (&GroupId, &Leading),
    waiting: &[DeadLetters],
    wanted: Option<&DeadLetterTopic>,
) -> Result<Vec<Range<Offset>>, ErrorCode> {
    if let Some(wanted) = wanted {
        match destination(broker, wanted) {
            Ok(topic) => {
                return copy(broker, (group, leading), waiting, (&topic, wanted)).await;
            }
            Err(why) if broker.share_sessions.lines.allows(broker.env.clock.monotonic()) => {
                let (topic, partition) = (&wanted.name, leading.view.id.index);
                let offset = waiting.first().map(|first| first.offsets.start);
                tracing::error!(%group, topic, partition, offset, "records are given up without dead letters: the topic {why}");
            }
            Err(_) => {}
        }
    }
    Ok(waiting.iter().map(|letters| letters.offsets.clone()).collect())
}

/// Why a topic takes no dead letters. The text follows the words "the topic".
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

/// A group's configuration can name any topic, so the topic has to opt in.
fn destination(broker: &Broker, wanted: &DeadLetterTopic) -> Result<Arc<Topic>, DestinationError> {
    if !wanted.name.starts_with(&wanted.prefix) {
        return Err(DestinationError::MissingPrefix { prefix: wanted.prefix.clone() });
    }
    if broker.audit_topic() == Some(wanted.name.as_str()) {
        return Err(DestinationError::AuditTopic);
    }
    if !wanted.authorize_owner(broker, Operation::Write, &wanted.name) {
        return Err(DestinationError::Unauthorized);
    }
    let topic = broker.topic(&wanted.name, Uuid::ZERO).map_err(|_| DestinationError::UnknownTopic)?;
    broker.require_writable(&topic).map_err(|_| DestinationError::ReadOnly)?;
    match broker.tunables().log.with(&topic.configs).accepts_dead_letters {
        true => Ok(topic),
        false => Err(DestinationError::NotEnabled),
    }
}

/// Appends one batch. Returns the offsets that it stands for.
async fn copy(
    broker: &Broker,
    (group, leading): (&GroupId, &Leading),
    waiting: &[DeadLetters],
    (topic, wanted): (&Topic, &DeadLetterTopic),
) -> Result<Vec<Range<Offset>>, ErrorCode> {
    let id = leading.view.id;
    let source = broker.topic("", Uuid(id.topic.0))?;
    let copies_records =
        wanted.copies_records && wanted.authorize_owner(broker, Operation::Read, source.name.as_str());
    let origin = [source.name.to_string(), id.index.to_string(), group.to_string()];
    let batch = BatchBuilder::new(Compression::default());
    let mut letters = Letters {
        broker,
        destination: topic,
        batch,
        origin,
        copies_records,
        wall_ms: broker.env.clock.wall_ms(),
    };
    let mut archived = Vec::new();
    for waiting in waiting {
        let Range { start, end } = waiting.offsets;
        let marks = leading.view.watermarks();
        if end > marks.high_watermark {
            // A later leader has delivered them.
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        let mut at = start.max(marks.log_start).min(end);
        while at < end && letters.batch.bytes() < BATCH_BYTES {
            let fetched =
                leading.partitions.read(&leading.view, at, Room { end, ..Room::from(0) }, true).await;
            let first = batches(fetched.map_err(|error| errors::of_read(&error))?.pieces).next();
            at = match first {
                Some(stored) => offload(|| letters.add_batch(&stored, at..end, waiting)).await,
                None => end,
            };
        }
        archived.extend((start < at).then_some(start..at));
    }
    if letters.batch.record_count() > 0 {
        let batch = letters.batch.build().and_then(|bytes| validate(single(&bytes)?, &Limits::broker()));
        let index = id.index % i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        broker
            .append_own(
                PartitionId { topic: topic.id, index },
                batch.map_err(|_| ErrorCode::CORRUPT_MESSAGE)?,
            )
            .await?;
    }
    Ok(archived)
}

/// A batch for the dead-letter topic.
struct Letters<'a> {
    broker: &'a Broker,
    destination: &'a Topic,
    batch: BatchBuilder,
    /// Topic, partition and group.
    origin: [String; 3],
    copies_records: bool,
    wall_ms: i64,
}

impl Letters<'_> {
    /// Adds a letter for each of these records that a stored batch has, until it is full. Returns how far it came.
    fn add_batch(&mut self, stored: &Stored, offsets: Range<Offset>, why: &DeadLetters) -> Offset {
        let Some(header) = stored.header() else { return offsets.end };
        let offsets = offsets.start.max(header.base_offset)..offsets.end.min(header.next_offset());
        let mut at = offsets.start;
        if self.add_records(stored, &header, &mut at, offsets.end, why).is_err() {
            // Records that can't be read are a likely reason for a dead letter.
            while at < offsets.end && self.batch.bytes() < BATCH_BYTES {
                self.add(at, (None, None), why);
                at += 1;
            }
        }
        at
    }

    fn add_records(
        &mut self,
        stored: &Stored,
        header: &BatchHeader,
        at: &mut Offset,
        end: Offset,
        why: &DeadLetters,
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
        let mut schemas = SchemaCheck::new(view, destination.name.as_str(), &log);
        for record in RecordIter::new(&payload, header.record_count) {
            let record = record?;
            let offset = record.offset(header);
            if (*at..end).contains(&offset) {
                // The destination's schemas hold for dead letters too. A letter without contents passes them, and names its record.
                let has_contents = self.copies_records && schemas.accepts(record.key, record.value);
                self.add(offset, if has_contents { (record.key, record.value) } else { (None, None) }, why);
                *at = offset + 1;
                if self.batch.bytes() >= BATCH_BYTES {
                    return Ok(());
                }
            }
        }
        *at = end;
        Ok(())
    }

    /// The headers are Kafka's.
    fn add(&mut self, offset: Offset, (key, value): (Option<&[u8]>, Option<&[u8]>), why: &DeadLetters) {
        let [topic, partition, group] = &self.origin;
        let (offset, deliveries) = (offset.to_string(), why.deliveries.to_string());
        let message = match why.cause {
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
