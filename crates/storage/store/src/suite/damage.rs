//! Rule 10: an entry that breaks the hash chain, or a missing entry that was durable, halts the shard. A loss at the very end of the
//! journal, of entries that no reader has seen, is not damage: the next owner continues from there.

use std::sync::Arc;

use klamm_model::Slot;

use super::{
    Harness, open,
    owner::{Owner, claim, describe, key},
};
use crate::{AcquireError, Carrier, Driver, EntryHash, Item, Journal, Name, StorageError, Written};

/// Writes the journal `T1 a b T2 c d`, whose last slot is 5.
async fn write_journal<H: Harness>(harness: &H) -> (Arc<Carrier<H::Driver>>, Owner) {
    let journal = open(harness).await;
    Owner::take_over(&*journal, 1, 0).await.append(&*journal, "a b").await;
    let mut owner = Owner::take_over(&*journal, 2, 0).await;
    owner.append(&*journal, "c d").await;
    (journal, owner)
}

/// Like `write_journal`, but then trims the journal and appends more, which leaves `@6 [k] e f`.
async fn write_trimmed_journal<H: Harness>(harness: &H) {
    let (journal, mut owner) = write_journal(harness).await;
    owner.checkpoint_and_trim(&*journal, "k").await;
    owner.append(&*journal, "e f").await;
}

/// Asserts that the damage is detected: either the store refuses to restart, or scans and takeovers report damage at `slot`.
async fn assert_damage_detected<H: Harness>(harness: &H, slot: u64) {
    if harness.restart().await.is_err() {
        return;
    }
    let journal = open(harness).await;
    let tail = journal.tail().await;
    let Err(StorageError::Damaged(Item::Slot(at), what)) = tail else {
        panic!("no damage noticed: {tail:?}")
    };
    assert_eq!(at, Slot(slot), "{what}");
    let taken = Owner::try_take_over(&*journal, claim(9, 0)).await.map(|_| ());
    assert!(matches!(taken, Err(AcquireError::Read(StorageError::Damaged(..)))), "{taken:?}");
}

pub(super) async fn broken_chain_halts<H: Harness>(harness: H) {
    let (journal, mut owner) = write_journal(&harness).await;
    owner.previous = EntryHash(4711);
    let entry = owner.records("of another history");
    harness.handle().await.put(Name::Entry(key(2, 6)), entry.encode(), Written::ignore()).await.unwrap();
    let tail = journal.tail().await;
    assert!(matches!(tail, Err(StorageError::Damaged(Item::Slot(Slot(6)), _))), "{tail:?}");
    let taken = Owner::try_take_over(&*journal, claim(9, 0)).await.map(|_| ());
    assert!(matches!(taken, Err(AcquireError::Read(StorageError::Damaged(..)))), "{taken:?}");
    assert!(journal.read(Slot(5), 1 << 20).await.is_err(), "a read does not pass over it either");
}

pub(super) async fn torn_tail<H: Harness>(harness: H) {
    drop(write_journal(&harness).await);
    if !harness.forget(Name::Entry(key(2, 5))).await {
        return;
    }
    harness.restart().await.expect("an entry that nobody saw is no damage");
    let journal = open(&harness).await;
    assert_eq!(describe(&*journal).await, "T1 a b T2 c");
    Owner::take_over(&*journal, 3, 0).await.append(&*journal, "e").await;
    assert_eq!(describe(&*open(&harness).await).await, "T1 a b T2 c T3 e");
}

pub(super) async fn bad_last_entry<H: Harness>(harness: H) {
    drop(write_journal(&harness).await);
    if !harness.damage(Name::Entry(key(2, 5))).await {
        return;
    }
    if !H::CUTS_TORN_TAIL {
        return assert_damage_detected(&harness, 5).await;
    }
    harness.restart().await.expect("a torn end is no damage");
    let journal = open(&harness).await;
    assert_eq!(describe(&*journal).await, "T1 a b T2 c");
    Owner::take_over(&*journal, 3, 0).await.append(&*journal, "e").await;
    drop(journal);
    harness.restart().await.unwrap();
    assert_eq!(describe(&*open(&harness).await).await, "T1 a b T2 c T3 e");
}

pub(super) async fn missing_middle<H: Harness>(_: H) {
    // Lose slot 4 of the second owner, which slot 5 records as durable, or slot 1 or 2 of the first owner.
    for (epoch, slot) in [(2, 4), (1, 1), (1, 2)] {
        let harness = H::fresh().await;
        drop(write_journal(&harness).await);
        if harness.forget(Name::Entry(key(epoch, slot))).await {
            assert_damage_detected(&harness, slot).await;
        }
    }
}

pub(super) async fn bad_middle<H: Harness>(_: H) {
    for (epoch, slot) in [(0, 0), (1, 1), (1, 2), (1, 3), (2, 4)] {
        let harness = H::fresh().await;
        drop(write_journal(&harness).await);
        if harness.damage(Name::Entry(key(epoch, slot))).await {
            assert_damage_detected(&harness, slot).await;
        }
    }
}

pub(super) async fn lost_takeover_of_the_chain<H: Harness>(_: H) {
    for (epoch, slot) in [(0, 0), (1, 3)] {
        let harness = H::fresh().await;
        drop(write_journal(&harness).await);
        if harness.forget(Name::Entry(key(epoch, slot))).await {
            assert_damage_detected(&harness, slot).await;
        }
    }
}

pub(super) async fn lost_head_entry<H: Harness>(harness: H) {
    write_trimmed_journal(&harness).await;
    if harness.forget(Name::Entry(key(2, 6))).await {
        assert_damage_detected(&harness, 6).await;
    }
}

pub(super) async fn lost_head_marker<H: Harness>(harness: H) {
    write_trimmed_journal(&harness).await;
    if harness.forget(Name::Head(Slot(6))).await {
        assert_damage_detected(&harness, 1).await;
    }
}

pub(super) async fn bad_head_marker<H: Harness>(harness: H) {
    write_trimmed_journal(&harness).await;
    if harness.damage(Name::Head(Slot(6))).await {
        assert_damage_detected(&harness, 6).await;
    }
}
