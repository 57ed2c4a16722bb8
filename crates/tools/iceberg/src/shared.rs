//! The state of an exported topic that its task shares with the broker.

use std::time::Duration;

use klamm_api::iceberg::TableStatus;
use klamm_client::At;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};

use crate::host::{ExportedTopic, Host};

const LAG_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Shared {
    pub(crate) topic: Mutex<ExportedTopic>,
    /// True if the topic was exported before this broker was to run the export.
    pub(crate) was_exported: bool,
    /// Notified when `topic` changes, and when a user waits for the next round.
    pub(crate) changed: Notify,
    pub(crate) status: Mutex<TableStatus>,
    /// The table's offsets as far as they are known. Empty before the table has been read.
    pub(crate) offsets: Mutex<Vec<i64>>,
    /// The offsets after the last round and the update of the outside catalog. It is also sent when the export fails, and is
    /// empty while the catalog fails or the table has other records than the topic.
    pub(crate) settled_offsets: watch::Sender<Vec<i64>>,
}

impl Shared {
    pub(crate) fn topic(&self) -> ExportedTopic {
        self.topic.lock().clone()
    }

    /// Measures the lag, and returns the status with it.
    #[klamm_env::boxed]
    pub(crate) async fn measure_lag(&self, host: &Host) -> TableStatus {
        // A stable offset that is read later can't be below these, unless the partition was truncated.
        let (topic, offsets) = (self.topic(), self.offsets.lock().clone());
        let ends =
            timeout(LAG_TIMEOUT, host.offsets(&topic, At::Latest, true)).await.ok().and_then(Result::ok);
        let lag = |(index, end): (usize, i64)| u64::try_from(end - offsets.get(index).unwrap_or(&0)).ok();
        let mut status = self.status.lock();
        status.lag =
            ends.filter(|_| !offsets.is_empty()).and_then(|ends| ends.into_iter().enumerate().map(lag).sum());
        status.clone()
    }
}
