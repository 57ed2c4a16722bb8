//! The reports of other brokers whose disks are short of space (`docs/adr/0050`).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use klamm_store::SpacePressure;
use parking_lot::Mutex;

use crate::group_log::REPLICATION_MESSAGE_BYTES;

/// A message to a replica is limited to its disk's available space divided by this number.
const SPACE_TO_MESSAGE_RATIO: u64 = 32;
/// Messages stay small for this long after a report, while the disk's replicas catch up.
const REDUCED_MESSAGE_SIZE_DURATION: Duration = Duration::from_secs(30);

/// A broker's shortage of space.
#[derive(Clone)]
pub(crate) struct DiskPressure {
    /// The pressure of the broker's fullest directory.
    pub(crate) fullest: SpacePressure,
    /// The groups whose directories have ample space.
    pub(crate) unaffected: Arc<BTreeSet<u32>>,
}

impl DiskPressure {
    pub(crate) fn of_group(&self, group: u32) -> Option<SpacePressure> {
        (!self.unaffected.contains(&group)).then_some(self.fullest)
    }
}

/// The space pressure that other brokers have reported for their disks.
#[derive(Default)]
pub(crate) struct PressureReports {
    /// The last report for each disk, with its arrival time.
    pub(crate) by_disk: Mutex<BTreeMap<u64, (DiskPressure, Duration)>>,
    /// The reduced message size for the last disk that lacked space for full-size messages, with the time of its report.
    small_messages: Mutex<Option<(usize, Duration)>>,
}

impl PressureReports {
    /// Records a disk's report. A `pressure` of None means that the disk has enough space again.
    pub(crate) fn receive(
        &self,
        disk: u64,
        pressure: Option<SpacePressure>,
        unaffected: BTreeSet<u32>,
        now: Duration,
    ) {
        let Some(pressure) = pressure else {
            self.by_disk.lock().remove(&disk);
            return;
        };
        self.by_disk
            .lock()
            .insert(disk, (DiskPressure { fullest: pressure, unaffected: Arc::new(unaffected) }, now));
        if pressure.available_bytes / SPACE_TO_MESSAGE_RATIO < REPLICATION_MESSAGE_BYTES as u64 {
            *self.small_messages.lock() =
                Some(((pressure.available_bytes / SPACE_TO_MESSAGE_RATIO) as usize, now));
        }
    }

    /// Returns a reduced size limit for messages with entries, if a disk has so little space that full-size messages in flight could fill
    /// it.
    pub(crate) fn message_bytes_max(&self, now: Duration) -> Option<usize> {
        let (bytes, received) = (*self.small_messages.lock())?;
        (now < received + REDUCED_MESSAGE_SIZE_DURATION).then_some(bytes)
    }
}
