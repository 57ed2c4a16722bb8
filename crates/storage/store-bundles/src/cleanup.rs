//! Deletes closed logs (rule 6), and finds the logs of writers that are gone. Neither task makes a request while it has no work.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::TryStreamExt as _;
use klamm_env::{Backoff, LogLimit};
use klamm_model::{Bug, ShardId, planted};
use klamm_store::StorageError;
use tokio::{sync::watch, time::sleep};

use crate::{
    driver::read_head,
    format::{FOLDER, LogId, SEAL, WriterId},
    state::{ClosedLog, Shared, State, raise},
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The delays between reads of a head marker that has not passed a log. A shard's new owner makes a checkpoint after a minute or two.
const HEAD_READ_BACKOFF: Backoff = Backoff::linear(Duration::from_secs(15), Duration::from_secs(600));
const FAILURE_BACKOFF: Backoff = Backoff::exponential(Duration::from_secs(1), Duration::from_secs(60));
/// How long after a failed put the store is searched for objects that landed late.
const LATE_PUT_WAIT: Duration = Duration::from_secs(300);

/// The writers that are live, or None unless this broker has to clean up after the others.
pub(crate) type LiveWriters = Option<BTreeSet<WriterId>>;

pub(crate) async fn delete_closed_logs(shared: Arc<Shared>) {
    loop {
        while shared.state.lock().closed.is_empty() {
            shared.wake_cleanup.notified().await;
        }
        sleep(CHECK_INTERVAL).await;
        let shards = shards_with_due_head_reads(&mut shared.state.lock(), shared.clock.monotonic());
        for shard in shards {
            // The driver records the marker. After a failure, the next due read tries again.
            let _ = read_head(&shared, shard).await;
        }
        retry(&shared, || delete_unneeded_logs(&shared)).await;
    }
}

/// Returns the shards that keep a log from being deleted, and that another broker may have trimmed.
fn shards_with_due_head_reads(state: &mut State, now: Duration) -> BTreeSet<ShardId> {
    let mut shards = BTreeSet::new();
    for log in state.closed.values_mut() {
        log.last_keys
            .retain(|shard, key| state.heads.get(shard) <= Some(key) && !planted(Bug::DeleteBundlesEarly));
        if log.next_head_read.is_none_or(|time| time <= now) {
            shards.extend(log.last_keys.keys().filter(|_| log.next_head_read.is_some()));
            log.head_reads += 1;
            log.next_head_read = Some(now + HEAD_READ_BACKOFF.delay(log.head_reads));
        }
    }
    shards
}

async fn delete_unneeded_logs(shared: &Shared) -> Result<(), StorageError> {
    let (mut ids, mut names, mut uncertain) = (Vec::new(), Vec::new(), Vec::new());
    for (id, log) in &shared.state.lock().closed {
        if log.last_keys.is_empty() && Arc::strong_count(&log.pin) == 1 {
            ids.push(*id);
            if log.may_have_seal { uncertain.push(*id) } else { names.extend_from_slice(&log.names) }
        }
    }
    for id in uncertain {
        let blobs = shared.blobs.list(&id.folder()).await?;
        names.extend(blobs.into_iter().filter(|blob| blob.bytes != SEAL.len() as u64).map(|blob| blob.name));
    }
    if !names.is_empty() {
        shared.blobs.delete(&names).await?;
    }
    shared.state.lock().closed.retain(|id, _| ids.binary_search(id).is_err());
    Ok(())
}

/// Looks for abandoned logs when the live writers change, and some time after a put has failed.
pub(crate) async fn sweep(shared: Arc<Shared>, mut live: watch::Receiver<LiveWriters>) {
    let mut late_puts_landed = None::<Duration>;
    loop {
        let wait = late_puts_landed.map(|time| time.saturating_sub(shared.clock.monotonic()));
        tokio::select! { biased;
            changed = live.changed() => match changed {
                Err(_) => return,
                Ok(()) if live.borrow().is_none() => continue,
                Ok(()) => {}
            },
            () = sleep(wait.unwrap_or_default()), if wait.is_some() => late_puts_landed = None,
            () = shared.put_failed.notified(), if wait.is_none() => {
                late_puts_landed = Some(shared.clock.monotonic() + LATE_PUT_WAIT);
                continue;
            }
        }
        retry(&shared, || adopt_abandoned_logs(&shared, &live)).await;
    }
}

async fn adopt_abandoned_logs(
    shared: &Shared,
    live: &watch::Receiver<LiveWriters>,
) -> Result<(), StorageError> {
    let blobs = shared.blobs.list(FOLDER).await?;
    let unsealed = blobs.iter().filter(|blob| blob.bytes != SEAL.len() as u64);
    let logs: BTreeMap<_, _> = unsealed.filter_map(|blob| LogId::parse(&blob.name)).collect();
    let mut result = Ok(());
    for (id, last_bundle) in logs {
        let is_abandoned = {
            let state = shared.state.lock();
            let is_gone = live.borrow().as_ref().is_some_and(|live| !live.contains(&id.writer));
            (is_gone || id.writer == state.log.id.writer)
                && id != state.log.id
                && !state.closed.contains_key(&id)
        };
        if !is_abandoned {
            continue;
        }
        let log = match last_bundle {
            Some(_) => seal_and_read(shared, id).await,
            None => Ok(ClosedLog { names: vec![id.staged_name()], ..ClosedLog::default() }),
        };
        // A damaged log does not keep the others.
        result = result.and(log.map(|log| drop(shared.state.lock().closed.insert(id, log))));
        shared.wake_cleanup.notify_one();
    }
    result
}

async fn seal_and_read(shared: &Shared, id: LogId) -> Result<ClosedLog, StorageError> {
    let end = shared.reader.seal(id).await.map_err(|error| StorageError::failed(&id.folder(), error))?;
    let (mut last_keys, mut directories) = (BTreeMap::new(), shared.reader.directories(id, 0..end));
    let mut missing = Vec::new();
    while let Some((number, rows)) = directories.try_next().await? {
        missing.extend(rows.is_none().then_some(number));
        let rows = rows.transpose().map_err(|error| StorageError::failed(&id.bundle_name(number), error))?;
        rows.into_iter().flatten().for_each(|row| raise(&mut last_keys, row.shard, row.key));
    }
    shared.reader.confirm_missing(id, &missing).await?;
    Ok(ClosedLog { last_keys, may_have_seal: true, ..ClosedLog::default() })
}

async fn retry<F: Future<Output = Result<(), StorageError>>>(shared: &Shared, attempt: impl Fn() -> F) {
    let (mut failures, log_limit) = (0u32, LogLimit::once_per_minute());
    while let Err(error) = attempt().await {
        failures = failures.saturating_add(1);
        if log_limit.allows(shared.clock.monotonic()) {
            tracing::warn!(%error, "old bundles are not deleted; trying again");
        }
        sleep(FAILURE_BACKOFF.delay(failures)).await;
    }
}
