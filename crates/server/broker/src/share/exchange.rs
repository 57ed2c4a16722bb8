//! Runs one ShareFetch or ShareAcknowledge request on the partitions' leader. Each round reads records for an offer and sends the offer,
//! with the acknowledgements, to the coordinator, where it becomes one command and one journal record. The request waits and repeats the
//! round until the member has acquired records.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::{join_all, select_all};
use klamm_env::Backoff;
use klamm_group::{AcknowledgeError, Delivered, DeliveryRequest, PartitionAvailability, PartitionDelivery};
use klamm_model::{BrokerId, Offset, PartitionId, ShardId};
use klamm_protocol::{ErrorCode, Uuid};
use klamm_shard::Waiter;
use tokio::time::sleep;

use super::{
    acknowledgements::{Acknowledgements, PartitionError},
    cursor::{OfferReservation, ShareCursor},
    offer::{Offer, ResponseBudget},
    remote::{self, RemotePartition},
    sessions::ShareSession,
    source::RecordSource,
};
use crate::{
    ShareService,
    auth::authorizer::Operation,
    config::share_settings::ShareSettings,
    fetch::read::{STORAGE_READ_BYTES_MAX, UNPLANNED_READ_BYTES_MIN},
    offsets_topic,
    request::context::Routed,
};

/// How long acknowledgements are retried while the group's coordinator does not respond.
const ACKNOWLEDGE_RETRY_TIME_MAX: Duration = Duration::from_secs(10);
const BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(100));
/// How often a proxy without a read replica asks the owner for new records.
const OWNER_POLL_INTERVAL: Duration = Duration::from_millis(200);
const OFFSETS_TOPIC_MESSAGE: &str = "A share group can't read __consumer_offsets. Use a consumer group.";

/// The wait time and size limits of a ShareFetch request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FetchLimits {
    pub(crate) wait: Duration,
    pub(crate) bytes_min: u64,
    pub(crate) bytes_max: usize,
    pub(crate) records_max: i64,
    pub(crate) splits_batches: bool,
}

/// The result of the request for one partition.
#[derive(Default)]
pub(crate) struct PartitionOutcome {
    pub(crate) fetch_error: Option<PartitionError>,
    /// The result of the acknowledgements, or `None` if the request had none for this partition.
    pub(crate) acknowledged: Option<Result<(), PartitionError>>,
    /// The offset ranges that the member acquired, each with its delivery count.
    pub(crate) acquired: Vec<(Range<Offset>, i16)>,
    pub(crate) pieces: Vec<Bytes>,
}

pub(crate) type PartitionOutcomes = BTreeMap<PartitionId, PartitionOutcome>;

/// The state of one ShareFetch or ShareAcknowledge request within its share session.
pub(crate) struct ShareRequestState<'a> {
    pub(crate) incoming: &'a Routed<'a, ShareService>,
    pub(crate) session: &'a ShareSession,
    pub(crate) settings: &'a ShareSettings,
    /// The acknowledgements that have no outcome yet.
    pub(crate) acknowledgements: BTreeMap<PartitionId, Acknowledgements>,
    /// The partitions to fetch from, in order of priority. Empty if the request only acknowledges.
    pub(crate) fetched: Vec<PartitionId>,
    pub(crate) bounds: FetchLimits,
    pub(crate) is_final: bool,
    pub(crate) outcomes: PartitionOutcomes,
}

/// A partition that takes part in one round of the request.
struct RoundPartition {
    id: PartitionId,
    source: RecordSource,
    cursor: Arc<ShareCursor>,
    is_fetched: bool,
}

impl ShareRequestState<'_> {
    pub(crate) async fn run(mut self) -> PartitionOutcomes {
        let (incoming, clock) = (self.incoming, &self.incoming.service.env.clock);
        if incoming.may_proxy() {
            incoming.wait_for(incoming.service.replicas.load_read_replicas(&self.proxied_shards())).await;
        }
        let started = clock.monotonic();
        let (deadline, mut is_first) = (started + self.bounds.wait, true);
        loop {
            let requested = self.requested_partitions();
            let remote = match incoming.may_proxy() {
                true => Box::pin(self.describe_at_owners(&requested)).await,
                false => BTreeMap::new(),
            };
            let next_poll = (!remote.is_empty()).then(|| clock.monotonic() + OWNER_POLL_INTERVAL);
            let (parts, has_failed) = self.find_led_partitions(requested, remote);
            // Register for changes before reading, so that no change in between is missed.
            let mut waiter = Waiter::default();
            parts
                .iter()
                .filter_map(|part| part.source.view())
                .for_each(|view| waiter.watch(Arc::clone(view)));
            let changes: Vec<_> = parts.iter().map(|part| Box::pin(part.cursor.changed.notified())).collect();
            let is_due = has_failed || clock.monotonic() >= deadline;
            let was_known = parts.iter().all(|part| part.cursor.has_start_offset());
            let pause = incoming.remaining_fetch_pause(&self.session.quota_pause);
            let pause_end = (!pause.is_zero()).then(|| clock.monotonic() + pause);
            let wants_records = pause_end.is_none() && (is_due || self.has_min_bytes(&parts));
            let Some(has_response) = self.run_round(&parts, is_first, wants_records).await else {
                let retry_time = if self.acknowledgements.is_empty() {
                    Duration::ZERO
                } else {
                    ACKNOWLEDGE_RETRY_TIME_MAX
                };
                if clock.monotonic() >= deadline.max(started + retry_time) {
                    break;
                }
                sleep(BACKOFF.initial()).await;
                continue;
            };
            // The first round may only have learned which offsets are available. Even a fetch that does not wait gets a second round, in
            // which it can offer records.
            let has_just_learned = std::mem::take(&mut is_first) && !was_known;
            if has_response || changes.is_empty() || self.fetched.is_empty() || is_due && !has_just_learned {
                break;
            }
            let lock_expiries = parts.iter().filter_map(|part| part.cursor.next_lock_expiry());
            let wake = lock_expiries.chain(pause_end).chain(next_poll).fold(deadline, Ord::min);
            let next = async {
                tokio::select! { biased;
                    _ = select_all(changes) => {}
                    () = waiter.changed() => {}
                    () = sleep(wake.saturating_sub(clock.monotonic())) => {}
                }
            };
            incoming.wait_for(next).await;
        }
        for id in std::mem::take(&mut self.acknowledgements).into_keys() {
            self.outcomes.entry(id).or_default().acknowledged =
                Some(Err((ErrorCode::COORDINATOR_NOT_AVAILABLE, None)));
        }
        self.outcomes
    }

    fn proxied_owner(&self, id: PartitionId) -> Option<(ShardId, BrokerId)> {
        let topic = self.incoming.find_authorized_topic(Operation::Read, "", Uuid(id.topic.0)).ok()?;
        self.incoming.proxied_owner(&topic, id.index)
    }

    fn proxied_shards(&self) -> BTreeSet<ShardId> {
        let ids = self.fetched.iter().chain(self.acknowledgements.keys());
        ids.filter_map(|id| Some(self.proxied_owner(*id)?.0)).collect()
    }

    /// Asks the owners for the proxied partitions that no read replica serves.
    async fn describe_at_owners(
        &self,
        requested: &[(PartitionId, bool)],
    ) -> BTreeMap<PartitionId, RemotePartition> {
        let (service, mut by_owner) = (&self.incoming.service, BTreeMap::<BrokerId, Vec<_>>::new());
        for &(id, is_fetched) in requested {
            if service.leader_partition(id, true).is_err()
                && let Some((_, owner)) = self.proxied_owner(id)
            {
                let needs_reset = is_fetched && !self.session.cursor(service, id).has_start_offset();
                by_owner.entry(owner).or_default().push((id, needs_reset));
            }
        }
        let mut calls = Vec::new();
        for (owner, partitions) in by_owner {
            calls.push(remote::describe(service, (self.session.group().as_str(), owner), partitions));
        }
        join_all(calls).await.into_iter().flatten().flatten().collect()
    }

    /// Returns the partitions of the next round, each with true if it is fetched.
    fn requested_partitions(&self) -> Vec<(PartitionId, bool)> {
        let mut others: Vec<_> = self.acknowledgements.keys().copied().collect();
        others.extend(
            self.is_final.then(|| self.session.partitions_with_possible_locks()).into_iter().flatten(),
        );
        others.sort_unstable();
        others.dedup();
        if !others.is_empty() {
            let mut fetched = self.fetched.clone();
            fetched.sort_unstable();
            others.retain(|id| fetched.binary_search(id).is_err());
        }
        self.fetched.iter().map(|id| (*id, true)).chain(others.into_iter().map(|id| (id, false))).collect()
    }

    /// Returns the partitions that this broker leads, and whether any fetched partition failed. Stores the errors in `outcomes`.
    fn find_led_partitions(
        &mut self,
        requested: Vec<(PartitionId, bool)>,
        mut remote: BTreeMap<PartitionId, RemotePartition>,
    ) -> (Vec<RoundPartition>, bool) {
        let (incoming, mut parts, mut has_failed) = (self.incoming, Vec::new(), false);
        for (id, is_fetched) in requested {
            let authorized = match id.topic.is_zero() {
                true => Err(ErrorCode::UNKNOWN_TOPIC_ID),
                false => incoming.find_authorized_topic(Operation::Read, "", Uuid(id.topic.0)),
            };
            let source = authorized.and_then(|topic| {
                if let Some(remote) = remote.remove(&id) {
                    return Ok(RecordSource::Remote(remote));
                }
                let replica_of = incoming.proxied_owner(&topic, id.index).map(|(shard, _)| shard);
                let partition = incoming.service.leader_partition(id, replica_of.is_some())?;
                Ok(RecordSource::Local { partition, replica_of })
            });
            match source {
                Ok(source) => parts.push(RoundPartition {
                    id,
                    source,
                    cursor: self.session.cursor(incoming.service, id),
                    is_fetched,
                }),
                Err(code) => {
                    if self.acknowledgements.remove(&id).is_some() {
                        self.outcomes.entry(id).or_default().acknowledged = Some(Err((code, None)));
                    }
                    if is_fetched {
                        let is_derived =
                            id.topic == offsets_topic::ID && code == ErrorCode::INVALID_TOPIC_EXCEPTION;
                        let message = is_derived.then_some(OFFSETS_TOPIC_MESSAGE);
                        self.outcomes.entry(id).or_default().fetch_error = Some((code, message));
                        has_failed = true;
                    }
                }
            }
        }
        (parts, has_failed)
    }

    /// Returns whether the fetched partitions together have at least `fetch.min.bytes` available for the member.
    fn has_min_bytes(&self, parts: &[RoundPartition]) -> bool {
        let bytes_min = self.bounds.bytes_min;
        let bytes = |part: &RoundPartition| {
            let log = part.source.readable_offsets(self.settings);
            let first = part.cursor.candidates(&log).ranges.first().map_or(log.end, |first| first.start);
            // An owner reports no sizes, so any record counts as enough.
            let remote_bytes = if first < log.end { bytes_min } else { 0 };
            part.source.view().map_or(remote_bytes, |view| view.available_bytes(first, log.end, bytes_min))
        };
        bytes_min <= 1 || parts.iter().filter(|part| part.is_fetched).map(bytes).sum::<u64>() >= bytes_min
    }

    /// Sends one delivery with offers and acknowledgements to the coordinator. Returns whether there are records or errors to respond with,
    /// or `None` if the coordinator did not reply.
    async fn run_round(
        &mut self,
        parts: &[RoundPartition],
        is_first: bool,
        wants_records: bool,
    ) -> Option<bool> {
        let (incoming, session) = (self.incoming, self.session);
        let service = &incoming.service;
        let FetchLimits { bytes_max: bytes, records_max, splits_batches, .. } = self.bounds;
        // Acknowledgements must not wait for memory, so a round without it only offers no records.
        let recipient = incoming.recipient();
        let allowance = recipient.has_room(UNPLANNED_READ_BYTES_MIN).then(|| recipient.allowance());
        let (records, bytes) =
            allowance.filter(|_| wants_records).map_or((0, 0), |allowed| (records_max, bytes.min(allowed)));
        let mut lease = recipient.lease();
        match allowance {
            Some(_) if wants_records => {
                lease.add(recipient, bytes.clamp(UNPLANNED_READ_BYTES_MIN, STORAGE_READ_BYTES_MAX))
            }
            Some(_) => {}
            None => recipient.evict_slow_reader(),
        }
        let mut budget = ResponseBudget {
            records,
            bytes,
            stored_bytes: STORAGE_READ_BYTES_MAX,
            splits_batches,
            is_first_batch: true,
        };
        let (mut deliveries, mut offers, mut has_response) = (Vec::new(), Vec::new(), false);
        for part in parts {
            let mut delivery = part.source.delivery();
            delivery.acknowledged = self.acknowledgements.get(&part.id).cloned().unwrap_or_default();
            let offer = match self.add_reset_and_offer(part, &mut delivery, &mut budget).await {
                Ok(offer) => offer,
                Err(code) => {
                    self.outcomes.entry(part.id).or_default().fetch_error = Some((code, None));
                    has_response = true;
                    None
                }
            };
            let is_uncertain = part.cursor.is_stale(service.env.clock.monotonic())
                || part.cursor.is_unset()
                || is_first && !part.cursor.has_start_offset();
            let has_work = offer.is_some()
                || !delivery.acknowledged.is_empty()
                || self.session.has_unconfirmed_offers(part.id);
            if has_work || self.is_final || part.is_fetched && is_uncertain {
                deliveries.push(delivery);
                offers.push((part, offer));
            }
        }
        if deliveries.is_empty() {
            return Some(has_response);
        }
        // The quota is charged before the records are locked, so that concurrent fetches can't all pass on the same balance.
        let mut reserved_bytes: usize =
            offers.iter().filter_map(|(_, offer)| offer.as_ref()).map(|(offer, _)| offer.bytes()).sum();
        lease.shrink_to(reserved_bytes);
        if reserved_bytes > 0 && !incoming.try_reserve_fetch_quota(reserved_bytes, &session.quota_pause) {
            for (delivery, (_, offer)) in deliveries.iter_mut().zip(&mut offers) {
                delivery.offered.clear();
                *offer = None;
            }
            reserved_bytes = 0;
        }
        let delivery = session.delivery(self.settings.rules, deliveries);
        let delivery = DeliveryRequest { splits_batches, is_final: self.is_final, ..delivery };
        let result = match session.deliver(service, delivery).await {
            Ok(replies) => {
                for ((part, offer), reply) in offers.into_iter().zip(replies) {
                    has_response |= self.apply_reply(part, offer.map(|(offer, _)| offer), reply);
                }
                Some(has_response)
            }
            Err(error) => {
                if service.share_sessions.log_limit.allows(service.env.clock.monotonic()) {
                    tracing::warn!(group = %self.session.group(), %error, "a share group can't take or acknowledge records");
                }
                None
            }
        };
        if reserved_bytes > 0 {
            let acquired_bytes: usize =
                self.outcomes.values().flat_map(|outcome| &outcome.pieces).map(Bytes::len).sum();
            incoming.settle_fetch_quota(reserved_bytes.saturating_sub(acquired_bytes), &session.quota_pause);
        }
        result
    }

    /// Adds to a partition's delivery the reset offset, if the cursor is still unknown, and an offer, if records are available.
    async fn add_reset_and_offer(
        &self,
        part: &RoundPartition,
        delivery: &mut PartitionDelivery,
        budget: &mut ResponseBudget,
    ) -> Result<Option<(Offer, OfferReservation)>, ErrorCode> {
        let (RoundPartition { source, cursor, .. }, service) = (part, &self.incoming.service);
        if part.is_fetched && !cursor.has_start_offset() {
            delivery.reset_offset = source.reset_offset(service, self.settings).await?;
        }
        if !part.is_fetched || budget.records <= 0 {
            return Ok(None);
        }
        let _reading = cursor.reading.lock().await;
        let log = source.readable_offsets(self.settings);
        let mut candidates = cursor.candidates(&log);
        let freed = delivery.acknowledged.iter().map(|(offsets, _)| offsets.end - offsets.start);
        candidates.locks_free = freed.fold(candidates.locks_free, i64::saturating_add);
        let offer =
            source.read_offer(service, &candidates, (log.end, self.settings.reads_committed), budget).await?;
        if offer.offered.is_empty() && offer.skipped.is_empty() {
            return Ok(None);
        }
        (delivery.offered, delivery.skipped) = (offer.offered.clone(), offer.skipped.clone());
        Ok(Some((offer, cursor.reserve(&delivery.offered))))
    }

    /// Stores the coordinator's reply for one partition in `outcomes`. Returns whether the member acquired records.
    fn apply_reply(&mut self, part: &RoundPartition, offer: Option<Offer>, reply: Delivered) -> bool {
        let Delivered { acknowledged, acquired, availability } = reply;
        let outcome = self.outcomes.entry(part.id).or_default();
        if let Some(acknowledgements) = self.acknowledgements.remove(&part.id) {
            let refusal = |error| match (error, &availability) {
                (_, PartitionAvailability::Unsubscribed | PartitionAvailability::Unset) => {
                    (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None)
                }
                (AcknowledgeError::NotAcquired, _) => (
                    ErrorCode::INVALID_RECORD_STATE,
                    Some("The member does not hold these records, or its lock has run out."),
                ),
                (AcknowledgeError::PastAcquired, _) => {
                    (ErrorCode::INVALID_REQUEST, Some("The offsets reach past the acquired records."))
                }
            };
            outcome.acknowledged = Some(acknowledged.map_err(refusal));
            if acknowledged.is_ok() {
                self.incoming.service.share_counts.acknowledged(&acknowledgements);
            }
        }
        if part.is_fetched && availability == PartitionAvailability::Unsubscribed {
            // Kafka uses this code too. Java's consumer fails on the more specific codes.
            let message = "No member of a share group of this name has subscribed to the topic.";
            outcome.fetch_error = Some((ErrorCode::UNKNOWN_SERVER_ERROR, Some(message)));
        }
        let Some(offer) = offer.filter(|_| !acquired.is_empty()) else { return false };
        self.incoming.service.share_counts.acquired(&acquired);
        (outcome.pieces, outcome.acquired) = (offer.into_acquired_batches(&acquired), acquired);
        // Clients drop the records of a partition that has an error, so clear any error from an earlier round.
        outcome.fetch_error = None;
        true
    }
}
