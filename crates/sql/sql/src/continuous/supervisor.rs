//! Starts and stops the views of this process, which are the views whose state topic this broker leads.
//!
//! Contract: this assignment only avoids wasted work. If two processes run the same view, its transactional id fences the older one.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use datafusion::common::runtime::SpawnedTask;
use klamm_client::Client;
use klamm_env::Backoff;
use tokio::time::{sleep, timeout};

use super::{
    checkpoint,
    runner::{ViewRunner, runnable_view},
};
use crate::{Error, ErrorKind, entry::VIEW_RESOURCE_PREFIX, shared::Shared};

/// The intervals at which the leaders of the state topics are polled: the first while any view exists, and the second while none does.
const LEADER_POLL_INTERVALS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(5)];
const RESTART_BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(100), Duration::from_secs(5));
/// After a view has run for longer than this, its backoff is reset, and its next failure is logged even if it is a repeat.
const HEALTHY_RUN_MIN: Duration = Duration::from_secs(5);

pub(crate) async fn supervise_views(shared: Arc<Shared>, client: Client) {
    let mut running = BTreeMap::new();
    loop {
        let mut has_no_views = false;
        if let Ok(topics) = client.topics().await {
            let views = topics.iter().filter_map(|topic| {
                Some((topic.name.strip_prefix(VIEW_RESOURCE_PREFIX)?, topic.partitions.first()?.leader))
            });
            has_no_views = views.clone().next().is_none();
            let assigned: BTreeSet<_> = views
                .filter(|(_, leader)| shared.host.runs_views_of(*leader))
                .map(|(id, _)| id.to_owned())
                .collect();
            running.retain(|id, _| assigned.contains(id));
            shared.view_metrics.retain(|id| assigned.contains(id));
            for id in assigned {
                running.entry(id.clone()).or_insert_with(|| {
                    SpawnedTask::spawn(run_with_restarts(Arc::clone(&shared), client.apart(), id))
                });
            }
        }
        let _ =
            timeout(LEADER_POLL_INTERVALS[usize::from(has_no_views)], shared.views_changed.notified()).await;
    }
}

/// Runs a view, and restarts it from its last commit after any failure.
async fn run_with_restarts(shared: Arc<Shared>, client: Client, id: String) {
    let (clock, mut failures, mut last_logged) = (&shared.env.clock, 0_u32, None);
    loop {
        let started = clock.monotonic();
        let outcome = SpawnedTask::spawn(Box::pin(ViewRunner::run(Arc::clone(&shared), id.clone()))).await;
        if clock.monotonic() - started > HEALTHY_RUN_MIN {
            (failures, last_logged) = (0, None);
        }
        // A view that was paused or dropped also stops with an error, which is not reported.
        if let Err(error) = outcome.map_err(|panic| ErrorKind::Internal.with_message(panic)).flatten()
            && !matches!(runnable_view(&shared, &id).await, Ok(None))
        {
            let error = Error::from(error).message;
            if last_logged.replace(error.clone()).as_ref() != Some(&error) {
                tracing::warn!(
                    view = id,
                    ?error,
                    "a materialized view failed; it restarts from its last commit"
                );
            }
            checkpoint::append_error_record(&client, &format!("{VIEW_RESOURCE_PREFIX}{id}"), error).await;
        }
        failures = failures.saturating_add(1);
        sleep(RESTART_BACKOFF.delay(failures)).await;
    }
}
