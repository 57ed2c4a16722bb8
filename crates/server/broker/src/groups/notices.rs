//! What the coordinator notices, as lines of the log.

use std::time::Duration;

use klamm_env::LogLimit;
use klamm_group::Notice;
use tracing::info;

/// Very many groups may rebalance at once, and a client can be a member that dies as often as it likes.
const LINES_MAX: u32 = 100;

/// Logs notices, within a limit.
pub(super) struct Notices(LogLimit);

impl Notices {
    pub(super) const fn new() -> Self {
        Self(LogLimit::new(LINES_MAX, Duration::from_secs(10)))
    }

    pub(super) fn log(&self, notice: &Notice, now: Duration) {
        let Some(count) = self.0.count(now) else { return };
        if count > 1 {
            info!(count = count - 1, "more happened to groups, not logged one by one");
        }
        match notice {
            Notice::MemberRemoved { group, member, client_id, client_host, reason } => {
                let (client, address) = (&**client_id, client_host.trim_start_matches('/'));
                info!(%group, %member, why = %reason, client, address, "member removed from its group");
            }
            Notice::Rebalanced { group, generation, members } => {
                info!(%group, generation, members, "group rebalanced");
            }
            Notice::Empty { group, generation } => info!(%group, generation, "group is empty"),
            Notice::Dead { group } => {
                info!(%group, "group is dead: it has no members, and its offsets expired");
            }
        }
    }
}
