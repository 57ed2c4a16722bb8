//! Keeps a full server usable. At `maxmemory`, shards refuse records, and all other writes overdraw the limit by a bounded amount.
//! Takeovers, commits of offsets and deletions need such writes, and only a deletion frees memory.

use std::{sync::Arc, time::Duration};

use klamm_store::SpacePressure;
use klamm_store_remote::{Failure, with_deadline};
use redis::cmd;
use tokio::time::sleep;

use crate::server::{Overdraft, Server, TrafficKind};

/// How far writes may raise the server's memory after this broker has found it full.
const OVERDRAFT_BYTES_MAX: u64 = 128 << 20;
/// How often a full server is measured.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Server {
    pub(crate) fn pressure(self: &Arc<Self>) -> Option<SpacePressure> {
        // This starts the measurements if the refused write was not retried.
        self.may_overdraw(0);
        self.overdraft.lock().map(|overdraft| SpacePressure::new(true, overdraft.remaining_bytes))
    }

    /// Returns whether a write of this size should bypass `maxmemory`.
    pub(crate) fn may_overdraw(self: &Arc<Self>, bytes: usize) -> bool {
        let Some(overdraft) = &mut *self.overdraft.lock() else { return false };
        if !std::mem::replace(&mut overdraft.is_watched, true) {
            self.watch_memory();
        }
        overdraft
            .remaining_bytes
            .checked_sub(bytes as u64)
            .map(|left| overdraft.remaining_bytes = left)
            .is_some()
    }

    /// Measures the server until it has memory again, or is closed.
    fn watch_memory(self: &Arc<Self>) {
        let (server, mut ceiling) = (Arc::downgrade(self), None);
        tokio::spawn(async move {
            while let Some(server) = server.upgrade() {
                if let Ok((used, limit)) = server.used_and_max_memory().await {
                    // The margin keeps the server from being full again with the next batch.
                    if limit == 0 || used < limit - limit / 20 && ceiling.is_some() {
                        *server.overdraft.lock() = None;
                        return;
                    }
                    let remaining_bytes =
                        ceiling.get_or_insert(used + OVERDRAFT_BYTES_MAX).saturating_sub(used);
                    *server.overdraft.lock() = Some(Overdraft { remaining_bytes, is_watched: true });
                }
                drop(server);
                sleep(POLL_INTERVAL).await;
            }
        });
    }

    async fn used_and_max_memory(&self) -> Result<(u64, u64), Failure> {
        let mut line = self.connection_for(TrafficKind::Other).await?;
        let response = with_deadline(0, cmd("INFO").arg("memory").query_async(&mut line.connection)).await;
        let info: String = self.convert_response(&line, response)?;
        let field =
            |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.parse().ok()).unwrap_or(0);
        Ok((field("used_memory:"), field("maxmemory:")))
    }
}
