//! Shard takeover (rules 5, 8 and 9 of `docs/adr/0002`). Safety comes from the put-if-absent on the journal's next slot, never from a
//! lease.

use klamm_model::{BrokerId, Epoch, ShardId, Slot};

use crate::{
    AppendError, Entry, EntryHash, EntryKind, Head, Header, Journal, Key, Nonce, StorageError, Tail, Written,
    entry::crc32c,
};

/// The number of takeover attempts before a candidate that keeps losing the race gives up.
const TAKEOVER_ATTEMPTS_MAX: u32 = 8;

/// A broker's request to become the owner of a shard.
#[derive(Debug, Clone, Copy)]
pub struct Claim {
    /// The shard to take over.
    pub shard: ShardId,
    /// The id of the candidate broker.
    pub writer: BrokerId,
    /// A random value that identifies this claim. It must not be reused.
    pub nonce: Nonce,
    /// The candidate's wall clock, in milliseconds.
    pub time_ms: i64,
    /// The new epoch is greater than this one, and greater than the journal's. This keeps epochs from repeating on a carrier that loses its
    /// entries.
    pub epoch_above: Epoch,
    /// If set, the takeover fails with `Overtaken` when this slot already holds an entry, because the candidate's knowledge of the
    /// journal's other writers is then stale.
    pub only_at: Option<Slot>,
}

/// The result of a successful takeover: everything that the new owner needs to recover the shard and append to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ownership {
    /// The owner's epoch.
    pub epoch: Epoch,
    /// The nonce of the Takeover entry, which the owner repeats in all its entries.
    pub nonce: Nonce,
    /// The slot of the Takeover entry.
    pub takeover: Slot,
    /// The key for the owner's first entry after the Takeover.
    pub next: Key,
    /// The hash of the Takeover entry.
    pub hash: EntryHash,
    /// The head marker to recover from.
    pub head: Option<Head>,
}

/// The reason why a takeover failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AcquireError {
    /// The journal can't be read.
    #[error(transparent)]
    Read(#[from] StorageError),
    /// The Takeover entry could not be written.
    #[error("the takeover was not written: {0}")]
    Append(AppendError),
    /// Another broker wrote to the journal first.
    #[error("others took the shard over; is another broker running on the same store?")]
    Overtaken,
}

impl AcquireError {
    /// Classifies the error.
    pub fn fault(&self) -> crate::Fault {
        match self {
            Self::Read(error) => error.fault(),
            Self::Append(_) | Self::Overtaken => crate::Fault::Unavailable,
        }
    }
}

/// Takes the shard over. After success, no later entry of an earlier owner can become part of the chain.
pub async fn acquire(journal: &dyn Journal, claim: Claim) -> Result<Ownership, AcquireError> {
    acquire_checked(journal, claim, |_| std::future::ready(Ok(()))).await
}

/// Like [`acquire`], but awaits `check` after each read of the journal's tail, before it writes the Takeover there. So a candidate never
/// fences an owner that took the shard over after the check.
pub async fn acquire_checked<E: From<AcquireError>, F: Future<Output = Result<(), E>>>(
    journal: &dyn Journal,
    claim: Claim,
    check: impl Fn(Tail) -> F,
) -> Result<Ownership, E> {
    for attempt in 0..TAKEOVER_ATTEMPTS_MAX {
        let tail = journal.tail().await.map_err(AcquireError::Read)?;
        if claim.only_at.is_some_and(|at| tail.next.slot > at) {
            return Err(AcquireError::Overtaken.into());
        }
        check(tail.clone()).await?;
        let epoch = tail.next.epoch.max(claim.epoch_above).next();
        assert!(epoch > tail.next.epoch, "a takeover raises the epoch");
        let mut nonce = claim.nonce;
        nonce.0[0] ^= u8::try_from(attempt).expect("few tries"); // a fresh nonce for every Takeover (rule 5)
        let header = Header {
            kind: EntryKind::Takeover,
            shard: claim.shard,
            key: tail.next,
            epoch,
            writer: claim.writer,
            nonce,
            previous: tail.hash,
            durable: tail.next.slot,
            time_ms: claim.time_ms,
            payload_bytes: 0,
            payload_crc: crc32c([]),
        };
        match journal.append(Entry { header, payload: Vec::new() }, Written::ignore()).await {
            Ok(()) => {}
            Err(AppendError::Occupied(_)) => continue,
            Err(error) => return Err(AcquireError::Append(error).into()),
        }
        // Rule 9: a concurrent trim may have freed the slot that the Takeover was written to, so check that it is part of the chain.
        let (next, hash) = (Key { epoch, slot: tail.next.slot.next() }, header.hash());
        let head = journal.head().await.map_err(AcquireError::Read)?;
        if head != tail.head {
            let current_tail = journal.tail().await.map_err(AcquireError::Read)?;
            if current_tail.next != next || current_tail.hash != hash {
                continue;
            }
        }
        return Ok(Ownership { epoch, nonce, takeover: tail.next.slot, next, hash, head });
    }
    Err(AcquireError::Overtaken.into())
}
