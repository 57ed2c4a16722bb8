//! Writes the repair of a cluster with remote stores. Existing values are neither changed nor deleted.
//!
//! An intact shard only gets more entries. A damaged one gets new segments, a snapshot and entries, and last a head marker above all
//! others, with which they take effect. Intact shards go first, so a run that is interrupted leaves damage for the next run to find.

use std::{any::Any, collections::BTreeMap, path::PathBuf, sync::Arc};

use klamm_model::{Epoch, ShardId, Slot};
use klamm_shard::{Checkpoint, Evidence};
use klamm_store::{
    Blobs, Driver, Entry, EntryHash, EntryKind, Head, Key, Listing, Name, SegmentId, Segments as _,
    ShardStore, Tail, Written, flatten,
};
use klamm_store_blobs::{RemoteShard, shard_store};

use crate::{
    RecoveryError, Report,
    chain::{EntryChain, RepairOwner},
    segment::{SalvagedSegment, parse_batch},
    shards::RecoveredShards,
};

/// A shard that is open for a check or a salvage.
pub struct OpenedShard {
    /// The shard as a broker sees it.
    pub store: ShardStore,
    /// The shard with all its remaining entries, whether or not its chain reaches them. None unless it is in a remote store.
    pub remains: Option<Arc<RemoteShard>>,
}

impl OpenedShard {
    /// Adds the evidence of the last remaining entry, which a broker can't find if the link to its bundle is lost.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn add_evidence(&self, evidence: Evidence) -> Result<Evidence, RecoveryError> {
        let Some(remains) = &self.remains else { return Ok(evidence) };
        let mut names = Driver::list(&**remains, Listing::EntriesFrom(evidence.end))
            .await
            .map_err(RecoveryError::remote)?;
        let Some(last) = names.pop() else { return Ok(evidence) };
        let entry = remains
            .get(last)
            .await
            .map_err(RecoveryError::remote)?
            .and_then(|value| Entry::decode(&value).ok());
        Ok(entry.map_or(evidence, |Entry { header, .. }| {
            evidence.reaching(Key { slot: header.durable, ..header.key })
        }))
    }
}

/// The plan for one shard.
pub(crate) struct ShardPlan {
    pub(crate) opened: OpenedShard,
    /// The end of the journal, unless the journal is damaged.
    pub(crate) tail: Option<Tail>,
    /// The report's lines about the shard. With none, it is intact.
    pub(crate) found: Vec<String>,
    /// The segments in order. The `batches` of each are those that it takes from the journal.
    pub(crate) segments: Vec<SalvagedSegment>,
    /// The ids of those that exist already, by their first slots.
    pub(crate) existing: BTreeMap<Slot, SegmentId>,
    /// The slot of the new head.
    pub(crate) end: Slot,
}

/// The plan for all shards.
pub(crate) struct RemoteRepair {
    pub(crate) plans: BTreeMap<ShardId, ShardPlan>,
    /// The states for the new snapshots.
    pub(crate) recovered: Box<RecoveredShards>,
    /// The same states with their amendments.
    pub(crate) reconciled: Box<RecoveredShards>,
    pub(crate) owner: RepairOwner,
    /// The store that takes the report, and its URL.
    pub(crate) reports: (Arc<dyn Blobs>, String),
    /// Holds the locks of the data directories.
    pub(crate) _stores: Arc<dyn Any + Send + Sync>,
}

impl RemoteRepair {
    #[klamm_env::boxed]
    pub(crate) async fn apply(&self, report: &Report) -> Result<PathBuf, RecoveryError> {
        let ((blobs, url), name) = (&self.reports, format!("salvage/{}.txt", self.owner.time_ms));
        blobs.put(&name, vec![report.to_string().into()]).await.map_err(RecoveryError::remote)?;
        for (id, plan) in self.plans.iter().filter(|(_, plan)| plan.found.is_empty()) {
            if let Some(tail) = plan.tail.as_ref().filter(|_| !self.reconciled.amendments(*id).is_empty()) {
                let chain = EntryChain::take_over(*id, self.owner, tail.next, tail.hash);
                self.append(*id, chain, &plan.opened.store).await?;
            }
        }
        for (id, plan) in self.plans.iter().rev().filter(|(_, plan)| !plan.found.is_empty()) {
            self.rebuild(*id, plan).await?;
        }
        Ok(format!("{url}/blob/{name}").into())
    }

    async fn append(
        &self,
        id: ShardId,
        mut chain: EntryChain,
        store: &ShardStore,
    ) -> Result<(), RecoveryError> {
        chain.push_records(self.reconciled.amendments(id));
        for entry in chain.entries {
            store.journal.append(entry, Written::ignore()).await.map_err(RecoveryError::remote)?;
        }
        Ok(())
    }

    async fn rebuild(&self, id: ShardId, plan: &ShardPlan) -> Result<(), RecoveryError> {
        let Some(remains) = &plan.opened.remains else {
            let tail = plan.tail.as_ref().expect("a damaged data directory is refused");
            return self
                .append(id, EntryChain::take_over(id, self.owner, tail.next, tail.hash), &plan.opened.store)
                .await;
        };
        // The epoch before the repair's is unused, and a Takeover must raise the epoch.
        let epoch = Epoch(self.owner.epoch.0 - 1);
        for segment in plan.segments.iter().filter(|segment| segment.is_rewritten()) {
            let (partitions, batches): (Vec<_>, Vec<_>) = segment.batches.iter().flatten().copied().unzip();
            let values = remains.read(&batches).await.map_err(RecoveryError::remote)?;
            let mut added: Vec<_> = segment.filler_batches().collect();
            added.extend(
                partitions
                    .into_iter()
                    .zip(batches)
                    .zip(values)
                    .map(|((id, batch), value)| (id, batch, flatten(value))),
            );
            let target = (plan.existing.get(&segment.slots.start).copied(), segment.slots.clone());
            remains
                .rewrite_segment(target, added, epoch, parse_batch)
                .await
                .map_err(RecoveryError::remote)?;
        }
        let store = shard_store(Arc::clone(remains), plan.opened.store.pace);
        // An intact journal is continued, which fences its owner.
        let (key, hash, journal) = match &plan.tail {
            Some(tail) => (tail.next, tail.hash, &plan.opened.store),
            None => (Key { epoch, slot: plan.end }, EntryHash::default(), &store),
        };
        let saved = match (self.recovered.groups.get(&id), self.recovered.partitions.get(&id)) {
            (Some(state), _) => Checkpoint::save_at(&state.machine, key, &store).await,
            (_, Some(state)) => Checkpoint::save_at(&state.machine, key, &store).await,
            (None, None) => Checkpoint::save_at(&self.recovered.metadata.machine, key, &store).await,
        };
        let checkpoint = saved.map_err(RecoveryError::remote)?.encode();
        let mut chain = EntryChain::take_over(id, self.owner, key, hash);
        chain.push(EntryKind::Checkpoint, vec![checkpoint.clone()]);
        let head =
            Head { slot: key.slot, key_epoch: key.epoch, hash: chain.entries[0].header.hash(), checkpoint };
        self.append(id, chain, journal).await?;
        remains
            .put(Name::Head(head.slot), vec![head.encode()], Written::ignore())
            .await
            .map_err(RecoveryError::remote)
    }
}
