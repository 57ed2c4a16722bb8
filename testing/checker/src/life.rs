//! A partition in memory (storage class `memory`) between two restarts of its broker. A restart removes its
//! records, as promised. But offsets that were acknowledged or seen are never used again, and all usual
//! promises hold between two restarts.
//!
//! The old broker may respond to a request from before a restart, and the response may be recorded after the
//! restart. So only requests that were sent after the restart say something about the new life.

use std::collections::BTreeMap;

use crate::{Anomaly, Part, Values};

#[derive(Debug, Default)]
pub(crate) struct Life {
    /// A request sent after this many events went to this incarnation.
    since: u64,
    /// Offsets below were used in earlier lives.
    used: i64,
    /// The first log start that was reported in this life.
    start: Option<i64>,
    /// The lowest offset that this life acknowledged.
    acked: Option<i64>,
    /// Records below this offset may be deleted, because a client requested it.
    trim_requested: i64,
    /// When each batch (writer, first number) was sent last.
    sent: BTreeMap<(u32, u32), u64>,
    /// The highest offset that was seen.
    top: Option<i64>,
}

impl Life {
    /// The first life, of a partition that is new.
    pub(crate) fn first() -> Self {
        Self { start: Some(0), ..Self::default() }
    }

    /// A new life; offsets below `used` are known to be used, besides those that were seen.
    pub(crate) fn restart(&mut self, at: u64, used: i64) {
        self.since = at + 1;
        self.used = self.used.max(used).max(self.top.map_or(0, |top| top + 1));
        (self.start, self.acked) = (None, None);
    }

    /// Whether a request that was sent at that time certainly went to this life.
    pub(crate) fn is_of(&self, begun: Option<u64>) -> bool {
        begun.is_some_and(|begun| begun >= self.since)
    }

    /// Where offsets that earlier lives used end.
    pub(crate) fn used(&self) -> i64 {
        self.used
    }

    pub(crate) fn sent(&mut self, at: u64, values: &Values) {
        self.sent.insert((values.writer, values.first), at);
    }

    /// Whether an acknowledgement is of this life.
    pub(crate) fn acknowledges(&mut self, values: &Values) -> bool {
        let sent = self.sent.remove(&(values.writer, values.first));
        self.is_of(sent)
    }

    /// Acknowledged in this life.
    pub(crate) fn acked(&mut self, part: Part, offset: i64, found: &mut Vec<Anomaly>) {
        self.acked = Some(self.acked.map_or(offset, |lowest| lowest.min(offset)));
        if let Some(log_start) = self.start.filter(|start| offset < *start) {
            found.push(Anomaly::BelowLogStart { part, offset, log_start });
        }
    }

    pub(crate) fn seen(&mut self, part: Part, offset: i64, is_new: bool, found: &mut Vec<Anomaly>) {
        self.top = self.top.max(Some(offset));
        if is_new && offset < self.used {
            found.push(Anomaly::OffsetsBack { part, offset, used: self.used });
        }
    }

    /// Records a trim request. Returns how far the log start may advance from now on.
    pub(crate) fn may_trim(&mut self, below: i64) -> i64 {
        self.trim_requested = self.trim_requested.max(below);
        self.start.map_or(i64::MAX, |start| start.max(self.trim_requested))
    }

    /// Records a reported log start. The first one of a life determines how far it may advance.
    pub(crate) fn starts(&mut self, part: Part, log_start: i64, found: &mut Vec<Anomaly>) -> Option<i64> {
        if self.start.is_some() {
            return None;
        }
        self.start = Some(log_start);
        let allowed = self.acked.map(|acked| acked.max(self.trim_requested));
        if let Some(allowed) = allowed.filter(|allowed| log_start > *allowed) {
            found.push(Anomaly::LogStartTooFar { part, log_start, allowed });
        }
        Some(log_start.max(self.trim_requested))
    }
}
