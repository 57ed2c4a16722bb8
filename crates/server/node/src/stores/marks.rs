//! Reads and writes end marks (`docs/adr/0082`). Each store gets the marks of all journals, so one store can show that another is an old
//! or incomplete copy.

use std::{collections::BTreeSet, path::Path};

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use klamm_cluster::{Cluster, JournalEnd};
use klamm_member::{JournalEnds, MarkScope, Marks, VerifyError};
use klamm_model::{ShardId, Slot};
use klamm_store::{Blobs, StorageError};

use super::{
    StoreLocation, Stores,
    labels::{refused, unavailable},
    plan,
    roles::Role,
};

async fn list_marks(blobs: &dyn Blobs, marks: &Marks) -> Result<Vec<(ShardId, JournalEnd)>, StorageError> {
    Ok(blobs.list(&marks.folder).await?.iter().flat_map(|blob| marks.parse(&blob.name)).collect())
}

async fn replace_marks(blobs: &dyn Blobs, marks: &Marks, ends: &JournalEnds) -> Result<(), StorageError> {
    let names: Vec<_> = ends.iter().map(|(shard, end)| marks.name(*shard, *end)).collect();
    let puts: Vec<_> = names.iter().map(|name| blobs.put(name, vec![Bytes::from_static(b"\n")])).collect();
    try_join_all(puts).await?;
    delete_passed_marks(blobs, marks).await
}

pub(super) async fn delete_passed_marks(blobs: &dyn Blobs, marks: &Marks) -> Result<(), StorageError> {
    let passed = marks.passed(blobs.list(&marks.folder).await?.into_iter().map(|blob| blob.name).collect());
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

    pub(super) fn tier_url(&self) -> Option<String> {
        self.configured().into_iter().filter_map(|store| store.url).find(|url| plan::is_tiered(url))
    }

    /// A directory that is the broker's only store gets no marks, because it can't be older than itself.
    pub(super) fn marked_directories(&self, scope: MarkScope) -> Vec<&Path> {
        let mut all = self.shard_directories();
        let has_others = all.len() > 1 || !self.essential_urls(MarkScope::AllStores).is_empty();
        all.retain(|directory| match &self.plan.meta {
            StoreLocation::Folder(meta) if meta == directory => has_others && scope == MarkScope::AllStores,
            meta => *meta != StoreLocation::Memory,
        });
        all
    }

    pub(super) async fn read_marks(&self, cluster: &Cluster) -> Result<JournalEnds, VerifyError> {
        let mut ends = JournalEnds::new();
        let Some(marks) = Marks::of(cluster) else { return Ok(ends) };
        for url in self.essential_urls(MarkScope::AllStores) {
            Marks::raise(
                &mut ends,
                list_marks(&*self.backends[&url].blobs(), &marks).await.map_err(unavailable)?,
            );
        }
        if let Some(url) = self.tier_url() {
            let listed =
                self.try_tier(async { list_marks(&*self.backends[&url].blobs(), &marks).await.ok() }).await;
            Marks::raise(&mut ends, listed.unwrap_or_default());
        }
        for directory in self.marked_directories(MarkScope::AllStores) {
            let read = marks.read_directory(&*self.env.disk, directory, &mut ends).await;
            read.map_err(|error| refused(format_args!("cannot read {}: {error}", directory.display())))?;
        }
        Ok(ends)
    }

    /// See [`klamm_member::Stores::find_unmarked_store`].
    pub(super) async fn store_marked_below(
        &self,
        cluster: &Cluster,
        slot: Slot,
    ) -> Result<Option<String>, StorageError> {
        let Some(names) = Marks::of(cluster) else { return Ok(None) };
        let (mut urls, bindings) = (self.essential_urls(MarkScope::OtherStores), cluster.store_bindings());
        for store in self.configured() {
            if let Some(url) = &store.url
                && let Some(recorded) = bindings.get(&store.role.name())
                && (!store.is_bucket() || recorded.location != store.location())
                && urls.remove(url)
            {
                let marks = list_marks(&*self.backends[url].blobs(), &names).await?;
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
    ) -> Result<(), StorageError> {
        let Some(marks) = Marks::of(cluster).filter(|_| !ends.is_empty()) else { return Ok(()) };
        let mut results = Vec::new();
        for directory in self.marked_directories(scope) {
            let written = marks.write_directory(&*self.env.disk, directory, ends.clone()).await;
            results.push(
                written
                    .map_err(|error| StorageError::Unavailable(format!("{}: {error}", directory.display()))),
            );
        }
        let urls = self
            .essential_urls(scope)
            .into_iter()
            .chain(self.tier_url().filter(|_| self.labels.have_matched()));
        let stores: Vec<_> = urls.map(|url| self.backends[&url].blobs()).collect();
        let writes: Vec<_> = stores.iter().map(|blobs| replace_marks(&**blobs, &marks, ends)).collect();
        join_all(writes).await.into_iter().chain(results).collect()
    }
}
