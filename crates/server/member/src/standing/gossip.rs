//! The latest report of each broker, whether it came directly or through a third one.
//!
//! Invariant: durations are never extrapolated beyond a report, and start again after a gap in a broker's reports. So a pause, a restart
//! or a death is no evidence against a link or a store.

use std::{collections::BTreeMap, time::Duration};

use klamm_model::BrokerId;

use super::report::{Report, Reports, Symptom};

/// A silent broker is forgotten after this many fencing timeouts.
const FORGET_AFTER_TIMEOUTS: u32 = 20;

/// A report, with times of the local monotonic clock.
pub(crate) struct Received {
    pub(crate) report: Report,
    pub(super) made_at: Duration,
    /// The broker has reported without a gap since this time.
    present_since: Duration,
}

impl Received {
    /// Returns the time from which a current symptom counts.
    pub(super) fn onset(&self, symptom: Symptom) -> Option<Duration> {
        Some(self.made_at.saturating_sub(self.report.duration_of(symptom)?).max(self.present_since))
    }

    pub(super) fn stores_passed_at(&self) -> Option<Duration> {
        Some(self.made_at.saturating_sub(Duration::from_millis(self.report.stores_passed_ms?)))
    }

    /// Returns for how long this broker's probes of `peer` have failed while both were running.
    pub(super) fn downtime_to(&self, peer: &Self) -> Duration {
        let silent_since = self.made_at.saturating_sub(self.report.silence_of(peer.report.broker));
        let start = silent_since.max(self.present_since).max(peer.present_since);
        self.made_at.min(peer.made_at).saturating_sub(start)
    }
}

pub(crate) struct Gossip {
    own: BrokerId,
    timeout: Duration,
    latest: BTreeMap<BrokerId, Received>,
}

impl Gossip {
    pub(super) fn new(own: BrokerId, timeout: Duration) -> Self {
        Self { own, timeout, latest: BTreeMap::new() }
    }

    /// Records the reports in a probe or in its response.
    pub(crate) fn receive(&mut self, Reports { reports }: Reports, now: Duration) {
        for report in reports {
            if report.broker != self.own {
                self.record(report, now);
            }
        }
    }

    pub(super) fn record(&mut self, report: Report, now: Duration) {
        let made_at = now.saturating_sub(Duration::from_millis(report.age_ms));
        let mut present_since = made_at;
        if let Some(last) = self.latest.get(&report.broker) {
            let is_same_process = last.report.process == report.process;
            if if is_same_process { report.sequence <= last.report.sequence } else { made_at < last.made_at }
            {
                return;
            }
            if is_same_process && self.is_current(last, made_at) {
                present_since = last.present_since;
            }
        }
        self.latest.insert(report.broker, Received { report, made_at, present_since });
    }

    pub(super) fn forget_silent(&mut self, now: Duration) {
        self.latest.retain(|_, last| now < last.made_at + self.timeout * FORGET_AFTER_TIMEOUTS);
    }

    /// Returns the reports to send to a peer: this broker's own, and those of the brokers to which the peer has a failing link.
    pub(crate) fn reports_for(&self, peer: BrokerId, now: Duration) -> Reports {
        let misses = |from, to| self.last(from).is_some_and(|last| last.report.silences_ms.contains_key(&to));
        let wanted = self.present(now).filter(|Received { report, .. }| {
            let id = report.broker;
            id == self.own || misses(peer, id) || misses(id, peer)
        });
        let aged = |last: &Received| Report {
            age_ms: now.saturating_sub(last.made_at).as_millis() as u64,
            ..last.report.clone()
        };
        Reports { reports: wanted.map(aged).collect() }
    }

    fn is_current(&self, last: &Received, now: Duration) -> bool {
        now < last.made_at + self.timeout * 2 / 3
    }

    pub(super) fn last(&self, id: BrokerId) -> Option<&Received> {
        self.latest.get(&id)
    }

    pub(super) fn remembered(&self) -> impl Iterator<Item = BrokerId> {
        self.latest.keys().copied()
    }

    /// Returns a broker's report, if it is recent.
    pub(crate) fn current(&self, id: BrokerId, now: Duration) -> Option<&Received> {
        self.last(id).filter(|last| self.is_current(last, now))
    }

    /// Returns the recent reports in the order of their brokers, including this broker's own.
    pub(crate) fn present(&self, now: Duration) -> impl Iterator<Item = &Received> {
        self.latest.values().filter(move |last| self.is_current(last, now))
    }
}
