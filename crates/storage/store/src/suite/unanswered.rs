//! Rule 4: a lost response is resolved by reading the key back. No put takes effect twice, and no slot is skipped.

use std::sync::Arc;

use klamm_model::Slot;

use super::{
    Fate::{self, LostAfter, LostBefore, Refused},
    Harness, Lossy, SHARD, open,
    owner::{Owner, claim, describe, head, key},
};
use crate::{AcquireError, AppendError, Carrier, Journal, Written};

type LossyDriver<H> = Lossy<<H as Harness>::Driver>;

/// Creates an owner whose driver can be scripted to lose responses.
async fn lossy_owner<H: Harness>(harness: &H) -> (Arc<LossyDriver<H>>, Carrier<LossyDriver<H>>, Owner) {
    let driver = Lossy::new(harness.handle().await);
    let journal = Carrier::new(Arc::clone(&driver), SHARD);
    let owner = Owner::take_over(&journal, 1, 0).await;
    (driver, journal, owner)
}

async fn assert_appends_survive<H: Harness>(harness: &H, fates: &[Fate]) {
    let (driver, journal, mut owner) = lossy_owner(harness).await;
    driver.next_puts(fates.iter().copied());
    owner.append(&journal, "a").await;
    owner.append(&journal, "b").await;
    assert_eq!(describe(&journal).await, "T1 a b");
    assert_eq!(describe(&*open(harness).await).await, "T1 a b");
}

pub(super) async fn lost_before_it_took_effect<H: Harness>(harness: H) {
    assert_appends_survive(&harness, &[LostBefore, LostBefore, LostBefore]).await;
}

pub(super) async fn lost_after_it_took_effect<H: Harness>(harness: H) {
    assert_appends_survive(&harness, &[LostAfter, LostAfter]).await;
}

pub(super) async fn lost_takeover<H: Harness>(harness: H) {
    let (driver, journal, mut owner) = lossy_owner(&harness).await;
    owner.append(&journal, "a").await;
    for (incarnation, fates) in [(1, [LostBefore, LostAfter]), (2, [LostAfter, LostBefore])] {
        driver.next_puts(fates);
        owner = Owner::take_over(&journal, 1, incarnation).await;
        driver.next_puts([]);
    }
    owner.append(&journal, "b").await;
    assert_eq!(describe(&*open(&harness).await).await, "T1 a T2 T3 b");
    driver.next_puts([LostBefore; 1000]);
    let failed = Owner::try_take_over(&journal, claim(1, 3)).await.map(|_| ());
    assert!(matches!(failed, Err(AcquireError::Append(AppendError::Unknown(Slot(5), _)))), "{failed:?}");
}

/// An append whose attempts all go without a response fails with an unknown outcome.
pub(super) async fn unanswered_to_the_end<H: Harness>(harness: H) {
    let (driver, journal, mut owner) = lossy_owner(&harness).await;
    driver.next_puts([LostBefore; 1000]);
    let entry = owner.records("a");
    let unknown = journal.append(entry.clone(), Written::ignore()).await;
    assert!(matches!(unknown, Err(AppendError::Unknown(Slot(1), _))), "{unknown:?}");
    // The entry was not acknowledged, so it may or may not land. Here it lands late, and the next owner continues after it.
    driver.next_puts([]);
    journal.append(entry, Written::ignore()).await.unwrap();
    let next = open(&harness).await;
    Owner::take_over(&*next, 2, 0).await.append(&*next, "b").await;
    assert_eq!(describe(&*next).await, "T1 a T2 b");
}

pub(super) async fn unreadable_while_resolving<H: Harness>(harness: H) {
    let (driver, journal, mut owner) = lossy_owner(&harness).await;
    for fates in [[LostAfter], [LostBefore]] {
        driver.next_puts(fates);
        driver.next_gets_fail(2);
        owner.append(&journal, "a").await;
    }
    driver.next_puts([LostAfter]);
    driver.next_gets_fail(1000);
    let unknown = owner.try_append(&journal, "b").await;
    assert!(matches!(unknown, Err(AppendError::Unknown(Slot(3), _))), "{unknown:?}");
    assert!(journal.tail().await.is_err(), "a scan without answers is no scan");
    driver.next_gets_fail(0);
    assert_eq!(describe(&journal).await, "T1 a a b");
}

pub(super) async fn refused_for_good<H: Harness>(harness: H) {
    let (driver, journal, mut owner) = lossy_owner(&harness).await;
    owner.append(&journal, "a").await;
    let checkpoint = owner.checkpoint(&journal, "c").await;
    driver.next_puts([Refused]);
    let refused = owner.try_append(&journal, "b").await;
    assert!(matches!(refused, Err(AppendError::Io(Slot(3), _))), "{refused:?}");
    driver.next_puts([Refused]);
    assert!(journal.trim(head(&checkpoint, "c")).await.is_err());
    assert_eq!(journal.head().await.unwrap(), None);
    assert_eq!(journal.tail().await.unwrap().next, key(1, 3));
    assert_eq!(describe(&*open(&harness).await).await, "T1 a [c]");
}
