//! Limits the memory that a broker's filtered fetches hold in large decompressed batches.

use bytes::Bytes;
use klamm_env::offload;
use klamm_records::{BatchError, Codec, DecompressCap, decompress};
use tokio::sync::{Semaphore, SemaphorePermit};

/// A decompressed batch up to this size needs no reservation.
const UNRESERVED_BATCH_BYTES_MAX: usize = 1 << 20;
/// A decompressed batch above this size may take a minute to filter. Such batches have a separate pool, so that smaller ones don't wait for
/// them.
const SMALL_POOL_BATCH_BYTES_MAX: usize = 8 << 20;
/// The capacity of each pool, in bytes.
const POOL_BYTES: usize = 64 << 20;

/// The memory budget for decompressed batches that are being filtered. One permit is one byte.
pub(crate) struct FilterMemoryPools {
    usual: Semaphore,
    huge: Semaphore,
}

impl Default for FilterMemoryPools {
    fn default() -> Self {
        Self { usual: Semaphore::new(POOL_BYTES), huge: Semaphore::new(POOL_BYTES) }
    }
}

impl FilterMemoryPools {
    /// Decompresses a batch off the I/O threads. A large result comes with a reservation of its memory.
    pub(super) async fn decompress(
        &self,
        codec: Codec,
        payload: &Bytes,
    ) -> Result<(Bytes, Option<SemaphorePermit<'_>>), BatchError> {
        if codec == Codec::None {
            return Ok((payload.clone(), None));
        }
        let job = || decompress(codec, payload, DecompressCap::default());
        let decompressed = offload(job).await?;
        if decompressed.len() <= UNRESERVED_BATCH_BYTES_MAX {
            return Ok((decompressed, None));
        }
        let pool = if decompressed.len() <= SMALL_POOL_BATCH_BYTES_MAX { &self.usual } else { &self.huge };
        let bytes = decompressed.len().min(POOL_BYTES) as u32;
        if let Ok(memory) = pool.try_acquire_many(bytes) {
            return Ok((decompressed, Some(memory)));
        }
        // The size is known only after decompression. The fetch must not hold the memory while it waits, so it decompresses twice.
        drop(decompressed);
        let memory = pool.acquire_many(bytes).await.expect("the semaphore is never closed");
        Ok((offload(job).await?, Some(memory)))
    }
}
