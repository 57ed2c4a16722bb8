//! Describes the cluster's brokers and the state of its partitions from this broker's copy of the metadata, without contacting any peer.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use klamm_model::{BrokerId, PartitionId};
use klamm_protocol::Uuid;

use super::collect::FirstListener;
use crate::{ClusterFault, MonitoringService, Operation, Principal, Resource};

/// The cluster's brokers and partition counts. The counts cover only the topics that the caller may describe.
#[derive(Debug, Clone, Default)]
pub struct Topology {
    /// The cluster's id.
    pub id: Option<String>,
    /// The id of the controller.
    pub controller: BrokerId,
    /// This broker's first listener.
    pub listener: FirstListener,
    /// The registered brokers, sorted by id.
    pub members: Vec<Member>,
    /// The number of topics.
    pub topics: usize,
    /// The number of partitions.
    pub partitions: usize,
    /// The number of partitions without a leader.
    pub offline: usize,
    /// The number of partitions with a replica that is not in sync.
    pub under_replicated: usize,
    /// The number of partitions with fewer replicas than their factor, because the cluster has too few brokers.
    pub short_of_replicas: usize,
    /// The number of partitions in each shard that has a leader, and of those whose writes lack in-sync replicas.
    pub led_shards: BTreeMap<u32, (usize, usize)>,
    /// The topics in each shard.
    pub topics_by_shard: BTreeMap<u32, BTreeSet<Arc<str>>>,
    /// The topics with a partition that has no leader, or whose writes lack in-sync replicas.
    pub unwritable_topics: BTreeSet<Arc<str>>,
    /// Whether this broker has no contact with a controller, so that all else may be stale.
    pub is_cut_off: bool,
    /// The faults that the brokers have reported to each other.
    pub faults: Vec<ClusterFault>,
}

/// A registered broker.
#[derive(Debug, Clone)]
pub struct Member {
    /// The broker's id.
    pub id: BrokerId,
    /// The address of the broker's first listener, as `host:port`.
    pub address: String,
    /// The broker's rack.
    pub rack: Option<String>,
    /// True unless the broker is fenced.
    pub is_live: bool,
    /// Whether it has withdrawn, or misses this broker's probes.
    pub is_unreliable: bool,
    /// The number of partitions that the broker leads.
    pub partitions: usize,
}

impl MonitoringService {
    /// Returns whether the brokers replicate to their own disks.
    pub fn has_replicas(&self) -> bool {
        self.local_shards.replica_placement().is_some()
    }

    /// Returns the cluster's topology, limited to the topics that the principal may describe.
    pub fn topology(&self, principal: &Principal, from: IpAddr) -> Topology {
        let image = self.local_shards.image.load();
        let id = image.id().map(|id| Uuid(id).to_string());
        let listener = self.process.host_info().map(|host| host.listener).unwrap_or_default();
        let mut topology =
            Topology { id, listener, controller: self.metadata.controller_id(), ..Topology::default() };
        topology.faults.clone_from(&self.local_shards.condition().faults);
        topology.is_cut_off = self.local_shards.is_cut_off();
        // The partitions of a shard have the same leader and the same replicas.
        let (mut shards, mut leaders) = (BTreeMap::new(), BTreeMap::<_, usize>::new());
        for topic in image.topics() {
            let name = topic.name.as_str();
            if !self.access.may(principal, from, Operation::Describe, Resource::Topic(name)) {
                continue;
            }
            topology.topics += 1;
            let name = Arc::<str>::from(name);
            let replicas_min = self.configs.tunables().log.with(&topic.configs).replicas_min;
            topology.partitions += topic.partitions.len();
            for (index, location) in (0..).zip(&topic.partitions) {
                let (leader, lacks_replica) = *shards.entry(location.shard).or_insert_with(|| {
                    let led = self.metadata.leadership(PartitionId { topic: topic.id, index }, location);
                    let local_leader = self.local_shards.serves(location.shard).then_some(self.config.id);
                    (
                        local_leader.or(led.leader.map(|(leader, _)| leader)),
                        led.in_sync.len() < led.replicas.len(),
                    )
                });
                topology.under_replicated += usize::from(lacks_replica);
                let shard = location.shard;
                topology.short_of_replicas +=
                    usize::from((1..shard.replicas()).contains(&image.replicas(shard).len()));
                topology.topics_by_shard.entry(shard.0).or_default().insert(Arc::clone(&name));
                let takes_writes = match leader {
                    Some(leader) => {
                        *leaders.entry(leader).or_default() += 1;
                        let (led, unwritable) = topology.led_shards.entry(shard.0).or_default();
                        let replicas = image.replicas(shard);
                        let needed = replicas_min.max(replicas.len() / 2 + 1).min(replicas.len());
                        let takes_writes = image.in_sync(replicas).count() >= needed;
                        *led += 1;
                        *unwritable += usize::from(!takes_writes);
                        takes_writes
                    }
                    None => {
                        topology.offline += 1;
                        false
                    }
                };
                topology.unwritable_topics.extend((!takes_writes).then(|| Arc::clone(&name)));
            }
        }
        for broker in image.brokers() {
            let (id, (host, port)) = (broker.registration.id, broker.registration.address(""));
            let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
            topology.members.push(Member {
                id,
                address: if is_bare_ipv6 { format!("[{host}]:{port}") } else { format!("{host}:{port}") },
                rack: broker.registration.rack.as_ref().map(ToString::to_string),
                is_live: broker.is_live(),
                is_unreliable: self.local_shards.condition().unreliable.contains(&id),
                partitions: leaders.get(&id).copied().unwrap_or(0),
            });
        }
        // A standalone broker does not register itself in the metadata.
        if image.broker(self.config.id).is_none() {
            topology.members.push(Member {
                id: self.config.id,
                address: topology.listener.address.clone(),
                rack: self.config.rack.clone(),
                is_live: true,
                is_unreliable: false,
                partitions: leaders.get(&self.config.id).copied().unwrap_or(0),
            });
            topology.members.sort_by_key(|member| member.id);
        }
        topology
    }
}
