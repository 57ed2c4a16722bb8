//! Log compaction, as in Kafka's log cleaner (KIP-58, KIP-534): only the last record of each key is retained.
//!
//! 1. [`KeyOffsetMap`] indexes the keys of the records that were appended since the last compaction, up to the last stable offset at most.
//! 2. [`Compaction`] then filters each batch below the end of that range. It removes records that a newer record with the same key
//!    supersedes, records of aborted transactions, and records without a key.
//!
//! A record without a value (a tombstone) deletes its key. It is retained for `delete.retention.ms` after the first compaction that sees
//! it, so that consumers can observe the deletion. The same applies to transaction markers. The batch stores the end of this period as its
//! delete horizon.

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

/// The offset of the last record of each key, like Kafka's offset map. Keys are identified by a 128-bit hash with a random secret.
#[derive(Debug, Clone)]
pub struct KeyOffsetMap {
    hasher: SipHasher13,
    offsets: HashMap<u128, Offset>,
    keys_max: usize,
}

impl KeyOffsetMap {
    /// Creates an empty map that holds at most `keys_max` keys. Each key takes about 40 bytes.
    pub fn new(secret: [u64; 2], keys_max: usize) -> Self {
        Self { hasher: SipHasher13::new_with_keys(secret[0], secret[1]), offsets: HashMap::new(), keys_max }
    }

    /// Returns the number of keys in the map.
    pub fn keys(&self) -> usize {
        self.offsets.len()
    }

    fn hash(&self, key: &[u8]) -> u128 {
        let mut hasher = self.hasher;
        hasher.write(key);
        hasher.finish128().as_u128()
    }

    /// Adds the keys of a batch to the map. Returns false if they do not all fit; the log must then be compacted only up to this batch.
    ///
    /// # Errors
    /// If the records can't be read.
    pub fn add_batch(&mut self, batch: &ValidBatch, transactions: &Transactions) -> Result<bool, BatchError> {
        let header = batch.header();
        if header.attributes.is_control() || is_aborted(transactions, batch) {
            return Ok(true);
        }
        let plain = decompress(batch.codec(), &batch.payload(), DecompressCap::default())?;
        for record in RecordIter::new(&plain, header.record_count) {
            let record = record?;
            let Some(key) = record.key else { continue };
            let (hash, is_full) = (self.hash(key), self.offsets.len() >= self.keys_max);
            match self.offsets.entry(hash) {
                Entry::Occupied(mut known) => drop(known.insert(record.offset(header))),
                Entry::Vacant(_) if is_full => return Ok(false),
                Entry::Vacant(new) => drop(new.insert(record.offset(header))),
            }
        }
        Ok(true)
    }
}

/// Returns whether a batch belongs to an aborted transaction.
fn is_aborted(transactions: &Transactions, batch: &ValidBatch) -> bool {
    let header = batch.header();
    header.attributes.is_transactional()
        && transactions
            .aborted(header.base_offset, header.next_offset())
            .iter()
            .any(|aborted| aborted.producer == header.producer_id)
}

/// The rules of one compaction pass, which decide which records of a partition's batches are retained.
#[derive(Debug)]
pub struct Compaction {
    last: KeyOffsetMap,
    /// The first and last offsets of the aborted transactions, by producer.
    aborted: BTreeMap<ProducerId, Vec<(Offset, Offset)>>,
    /// Batches at or after this offset are left unchanged.
    until: Offset,
    now_ms: i64,
    delete_retention_ms: i64,
    next_horizon_ms: AtomicI64,
}

impl Compaction {
    /// Creates a pass that compacts up to `until`. `last` must contain all keys between the end of the previous compaction and `until`.
    pub fn new(
        last: KeyOffsetMap,
        transactions: &Transactions,
        until: Offset,
        now_ms: i64,
        delete_retention_ms: i64,
    ) -> Self {
        let mut aborted = BTreeMap::<_, Vec<_>>::new();
        for transaction in transactions.aborted(0, until) {
            aborted
                .entry(transaction.producer)
                .or_default()
                .push((transaction.first_offset, transaction.last_offset));
        }
        Self { last, aborted, until, now_ms, delete_retention_ms, next_horizon_ms: AtomicI64::new(i64::MAX) }
    }

    /// Returns the exclusive end of the offsets that this pass compacts.
    pub fn until(&self) -> Offset {
        self.until
    }

    /// Returns the earliest wall-clock time at which a tombstone that [`Compaction::compact_batch`] has retained expires; `i64::MAX` if it retained
    /// none.
    pub fn next_horizon_ms(&self) -> i64 {
        self.next_horizon_ms.load(Relaxed)
    }

    /// Returns the compacted batch, which may have no records left, or None if the batch is unchanged.
    ///
    /// # Errors
    /// If the records can't be read.
    pub fn compact_batch(&self, batch: &ValidBatch) -> Result<Option<Bytes>, BatchError> {
        let header = batch.header();
        if header.base_offset >= self.until {
            return Ok(None);
        }
        let horizon_ms = header.attributes.has_delete_horizon().then_some(header.base_timestamp);
        let is_past_horizon =
            horizon_ms.is_some_and(|horizon_ms| self.now_ms >= horizon_ms) || planted(Bug::DropTombstones);
        let new_horizon = Some(self.now_ms.saturating_add(self.delete_retention_ms));
        let producer_aborts = || self.aborted.get(&header.producer_id).into_iter().flatten();
        if header.attributes.is_control() {
            // Keep the marker of an aborted transaction that is still listed: a consumer skips the producer's records until it sees the
            // marker.
            let ends_aborted = producer_aborts().any(|(_, last)| *last == header.base_offset);
            return retain_records(batch, new_horizon, |_, _| !is_past_horizon || ends_aborted);
        }
        if header.attributes.is_transactional() {
            let is_inside = |(first, last): &(Offset, Offset)| (*first..=*last).contains(&header.base_offset);
            if producer_aborts().any(is_inside) {
                return retain_records(batch, None, |_, _| false);
            }
        }
        let is_retained = |record: &Record<'_>| {
            let Some(key) = record.key else { return false };
            let last = self.last.offsets.get(&self.last.hash(key)).copied();
            let is_last = last.is_none_or(|last| record.offset(header) >= last);
            is_last && (record.value.is_some() || !is_past_horizon)
        };
        let mut keeps_tombstones = false;
        let rewritten = retain_records(batch, None, |_, record| {
            let is_retained = is_retained(record);
            keeps_tombstones |= is_retained && record.value.is_none();
            is_retained
        })?;
        if keeps_tombstones && let Some(horizon_ms) = horizon_ms.or(new_horizon) {
            self.next_horizon_ms.fetch_min(horizon_ms, Relaxed);
        }
        if !keeps_tombstones || horizon_ms.is_some() {
            return Ok(rewritten);
        }
        retain_records(batch, new_horizon, |_, record| is_retained(record))
    }
}
