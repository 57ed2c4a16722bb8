//! The source from which a share fetch reads a partition.

use std::{ops::Range, sync::Arc};

use klamm_group::PartitionDelivery;
use klamm_model::{Offset, ShardId};
use klamm_protocol::ErrorCode;
use klamm_shard::PartitionView;

use super::{
    cursor::OfferCandidates,
    leading::LeaderPartition,
    offer::{Offer, ResponseBudget},
    remote::RemotePartition,
};
use crate::{ShareService, config::share_settings::ShareSettings, request::errors};

pub(super) enum RecordSource {
    /// This broker's own shard, or its read replica of the shard `replica_of`.
    Local { partition: LeaderPartition, replica_of: Option<ShardId> },
    /// The owner in another zone, while this proxy's read replica does not serve.
    Remote(RemotePartition),
}

impl RecordSource {
    pub(super) fn view(&self) -> Option<&Arc<PartitionView>> {
        match self {
            Self::Local { partition, .. } => Some(&partition.view),
            Self::Remote(_) => None,
        }
    }

    pub(super) fn readable_offsets(&self, settings: &ShareSettings) -> Range<Offset> {
        match self {
            Self::Local { partition, .. } => partition.readable_offsets(settings),
            Self::Remote(remote) => remote.readable.clone(),
        }
    }

    pub(super) fn delivery(&self) -> PartitionDelivery {
        match self {
            Self::Local { partition, .. } => partition.delivery(),
            Self::Remote(remote) => PartitionDelivery::new(remote.id, remote.epoch, remote.readable.start),
        }
    }

    pub(super) async fn reset_offset(
        &self,
        service: &ShareService,
        settings: &ShareSettings,
    ) -> Result<Option<Offset>, ErrorCode> {
        match self {
            Self::Local { partition, replica_of } => {
                let found = partition.reset_offset(settings, service.env.clock.steady_ms()).await;
                found.map(Some).map_err(|code| on_read_error(service, *replica_of, code))
            }
            Self::Remote(remote) => Ok(remote.reset_offset),
        }
    }

    pub(super) async fn read_offer(
        &self,
        service: &ShareService,
        candidates: &OfferCandidates,
        (log_end, reads_committed): (Offset, bool),
        budget: &mut ResponseBudget,
    ) -> Result<Offer, ErrorCode> {
        match self {
            Self::Local { partition, replica_of } => {
                let offer = Offer::read(partition, candidates, (log_end, reads_committed), budget).await;
                offer.map_err(|error| on_read_error(service, *replica_of, errors::read_error_code(&error)))
            }
            Self::Remote(remote) => {
                let offer = Box::pin(remote.read_offer(service, candidates, reads_committed, budget)).await;
                if offer.is_none() {
                    // The timeouts of further partitions would add up, and delay the request's acknowledgements.
                    budget.records = 0;
                }
                offer.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)
            }
        }
    }
}

/// Stops a read replica that can't read its store, so that the client's retry is served from the owner.
fn on_read_error(service: &ShareService, replica_of: Option<ShardId>, code: ErrorCode) -> ErrorCode {
    let Some(shard) = replica_of.filter(|_| code == ErrorCode::KAFKA_STORAGE_ERROR) else { return code };
    service.replicas.read_replicas.fail(shard);
    ErrorCode::NOT_LEADER_OR_FOLLOWER
}
