//! Keeps the format of this broker's data directories in step with the cluster's format level. An earlier release then refuses a directory
//! because of its `format` file, before it repairs or appends anything.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use klamm_broker::LocalShards;
use klamm_env::Backoff;
use klamm_model::FormatLevel;
use tokio::{task::JoinSet, time::sleep};

use crate::stores::Stores;

/// The delay after a failed write of the format file.
const WRITE_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(10));

/// Raises the data directories to the cluster's format level now, and spawns a task that does so whenever the level rises.
pub(super) async fn start_format_level_updates(
    stores: &Arc<Stores>,
    parts: &LocalShards,
    tasks: &mut JoinSet<()>,
) {
    let level = parts.image.load().format_level();
    let raised = if raise(stores, level).await { level } else { FormatLevel::FIRST };
    if raised < FormatLevel::NEWEST {
        tasks.spawn(follow_format_level(Arc::downgrade(stores), parts.clone(), raised));
    }
}

/// Raises the data directories whenever the cluster's level rises. It holds `stores` only while it writes, because they own the
/// directories' locks.
async fn follow_format_level(stores: Weak<Stores>, parts: LocalShards, mut raised: FormatLevel) {
    let mut changes = parts.image.changes();
    while raised < FormatLevel::NEWEST {
        let level = parts.image.load().format_level();
        if level <= raised {
            if changes.changed().await.is_err() {
                return;
            }
            continue;
        }
        let Some(open) = stores.upgrade() else { return };
        let is_raised = raise(&open, level).await;
        drop(open);
        if is_raised {
            raised = level;
        } else {
            sleep(WRITE_BACKOFF.initial()).await;
        }
    }
}

/// Records `level` in the data directories, and returns whether that succeeded. A failure is not fatal: a broker must be able to start on a
/// full disk, and shard 0 has the level in any case.
async fn raise(stores: &Stores, level: FormatLevel) -> bool {
    let raised = stores.raise_format_level(level).await;
    if let Err(error) = &raised {
        tracing::warn!(%error, "the format level is not recorded in the data folder; trying again");
    }
    raised.is_ok()
}
