//! The database of `store.journal`, and the steps by which a cluster starts to use it (`docs/adr/0095`).

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use klamm_cluster::{Cluster, ShardRole, StoreBinding};
use klamm_env::LogLimit;
use klamm_member::{JournalEnds, JournalPolicy, Marks, VerifyError};
use klamm_model::{Epoch, ShardId};
use klamm_store::{Backend, Blobs, Pace, ShardStore, StorageError};
use klamm_store_blobs::{Backlog, RemoteShard, shard_store};
use klamm_store_bundles::{FIRST_DATABASE_EPOCH, JOURNAL_STORE_PACE, JournalBackend};
use parking_lot::Mutex;

use super::{StorePlan, Stores, labels::unavailable, marks::delete_passed_marks};
use crate::Config;

/// The default of `klamm.journal.backlog.bytes`, in journal files.
const BACKLOG_FILES: u64 = 4;
/// The folder in the database with a blob for each broker that is configured with it, until the cluster uses it.
const ANNOUNCEMENTS_FOLDER: &str = "brokers";
/// The blob in each bucket with the database's name and location. It explains metadata that can't be read without the database.
const BINDING_BLOB: &str = "journal-store";
/// The most journals in one mark. An object's name has at most 1,024 bytes.
const JOURNALS_PER_MARK: usize = 16;

pub(super) struct JournalStore {
    database: Arc<dyn Blobs>,
    /// The bucket that gets the periodic marks.
    bucket: Arc<dyn Blobs>,
    backlog_bytes_max: u64,
    backlogs: Mutex<BTreeMap<ShardId, Weak<Backlog>>>,
    /// This broker's last periodic marks, and the shards in them.
    marked: Mutex<(Vec<String>, Vec<ShardId>)>,
    waiting_log_limit: LogLimit,
}

fn announcement(incarnation: [u8; 16]) -> String {
    format!("{ANNOUNCEMENTS_FOLDER}/{:032x}", u128::from_be_bytes(incarnation))
}

impl JournalStore {
    /// Puts the database, if there is one, in front of each object store that holds journals.
    pub(super) fn attach(
        plan: &StorePlan,
        config: &Config,
        backends: &mut BTreeMap<String, Arc<dyn Backend>>,
    ) -> Option<Self> {
        let (database, buckets) = (Arc::clone(&backends[plan.journal_url()?]), plan.journal_buckets());
        for url in &buckets {
            let combined = JournalBackend::new(Arc::clone(&backends[*url]), Arc::clone(&database));
            backends.insert((*url).clone(), Arc::new(combined));
        }
        let configured = config.klamm_journal_backlog_bytes.map(i64::unsigned_abs);
        Some(Self {
            database: database.blobs(),
            bucket: backends[*buckets.first()?].blobs(),
            backlog_bytes_max: configured.unwrap_or(BACKLOG_FILES * config.klamm_journal_file_bytes),
            backlogs: Mutex::default(),
            marked: Mutex::default(),
            waiting_log_limit: LogLimit::once_per_minute(),
        })
    }

    /// Shard 0 has no bound, so that the cluster keeps its controller, and the database's pace, because it loads before any metadata.
    pub(super) fn shard_store(&self, shard: ShardId, remote: RemoteShard, bucket_pace: Pace) -> ShardStore {
        if shard == ShardId::CLUSTER {
            return shard_store(Arc::new(remote), JOURNAL_STORE_PACE);
        }
        let backlog = Arc::new(Backlog::new(shard, self.backlog_bytes_max));
        self.backlogs.lock().insert(shard, Arc::downgrade(&backlog));
        shard_store(Arc::new(remote.with_backlog(backlog)), bucket_pace)
    }

    /// Marks journals in the bucket. A listing costs as much as a put, so there is one only if the shards have changed.
    pub(super) async fn mark(&self, marks: &Marks, ends: &JournalEnds) -> Result<(), StorageError> {
        let all = Vec::from_iter(ends.clone());
        let names: Vec<_> = all.chunks(JOURNALS_PER_MARK).map(|ends| marks.combined_name(ends)).collect();
        let (mut earlier, earlier_shards) = std::mem::take(&mut *self.marked.lock());
        for name in names.iter().filter(|name| !earlier.contains(name)) {
            self.bucket.put(name, vec![Bytes::from_static(b"\n")]).await?;
        }
        if ends.keys().eq(&earlier_shards) {
            earlier.retain(|name| !names.contains(name));
            self.bucket.delete(&earlier).await?;
        } else {
            delete_passed_marks(&*self.bucket, marks).await?;
        }
        *self.marked.lock() = (names, ends.keys().copied().collect());
        Ok(())
    }
}

impl Stores {
    /// See [`klamm_http::HostMetrics::journal_backlog_ratio`].
    pub(crate) fn journal_backlog_ratio(&self) -> Option<f64> {
        let journal = self.journal.as_ref()?;
        let bytes =
            journal.backlogs.lock().values().filter_map(Weak::upgrade).map(|backlog| backlog.bytes()).max();
        Some(bytes.unwrap_or(0) as f64 / journal.backlog_bytes_max as f64)
    }

    /// See [`klamm_member::Stores::journal_policy`].
    pub(super) fn policy_of(&self, cluster: &Cluster, role: ShardRole) -> Option<JournalPolicy> {
        let location = match role {
            ShardRole::Groups => &self.plan.meta,
            ShardRole::Partitions(class) => self.plan.log(class)?,
        };
        let applies =
            self.journal.is_some() && location.bucket_url().is_some() && cluster.has_journal_store();
        applies.then_some(JournalPolicy {
            epoch_above: Epoch(FIRST_DATABASE_EPOCH.0 - 1),
            pace: JOURNAL_STORE_PACE,
        })
    }

    /// See [`klamm_member::Stores::announce`].
    pub(super) async fn announce_broker(
        &self,
        cluster: &Cluster,
        incarnation: [u8; 16],
    ) -> Result<(), StorageError> {
        let Some(journal) = self.journal.as_ref().filter(|_| !cluster.has_journal_store()) else {
            return Ok(());
        };
        journal.database.put(&announcement(incarnation), vec![Bytes::from_static(b"\n")]).await
    }

    /// Returns false while a live broker lacks the database. Otherwise, it notes the binding in the buckets.
    pub(super) async fn prepare_journal_binding(
        &self,
        cluster: &Cluster,
        binding: &StoreBinding,
    ) -> Result<bool, VerifyError> {
        let Some(journal) = &self.journal else { return Ok(true) };
        let announced = journal.database.list(ANNOUNCEMENTS_FOLDER).await.map_err(unavailable)?;
        let live = cluster.brokers().filter(|broker| broker.is_live()).map(|broker| &broker.registration);
        let lacking =
            live.filter(|broker| announced.iter().all(|blob| blob.name != announcement(broker.incarnation)));
        let lacking: Vec<_> = lacking.map(|broker| broker.id.to_string()).collect();
        if !lacking.is_empty() && !cluster.has_journal_store() {
            if journal.waiting_log_limit.allows(self.env.clock.monotonic()) {
                tracing::warn!(
                    brokers = lacking.join(","),
                    "store.journal is not in use yet; restart these brokers with the same store.journal"
                );
            }
            return Ok(false);
        }
        for url in self.plan.journal_buckets() {
            let value = vec![Bytes::from(format!("{} {}", binding.name, binding.location))];
            self.backends[url].blobs().put(BINDING_BLOB, value).await.map_err(unavailable)?;
        }
        tracing::info!(store = binding.location, "the journals move to store.journal");
        Ok(true)
    }

    /// Returns the database in which the metadata's journal continues, according to its bucket.
    pub(super) async fn noted_journal_binding(&self) -> Result<Option<StoreBinding>, VerifyError> {
        let Some(url) = self.plan.meta.bucket_url() else { return Ok(None) };
        let blob =
            self.backends[url].blobs().get(BINDING_BLOB).await.map_err(unavailable)?.unwrap_or_default();
        let binding =
            |(name, location): (&str, &str)| StoreBinding { name: name.into(), location: location.into() };
        Ok(String::from_utf8_lossy(&blob).split_once(' ').map(binding))
    }
}
