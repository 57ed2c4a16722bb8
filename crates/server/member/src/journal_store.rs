//! A member's duties in a cluster with a journal store (`docs/adr/0095`).

use std::{sync::atomic::Ordering, time::Duration};

use futures_util::future::join_all;
use klamm_cluster::{Cluster, ShardRole};
use klamm_env::Backoff;
use klamm_model::Epoch;
use klamm_shard::Shard;
use tokio::time::{sleep, timeout};

use crate::{
    JournalEnds, Marks, Stores, common::MemberContext, host::warn_of_unmarked_ends, storage::metadata_end,
};

/// How often a broker that writes to a journal store marks its progress. Each mark is a put, so this costs $0.65 a month on S3.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(20);
/// How soon it marks a journal that it has stopped serving, for the next owner.
const STOPPED_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A mark that takes longer makes the broker check its stores.
const MARK_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a checkpoint of the metadata. It grows while changes keep coming, because each checkpoint costs about ten requests.
const CHECKPOINT_BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(500), Duration::from_secs(60));
/// The longest time for which a stop waits for the bucket.
const STOP_CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(10);
/// The time without a change after which that pause is short again.
const QUIET_TIME: Duration = Duration::from_secs(30);

/// Keeps the bucket informed of the journal store's state, from the time at which the cluster has one.
pub(crate) async fn record_in_bucket(common: &MemberContext) {
    let (image, mut changes) = (&common.local_shards.image, common.local_shards.image.changes());
    while !image.load().has_journal_store() && changes.changed().await.is_ok() {}
    tokio::join!(mark_progress(common), checkpoint_metadata_changes(common));
}

/// Moves the entries of this broker's shards to the bucket, because the database may be gone when a stopped cluster starts again.
pub(crate) async fn checkpoint_all(common: &MemberContext) {
    let local = &common.local_shards;
    if !local.image.load().has_journal_store() {
        return;
    }
    let (shards, groups) = (local.shards(), local.groups());
    let partitions = join_all(Vec::from_iter(shards.values().map(|one| one.shard.checkpoint())));
    let groups = join_all(Vec::from_iter(groups.values().map(|one| one.shard.checkpoint())));
    let metadata = async {
        match local.cluster() {
            Ok(metadata) => metadata.checkpoint().await,
            Err(_) => true,
        }
    };
    let all = timeout(STOP_CHECKPOINT_TIMEOUT, async { tokio::join!(partitions, groups, metadata) }).await;
    if !all.is_ok_and(|(partitions, groups, metadata)| {
        metadata && [partitions, groups].concat().iter().all(|is_done| *is_done)
    }) {
        tracing::info!("some of this broker's last writes are only in store.journal");
    }
}

/// Saves each change of the metadata in the bucket, so that a salvage knows the topics of all segments there. Keepalives change nothing.
async fn checkpoint_metadata_changes(common: &MemberContext) {
    let (image, clock) = (&common.local_shards.image, &common.env.clock);
    if common.stores.journal_policy(&image.load(), ShardRole::Groups).is_none() {
        return;
    }
    let (mut changes, mut saved, mut streak, mut idle_since) =
        (image.changes(), None, 0_u32, clock.monotonic());
    loop {
        let current = image.load();
        let Some(metadata) = common.local_shards.cluster().ok().filter(|_| saved.as_ref() != Some(&current))
        else {
            drop(current);
            // A broker can become the controller after the last change.
            let _ = timeout(QUIET_TIME, changes.changed()).await;
            continue;
        };
        streak = if clock.monotonic() > idle_since + QUIET_TIME { 1 } else { streak.saturating_add(1) };
        if metadata.checkpoint().await {
            saved = Some(current);
        }
        sleep(CHECKPOINT_BACKOFF.delay(streak)).await;
        idle_since = clock.monotonic();
    }
}

/// Marks the progress of this broker's journals, so that an earlier state of the journal store is noticed.
async fn mark_progress(common: &MemberContext) {
    let (image, clock) = (&common.local_shards.image, &common.env.clock);
    let (mut marked, mut marked_stopped, mut due) = (JournalEnds::new(), JournalEnds::new(), Duration::ZERO);
    loop {
        sleep(STOPPED_POLL_INTERVAL).await;
        let stopped = common.host.journal_ends();
        if stopped == marked_stopped && clock.monotonic() < due {
            continue;
        }
        let mut ends = stopped.clone();
        Marks::raise(&mut ends, common.host.serving_ends().await);
        let is_marked = ends == marked
            || matches!(
                timeout(MARK_TIMEOUT, common.stores.mark_progress(&image.load(), &ends)).await,
                Ok(Ok(()))
            );
        match (common.is_bucket_suspect.swap(!is_marked, Ordering::Relaxed), is_marked) {
            (false, false) => warn_of_unmarked_ends(),
            (true, true) => tracing::info!("the object store takes the journals' end marks again"),
            _ => {}
        }
        if is_marked {
            (marked, marked_stopped, due) = (ends, stopped, clock.monotonic() + PROGRESS_INTERVAL);
        }
    }
}

/// Returns the epoch above which shard 0 has to be taken over again, so that its journal continues in the journal store.
pub(crate) fn pending_metadata_move(
    stores: &dyn Stores,
    metadata: &Shard<Cluster>,
    image: &Cluster,
) -> Option<Epoch> {
    let policy = stores.journal_policy(image, ShardRole::Groups)?;
    (metadata_end(metadata)?.0 <= policy.epoch_above).then_some(policy.epoch_above)
}

/// Completes when [`pending_metadata_move`] has a result.
pub(crate) async fn metadata_move_due(common: &MemberContext, metadata: &Shard<Cluster>) {
    let (image, mut changes) = (&common.local_shards.image, common.local_shards.image.changes());
    while pending_metadata_move(&*common.stores, metadata, &image.load()).is_none() {
        if changes.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
