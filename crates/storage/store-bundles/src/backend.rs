//! An object store whose journals can share puts.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use klamm_env::Clock;
use klamm_model::ShardId;
use klamm_store::{
    Backend, Blobs, ConnectError, Driver, HeldCounts, Pace, StagedLocation, Staging, StagingWriter,
    StorageError, Usage,
};
use parking_lot::Mutex;
use tokio::{sync::watch, task::JoinSet};

use crate::{
    PutIntervals, WriterId,
    cleanup::{self, LiveWriters},
    driver::BundlingDriver,
    gate::Gate,
    reader::LogReader,
    state::Shared,
    unchained::UnchainedDriver,
    writer::BundleWriter,
};

/// Wraps an object store. It always reads bundles, and writes them after [`Self::start`]. Dropping it stops its tasks.
pub struct BundlingBackend {
    shared: Arc<Shared>,
    live_writers: watch::Sender<LiveWriters>,
    tasks: Mutex<JoinSet<()>>,
}

impl BundlingBackend {
    /// Returns None unless the store supports [`Blobs::create`].
    pub fn wrap(backend: &Arc<dyn Backend>, clock: Arc<dyn Clock>) -> Option<Self> {
        let blobs = Some(backend.blobs()).filter(|blobs| blobs.can_create())?;
        let (state, wake_writer, wake_cleanup, put_failed) = Default::default();
        let (backend, reader) = (Arc::clone(backend), LogReader::new(Arc::clone(&blobs)));
        let shared = Shared { backend, blobs, clock, reader, state, wake_writer, wake_cleanup, put_failed };
        Some(Self {
            shared: Arc::new(shared),
            live_writers: watch::Sender::new(None),
            tasks: Mutex::default(),
        })
    }

    /// Starts to write and delete bundles, unless that has started already. Call it once the cluster's format level allows bundles.
    /// `writer` must be unique to this process. A log is closed at the latest after `log_lifetime_max`. `held_clients` counts the
    /// requests that the budget should yield to.
    pub fn start(
        &self,
        writer: WriterId,
        log_lifetime_max: Duration,
        held_clients: klamm_env::watch::Receiver<HeldCounts>,
    ) {
        let (shared, mut state) = (&self.shared, self.shared.state.lock());
        if state.is_started {
            return;
        }
        state.start(writer);
        let mut tasks = self.tasks.lock();
        tasks.spawn(BundleWriter::new(Arc::clone(shared), log_lifetime_max, held_clients).run());
        tasks.spawn(cleanup::delete_closed_logs(Arc::clone(shared)));
        tasks.spawn(cleanup::sweep(Arc::clone(shared), self.live_writers.subscribe()));
    }

    /// Returns a driver that lists and reads all remaining entries of a shard, whether or not its chain reaches them.
    ///
    /// # Errors
    /// If the store fails, or a later release wrote a bundle.
    pub async fn unchained_driver(&self, shard: ShardId) -> Result<Arc<dyn Driver>, StorageError> {
        Ok(Arc::new(UnchainedDriver::open(Arc::clone(&self.shared), shard).await?))
    }

    /// Sets the mean times between small puts. With zero, shards put their entries directly.
    pub fn set_intervals(&self, intervals: PutIntervals) {
        self.shared.state.lock().intervals = intervals;
        self.shared.wake_writer.notify_one();
    }

    /// Returns the intervals in effect, which are zero before [`Self::start`].
    pub fn intervals(&self) -> PutIntervals {
        let state = self.shared.state.lock();
        if state.is_started { state.intervals } else { PutIntervals::default() }
    }

    /// Returns the total time for which the budget has delayed a client that it held back.
    pub fn limited_time(&self) -> Duration {
        self.shared.state.lock().limited_time
    }

    /// Makes this broker delete the logs of all other writers than these, or of none. Taking a live writer for gone loses nothing.
    pub fn set_live_writers(&self, writers: Option<BTreeSet<WriterId>>) {
        if *self.live_writers.borrow() != writers {
            self.live_writers.send_replace(writers);
        }
    }
}

#[async_trait]
impl Backend for BundlingBackend {
    async fn check(&self) -> Result<(), ConnectError> {
        self.shared.backend.check().await
    }

    fn driver(&self, shard: ShardId) -> Arc<dyn Driver> {
        // Every release must be able to read the format level from shard 0, and failovers must not wait for the budget.
        if shard == ShardId::CLUSTER {
            return self.shared.backend.driver(shard);
        }
        Arc::new(BundlingDriver::new(Arc::clone(&self.shared), shard))
    }

    fn pace(&self) -> Pace {
        // A log can be deleted only after its shards have made a checkpoint, even if they are idle.
        let pace = self.shared.backend.pace();
        Pace { file_age_max: pace.file_age_max.or(Pace::OBJECT.file_age_max), ..pace }
    }

    fn blobs(&self) -> Arc<dyn Blobs> {
        self.shared.backend.blobs()
    }

    fn usage(&self) -> Option<Arc<Usage>> {
        self.shared.backend.usage()
    }

    async fn close(&self) {
        self.tasks.lock().abort_all();
        self.shared.backend.close().await;
    }
}

impl Staging for BundlingBackend {
    fn writer(&self) -> Box<dyn StagingWriter> {
        Box::new(Gate::new(Arc::clone(&self.shared), None))
    }

    fn time_until_next_bundle(&self) -> Duration {
        self.shared.state.lock().next_bundle.saturating_sub(self.shared.clock.monotonic())
    }

    fn align_next_bundle(&self, time: Duration) {
        let (now, mut state) = (self.shared.clock.monotonic(), self.shared.state.lock());
        // The entries of this broker's own shards must not wait for another broker.
        if state.log.last_keys.is_empty() {
            let interval = state.intervals.usual;
            state.alignment.request(now, time, interval);
            self.shared.wake_writer.notify_one();
        }
    }

    fn read<'a>(
        &'a self,
        location: &'a StagedLocation,
    ) -> BoxFuture<'a, Result<Option<Bytes>, StorageError>> {
        self.shared.blobs.get_range(&location.name, location.range.clone())
    }
}
