//! Keeps a table fast to open and to scan: writes checkpoints, merges small files and deletes unused ones. A failure is only logged.

use std::sync::Arc;

use datafusion::{error::Result, prelude::SessionContext};
use deltalake_core::checkpoints::{cleanup_metadata, create_checkpoint};

use super::publish::Publication;
use crate::{
    ErrorKind,
    delta::{
        COMMITS_PER_CHECKPOINT, COMMITS_PER_COMPACTION, TableChange, delete_unused_files, merge_small_files,
    },
    shared::Shared,
};

pub(super) async fn after_commit(shared: &Arc<Shared>, context: &SessionContext, committed: TableChange) {
    let checkpointed = async {
        let table = committed.handle.load().await?;
        let version = table.snapshot()?.version();
        let has_passed = |interval: u64| committed.version() / interval != version / interval;
        if has_passed(COMMITS_PER_COMPACTION) {
            let (shared, context, table) = (Arc::clone(shared), context.clone(), committed.clone());
            tokio::spawn(async move {
                match Box::pin(compact(&shared, &context, &table)).await {
                    Err(error) if !ErrorKind::Conflict.matches(&error) => {
                        tracing::warn!(table = table.id, %error, "can't merge the files of a table; trying again after further writes");
                    }
                    _ => {}
                }
            });
        }
        if has_passed(COMMITS_PER_CHECKPOINT) {
            create_checkpoint(&table, None).await?;
            cleanup_metadata(&table, None).await?;
        }
        Result::<()>::Ok(())
    };
    if let Err(error) = Box::pin(checkpointed).await {
        tracing::warn!(table = committed.id, %error, "can't write a checkpoint of a table; trying again after further writes");
    }
}

async fn compact(shared: &Arc<Shared>, context: &SessionContext, table: &TableChange) -> Result<()> {
    let lock = Arc::clone(&table.handle.write_lock).lock_owned().await;
    let latest =
        TableChange::start(&table.name, &table.id, &table.primary_key, Arc::clone(&table.handle)).await?;
    delete_unused_files(latest.table().await?).await?;
    let merged = latest.followed_by(merge_small_files(latest.table().await?, context, 2, |_| true).await?);
    if !merged.is_empty() {
        Publication::of_table(merged).commit(shared, context, Some((latest.id, lock))).await?;
    }
    Ok(())
}
