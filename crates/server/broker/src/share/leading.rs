//! A partition that this broker leads, as a share group sees it.

use std::{ops::Range, sync::Arc};

use klamm_group::PartitionDelivery;
use klamm_model::{Offset, PartitionId};
use klamm_protocol::{ErrorCode, Uuid};
use klamm_records::DecompressCap;
use klamm_shard::{PartitionView, Partitions, ReadError, TimestampQuery};

use crate::{
    ShareService,
    config::share_settings::{OffsetReset, ShareSettings},
    request::errors,
};

pub(super) struct LeaderPartition {
    pub(super) partitions: Arc<Partitions>,
    pub(super) view: Arc<PartitionView>,
    pub(super) epoch: i32,
}

impl ShareService {
    /// A proxy uses its read replica. The coordinator decides each acquisition, so several brokers can offer the same partition.
    pub(super) fn leader_partition(
        &self,
        id: PartitionId,
        is_proxy: bool,
    ) -> Result<LeaderPartition, ErrorCode> {
        if id.topic.is_zero() {
            return Err(ErrorCode::UNKNOWN_TOPIC_ID);
        }
        let topic = self.metadata.topic("", Uuid(id.topic.0))?;
        let located = match self.metadata.locate(Arc::clone(&topic), id.index) {
            Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) if is_proxy => {
                self.metadata.locate_in_read_replica(&topic, id.index)
            }
            located => located,
        }?;
        let (view, epoch) = located.view_for_end_offset(-1)?;
        Ok(LeaderPartition { partitions: located.shard.view, view, epoch: epoch.leader_epoch() })
    }
}

impl LeaderPartition {
    /// Returns the offsets that the group may read at its isolation level.
    pub(super) fn readable_offsets(&self, settings: &ShareSettings) -> Range<Offset> {
        let marks = self.view.watermarks();
        marks.log_start..if settings.reads_committed {
            marks.last_stable_offset
        } else {
            marks.high_watermark
        }
    }

    pub(super) fn delivery(&self) -> PartitionDelivery {
        PartitionDelivery::new(self.view.id, self.epoch, self.view.watermarks().log_start)
    }

    /// Returns the offset at which a group without a start offset starts, according to its offset reset policy.
    pub(super) async fn reset_offset(
        &self,
        settings: &ShareSettings,
        wall_ms: i64,
    ) -> Result<Offset, ErrorCode> {
        let log = self.readable_offsets(settings);
        let query = match settings.reset {
            OffsetReset::Earliest => return Ok(log.start),
            OffsetReset::Latest => return Ok(log.end),
            OffsetReset::ByDuration { ms } => TimestampQuery::AtOrAfter(wall_ms.saturating_sub(ms).max(0)),
        };
        match self.partitions.find_by_time(&self.view, query, DecompressCap::default()).await {
            Ok(found) => Ok(found.map_or(log.end, |(found, _)| found.offset.min(log.end))),
            // Retention has removed the record that was found.
            Err(ReadError::OutOfRange) => Ok(log.start),
            Err(error) => Err(errors::read_error_code(&error)),
        }
    }
}
