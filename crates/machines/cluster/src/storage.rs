//! The metadata's record of its storage: the stores that the cluster uses, and how far each shard's journal has reached
//! (`docs/adr/0082`). Both are stored as features that clients can't change, which every release preserves.

use std::collections::{BTreeMap, BTreeSet};

use klamm_machine::Decision;
use klamm_model::{Epoch, PartitionId, ShardId, Slot, StorageClass};

use crate::{
    Cluster, ClusterRecord, Command, ConfigChange, ConfigOwner, ConfigsChange, Reply, ShardRole,
    topic_config::CONFIGS_BYTES_MAX,
};

/// The prefix of a feature name that ends with a role. The value is a store's name, a space, and its location.
const STORE_PREFIX: &str = "klamm.store.";
/// The feature of the role `journal`.
const JOURNAL_STORE_FEATURE: &str = "klamm.store.journal";
/// The feature that lists `shard:epoch:slot` for each durable shard, separated by spaces.
const JOURNAL_ENDS_FEATURE: &str = "klamm.journal.ends";
/// The list leaves half of the features' space to the others. It holds at least 1,000 shards.
const JOURNAL_ENDS_BYTES_MAX: usize = CONFIGS_BYTES_MAX / 2;

/// An epoch of a journal, and a slot that the journal has reached in it.
pub type JournalEnd = (Epoch, Slot);

/// The store that has one role in a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreBinding {
    /// The name on the store's label, which a copy of the store has too.
    pub name: String,
    /// The store's last known URL, without secrets.
    pub location: String,
}

/// The stores of a cluster, by role.
pub type StoreBindings = BTreeMap<String, StoreBinding>;

impl Command {
    /// Returns the command that records these stores, and keeps those of other roles.
    pub fn bind_stores(bindings: StoreBindings) -> Self {
        let changes = bindings.into_iter().map(|(role, StoreBinding { name, location })| {
            (format!("{STORE_PREFIX}{role}"), ConfigChange::Set(format!("{name} {location}")))
        });
        Self::Configure {
            owner: ConfigOwner::Features,
            change: ConfigsChange::Incremental(changes.collect()),
        }
    }
}

impl Cluster {
    /// Returns the recorded stores. There are none until a controller of release 0.1.4 or later has run.
    pub fn store_bindings(&self) -> StoreBindings {
        let parse = |(key, value): (&String, &String)| {
            let (role, (name, location)) = (key.strip_prefix(STORE_PREFIX)?, value.split_once(' ')?);
            Some((role.to_owned(), StoreBinding { name: name.to_owned(), location: location.to_owned() }))
        };
        self.configs_of(&ConfigOwner::Features).iter().filter_map(parse).collect()
    }

    /// Whether the journals of the cluster's object stores continue in a database (`docs/adr/0095`).
    pub fn has_journal_store(&self) -> bool {
        self.configs_of(&ConfigOwner::Features).contains_key(JOURNAL_STORE_FEATURE)
    }

    /// Returns a position that a shard's journal is known to have reached. It is zero for a shard that was never served.
    pub fn journal_end(&self, id: ShardId) -> JournalEnd {
        self.journal_ends().remove(&id).unwrap_or((Epoch(0), Slot(0)))
    }

    fn journal_ends(&self) -> BTreeMap<ShardId, JournalEnd> {
        let parse = |item: &str| {
            let (shard, end) = item.split_once(':')?;
            let (epoch, slot) = end.split_once(':')?;
            Some((ShardId(shard.parse().ok()?), (Epoch(epoch.parse().ok()?), Slot(slot.parse().ok()?))))
        };
        let features = self.configs_of(&ConfigOwner::Features);
        let text = features.get(JOURNAL_ENDS_FEATURE).map_or("", String::as_str);
        let recorded: BTreeMap<_, _> = text.split(' ').filter_map(parse).collect();
        let durable =
            self.shards().filter(|(_, shard)| shard.role != ShardRole::Partitions(StorageClass::Memory));
        let ends = durable.map(|(id, shard)| {
            let served = (shard.epoch, Slot(0));
            (id, recorded.get(&id).map_or(served, |end| served.max(*end)))
        });
        ends.collect()
    }

    /// Returns the partitions that a shard has confirmed, and that it must therefore have.
    pub fn confirmed_partitions(&self, shard: ShardId) -> impl Iterator<Item = PartitionId> {
        let pending: BTreeSet<_> = self
            .outbox()
            .filter(|(_, effect)| effect.shard == shard)
            .map(|(_, effect)| effect.topic)
            .collect();
        self.topics().filter(move |topic| !pending.contains(&topic.id)).flat_map(move |topic| {
            let placed = (0..).zip(&topic.partitions).filter(move |(_, placement)| placement.shard == shard);
            placed.map(|(index, _)| PartitionId { topic: topic.id, index })
        })
    }

    /// Returns true if a shard may have this partition: it exists, or the shards have yet to drop it.
    pub fn accounts_for(&self, id: PartitionId) -> bool {
        self.partition(id).is_some() || self.outbox().any(|(_, effect)| effect.topic == id.topic)
    }

    pub(crate) fn decide_journal_ends(
        &self,
        reported: &[(ShardId, JournalEnd)],
    ) -> Decision<ClusterRecord, Reply> {
        let (mut ends, mut text) = (self.journal_ends(), String::new());
        for (shard, end) in reported {
            ends.entry(*shard).and_modify(|known| *known = (*known).max(*end));
        }
        for (shard, (epoch, slot)) in ends {
            if epoch > Epoch(0) && text.len() < JOURNAL_ENDS_BYTES_MAX {
                text += &format!("{}:{}:{} ", shard.0, epoch.0, slot.0);
            }
        }
        let change = if text.is_empty() { ConfigChange::Delete } else { ConfigChange::Set(text) };
        let change = ConfigsChange::Incremental(vec![(JOURNAL_ENDS_FEATURE.to_owned(), change)]);
        self.decide_configure(ConfigOwner::Features, &change)
    }
}
