//! Keeps the format of this broker's data folders in step with the cluster's format level. An earlier release then refuses a folder by
//! its file `format`, before it repairs or appends anything.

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

/// Raises the folders to the cluster's level now, and in a task whenever that rises.
pub(super) async fn start(stores: &Arc<Stores>, parts: &LocalShards, tasks: &mut JoinSet<()>) {
    let level = parts.image.load().format_level();
    let raised = if raise(stores, level).await { level } else { FormatLevel::FIRST };
    if raised < FormatLevel::NEWEST {
        tasks.spawn(follow(Arc::downgrade(stores), parts.clone(), raised));
    }
}

/// It holds the stores only while it writes: they have the folders' locks.
async fn follow(stores: Weak<Stores>, parts: LocalShards, mut raised: FormatLevel) {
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

/// Whether it succeeded. A failure stops nothing: a broker must start on a full disk, and shard 0 has the level in any case.
async fn raise(stores: &Stores, level: FormatLevel) -> bool {
    let raised = stores.raise_folders(level).await;
    if let Err(error) = &raised {
        tracing::warn!(%error, "the format level is not recorded in the data folder; trying again");
    }
    raised.is_ok()
}
