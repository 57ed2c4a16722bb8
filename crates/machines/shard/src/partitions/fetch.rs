//! Reads the partitions of a fetch together: it plans the response, calls the stores concurrently, and checks each batch's CRC.
//!
//! Contract: a partition that can't be read does not affect the other partitions' records or their share of the response.

use futures_util::StreamExt as _;
use klamm_store::{BatchAt, StorageError, Value};

use super::{
    fetch_plan::{CandidateBatches, FetchBudget, FetchPlan, PartitionRead, StoreRead, position_of},
    read::{BatchVerifier, Fetched, ReadError, report_unreadable},
    scatter::oldest_scattered_file,
};

/// The maximum number of concurrent store reads of one fetch.
const CONCURRENT_STORE_READS_MAX: usize = 16;

/// Reads partitions, and returns their results in the same order. The results total at most `bytes_max`, of which at most
/// `stored_bytes_max` come from stores. With `at_least_one`, the first batch of the first partition that has one may exceed any limit.
pub async fn read_partitions(
    reads: &[PartitionRead<'_>],
    bytes_max: usize,
    stored_bytes_max: usize,
    at_least_one: bool,
) -> Vec<Result<Fetched, ReadError>> {
    let results =
        reserve_and_read_partitions(reads, bytes_max, stored_bytes_max, at_least_one, &mut |_| true).await;
    results.expect("the reservation is never refused")
}

/// Like [`read_partitions`], but first passes the number of bytes that the stores will return to `reserve`. Returns None if that refuses.
pub async fn reserve_and_read_partitions(
    reads: &[PartitionRead<'_>],
    bytes_max: usize,
    stored_bytes_max: usize,
    at_least_one: bool,
    reserve: &mut (dyn FnMut(usize) -> bool + Send),
) -> Option<Vec<Result<Fetched, ReadError>>> {
    let budget = FetchBudget { bytes: bytes_max, stored_bytes: stored_bytes_max, at_least_one };
    let FetchPlan { mut results, store_reads, first } = FetchPlan::new(reads, budget).await;
    let chosen = store_reads.iter().flat_map(|read| &read.candidates).flat_map(CandidateBatches::chosen);
    if !store_reads.is_empty() && !reserve(chosen.map(|batch| batch.bytes as usize).sum()) {
        return None;
    }
    let calls: Vec<_> = store_reads.iter().map(execute_store_read).collect();
    let responses: Vec<Result<Vec<Value>, StorageError>> =
        futures_util::stream::iter(calls).buffered(CONCURRENT_STORE_READS_MAX).collect().await;
    let (mut verifier, mut has_failed) = (BatchVerifier::default(), false);
    for (store_read, response) in store_reads.iter().zip(responses) {
        let mut values = match response {
            Ok(values) => values.into_iter(),
            Err(error) => {
                has_failed = true;
                // The store has already retried. If the read covered several partitions, it is unknown which of them failed.
                if let (StorageError::Unavailable(_), [only]) = (&error, &store_read.candidates[..]) {
                    let read = &reads[only.read_index];
                    results[only.read_index] = Some(Err(report_unreadable(read.view, read.offset, &error)));
                }
                continue;
            }
        };
        for candidates in &store_read.candidates {
            let own: Vec<Value> = values.by_ref().take(candidates.chosen().len()).collect();
            match verifier.verify(reads[candidates.read_index].view, candidates.chosen(), own).await {
                Ok(fetched) => results[candidates.read_index] = Some(Ok(fetched)),
                Err(_) => has_failed = true,
            }
        }
    }
    if has_failed {
        read_one_by_one(reads, &mut results, budget, first).await;
    }
    Some(results.into_iter().map(|result| result.unwrap_or_else(|| Ok(Fetched::default()))).collect())
}

async fn execute_store_read(store_read: &StoreRead<'_>) -> Result<Vec<Value>, StorageError> {
    let mut batches: Vec<BatchAt> = Vec::new();
    for candidates in &store_read.candidates {
        batches.extend_from_slice(candidates.chosen());
    }
    let partitions = store_read.partitions;
    for candidates in &store_read.candidates {
        partitions.tail_size.lock().on_miss(position_of(&candidates.chosen()[0]).0);
    }
    if partitions.segments.is_interleaved()
        && let Some(slot) = oldest_scattered_file(&batches)
    {
        let oldest = &mut *partitions.scattered_read.lock();
        *oldest = Some(oldest.map_or(slot, |other| other.min(slot)));
    }
    partitions.segments.read(&batches).await
}

/// Separately reads each partition that has neither records nor an error yet, within the remaining budget. Such a read follows a replaced
/// segment, repairs a damaged one, and reports any error that remains.
async fn read_one_by_one(
    reads: &[PartitionRead<'_>],
    results: &mut [Option<Result<Fetched, ReadError>>],
    mut remaining: FetchBudget,
    first: Option<usize>,
) {
    let mut is_empty = true;
    for fetched in results.iter().flatten().flatten() {
        remaining.spend(fetched.bytes, fetched.stored_bytes);
        is_empty &= fetched.bytes == 0;
    }
    for (index, read) in reads.iter().enumerate() {
        let is_served = match &results[index] {
            Some(Ok(fetched)) => fetched.bytes > 0,
            Some(Err(_)) => true,
            None => false,
        };
        if is_served {
            continue;
        }
        let at_least_one = remaining.at_least_one && (is_empty || first == Some(index));
        let result = read.partitions.read(read.view, read.offset, read.limits(remaining), at_least_one).await;
        if let Ok(fetched) = &result {
            remaining.spend(fetched.bytes, fetched.stored_bytes);
            is_empty &= fetched.bytes == 0;
        }
        results[index] = Some(result);
    }
}
