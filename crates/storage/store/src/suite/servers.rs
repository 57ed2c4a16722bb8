//! Scenarios for carriers whose store is a server that a test can kill. The server restarts, loses responses, or is restored to an earlier
//! state.

use std::{
    collections::HashSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use futures_util::future::join;
use klamm_model::Slot;

use super::{
    journal_over,
    owner::{Owner, claim, read_chain},
};
use crate::{Driver, EntryHash, Item, Journal, StorageError, Written};

const IN_FLIGHT: usize = 16;

/// Appends continuously while the given fault runs against the store, and once more afterwards. An owner whose append fails takes the shard
/// over again. Returns the number of acknowledged entries.
///
/// # Panics
/// If an acknowledged entry is not on the chain, or if appends never succeed again.
pub async fn appends_during<D: Driver + ?Sized>(driver: &Arc<D>, fault: impl Future<Output = ()>) -> usize {
    let is_over = AtomicBool::new(false);
    let fault = async {
        fault.await;
        is_over.store(true, Ordering::Relaxed);
    };
    let ((), acknowledged) = join(fault, appends_until(driver, &is_over)).await;
    let (_, entries) = read_chain(&*journal_over(driver), 1 << 20).await.expect("the journal is whole");
    let found: HashSet<EntryHash> = entries.iter().map(|entry| entry.header.hash()).collect();
    let lost = acknowledged.iter().filter(|hash| !found.contains(hash)).count();
    assert_eq!(lost, 0, "of {} acknowledged entries", acknowledged.len());
    acknowledged.len()
}

async fn appends_until<D: Driver + ?Sized>(driver: &Arc<D>, is_over: &AtomicBool) -> Vec<EntryHash> {
    let (journal, mut acknowledged) = (journal_over(driver), Vec::new());
    for incarnation in 0..=u8::MAX {
        let Ok(mut owner) = Owner::try_take_over(&*journal, claim(1, incarnation)).await else { continue };
        'owned: loop {
            let is_last = is_over.load(Ordering::Relaxed);
            let appends: Vec<_> = (0..IN_FLIGHT)
                .map(|number| {
                    let (journal, entry) = (Arc::clone(&journal), owner.records(&number.to_string()));
                    let hash = entry.header.hash();
                    (hash, tokio::spawn(async move { journal.append(entry, Written::ignore()).await }))
                })
                .collect();
            for (hash, append) in appends {
                // Entries after a failed append are not acknowledged.
                if append.await.expect("no panic").is_err() {
                    break 'owned;
                }
                acknowledged.push(hash);
            }
            owner.durable = owner.next.slot;
            if is_last {
                return acknowledged;
            }
        }
    }
    panic!("nobody could append for {} lives; {} entries were acknowledged", u8::MAX, acknowledged.len());
}

/// Checks that a store that was restored from a backup is detected as damaged, once its owner has appended another entry. A driver that
/// notices the loss itself may fail that append.
///
/// # Panics
/// If the scan does not report the damage.
pub async fn old_state_is_noticed<D: Driver + ?Sized>(
    driver: &Arc<D>,
    back_up: impl Future<Output = ()>,
    restore: impl Future<Output = ()>,
) {
    let journal = journal_over(driver);
    let mut owner = Owner::take_over(&*journal, 1, 0).await;
    owner.append(&*journal, "a b").await;
    back_up.await;
    owner.append(&*journal, "c d").await;
    restore.await;
    let appended = owner.try_append(&*journal, "e").await;
    assert!(matches!(appended, Ok(_) | Err(crate::AppendError::Io(..))), "{appended:?}");
    let tail = journal_over(driver).tail().await;
    assert!(matches!(tail, Err(StorageError::Damaged(Item::Slot(Slot(3)), _))), "{tail:?}");
}
