//! Copies the records that a share group has given up on to its dead-letter topic (KIP-1191). The records stay in the group's window until
//! the topic has stored them, so a crash in between can duplicate a dead letter but never loses one. A record that the log has removed in
//! the meantime gets a dead letter without key and value.

use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use klamm_cluster::Topic;
use klamm_env::offload;
use klamm_group::{DeadLetterCause, DeadLetterRange, DeliveryRequest, GroupId, PartitionDelivery};
use klamm_model::{Offset, PartitionId};
use klamm_peer::Refusal;
use klamm_protocol::{ErrorCode, Uuid};
use klamm_records::{
    BatchBuilder, BatchError, BatchHeader, DecompressCap, Limits, RecordIter, decompress, single, validate,
};
use klamm_shard::{ReadError, ReadLimits};

use super::{cursor::ShareCursor, leading::LeaderPartition};
use crate::{
    LogConfig, Operation, ShareService,
    cluster::calls::CopyDeadLetters,
    config::share_settings::DeadLetterTopic,
    fetch::batches::{StoredBatch, batches},
    produce::schemas::{BatchSchemaCheck, RegistryView},
    request::errors,
};

/// The maximum size of a batch with several dead letters, unless the topic's `max.message.bytes` is lower.
const BATCH_BYTES_MAX: usize = 512 << 10;
/// An upper bound for the lengths and deltas in the encoding of a dead letter and its headers.
const LETTER_FRAMING_BYTES_MAX: usize = 64;
const CALL_TIMEOUT: Duration = Duration::from_secs(4);

/// Spawns a task that copies a partition's dead letters, unless there are none or such a task is already running.
pub(super) fn spawn_copy_task(
    service: &Arc<ShareService>,
    group: &GroupId,
    id: PartitionId,
    cursor: &Arc<ShareCursor>,
) {
    if cursor.dead_letters().is_empty() || cursor.is_archiving.swap(true, Ordering::AcqRel) {
        return;
    }
    let (service, group, cursor) = (Arc::clone(service), group.clone(), Arc::clone(cursor));
    tokio::spawn(async move {
        if request_copy_by_owner(&service, &group, id).await {
            return cursor.is_archiving.store(false, Ordering::Release);
        }
        let mut result = Ok(());
        while result.is_ok() && !cursor.dead_letters().is_empty() {
            result = copy_and_archive_batch(&service, &group, id, &cursor).await;
        }
        cursor.is_archiving.store(false, Ordering::Release);
        match result {
            // More dead letters may have arrived since the loop's last check.
            Ok(()) => spawn_copy_task(&service, &group, id, &cursor),
            Err(error) if service.share_sessions.log_limit.allows(service.env.clock.monotonic()) => {
                tracing::warn!(%group, error = error.text(), "dead letters wait for the group's next fetch");
            }
            Err(_) => {}
        }
    });
}

/// Copies one batch of dead letters, then reports their offsets to the coordinator as archived.
async fn copy_and_archive_batch(
    service: &Arc<ShareService>,
    group: &GroupId,
    id: PartitionId,
    cursor: &ShareCursor,
) -> Result<(), ErrorCode> {
    let (leading, settings) =
        (service.leader_partition(id, false)?, service.configs.share_settings(group.as_str()));
    let mut archived = cursor.copied.lock().clone();
    if archived.is_empty() {
        archived = copy_or_drop(
            service,
            (group, &leading),
            &cursor.dead_letters(),
            settings.dead_letter_topic.as_ref(),
        )
        .await?;
        cursor.copied.lock().clone_from(&archived);
    }
    report_archived(service, group, PartitionDelivery { archived, ..leading.delivery() }, cursor).await?;
    cursor.copied.lock().clear();
    Ok(())
}

/// Sends a delivery without a member, and updates the cursor from the reply.
async fn report_archived(
    service: &ShareService,
    group: &GroupId,
    partition: PartitionDelivery,
    cursor: &ShareCursor,
) -> Result<(), ErrorCode> {
    let delivery = DeliveryRequest {
        group: group.clone(),
        member: "".into(),
        session: 0,
        offer: 0,
        rules: service.configs.share_settings(group.as_str()).rules,
        splits_batches: false,
        is_final: false,
        partitions: vec![partition],
    };
    let sent = service.env.clock.monotonic();
    let replies =
        service.send_share_delivery(delivery).await.map_err(|_| ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
    replies
        .iter()
        .for_each(|reply| cursor.update_from_reply(&reply.availability, sent, service.env.clock.monotonic()));
    Ok(())
}

/// The proxies of all zones learn of the same dead letters, so only the owner copies them. Returns false unless this broker is a proxy.
async fn request_copy_by_owner(service: &ShareService, group: &GroupId, id: PartitionId) -> bool {
    let (Some(_), Ok(Some((peers, image, owner)))) =
        (service.process.staging(), service.metadata.remote_leader(id))
    else {
        return false;
    };
    // After a failure, the group's next fetch repeats the call.
    let _ = peers
        .call_or_relay(CopyDeadLetters, &image, owner, &(group.as_str().to_owned(), id), CALL_TIMEOUT)
        .await;
    true
}

impl ShareService {
    /// Serves [`CopyDeadLetters`].
    pub(crate) async fn handle_copy_dead_letters(
        self: &Arc<Self>,
        (group, id): (String, PartitionId),
    ) -> Result<(), Refusal> {
        let (group, refusal) = (GroupId::from(group.as_str()), |code: ErrorCode| Refusal::new(code.text()));
        let delivery = self.leader_partition(id, false).map_err(refusal)?.delivery();
        let cursor = self.share_sessions.cursor(&group, id);
        report_archived(self, &group, delivery, &cursor).await.map_err(refusal)?;
        spawn_copy_task(self, &group, id, &cursor);
        Ok(())
    }
}

/// Copies pending records to the dead-letter topic, or drops them if the group no longer has one. They wait while the topic is unusable.
/// Returns the offsets that no longer need a dead letter.
async fn copy_or_drop(
    service: &Arc<ShareService>,
    (group, leading): (&GroupId, &LeaderPartition),
    pending: &[DeadLetterRange],
    config: Option<&DeadLetterTopic>,
) -> Result<Vec<Range<Offset>>, ErrorCode> {
    let Some(config) = config else {
        return Ok(pending.iter().map(|letters| letters.offsets.clone()).collect());
    };
    let error = match destination(service, config) {
        Ok(topic) => return append_dead_letters(service, (group, leading), pending, (&topic, config)).await,
        Err(error) => error,
    };
    let is_denied = matches!(error, DestinationError::Unauthorized);
    if service.share_sessions.log_limit.allows(service.env.clock.monotonic()) {
        // Another user can take the letters over.
        if is_denied {
            tracing::error!(%group, topic = config.name, "dead letters wait until their topic is set again: the topic {error}");
        } else {
            tracing::error!(%group, topic = config.name, "dead letters wait until their topic can take them: the topic {error}");
        }
    }
    Err(if is_denied { ErrorCode::TOPIC_AUTHORIZATION_FAILED } else { ErrorCode::INVALID_CONFIG })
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
fn destination(service: &ShareService, config: &DeadLetterTopic) -> Result<Arc<Topic>, DestinationError> {
    if !config.name.starts_with(&config.prefix) {
        return Err(DestinationError::MissingPrefix { prefix: config.prefix.clone() });
    }
    if service.audit.audit_topic() == Some(config.name.as_str()) {
        return Err(DestinationError::AuditTopic);
    }
    if !config.authorize_owner(&service.access, Operation::Write, &config.name) {
        return Err(DestinationError::Unauthorized);
    }
    let topic =
        service.metadata.topic(&config.name, Uuid::ZERO).map_err(|_| DestinationError::UnknownTopic)?;
    service.metadata.require_not_mirrored(&topic).map_err(|_| DestinationError::ReadOnly)?;
    match service.configs.tunables().log.with(&topic.configs).accepts_dead_letters {
        true => Ok(topic),
        false => Err(DestinationError::NotEnabled),
    }
}

/// Appends one batch of dead letters to `topic`. Returns the source offsets that the batch covers.
async fn append_dead_letters(
    service: &Arc<ShareService>,
    (group, leading): (&GroupId, &LeaderPartition),
    pending: &[DeadLetterRange],
    (topic, config): (&Topic, &DeadLetterTopic),
) -> Result<Vec<Range<Offset>>, ErrorCode> {
    let id = leading.view.id;
    let source = service.metadata.topic("", Uuid(id.topic.0))?;
    let copies_records = config.copies_records
        && config.authorize_owner(&service.access, Operation::Read, source.name.as_str());
    let index = id.index % i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    service.produce.require_min_insync_replicas(topic, index)?;
    let (log, wall_ms) =
        (service.configs.tunables().log.with(&topic.configs).into_owned(), service.env.clock.wall_ms());
    let mut letters = DeadLetterBatch {
        service,
        destination: topic,
        log: &log,
        batch: log.batch_builder(wall_ms).map_err(|_| ErrorCode::INVALID_CONFIG)?,
        is_full: false,
        origin: [
            source.name.to_string(),
            id.index.to_string(),
            group.to_string(),
            Uuid(id.topic.0).to_string(),
        ],
        wall_ms,
    };
    let mut archived = Vec::new();
    for pending in pending {
        let Range { start, end } = pending.offsets;
        if end > leading.view.watermarks().high_watermark {
            // These offsets are beyond this broker's high watermark, so a later leader delivered them.
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        let mut next_offset = start;
        while next_offset < end && !letters.is_full {
            next_offset = match copies_records {
                true => letters.add_from_log(leading, next_offset..end, pending).await?,
                false => letters.add_without_contents(next_offset..end, pending),
            };
        }
        archived.extend((start < next_offset).then_some(start..next_offset));
    }
    let batch = letters.batch;
    if batch.record_count() > 0 {
        let batch = offload(|| validate(single(&batch.build()?)?, &Limits::broker())).await;
        let batch = batch.map_err(|_| ErrorCode::CORRUPT_MESSAGE)?;
        let admitted = service.limits.admit_stored_bytes(topic.name.as_str(), batch.bytes().len() as u64);
        admitted.map_err(|error| service.limits.refuse_state(&error).0)?;
        service.produce.append_internal_batch(PartitionId { topic: topic.id, index }, batch).await?;
    }
    Ok(archived)
}

/// Builds one record batch for the dead-letter topic. The methods that take a range of offsets add dead letters from its start on, and
/// return the first offset that has none yet.
struct DeadLetterBatch<'a> {
    service: &'a ShareService,
    destination: &'a Topic,
    /// The destination's configuration.
    log: &'a LogConfig,
    batch: BatchBuilder,
    /// True once a dead letter did not fit.
    is_full: bool,
    /// The source topic, the source partition, the group id and the topic's id, for the headers.
    origin: [String; 4],
    wall_ms: i64,
}

impl DeadLetterBatch<'_> {
    /// Reads the first batch within `offsets`, and adds the dead letters up to its end.
    async fn add_from_log(
        &mut self,
        leading: &LeaderPartition,
        offsets: Range<Offset>,
        pending: &DeadLetterRange,
    ) -> Result<Offset, ErrorCode> {
        let limits = ReadLimits { end: offsets.end, ..ReadLimits::from(0) };
        let read = leading.partitions.read(&leading.view, offsets.start, limits, true).await;
        let log_start = leading.view.watermarks().log_start;
        let first = match read {
            Ok(fetched) => batches(fetched.pieces).next(),
            Err(ReadError::OutOfRange) if offsets.start < log_start => {
                return Ok(self.add_without_contents(offsets.start..offsets.end.min(log_start), pending));
            }
            Err(error) => return Err(errors::read_error_code(&error)),
        };
        Ok(match first {
            Some(stored) => offload(|| self.add_batch(&stored, offsets, pending)).await,
            // Compaction has removed all of these records.
            None => self.add_without_contents(offsets, pending),
        })
    }

    /// Adds the dead letters up to the end of `stored`.
    fn add_batch(
        &mut self,
        stored: &StoredBatch,
        offsets: Range<Offset>,
        pending: &DeadLetterRange,
    ) -> Offset {
        let Some(header) = stored.header() else { return self.add_without_contents(offsets, pending) };
        let (mut next_offset, end) = (offsets.start, offsets.end.min(header.next_offset()));
        // Unreadable records are a likely cause of dead letters, so after an error they still get one, like the records that are missing.
        let _ = self.add_records(stored, &header, &mut next_offset, end, pending);
        self.add_without_contents(next_offset..end, pending)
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
        let Self { service, destination, log, .. } = *self;
        let image = service.local_shards.image.load();
        let view = RegistryView {
            registry: image.registry(),
            cache: &service.registry.schemas,
            is_current: false,
            clock: &*service.env.clock,
            arrived: service.env.clock.monotonic(),
            may_read: &|_| false,
        };
        let mut schemas = BatchSchemaCheck::new(view, destination.name.as_str(), log);
        for record in RecordIter::new(&payload, header.record_count) {
            let record = record?;
            let offset = record.offset(header);
            if (*next_offset..end).contains(&offset) {
                *next_offset = self.add_without_contents(*next_offset..offset, pending);
                // The destination's schema validation also applies to dead letters. A dead letter without key and value always passes, and
                // its headers still identify the record.
                let is_valid = schemas.accepts(record.key, record.value);
                if !self.try_add(
                    offset,
                    if is_valid { (record.key, record.value) } else { (None, None) },
                    pending,
                ) {
                    break;
                }
                *next_offset = offset + 1;
            }
        }
        Ok(())
    }

    /// Adds dead letters without key and value.
    fn add_without_contents(&mut self, mut offsets: Range<Offset>, pending: &DeadLetterRange) -> Offset {
        offsets.find(|offset| !self.try_add(*offset, (None, None), pending)).unwrap_or(offsets.end)
    }

    /// Adds one dead letter, with Kafka's headers and the topic's id. Returns false if the batch is full. The first letter always fits.
    fn try_add(
        &mut self,
        offset: Offset,
        (key, value): (Option<&[u8]>, Option<&[u8]>),
        pending: &DeadLetterRange,
    ) -> bool {
        let [topic, partition, group, topic_id] = &self.origin;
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
            ("__dlq.errors.klamm.topic.id", topic_id),
        ];
        let header_bytes: usize = headers.iter().map(|(name, text)| name.len() + text.len()).sum();
        let content_bytes = key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len);
        let batch_bytes = self.batch.bytes() + LETTER_FRAMING_BYTES_MAX + header_bytes + content_bytes;
        self.is_full |=
            self.batch.record_count() > 0 && batch_bytes > BATCH_BYTES_MAX.min(self.log.message_bytes_max);
        if !self.is_full {
            let headers = headers.map(|(name, text)| (name.as_bytes(), Some(text.as_bytes())));
            self.batch.push(self.wall_ms, key, value, &headers);
        }
        !self.is_full
    }
}
