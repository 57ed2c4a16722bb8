//! Disk space pressure across the cluster (`docs/adr/0050`). A broker whose disk is short of space reports that to all others.
//!
//! A group has the pressure of the worst disk that it needs for a quorum. So one full disk of three stops no producer, and two
//! stop them while both still have space for deletions.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use klamm_store::SpacePressure;
use tokio::{
    task::JoinHandle,
    time::{sleep, timeout},
};

use crate::{
    Replicas,
    node::Node,
    rpc::{ReportPartialPressure, ReportPressure},
};

/// The interval between reports of space pressure. A change between full and not full is reported immediately.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);
/// A report expires after this time unless it is repeated.
const REPORT_LIFETIME: Duration = Duration::from_secs(5);
/// The interval between checks of a disk that is short of space. Otherwise each sync is followed by a check, which costs less than a timer.
const FREE_SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Returns the pressure of the worst disk in the best quorum of a group with `voters` voters. `disks` has the pressures of the voters that
/// are in sync.
fn quorum_pressure(mut disks: Vec<Option<SpacePressure>>, voters: usize) -> Option<SpacePressure> {
    disks.sort_by_key(|disk| disk.map(|disk| (disk.is_full, u64::MAX - disk.available_bytes)));
    *disks.get(voters / 2).or(disks.last())?
}

impl Replicas {
    /// Returns whether this disk is below its minimum of free space.
    pub fn is_disk_full(&self) -> bool {
        self.node.directories.pressure().is_some_and(|pressure| pressure.is_full)
    }
}

impl Node {
    /// Returns the pressure of a group's replica: the measured one on the local disk, or a recently reported one on another.
    pub(crate) fn pressure_of_replica(&self, id: u32, disk: u64) -> Option<SpacePressure> {
        if disk == self.disk {
            return self.directories.pressure_of_group(id);
        }
        let reports = self.connections.pressure_reports.by_disk.lock();
        let (pressure, received) = reports.get(&disk)?;
        pressure.of_group(id).filter(|_| self.env.clock.monotonic() < *received + REPORT_LIFETIME)
    }

    /// Returns the space pressure that applies to a group's writes.
    pub(crate) fn pressure_of_group(&self, id: u32) -> Option<SpacePressure> {
        let own = self.directories.pressure_of_group(id);
        let mut reports = self.connections.pressure_reports.by_disk.lock();
        reports.retain(|_, (_, received)| self.env.clock.monotonic() < *received + REPORT_LIFETIME);
        if own.is_none() && reports.is_empty() {
            return None;
        }
        let peer_reports = reports.clone();
        drop(reports);
        let voters = match self.running_group(id).and_then(|group| group.voters()) {
            Some(voters) => voters.into_iter().map(|(disk, replica)| (disk, replica.is_in_sync)).collect(),
            None => Vec::from_iter(
                self.placement()
                    .disks_of(&self.known_cluster()?.nodes, id)
                    .into_iter()
                    .map(|disk| (disk, true)),
            ),
        };
        let of_disk =
            |disk: u64| if disk == self.disk { own } else { peer_reports.get(&disk)?.0.of_group(id) };
        let in_sync = voters.iter().filter(|(_, is_in_sync)| *is_in_sync);
        let pressure = quorum_pressure(in_sync.map(|(disk, _)| of_disk(*disk)).collect(), voters.len());
        // A paused replica can only free what the group has deleted, so the shard must delete eagerly.
        let has_full_disk =
            voters.iter().any(|(disk, _)| of_disk(*disk).is_some_and(|pressure| pressure.is_full));
        let mut pressure = pressure.or(has_full_disk.then(|| SpacePressure::new(false, u64::MAX)))?;
        // A leader writes every entry, whichever disks form the quorum, so its own free space is also a limit.
        if let Some(own) = own.filter(|_| self.running_group(id).is_some_and(|group| group.is_leader())) {
            pressure.available_bytes = pressure.available_bytes.min(own.available_bytes);
        }
        Some(pressure)
    }

    /// Reports this disk's pressure after writes to a directory, for as long as the node lives. An idle broker with enough space does not wake up for it.
    pub(crate) async fn report_pressure(self: Arc<Self>, directory: usize) {
        let (log, clock) = (&self.directories.all[directory].storage.log, &self.env.clock);
        let (mut was_full, mut reported_at, mut handover) = (None, clock.monotonic(), None);
        loop {
            let (durable, pressure) = (log.durable(), self.directories.pressure());
            let is_full = pressure.map(|pressure| pressure.is_full);
            if is_full != was_full || is_full.is_some() && clock.monotonic() >= reported_at + REPORT_INTERVAL
            {
                (was_full, reported_at) = (is_full, clock.monotonic());
                // Spawn the broadcast, so that an unresponsive broker does not delay the next report.
                tokio::spawn(Arc::clone(&self).broadcast_pressure(pressure));
            }
            if is_full == Some(true) && handover.as_ref().is_none_or(JoinHandle::is_finished) {
                handover = Some(tokio::spawn(Arc::clone(&self).transfer_leadership_of_paused_replicas()));
            }
            let written = log.wait_durable(durable);
            let waited = match pressure {
                Some(_) => timeout(REPORT_INTERVAL, written).await.unwrap_or(Ok(())),
                None => written.await,
            };
            if waited.is_err() {
                return;
            }
            if pressure.is_some() {
                sleep(FREE_SPACE_CHECK_INTERVAL).await;
            }
        }
    }

    async fn broadcast_pressure(self: Arc<Self>, pressure: Option<SpacePressure>) {
        let Some(cluster) = self.known_cluster() else { return };
        let unaffected = pressure.map(|_| self.directories.groups_with_ample_space()).unwrap_or_default();
        let (whole, partial) = (&(self.disk, pressure), &(self.disk, unaffected, pressure));
        let (connections, peers) =
            (&self.connections, cluster.nodes.iter().filter(|(disk, _)| **disk != self.disk));
        // Errors are ignored: a lost report is repeated or expires.
        join_all(peers.map(|(disk, info)| async move {
            match partial.1.is_empty() {
                true => connections.call(ReportPressure, *disk, info, whole, REPORT_LIFETIME).await,
                false => connections.call(ReportPartialPressure, *disk, info, partial, REPORT_LIFETIME).await,
            }
        }))
        .await;
    }
}

#[test]
fn a_group_has_the_pressure_of_its_best_quorum() {
    let [tight, tighter, full] = [(false, 90), (false, 60), (true, 70)]
        .map(|(is_full, bytes)| Some(SpacePressure::new(is_full, bytes)));
    assert_eq!(quorum_pressure(vec![full, None, None], 3), None);
    assert_eq!(quorum_pressure(vec![full, tighter, tight], 3), tighter);
    assert_eq!(quorum_pressure(vec![full, None, full], 3), full);
    assert_eq!(quorum_pressure(vec![None, full], 3), full, "the third replica is down");
    assert_eq!(quorum_pressure(vec![full], 1), full);
}
