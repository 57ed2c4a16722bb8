//! A fetch that names its consumer's rack (KIP-392). A leader in another rack redirects it, and a broker in that rack also serves
//! it from read replicas.
//!
//! Invariant: a read replica never reports an offset as out of range, because clients reset their position for that. For what it can't
//! serve it returns NOT_LEADER_OR_FOLLOWER, and names the leader as the preferred replica.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use klamm_cluster::Topic;
use klamm_model::{BrokerId, PartitionId, ShardId};
use klamm_partition::Phase;
use klamm_protocol::ErrorCode;
use klamm_shard::Waiter;
use tokio::time::timeout;

use crate::{
    Broker,
    auth::authorizer::Operation,
    broker::Located,
    fetch::{
        read::{Bounds, Outcome},
        sessions::{PartitionKey, Wanted, WantedPartitions},
    },
    request::context::Incoming,
};

/// How long a fetch waits for a read replica to reach offsets that the consumer has from the leader.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);

/// Errors of a read replica that the leader has to confirm.
const UNCONFIRMED: [ErrorCode; 2] = [ErrorCode::OFFSET_OUT_OF_RANGE, ErrorCode::KAFKA_STORAGE_ERROR];

/// The brokers that the consumer is to fetch from next, by the places of the partitions.
pub(crate) type Preferred = BTreeMap<usize, BrokerId>;

/// [`Broker::fetch`] for a consumer in a rack; `rack` is empty if it names none.
pub(crate) async fn fetch(
    incoming: &Incoming,
    rack: &str,
    wanted: &WantedPartitions,
    bounds: &Bounds,
) -> (Vec<Outcome>, Preferred) {
    let broker = &incoming.broker;
    if rack.is_empty() || !broker.read_replicas.is_enabled() {
        (Broker::fetch(incoming, wanted, bounds).await, Preferred::new())
    } else if broker.config.rack.as_deref() == Some(rack) {
        fetch_in_rack(incoming, wanted, bounds).await
    } else {
        fetch_across_racks(incoming, rack, wanted, bounds).await
    }
}

/// Redirects the partitions that a broker in the consumer's rack serves, and reads the others.
async fn fetch_across_racks(
    incoming: &Incoming,
    rack: &str,
    wanted: &WantedPartitions,
    bounds: &Bounds,
) -> (Vec<Outcome>, Preferred) {
    let (mut outcomes, mut preferred, mut by_shard) = (Vec::new(), Preferred::new(), BTreeMap::new());
    for (place, (key, wanted)) in wanted.iter().enumerate() {
        let Some((shard, outcome)) = redirectable(incoming, place, key, wanted) else { continue };
        let follower =
            *by_shard.entry(shard).or_insert_with(|| incoming.broker.preferred_replica(shard, rack));
        if let Some(follower) = follower {
            preferred.insert(place, follower);
            outcomes.push(outcome);
        }
    }
    if preferred.is_empty() {
        return (Broker::fetch(incoming, wanted, bounds).await, preferred);
    }
    let (mut places, mut rest) = (Vec::new(), WantedPartitions::new());
    for (place, (key, wanted)) in wanted.iter().enumerate() {
        if !preferred.contains_key(&place) {
            places.push(place);
            rest.insert(key.clone(), wanted.clone());
        }
    }
    let at_once = Bounds { wait: Duration::ZERO, ..*bounds };
    for outcome in Broker::fetch(incoming, &rest, &at_once).await {
        outcomes.push(Outcome { place: places[outcome.place], ..outcome });
    }
    outcomes.sort_unstable_by_key(|outcome| outcome.place);
    (outcomes, preferred)
}

/// The shard of a partition, and a response without records, if this broker leads it and a follower could serve the fetch.
fn redirectable(
    incoming: &Incoming,
    place: usize,
    key: &PartitionKey,
    wanted: &Wanted,
) -> Option<(ShardId, Outcome)> {
    let topic = incoming.topic(Operation::Read, &key.name, key.id).ok()?;
    let located = incoming.broker.locate(topic, key.index).ok()?;
    let (view, _) = located.view(wanted.leader_epoch).ok()?;
    let marks = view.watermarks();
    let outcome = Outcome {
        place,
        error: ErrorCode::NONE,
        high_watermark: marks.high_watermark,
        last_stable_offset: marks.last_stable_offset,
        log_start: marks.log_start,
        aborted: Box::default(),
        pieces: Vec::new(),
    };
    let is_in_range = (marks.log_start..=marks.high_watermark).contains(&wanted.offset);
    (is_in_range && view.phase() == Phase::Serving).then_some((located.shard_id, outcome))
}

/// Reads the partitions that this broker does not lead from its read replicas.
async fn fetch_in_rack(
    incoming: &Incoming,
    wanted: &WantedPartitions,
    bounds: &Bounds,
) -> (Vec<Outcome>, Preferred) {
    let broker = &incoming.broker;
    let (mut wanted, mut followed, mut behind) = (wanted.clone(), BTreeMap::new(), Vec::new());
    for (place, (key, wanted)) in wanted.iter_mut().enumerate() {
        let Ok(topic) = incoming.topic(Operation::Read, &key.name, key.id) else { continue };
        let Some(shard) = shard_of(&topic, key.index).filter(|shard| !broker.parts.serves(*shard)) else {
            continue;
        };
        wanted.from_replica = true;
        followed.insert(place, (PartitionId { topic: topic.id, index: key.index }, shard));
        if let Ok(located) = broker.locate_replica(&topic, key.index)
            && let Some(view) = located.shard.view.get(located.id)
            && view.watermarks().high_watermark < wanted.offset
        {
            behind.push((view, wanted.offset));
        }
    }
    let now = broker.env.clock.monotonic();
    let shards: BTreeSet<ShardId> = followed.values().map(|(_, shard)| *shard).collect();
    for shard in shards {
        broker.read_replicas.touch(shard, now);
    }
    if !behind.is_empty() {
        let caught_up = async move {
            for (view, offset) in behind {
                let mut waiter = Waiter::default();
                waiter.watch(Arc::clone(&view));
                while view.watermarks().high_watermark < offset {
                    waiter.changed().await;
                }
            }
        };
        let _ = incoming.wait_for(timeout(CATCH_UP_MAX, caught_up)).await;
    }
    let (mut outcomes, mut preferred) = (Broker::fetch(incoming, &wanted, bounds).await, Preferred::new());
    for outcome in &mut outcomes {
        let Some(&(partition, shard)) = followed.get(&outcome.place) else { continue };
        if outcome.error == ErrorCode::KAFKA_STORAGE_ERROR {
            broker.read_replicas.fail(shard);
        }
        if UNCONFIRMED.contains(&outcome.error) {
            outcome.error = ErrorCode::NOT_LEADER_OR_FOLLOWER;
        }
        if outcome.error == ErrorCode::NOT_LEADER_OR_FOLLOWER
            && let Some(leader) = other_leader(broker, partition)
        {
            preferred.insert(outcome.place, leader);
        }
    }
    (outcomes, preferred)
}

fn shard_of(topic: &Topic, index: i32) -> Option<ShardId> {
    Some(topic.partitions.get(usize::try_from(index).ok()?)?.shard)
}

/// The leader of a partition, if it is another broker.
fn other_leader(broker: &Broker, partition: PartitionId) -> Option<BrokerId> {
    let place = broker.parts.image.load().partition(partition)?;
    let (leader, _) = broker.led(partition, &place).leader?;
    (leader != broker.config.id).then_some(leader)
}

impl Broker {
    /// A partition of a topic in a read replica. A broker that is cut off may have old access control lists, and serves none.
    pub(crate) fn locate_replica(&self, topic: &Topic, index: i32) -> Result<Located, ErrorCode> {
        let shard_id = shard_of(topic, index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let shard = self.read_replicas.serving(shard_id, self.env.clock.monotonic());
        let shard = shard.filter(|_| !self.parts.is_cut_off()).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        Ok(Located { id: PartitionId { topic: topic.id, index }, shard_id, shard })
    }
}
