//! Decides whether a broker may take a shard over now.
//!
//! A takeover is always safe for the journal. But the replaced owner notices it only with its next write, and reports stale offsets until
//! then. So a broker that may have lost a shard must not load it again.

use std::{fmt, sync::Arc, time::Duration};

/// The interval between checks while a takeover is not permitted.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Decides when a shard may be taken over. The default permit always allows it.
#[derive(Clone, Default)]
pub struct TakeoverPermit(Option<Arc<dyn Fn() -> bool + Send + Sync>>);

impl TakeoverPermit {
    /// Creates a permit that makes takeovers wait until `is_permitted` returns true.
    pub fn when(is_permitted: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(is_permitted)))
    }

    pub(crate) async fn wait_until_granted(&self) {
        while self.0.as_ref().is_some_and(|is_permitted| !is_permitted()) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl fmt::Debug for TakeoverPermit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "conditional" } else { "always" })
    }
}
