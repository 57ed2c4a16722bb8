//! The reports of other brokers whose disks are short of space (`docs/adr/0050`).

use std::{collections::BTreeMap, time::Duration};

use klamm_store::SpacePressure;
use parking_lot::Mutex;

use crate::group_log::MESSAGE_BYTES;

/// A message to a replica takes at most this part of its disk's available space.
const MESSAGE_PARTS: u64 = 32;
/// Messages stay small for this long after a report. The disk's replicas catch up in that time.
const SMALL_MESSAGES_TIME: Duration = Duration::from_secs(30);

/// What the other disks have reported.
#[derive(Default)]
pub(crate) struct PressureReports {
    /// The last report of each disk, and when it came.
    pub(crate) by_disk: Mutex<BTreeMap<u64, (SpacePressure, Duration)>>,
    /// The size of messages for the last disk that had no space for usual ones, and when it reported that.
    small_messages: Mutex<Option<(usize, Duration)>>,
}

impl PressureReports {
    /// Records a disk's report. None says that the disk has enough space again.
    pub(crate) fn receive(&self, disk: u64, pressure: Option<SpacePressure>, now: Duration) {
        let Some(pressure) = pressure else {
            self.by_disk.lock().remove(&disk);
            return;
        };
        self.by_disk.lock().insert(disk, (pressure, now));
        if pressure.available_bytes / MESSAGE_PARTS < MESSAGE_BYTES as u64 {
            *self.small_messages.lock() = Some(((pressure.available_bytes / MESSAGE_PARTS) as usize, now));
        }
    }

    /// The size of messages with entries, if a disk has so little space that the usual ones in flight could take all of it.
    pub(crate) fn message_bytes_max(&self, now: Duration) -> Option<usize> {
        let (bytes, received) = (*self.small_messages.lock())?;
        (now < received + SMALL_MESSAGES_TIME).then_some(bytes)
    }
}
