//! Puts the entries back that a journal store has lost under a running owner (`docs/adr/0105`).
//!
//! That is right only in front of a bucket, which keeps the segments and snapshots that the entries refer to.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Arc, Weak},
    time::Duration,
};

use klamm_model::ShardId;
use klamm_store::{
    Backend, Driver, Header, Listing, Name, PutError, Small, Value, Written, flatten, value_bytes,
};
use parking_lot::Mutex;
use tokio::time::sleep;

/// The most bytes of entries that are kept for one shard. The shard's tail shares most of them.
const BYTES_MAX: usize = 16 << 20;
/// An allowance for the bookkeeping of an entry.
const ENTRY_OVERHEAD_BYTES: usize = 512;
/// How often an idle shard looks for its newest entry.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

/// One journal's recent entries, and the stores that it takes to put them back.
pub(crate) struct KeptEntries {
    shard: ShardId,
    database: Arc<dyn Backend>,
    bucket: Arc<dyn Driver>,
    recent: Mutex<RecentEntries>,
    /// The newest entry that the database has acknowledged.
    newest: Mutex<Option<Name>>,
    putting_back: tokio::sync::Mutex<()>,
}

impl KeptEntries {
    pub(crate) fn new(shard: ShardId, database: Arc<dyn Backend>, bucket: Arc<dyn Driver>) -> Self {
        let (recent, newest, putting_back) = Default::default();
        Self { shard, database, bucket, recent, newest, putting_back }
    }

    /// Keeps an entry that is about to be put.
    pub(crate) fn add(&self, value: &Value) {
        self.recent.lock().add(value);
    }

    /// Drops the entries that are about to be deleted.
    pub(crate) fn forget(&self, names: &[Name]) {
        self.recent.lock().forget(names);
    }

    /// Notes an acknowledged entry. The next put would notice its loss, but there may be none.
    pub(crate) fn watch(self: &Arc<Self>, name: Name) {
        let mut newest = self.newest.lock();
        if newest.is_none() {
            tokio::spawn(Self::watch_while_idle(Arc::downgrade(self)));
        }
        *newest = Some(name).max(*newest);
    }

    async fn watch_while_idle(kept: Weak<Self>) {
        let mut seen = None;
        loop {
            sleep(WATCH_INTERVAL).await;
            let Some(kept) = kept.upgrade() else { return };
            let newest = *kept.newest.lock();
            if let Some(name) = std::mem::replace(&mut seen, newest).filter(|name| Some(*name) == newest)
                && matches!(kept.database.driver(kept.shard).get_small(name, 0).await, Ok(Small::Value(None)))
            {
                // After a failure, the next put is refused.
                let _ = kept.put_back().await;
            }
        }
    }

    /// See [`RecentEntries::put_back`].
    pub(crate) async fn put_back(&self) -> Result<(), PutError> {
        let _turn = self.putting_back.lock().await;
        // A new driver does not look for earlier puts.
        let (recent, database) = (self.recent.lock().clone(), self.database.driver(self.shard));
        let entries = recent.put_back(&*database, &*self.bucket).await?;
        if entries > 0 {
            tracing::warn!(
                shard = self.shard.0,
                entries,
                "store.journal has lost entries, and this broker has put them back"
            );
        }
        Ok(())
    }
}

/// The newest entries that an owner has put, or is putting. Each continues the one before it.
#[derive(Default, Clone)]
struct RecentEntries {
    chain: VecDeque<(Header, Value)>,
    bytes: usize,
}

impl RecentEntries {
    fn add(&mut self, value: &Value) {
        let Some(header) = value.first().and_then(|first| Header::decode(first).ok()) else { return };
        if let Some((last, _)) = self.chain.back().filter(|(last, _)| last.hash() != header.previous) {
            if last.key >= header.key && self.chain.iter().rev().any(|(other, _)| *other == header) {
                return;
            }
            *self = Self::default();
        }
        self.chain.push_back((header, value.clone()));
        self.bytes += value_bytes(value) + ENTRY_OVERHEAD_BYTES;
        while self.bytes > BYTES_MAX {
            self.drop_oldest();
        }
    }

    fn forget(&mut self, names: &[Name]) {
        let slots =
            names.iter().filter_map(|name| if let Name::Entry(key) = name { Some(key.slot) } else { None });
        let last = slots.max();
        while self.chain.front().is_some_and(|(header, _)| Some(header.key.slot) <= last) {
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) {
        if let Some((_, value)) = self.chain.pop_front() {
            self.bytes -= value_bytes(&value) + ENTRY_OVERHEAD_BYTES;
        }
    }

    /// Puts the entries that the database lacks, and returns their number. Fails unless the journal is known to be whole afterwards, but
    /// even then they are there for the next load, or for a salvage.
    async fn put_back(&self, database: &dyn Driver, bucket: &dyn Driver) -> Result<usize, PutError> {
        let refused = |error: klamm_store::StorageError| PutError::Refused(error.to_string());
        let lost_more = || PutError::Refused("it has lost more than this broker holds".to_owned());
        let (oldest, _) = self.chain.front().ok_or_else(lost_more)?;
        let present =
            BTreeSet::from_iter(database.list(Listing::EntriesFrom(oldest.key)).await.map_err(refused)?);
        // The listing comes first: an entry that was trimmed before it is below this head.
        let head = bucket.list(Listing::Heads).await.map_err(refused)?.pop();
        let (mut count, mut is_whole, mut unchecked) =
            (0, head >= Some(Name::Head(oldest.key.slot)), None::<&Header>);
        for (header, value) in &self.chain {
            let name = Name::Entry(header.key);
            if present.contains(&name) || head > Some(Name::Head(header.key.slot)) {
                is_whole |= count == 0;
                unchecked = present.contains(&name).then_some(header);
                continue;
            }
            // Another owner may have written at that name since the loss.
            if let Some(previous) = unchecked.take() {
                let found = database.get(Name::Entry(previous.key)).await.map_err(refused)?;
                if found.is_none_or(|found| Header::decode(&flatten(found)).ok().as_ref() != Some(previous)) {
                    return Err(PutError::Refused(
                        "another broker has written since it went back".to_owned(),
                    ));
                }
            }
            match database.put(name, value.clone(), Written::ignore()).await {
                Err(PutError::Exists) => unchecked = Some(header),
                put => put?,
            }
            count += 1;
        }
        if is_whole { Ok(count) } else { Err(lost_more()) }
    }
}
