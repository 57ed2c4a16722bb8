//! Copies the mirrored partitions that this broker leads. One task finds their leaders at the source, and runs a `worker` for each of those
//! leaders.

mod cursor;
mod progress;
mod worker;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use klamm_broker::mirror::Host;
use klamm_client::{Client, Metadata};
use klamm_cluster::MirrorPhase;
use klamm_model::PartitionId;
use klamm_protocol::ErrorCode;
use tokio::{
    sync::{Notify, watch},
    time::sleep,
};

use self::{
    progress::{Progress, Throttle},
    worker::{FetchWorker, WorkerAssignment},
};
use crate::{fetch::PartitionRequest, source, stored::StoredMirror, task::ScopedTask};

/// The interval at which the set of partitions is checked when no change is notified.
const PARTITION_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum time between two checks of the set of partitions.
const PARTITION_CHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The maximum size of one fetch response, and (below) of the responses from all source leaders together. A worker holds two responses at a
/// time.
const RESPONSE_BYTES_MAX: usize = 8 << 20;
const ALL_RESPONSES_BYTES_MAX: usize = 32 << 20;

/// The state that this broker's copy tasks for one mirror share.
pub(crate) struct Copier {
    name: String,
    host: Host,
    source: Client,
    /// The source cluster's id.
    cluster_id: String,
    pub(crate) progress: Progress,
    pub(crate) throttle: Throttle,
    /// Notified when a worker finds that the source's cached metadata is out of date.
    stale: Notify,
}

/// The mirrored partitions that this broker leads, each with its topic's name and its topic's id at the source.
type LedPartitions = BTreeMap<PartitionId, (String, [u8; 16])>;

impl Copier {
    /// Starts the copy task. Until the controller assigns this broker its share of the throttle, the rate is divided equally among the live
    /// brokers.
    pub(crate) fn start(
        name: &str,
        host: Host,
        source: Client,
        stored: &StoredMirror,
    ) -> (Arc<Self>, ScopedTask) {
        let brokers = host.image().brokers().filter(|broker| broker.is_live()).count().max(1);
        let throttle = Throttle::new(stored.settings.throttle.map(|rate| rate / brokers as u64));
        let (name, progress, stale) = (name.to_owned(), Progress::default(), Notify::new());
        let copier = Arc::new(Self {
            name,
            host,
            source,
            cluster_id: stored.cluster_id.clone(),
            progress,
            throttle,
            stale,
        });
        (Arc::clone(&copier), ScopedTask::spawn(copier.run()))
    }

    async fn run(self: Arc<Self>) {
        let mut workers = BTreeMap::<i32, (watch::Sender<WorkerAssignment>, ScopedTask)>::new();
        let (mut changes, mut assigned, mut is_stale) = (self.host.changes(), LedPartitions::new(), false);
        loop {
            let led = self.led_partitions();
            self.progress.set_partitions(led.keys().copied());
            if is_stale || led != assigned {
                let (assignments, is_complete) = self.group_by_source_leader(&led).await;
                workers.retain(|leader, _| assignments.contains_key(leader));
                for (leader, assignment) in assignments {
                    let (sender, _) = workers.entry(leader).or_insert_with(|| {
                        let (sender, receiver) = watch::channel(WorkerAssignment::default());
                        (sender, ScopedTask::spawn(FetchWorker::new(Arc::clone(&self), leader).run(receiver)))
                    });
                    sender.send_replace(assignment);
                }
                (assigned, is_stale) = (led, !is_complete);
            }
            sleep(PARTITION_CHECK_INTERVAL_MIN).await;
            tokio::select! { biased;
                () = self.stale.notified() => is_stale = true,
                Ok(()) = changes.changed(), if !is_stale => {}
                () = sleep(PARTITION_CHECK_INTERVAL) => {}
            }
        }
    }

    fn led_partitions(&self) -> LedPartitions {
        let (image, mut led) = (self.host.image(), LedPartitions::new());
        let topics = image.mirrors().get(&self.name).into_iter().flat_map(|mirror| &mirror.topics);
        for (name, entry) in topics.filter(|(_, entry)| entry.phase == MirrorPhase::Mirroring) {
            for (index, _) in (0..).zip(image.topic(entry.id).iter().flat_map(|topic| &topic.partitions)) {
                let id = PartitionId { topic: entry.id, index };
                if self.host.offsets(id).is_some() {
                    led.insert(id, (name.clone(), entry.source_id));
                }
            }
        }
        led
    }

    /// Groups the partitions by their leader at the source. Also returns whether every partition has a leader; if not, the caller retries.
    async fn group_by_source_leader(&self, led: &LedPartitions) -> (BTreeMap<i32, WorkerAssignment>, bool) {
        let mut names: Vec<String> = led.values().map(|(name, _)| name.clone()).collect();
        names.dedup();
        let refreshed = match names.is_empty() {
            true => Ok(self.source.known()),
            false => self.source.refresh(Some(&names), false).await,
        };
        let metadata = self.source.known();
        let (mut assignments, mut is_complete) =
            (BTreeMap::<i32, WorkerAssignment>::new(), refreshed.is_ok());
        if !metadata.brokers.is_empty()
            && let Err(reason) = source::check_cluster_id(&metadata, &self.cluster_id)
        {
            led.keys().for_each(|id| {
                self.progress.update(*id, |progress| progress.error = Some(reason.to_string()))
            });
            return (assignments, false);
        }
        for (id, (name, source_id)) in led {
            if metadata
                .topics
                .get(name)
                .is_some_and(|topic| source::is_topic_recreated(*source_id, topic.id.0))
            {
                self.progress.update(*id, |progress| {
                    progress.failure = Some(source::TOPIC_RECREATED_MESSAGE.to_owned())
                });
                continue;
            }
            match find_source_leader(&metadata, name, id.index) {
                Ok((leader, request)) => {
                    drop(assignments.entry(leader).or_default().partitions.insert(*id, request))
                }
                Err(reason) => {
                    is_complete = false;
                    let error =
                        refreshed.as_ref().err().map_or_else(|| reason.to_string(), source::describe_error);
                    self.progress.update(*id, |progress| progress.error = Some(error));
                }
            }
        }
        let bytes_max = (ALL_RESPONSES_BYTES_MAX / assignments.len().max(1)).min(RESPONSE_BYTES_MAX);
        assignments.values_mut().for_each(|assignment| assignment.bytes_max = bytes_max);
        (assignments, is_complete)
    }
}

/// Why the source's metadata names no leader for a partition.
#[derive(Debug, thiserror::Error)]
enum SourceLeaderError {
    #[error("the source no longer has this topic")]
    TopicDeleted,
    #[error("the source refuses this topic: {0}")]
    Refused(ErrorCode),
    #[error("the source no longer has this partition")]
    PartitionDeleted,
    #[error("it has no leader at the source")]
    Offline,
}

/// Returns a partition's leader at the source, and the parameters to fetch the partition from it.
fn find_source_leader(
    metadata: &Metadata,
    name: &str,
    index: i32,
) -> Result<(i32, PartitionRequest), SourceLeaderError> {
    let topic =
        metadata.topics.get(name).filter(|topic| topic.error != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    let topic = topic.ok_or(SourceLeaderError::TopicDeleted)?;
    if topic.error.is_err() {
        return Err(SourceLeaderError::Refused(topic.error));
    }
    let partition = usize::try_from(index).ok().and_then(|index| topic.partitions.get(index));
    let partition = partition.filter(|one| one.index == index).ok_or(SourceLeaderError::PartitionDeleted)?;
    if partition.leader < 0 {
        return Err(SourceLeaderError::Offline);
    }
    let (topic_id, leader_epoch) = (topic.id, partition.leader_epoch);
    Ok((
        partition.leader,
        PartitionRequest { topic: name.to_owned(), topic_id, index, leader_epoch, offset: 0 },
    ))
}
