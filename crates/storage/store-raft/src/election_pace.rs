//! Delays elections on a slow disk (`docs/adr/0023`).

use std::time::Duration;

use openraft::type_config::{TypeConfigExt as _, alias::InstantOf};

use crate::types::Types;

/// The longest sync time that is used for pacing. A longer sync may only mean that the disk was full, so it does not delay elections
/// further.
const PACING_SYNC_TIME_MAX: Duration = Duration::from_secs(1);

/// Paces elections by the speed of the disk.
///
/// An election takes three consecutive syncs. If they take longer than the election timeout, each election would be preempted by the next.
/// So a replica that has saved a vote neither grants nor requests pre-votes for a multiple of the time that the save took.
#[derive(Debug, Default)]
pub(crate) struct ElectionPace {
    grant_not_before: Option<InstantOf<Types>>,
    campaign_not_before: Option<InstantOf<Types>>,
}

impl ElectionPace {
    /// Computes the delays after a vote has become durable, from the time when its write `started`. `random` staggers the candidates after
    /// a split vote.
    pub(crate) fn after_vote(started: InstantOf<Types>, random: u8) -> Self {
        let now = Types::now();
        let sync = (now - started).min(PACING_SYNC_TIME_MAX);
        let grants_from = now + 3 * sync;
        Self {
            grant_not_before: Some(grants_from),
            campaign_not_before: Some(grants_from + sync * u32::from(random) / 64),
        }
    }

    /// Returns whether this replica may grant a pre-vote now.
    pub(crate) fn may_grant_pre_vote(&self) -> bool {
        self.grant_not_before.is_none_or(|from| Types::now() >= from)
    }

    /// Returns whether this replica may request pre-votes now.
    pub(crate) fn may_request_pre_votes(&self) -> bool {
        self.campaign_not_before.is_none_or(|from| Types::now() >= from)
    }
}
