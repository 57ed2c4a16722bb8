//! Chooses the proxies of a zone, and decides whether this broker acts as one for a request.

use klamm_cluster::{BrokerStatus, Cluster, Topic, TopicPartition};
use klamm_model::{BrokerId, PartitionId, ShardId, StorageClass};

use crate::{ZoneService, cluster::nodes::PartitionLeadership, request::context::Incoming};

impl ZoneService {
    /// Whether the clients of a zone reach a shard with this owner through a proxy.
    fn needs_proxy(&self, image: &Cluster, shard: ShardId, owner: BrokerId, zone: &str) -> bool {
        // With a journal store, a proxy would add the latency of the object store, and save no traffic.
        self.process.staging().is_some()
            && !image.has_journal_store()
            && image.class_of(shard) == Some(StorageClass::Object)
            && image.broker(owner).is_some_and(|owner| owner.registration.rack.as_deref() != Some(zone))
    }

    fn choose_proxy(&self, image: &Cluster, shard: ShardId, zone: &str) -> Option<BrokerId> {
        let live = image.brokers().filter(|broker| broker.status == BrokerStatus::Live);
        let in_zone = live.filter(|broker| broker.registration.rack.as_deref() == Some(zone));
        let ids = in_zone.map(|broker| broker.registration.id);
        // A broker that is cut off may not be able to read that it was fenced.
        let cut_off = self.local_shards.is_cut_off().then_some(self.config.id);
        let available = ids.filter(|id| Some(*id) != cut_off && !self.local_shards.is_broker_down(*id));
        available.max_by_key(|id| rendezvous_weight(shard, *id))
    }
}

/// A hash that all brokers, of any release, must compute alike.
fn rendezvous_weight(shard: ShardId, broker: BrokerId) -> u64 {
    let mix = |value: u64| (value ^ (value >> 31)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mix(mix(mix((u64::from(shard.0) << 32) | u64::from(broker.cast_unsigned()))))
}

impl Incoming {
    /// Returns a partition's leader and replicas as this client sees them.
    pub(crate) fn leadership(&self, id: PartitionId, location: &TopicPartition) -> PartitionLeadership {
        let (service, mut leadership) = (&self.requests, self.requests.metadata.leadership(id, location));
        if let (Some(zone), Some((leader, _))) = (&self.client.zone, &mut leadership.leader)
            && let image = service.local_shards.image.load()
            && service.zones.needs_proxy(&image, location.shard, *leader, zone)
            && let Some(proxy) = service.zones.choose_proxy(&image, location.shard, zone)
        {
            *leader = proxy;
            for list in [&mut leadership.replicas, &mut leadership.in_sync] {
                list.retain(|id| *id != proxy);
                list.insert(0, proxy);
            }
        }
        leadership
    }

    /// Whether this broker is in the client's zone, and can be a proxy.
    pub(crate) fn may_proxy(&self) -> bool {
        self.client.zone.is_some()
            && self.client.zone.as_deref() == self.requests.config.rack.as_deref()
            && self.requests.process.staging().is_some()
    }

    /// Returns a partition's shard and owner if this broker acts as its proxy. A broker that is cut off does not, because its ACLs may be
    /// stale.
    pub(crate) fn proxied_owner(&self, topic: &Topic, index: i32) -> Option<(ShardId, BrokerId)> {
        let (service, zone) = (&self.requests, self.client.zone.as_deref().filter(|_| self.may_proxy())?);
        let (shard, image) =
            (service.metadata.shard_of_partition(topic, index).ok()?, service.local_shards.image.load());
        let (owner, _) = image.owner(shard)?;
        let is_proxied = !service.local_shards.serves(shard)
            && !service.local_shards.is_cut_off()
            && service.zones.needs_proxy(&image, shard, owner, zone);
        is_proxied.then_some((shard, owner))
    }
}

#[cfg(test)]
#[test]
fn shards_spread_evenly_over_proxies() {
    let mut counts = [0; 3];
    for shard in (1..=600).map(ShardId) {
        counts[(0..3).max_by_key(|id| rendezvous_weight(shard, *id)).unwrap() as usize] += 1;
    }
    assert!(counts.iter().all(|count| (160..240).contains(count)), "{counts:?}");
}
