//! Reads the partitions of a fetch together: it plans the response, calls the stores concurrently, and checks each batch's CRC.
//!
//! Contract: a partition that can't be read costs the others neither their records nor their room in the response.

use futures_util::StreamExt as _;
use klamm_store::{BatchAt, SegmentError, Value};

use super::{
    fetch_plan::{Budget, PartitionRead, Plan, StoreRead},
    read::{Fetched, ReadError, Verifier, unreadable},
};

/// How many calls of stores a fetch has in flight.
const STORE_READS_AT_ONCE: usize = 16;

/// Reads partitions, and returns their results in the same order. Together they have at most `bytes_max`, of which at most
/// `stored_bytes_max` come from stores. With `at_least_one`, the first batch of the first partition that has one may exceed any limit.
pub async fn read_partitions(
    reads: &[PartitionRead<'_>],
    bytes_max: usize,
    stored_bytes_max: usize,
    at_least_one: bool,
) -> Vec<Result<Fetched, ReadError>> {
    let budget = Budget { bytes: bytes_max, stored_bytes: stored_bytes_max, at_least_one };
    let Plan { mut results, store_reads, first } = Plan::new(reads, budget).await;
    let calls: Vec<_> = store_reads.iter().map(call_store).collect();
    let responses: Vec<Result<Vec<Value>, SegmentError>> =
        futures_util::stream::iter(calls).buffered(STORE_READS_AT_ONCE).collect().await;
    let (mut verifier, mut has_failed) = (Verifier::default(), false);
    for (store_read, response) in store_reads.iter().zip(responses) {
        let mut values = match response {
            Ok(values) => values.into_iter(),
            Err(error) => {
                has_failed = true;
                // The store has had its retries. Of several partitions, it is not known which one failed.
                if let (SegmentError::Io(_), [only]) = (&error, &store_read.candidates[..]) {
                    let read = &reads[only.number];
                    results[only.number] = Some(Err(unreadable(read.view, read.offset, &error)));
                }
                continue;
            }
        };
        for candidates in &store_read.candidates {
            let own: Vec<Value> = values.by_ref().take(candidates.chosen().len()).collect();
            match verifier.verify(candidates.chosen(), own).await {
                Ok(fetched) => results[candidates.number] = Some(Ok(fetched)),
                Err(_) => has_failed = true,
            }
        }
    }
    if has_failed {
        read_one_by_one(reads, &mut results, budget, first).await;
    }
    results.into_iter().map(|result| result.unwrap_or_else(|| Ok(Fetched::default()))).collect()
}

async fn call_store(store_read: &StoreRead<'_>) -> Result<Vec<Value>, SegmentError> {
    let mut batches: Vec<BatchAt> = Vec::new();
    for candidates in &store_read.candidates {
        batches.extend_from_slice(candidates.chosen());
    }
    store_read.partitions.segments.read(&batches).await
}

/// Reads the partitions without records or an error, in the room that the others left. Such a read follows a segment that was replaced, heals
/// a damaged one, and reports what still fails.
async fn read_one_by_one(
    reads: &[PartitionRead<'_>],
    results: &mut [Option<Result<Fetched, ReadError>>],
    mut left: Budget,
    first: Option<usize>,
) {
    let mut is_empty = true;
    for fetched in results.iter().flatten().flatten() {
        left.spend(fetched.bytes, fetched.stored_bytes);
        is_empty &= fetched.bytes == 0;
    }
    for (number, read) in reads.iter().enumerate() {
        let is_served = match &results[number] {
            Some(Ok(fetched)) => fetched.bytes > 0,
            Some(Err(_)) => true,
            None => false,
        };
        if is_served {
            continue;
        }
        let at_least_one = left.at_least_one && (is_empty || first == Some(number));
        let result = read.partitions.read(read.view, read.offset, read.room(left), at_least_one).await;
        if let Ok(fetched) = &result {
            left.spend(fetched.bytes, fetched.stored_bytes);
            is_empty &= fetched.bytes == 0;
        }
        results[number] = Some(result);
    }
}
