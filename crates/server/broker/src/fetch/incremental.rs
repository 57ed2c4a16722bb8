//! The rules of an incremental fetch (KIP-227): how a fetch holds its session, and which partitions the response contains.

use klamm_model::{Bug, planted};

use crate::{
    FetchService,
    fetch::{
        partition_set::{PartitionSet, ReportedOffsets},
        racks::PreferredReplicas,
        result::PartitionResult,
        sessions::FetchSession,
    },
};

/// A session that a fetch is using. Dropping the guard returns the session to the broker, also if the fetch is cancelled while it waits.
pub(crate) struct SessionGuard<'a> {
    service: &'a FetchService,
    /// None only while the guard is dropped.
    session: Option<FetchSession>,
}

impl<'a> SessionGuard<'a> {
    pub(crate) fn new(service: &'a FetchService, session: FetchSession) -> Self {
        Self { service, session: Some(session) }
    }

    pub(crate) fn partitions(&mut self) -> &mut PartitionSet {
        &mut self.session.as_mut().expect("only drop takes the session").partitions
    }
}

impl Drop for SessionGuard<'_> {
    fn drop(&mut self) {
        if let Some(session) = self.session.take() {
            self.service.fetch_sessions.put_back(session, self.service.env.clock.monotonic());
        }
    }
}

/// Whether a result has anything new for the client: an error, a redirect, records, or offsets that differ from those last reported.
pub(crate) fn has_partition_update(
    reported: Option<ReportedOffsets>,
    result: &PartitionResult,
    preferred: &PreferredReplicas,
) -> bool {
    if planted(Bug::SessionForgetsChange)
        && reported.is_some_and(|reported| reported.log_start == result.log_start)
    {
        return false;
    }
    result.error.is_err()
        || preferred.contains_key(&result.position)
        || !result.pieces.is_empty()
        || reported != ReportedOffsets::of(result)
}
