//! Logs the group coordinator's notices, such as rebalances and removed members.

use std::time::Duration;

use klamm_env::LogLimit;
use klamm_group::Notice;
use tracing::info;

/// The limit on log lines in 10 seconds. Many groups may rebalance at once, and a client can join and time out arbitrarily often.
const LOG_LINES_PER_WINDOW_MAX: u32 = 100;

/// A rate-limited logger for the group coordinator's notices.
pub(super) struct NoticeLog(LogLimit);

impl NoticeLog {
    pub(super) const fn new() -> Self {
        Self(LogLimit::new(LOG_LINES_PER_WINDOW_MAX, Duration::from_secs(10)))
    }

    pub(super) fn log(&self, notice: &Notice, now: Duration) {
        let Some(count) = self.0.count(now) else { return };
        if count > 1 {
            info!(count = count - 1, "further group events were not logged because of the rate limit");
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
                info!(%group, "group is dead: it has no members, and its offsets expired or were deleted");
            }
        }
    }
}
