//! Verifies the partitions on the brokers' own disks in the background, so that unrepairable damage shows in the cluster's health
//! (`docs/adr/0053`). The object tier of tiered partitions is included. Other remote stores are skipped, because they charge for reads.

use std::{sync::Arc, time::Duration};

use klamm_cluster::Topic;
use klamm_env::Throttle;
use klamm_model::StorageClass;
use tokio::{task::JoinHandle, time::sleep};

use crate::MaintenanceService;

/// The longest delay before the first pass. Without it, a broker that restarts more often than the interval would never scrub.
const FIRST_PASS_DELAY_MAX: Duration = Duration::from_secs(3600);
/// The throttle charges each scrub step at least this many bytes, because each step costs a seek.
const STEP_CHARGE_BYTES_MIN: u64 = 64 << 10;

/// The background task that scrubs partitions. Dropping this handle aborts it.
pub struct Scrub(JoinHandle<()>);

impl Scrub {
    /// Starts the scrub task. It sleeps for `interval` between passes, and reads at most `rate` bytes per second.
    pub fn start(service: Arc<MaintenanceService>, interval: Duration, rate: u64) -> Self {
        Self(tokio::spawn(async move {
            let throttle = Throttle::new(Arc::clone(&service.env.clock), rate);
            sleep(interval.min(FIRST_PASS_DELAY_MAX)).await;
            loop {
                let topics = Vec::from_iter(service.local_shards.image.load().topics().cloned());
                for topic in topics {
                    for (index, _) in (0..).zip(&topic.partitions) {
                        service.scrub(&topic, index, &throttle).await;
                    }
                }
                sleep(interval).await;
            }
        }))
    }
}

impl Drop for Scrub {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl MaintenanceService {
    /// Verifies a partition's records up to its current high watermark. Stops early if this broker no longer leads the partition.
    async fn scrub(&self, topic: &Arc<Topic>, index: i32, throttle: &Throttle) {
        let (mut offset, mut end) = (0, i64::MAX);
        while let Ok(located) = self.metadata.locate(Arc::clone(topic), index)
            && let Ok((view, _)) = located.view_for_end_offset(-1)
            && let Some(StorageClass::Disk | StorageClass::Replicated | StorageClass::Tiered) =
                self.class_of(located.shard_id)
        {
            let marks = view.watermarks();
            (offset, end) = (offset.max(marks.log_start), end.min(marks.high_watermark));
            if offset >= end {
                return;
            }
            let step = match located.shard.view.check(&view, offset).await {
                Ok(step) => step,
                Err(klamm_shard::ReadError::Storage(error)) => {
                    return tracing::warn!(topic = %topic.name, partition = index, offset, error, "a partition can't be scrubbed");
                }
                Err(_) => return,
            };
            if let Some(offsets) = step.damaged.first() {
                tracing::error!(topic = %topic.name, partition = index, ?offsets, "the scrub found damaged records that it can't repair");
            }
            offset = step.next;
            // Release the shard before the throttle sleeps, so that it does not stay in memory if it moves to another broker meanwhile.
            drop((located, view));
            throttle.pass(step.bytes.max(STEP_CHARGE_BYTES_MIN) as usize).await;
        }
    }

    fn class_of(&self, shard: klamm_model::ShardId) -> Option<StorageClass> {
        self.local_shards.image.load().class_of(shard)
    }
}
