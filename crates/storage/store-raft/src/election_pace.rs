//! Delays elections on a slow disk (`docs/adr/0023`).

use std::time::Duration;

use openraft::type_config::{TypeConfigExt as _, alias::InstantOf};

use crate::types::Types;

/// A longer sync does not slow elections down further: the disk may merely have been full.
const SYNC_MAX: Duration = Duration::from_secs(1);

/// Paces elections by the speed of the disk.
///
/// An election takes three syncs, one after the other. Where they outlast the election timeout, each election would be overtaken by the
/// next. So a replica that has saved a vote keeps out of pre-votes for a multiple of the time that this took.
#[derive(Debug, Default)]
pub(crate) struct ElectionPace {
    grants_from: Option<InstantOf<Types>>,
    stands_from: Option<InstantOf<Types>>,
}

impl ElectionPace {
    /// A vote is durable whose write `began` then. `random` spreads the candidates after a split vote.
    pub(crate) fn after_vote(began: InstantOf<Types>, random: u8) -> Self {
        let now = Types::now();
        let sync = (now - began).min(SYNC_MAX);
        let grants_from = now + 3 * sync;
        Self {
            grants_from: Some(grants_from),
            stands_from: Some(grants_from + sync * u32::from(random) / 64),
        }
    }

    /// Whether this replica may grant a pre-vote now.
    pub(crate) fn may_grant(&self) -> bool {
        self.grants_from.is_none_or(|from| Types::now() >= from)
    }

    /// Whether it may ask for one.
    pub(crate) fn may_stand(&self) -> bool {
        self.stands_from.is_none_or(|from| Types::now() >= from)
    }
}
