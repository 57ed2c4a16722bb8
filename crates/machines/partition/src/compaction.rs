//! Log compaction, as Kafka's log cleaner does it (KIP-58, KIP-534): of each key the last record stays.
//!
//! 1. [`LastOffsets`] learns the keys of the records that came since the last time, up to where the log is decided.
//! 2. [`Compaction`] then judges each batch before that place. Records with a newer one of their key go, and records of aborted
//!    transactions, and those without a key.
//!
//! A record without a value (a tombstone) deletes its key. It stays for `delete.retention.ms` after it was first judged, so that
//! readers hear of the deletion; so do the markers of transactions. The batch keeps the end of this time as its delete horizon.

use std::{
    collections::{BTreeMap, HashMap, hash_map::Entry},
    hash::Hasher as _,
    sync::atomic::{AtomicI64, Ordering::Relaxed},
};

use bytes::Bytes;
use klamm_model::{Bug, Offset, ProducerId, planted};
use klamm_records::{BatchError, DecompressCap, Record, RecordIter, ValidBatch, decompress, retain_records};
use siphasher::sip128::{Hasher128 as _, SipHasher13};

use crate::Transactions;

/// Where the last record of each key is. Keys are known by a hash of 128 bits, whose own key is random.
#[derive(Debug, Clone)]
pub struct LastOffsets {
    hasher: SipHasher13,
    offsets: HashMap<u128, Offset>,
    most: usize,
}

impl LastOffsets {
    /// No keys yet. At most `most` of them are learned, which takes about 40 bytes each.
    pub fn new(secret: [u64; 2], most: usize) -> Self {
        Self { hasher: SipHasher13::new_with_keys(secret[0], secret[1]), offsets: HashMap::new(), most }
    }

    /// How many keys there are.
    pub fn keys(&self) -> usize {
        self.offsets.len()
    }

    fn hash(&self, key: &[u8]) -> u128 {
        let mut hasher = self.hasher;
        hasher.write(key);
        hasher.finish128().as_u128()
    }

    /// Learns the keys of a batch. False if there is no room for all: then the log is compacted up to this batch only.
    ///
    /// # Errors
    /// If the records can't be read.
    pub fn learn(&mut self, batch: &ValidBatch, transactions: &Transactions) -> Result<bool, BatchError> {
        let header = batch.header();
        if header.attributes.is_control() || is_aborted(transactions, batch) {
            return Ok(true);
        }
        let plain = decompress(batch.codec(), &batch.payload(), DecompressCap::default())?;
        for record in RecordIter::new(&plain, header.record_count) {
            let record = record?;
            let Some(key) = record.key else { continue };
            let (hash, is_full) = (self.hash(key), self.offsets.len() >= self.most);
            match self.offsets.entry(hash) {
                Entry::Occupied(mut known) => drop(known.insert(record.offset(header))),
                Entry::Vacant(_) if is_full => return Ok(false),
                Entry::Vacant(new) => drop(new.insert(record.offset(header))),
            }
        }
        Ok(true)
    }
}

/// Whether a batch is part of an aborted transaction.
fn is_aborted(transactions: &Transactions, batch: &ValidBatch) -> bool {
    let header = batch.header();
    header.attributes.is_transactional()
        && transactions
            .aborted(header.base_offset, header.next_offset())
            .iter()
            .any(|aborted| aborted.producer == header.producer_id)
}

/// Judges the batches of a partition.
#[derive(Debug)]
pub struct Compaction {
    last: LastOffsets,
    /// The aborted transactions by producer: their first and last offsets.
    aborted: BTreeMap<ProducerId, Vec<(Offset, Offset)>>,
    /// Batches from here on stay as they are.
    until: Offset,
    now_ms: i64,
    delete_retention_ms: i64,
    next_horizon_ms: AtomicI64,
}

impl Compaction {
    /// Compacts up to `until`. All keys between the last compaction's end and there were learned.
    pub fn new(
        last: LastOffsets,
        transactions: &Transactions,
        until: Offset,
        now_ms: i64,
        delete_retention_ms: i64,
    ) -> Self {
        let mut aborted = BTreeMap::<_, Vec<_>>::new();
        for one in transactions.aborted(0, until) {
            aborted.entry(one.producer).or_default().push((one.first_offset, one.last_offset));
        }
        Self { last, aborted, until, now_ms, delete_retention_ms, next_horizon_ms: AtomicI64::new(i64::MAX) }
    }

    /// Where it ends.
    pub fn until(&self) -> Offset {
        self.until
    }

    /// When the first tombstone expires that [`Compaction::judge`] has kept, wall clock; `i64::MAX` if it kept none.
    pub fn next_horizon_ms(&self) -> i64 {
        self.next_horizon_ms.load(Relaxed)
    }

    /// The batch as it is from now on; None if it stays as it is. It may have no records left.
    ///
    /// # Errors
    /// If the records can't be read.
    pub fn judge(&self, batch: &ValidBatch) -> Result<Option<Bytes>, BatchError> {
        let header = batch.header();
        if header.base_offset >= self.until {
            return Ok(None);
        }
        let horizon_ms = header.attributes.has_delete_horizon().then_some(header.base_timestamp);
        let is_over =
            horizon_ms.is_some_and(|horizon_ms| self.now_ms >= horizon_ms) || planted(Bug::DropTombstones);
        let new_horizon = Some(self.now_ms.saturating_add(self.delete_retention_ms));
        let of_producer = || self.aborted.get(&header.producer_id).into_iter().flatten();
        if header.attributes.is_control() {
            // A reader who is told of an aborted transaction skips the producer's records until its marker.
            let ends_aborted = of_producer().any(|(_, last)| *last == header.base_offset);
            return retain_records(batch, new_horizon, |_, _| !is_over || ends_aborted);
        }
        if header.attributes.is_transactional() {
            let is_inside = |(first, last): &(Offset, Offset)| (*first..=*last).contains(&header.base_offset);
            if of_producer().any(is_inside) {
                return retain_records(batch, None, |_, _| false);
            }
        }
        let stays = |record: &Record<'_>| {
            let Some(key) = record.key else { return false };
            let last = self.last.offsets.get(&self.last.hash(key)).copied();
            let is_last = last.is_none_or(|last| record.offset(header) >= last);
            is_last && (record.value.is_some() || !is_over)
        };
        let mut keeps_tombstones = false;
        let rewritten = retain_records(batch, None, |_, record| {
            let stays = stays(record);
            keeps_tombstones |= stays && record.value.is_none();
            stays
        })?;
        if keeps_tombstones && let Some(horizon_ms) = horizon_ms.or(new_horizon) {
            self.next_horizon_ms.fetch_min(horizon_ms, Relaxed);
        }
        if !keeps_tombstones || horizon_ms.is_some() {
            return Ok(rewritten);
        }
        retain_records(batch, new_horizon, |_, record| stays(record))
    }
}
