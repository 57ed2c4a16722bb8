//! Maintains the metadata's record of the stores, and the marks of the journals' ends (`docs/adr/0082`).

use std::time::Duration;

use klamm_cluster::{Cluster, Command, JournalEnd};
use klamm_env::Backoff;
use klamm_model::ShardId;
use klamm_shard::{Shard, ShardState};
use klamm_store::{Key, ShardStore};
use tokio::time::{sleep, timeout};

use crate::{JournalEnds, MarkScope, OpenError, StoreComparison, Stores, VerifyError, common::MemberContext};

/// The delay before the next attempt, after a store did not respond.
const COMPARE_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(1));
/// How long a broker waits for its end marks.
const MARK_TIMEOUT: Duration = Duration::from_secs(2);
/// The shortest time between two marks of the metadata.
const MARK_INTERVAL: Duration = Duration::from_millis(100);
/// How often a broker that writes reads the labels again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Labels the stores and records them in the metadata, unless that is done already.
pub(crate) async fn bind_stores(
    stores: &dyn Stores,
    metadata: &Shard<Cluster>,
    image: &Cluster,
) -> Result<StoreComparison, VerifyError> {
    let comparison = stores.label(image).await?;
    if !comparison.unrecorded.is_empty() {
        let recorded = metadata.submit_one(Command::bind_stores(comparison.unrecorded.clone())).await;
        recorded.map_err(|error| VerifyError::Unavailable(OpenError(error.to_string())))?;
    }
    Ok(comparison)
}

/// Binds the stores whenever this broker is the controller, which an upgraded cluster needs once. Returns if the cluster records other
/// stores than this broker's.
pub(crate) async fn watch_stores(common: &MemberContext) -> OpenError {
    let (mut changes, mut compared) = (common.local_shards.image.changes(), None);
    while common
        .stores
        .announce(&common.local_shards.image.load(), common.registration.incarnation)
        .await
        .is_err()
    {
        sleep(COMPARE_BACKOFF.initial()).await;
    }
    loop {
        let image = common.local_shards.image.load();
        let current = Some((image.controller(), image.store_bindings()));
        if current != compared {
            match compare_stores(common, &image).await {
                Ok(true) => compared = current,
                Err(VerifyError::Refused(error)) => return error,
                Ok(false) | Err(VerifyError::Unavailable(_)) => {
                    sleep(COMPARE_BACKOFF.initial()).await;
                    continue;
                }
            }
        }
        drop(image);
        let _ = changes.changed().await;
    }
}

/// Returns false if the comparison has to be repeated.
async fn compare_stores(common: &MemberContext, image: &Cluster) -> Result<bool, VerifyError> {
    let comparison = common.stores.compare(image).await?;
    if let Some(moved) = comparison.moved {
        return Err(VerifyError::Refused(moved));
    }
    if comparison.unrecorded.is_empty() || image.controller() != Some(common.id) {
        return Ok(!comparison.is_partial);
    }
    let Ok(metadata) = common.local_shards.cluster() else { return Ok(false) };
    Ok(!bind_stores(&*common.stores, &metadata, image).await?.is_partial)
}

/// Marks the end of the metadata after each change, while this broker is the controller.
pub(crate) async fn mark_metadata_changes(common: &MemberContext) {
    let (mut changes, mut marked) = (common.local_shards.image.changes(), None);
    loop {
        let end = common.local_shards.cluster().ok().as_ref().and_then(metadata_end);
        let Some(end) = end.filter(|end| marked != Some(*end)) else {
            let _ = timeout(RECHECK_INTERVAL, changes.changed()).await;
            continue;
        };
        if mark_ends(common, &[(ShardId::CLUSTER, end)].into(), MarkScope::OtherStores).await {
            marked = Some(end);
            sleep(MARK_INTERVAL).await;
        } else {
            sleep(COMPARE_BACKOFF.initial()).await;
        }
    }
}

/// Returns if a store has lost its label, so that no more records are acknowledged into it.
pub(crate) async fn watch_labels(common: &MemberContext) -> OpenError {
    let mut checked = common.host.serving_ends().await;
    loop {
        sleep(RECHECK_INTERVAL).await;
        let before = std::mem::replace(&mut checked, common.host.serving_ends().await);
        if before != checked && lost_label(common).await.is_some() {
            sleep(COMPARE_BACKOFF.initial()).await;
            if let Some(error) = lost_label(common).await {
                return error;
            }
        }
    }
}

async fn lost_label(common: &MemberContext) -> Option<OpenError> {
    match common.stores.recheck_labels(&common.local_shards.image.load()).await {
        Err(VerifyError::Refused(error)) => Some(error),
        Ok(()) | Err(VerifyError::Unavailable(_)) => None,
    }
}

pub(crate) fn metadata_end(metadata: &Shard<Cluster>) -> Option<JournalEnd> {
    let ShardState::Serving(epoch) = metadata.state() else { return None };
    Some((epoch, metadata.durable()))
}

/// Returns false if a store did not take the marks in time. They are lower bounds, so the earlier ones stay true.
pub(crate) async fn mark_ends(common: &MemberContext, ends: &JournalEnds, scope: MarkScope) -> bool {
    let image = common.local_shards.image.load();
    matches!(timeout(MARK_TIMEOUT, common.stores.mark_ends(&image, ends, scope)).await, Ok(Ok(())))
}

/// Checks that the metadata is not older than its mark. Old metadata would apply settings that were changed since, such as a retention.
///
/// # Errors
/// If it is older, or its store fails.
pub async fn check_metadata_end(metadata: &ShardStore, marks: &JournalEnds) -> Result<(), VerifyError> {
    let Some(&(epoch, slot)) = marks.get(&ShardId::CLUSTER) else {
        return Ok(());
    };
    let tail = metadata
        .journal
        .tail()
        .await
        .map_err(|error| VerifyError::Unavailable(OpenError(error.to_string())))?;
    if tail.next >= (Key { epoch, slot }) {
        return Ok(());
    }
    if metadata.replication.is_some() {
        return Err(VerifyError::Refused(OpenError(
            "the brokers' disks are old copies, because another store has seen later changes of the metadata; start with the current \
             disks. If those are lost, copy that store, and delete its blobs under ends/"
                .to_owned(),
        )));
    }
    Err(VerifyError::Refused(OpenError(
        "store.meta is an old or incomplete copy, or its store.journal was restored to an earlier time, because the cluster's metadata has had later changes; name the current store with \
         --meta, or complete the copy. If those changes are lost, run `klamm storage salvage`"
            .to_owned(),
    )))
}
