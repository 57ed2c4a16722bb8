//! Starts and stops the views of this process: those whose state topic this broker leads.
//!
//! Contract: this only avoids wasted work. If two processes run one view, its transactional id fences the earlier one.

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
    runner::{Runner, runnable},
};
use crate::{Error, ErrorKind, entry::VIEW_PREFIX, shared::Shared};

/// How often the leaders are looked at, if there are views and if there are none.
const LOOK: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(5)];
const RESTART_BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(100), Duration::from_secs(5));
/// A view that has run for longer than this starts its backoff over, and its next failure is logged again.
const HEALTHY_RUN: Duration = Duration::from_secs(5);

pub(crate) async fn supervise(shared: Arc<Shared>, client: Client) {
    let mut running = BTreeMap::new();
    loop {
        let mut has_none = false;
        if let Ok(topics) = client.topics().await {
            let views = topics.iter().filter_map(|topic| {
                Some((topic.name.strip_prefix(VIEW_PREFIX)?, topic.partitions.first()?.leader))
            });
            has_none = views.clone().next().is_none();
            let own: BTreeSet<_> = views
                .filter(|(_, leader)| shared.host.runs_views_of(*leader))
                .map(|(id, _)| id.to_owned())
                .collect();
            running.retain(|id, _| own.contains(id));
            shared.view_metrics.retain(|id| own.contains(id));
            for id in own {
                running.entry(id.clone()).or_insert_with(|| {
                    SpawnedTask::spawn(keep_running(Arc::clone(&shared), client.apart(), id))
                });
            }
        }
        let _ = timeout(LOOK[usize::from(has_none)], shared.views_changed.notified()).await;
    }
}

/// After any failure, a view begins again from its last commit.
async fn keep_running(shared: Arc<Shared>, client: Client, id: String) {
    let (clock, mut failures, mut logged) = (&shared.env.clock, 0_u32, None);
    loop {
        let began = clock.monotonic();
        let ended = SpawnedTask::spawn(Box::pin(Runner::run(Arc::clone(&shared), id.clone()))).await;
        if clock.monotonic() - began > HEALTHY_RUN {
            (failures, logged) = (0, None);
        }
        // A view that was paused or dropped ends with an error, too.
        if let Err(error) = ended.map_err(|panic| ErrorKind::Internal.because(panic)).flatten()
            && !matches!(runnable(&shared, &id).await, Ok(None))
        {
            let error = Error::from(error).message;
            if logged.replace(error.clone()).as_ref() != Some(&error) {
                tracing::warn!(
                    view = id,
                    ?error,
                    "a materialized view failed; it goes on from its last commit"
                );
            }
            checkpoint::note_error(&client, &format!("{VIEW_PREFIX}{id}"), error).await;
        }
        failures = failures.saturating_add(1);
        sleep(RESTART_BACKOFF.delay(failures)).await;
    }
}
