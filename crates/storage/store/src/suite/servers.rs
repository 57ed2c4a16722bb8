//! What a server does to its clients: it restarts, its answers get lost, and it comes back as it was some time ago. For carriers
//! whose store is a server that a test can kill.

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
    owner::{Owner, chain, claim},
};
use crate::{Driver, EntryHash, Journal, ReadError, Written};

const IN_FLIGHT: usize = 16;

/// Appends while something happens to the store, and once more after it. An owner that gets no answer takes the shard over again.
/// Returns how many entries were acknowledged.
///
/// # Panics
/// When an acknowledged entry is not on the chain, or nobody can append in the end.
pub async fn appends_during<D: Driver>(driver: &Arc<D>, happens: impl Future<Output = ()>) -> usize {
    let is_over = AtomicBool::new(false);
    let happens = async {
        happens.await;
        is_over.store(true, Ordering::Relaxed);
    };
    let ((), acknowledged) = join(happens, appends_until(driver, &is_over)).await;
    let (_, entries) = chain(&*journal_over(driver), 1 << 20).await.expect("the journal is whole");
    let found: HashSet<EntryHash> = entries.iter().map(|entry| entry.header.hash()).collect();
    let lost = acknowledged.iter().filter(|hash| !found.contains(hash)).count();
    assert_eq!(lost, 0, "of {} acknowledged entries", acknowledged.len());
    acknowledged.len()
}

async fn appends_until<D: Driver>(driver: &Arc<D>, is_over: &AtomicBool) -> Vec<EntryHash> {
    let (journal, mut acknowledged) = (journal_over(driver), Vec::new());
    for life in 0..=u8::MAX {
        let Ok(mut owner) = Owner::tries(&*journal, claim(1, life)).await else { continue };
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
                // What follows a failed one is not acknowledged.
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

/// A store that was set back is noticed when its owner appended once more.
///
/// # Panics
/// When it is not.
pub async fn old_state_is_noticed<D: Driver>(
    driver: &Arc<D>,
    back_up: impl Future<Output = ()>,
    restore: impl Future<Output = ()>,
) {
    let journal = journal_over(driver);
    let mut owner = Owner::takes(&*journal, 1, 0).await;
    owner.append(&*journal, "a b").await;
    back_up.await;
    owner.append(&*journal, "c d").await;
    restore.await;
    owner.append(&*journal, "e").await;
    let tail = journal_over(driver).tail().await;
    assert!(matches!(tail, Err(ReadError::Damaged { slot: Slot(3), .. })), "{tail:?}");
}
