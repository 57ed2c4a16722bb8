//! End marks: blobs whose names state how far a journal has reached (`docs/adr/0082`). Each remote store gets the marks of all journals,
//! so one store can show that another is an old or incomplete copy.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use klamm_cluster::{Cluster, JournalEnd};
use klamm_member::{JournalEnds, MarkScope};
use klamm_model::{Epoch, ShardId, Slot};
use klamm_store::{BlobError, Blobs};

use super::{Stores, plan, roles::Role};

fn folder(cluster: &Cluster) -> Option<String> {
    cluster.id().map(|id| format!("ends/{:032x}", u128::from_be_bytes(id)))
}

fn mark_name(folder: &str, shard: ShardId, (epoch, slot): JournalEnd) -> String {
    format!("{folder}/{}-{}-{}", shard.0, epoch.0, slot.0)
}

fn parse_mark(name: &str) -> Option<(ShardId, JournalEnd)> {
    let (shard, end) = name.rsplit_once('/')?.1.split_once('-')?;
    let (epoch, slot) = end.split_once('-')?;
    Some((ShardId(shard.parse().ok()?), (Epoch(epoch.parse().ok()?), Slot(slot.parse().ok()?))))
}

async fn list_marks(blobs: &dyn Blobs, folder: &str) -> Result<Vec<(ShardId, JournalEnd)>, BlobError> {
    Ok(blobs.list(folder).await?.iter().filter_map(|blob| parse_mark(&blob.name)).collect())
}

async fn replace_marks(blobs: &dyn Blobs, folder: &str, ends: &JournalEnds) -> Result<(), BlobError> {
    let names: Vec<_> = ends.iter().map(|(shard, end)| mark_name(folder, *shard, *end)).collect();
    let puts: Vec<_> = names.iter().map(|name| blobs.put(name, vec![Bytes::from_static(b"\n")])).collect();
    try_join_all(puts).await?;
    let mut passed = list_marks(blobs, folder).await?;
    passed.retain(|(shard, end)| ends.get(shard).is_some_and(|new| end < new));
    let passed: Vec<_> = passed.into_iter().map(|(shard, end)| mark_name(folder, shard, end)).collect();
    if passed.is_empty() { Ok(()) } else { blobs.delete(&passed).await }
}

impl Stores {
    /// Returns the URLs of the remote stores that a broker can't run without.
    pub(super) fn essential_urls(&self, scope: MarkScope) -> BTreeSet<String> {
        let stores = self.configured();
        let skipped = stores.iter().find(|store| store.role == Role::Meta && scope == MarkScope::OtherStores);
        let skipped = skipped.and_then(|store| store.url.as_ref());
        let urls = stores.iter().filter_map(|store| store.url.as_ref()).filter(|url| Some(*url) != skipped);
        urls.filter(|url| {
            !url.starts_with(plan::REPLICATED_PREFIX) && !plan::is_tiered(url) && !plan::is_slatedb(url)
        })
        .cloned()
        .collect()
    }

    fn marked_stores(&self, scope: MarkScope) -> Vec<Arc<dyn Blobs>> {
        self.essential_urls(scope).iter().map(|url| self.backends[url].blobs()).collect()
    }

    pub(super) async fn read_marks(&self, cluster: &Cluster) -> Result<JournalEnds, BlobError> {
        let Some(folder) = folder(cluster) else { return Ok(JournalEnds::new()) };
        let mut ends = JournalEnds::new();
        for blobs in self.marked_stores(MarkScope::AllStores) {
            for (shard, end) in list_marks(&*blobs, &folder).await? {
                ends.entry(shard).and_modify(|known| *known = end.max(*known)).or_insert(end);
            }
        }
        Ok(ends)
    }

    /// See [`klamm_member::Stores::find_unmarked_store`].
    pub(super) async fn store_marked_below(
        &self,
        cluster: &Cluster,
        slot: Slot,
    ) -> Result<Option<String>, BlobError> {
        let Some(folder) = folder(cluster) else { return Ok(None) };
        let (mut urls, bindings) = (self.essential_urls(MarkScope::OtherStores), cluster.store_bindings());
        for store in self.configured() {
            if let Some(url) = &store.url
                && let Some(recorded) = bindings.get(&store.role.name())
                && (!store.is_bucket() || recorded.location != store.location())
                && urls.remove(url)
            {
                let marks = list_marks(&*self.backends[url].blobs(), &folder).await?;
                if !marks.iter().any(|(shard, (_, marked))| *shard == ShardId::CLUSTER && *marked >= slot) {
                    return Ok(Some(store.setting()));
                }
            }
        }
        Ok(None)
    }

    pub(super) async fn write_marks(
        &self,
        cluster: &Cluster,
        ends: &JournalEnds,
        scope: MarkScope,
    ) -> Result<(), BlobError> {
        let Some(folder) = folder(cluster).filter(|_| !ends.is_empty()) else { return Ok(()) };
        let stores = self.marked_stores(scope);
        let writes: Vec<_> = stores.iter().map(|blobs| replace_marks(&**blobs, &folder, ends)).collect();
        join_all(writes).await.into_iter().collect()
    }
}
