//! The topic that a copy writes to: its creation, the placement of records, and its retention.

use klamm_client::{
    Client, ConfigEntry, ConfigOwner, Error, ErrorCode, NewTopic, Record, Topic, partitioner,
};

use crate::{CopyError, Job, Placement};

/// The keys that decide which records a topic accepts and keeps. In another cluster, their defaults may differ.
const KEEPING_KEYS: [&str; 6] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.message.bytes",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];
/// The starts of the keys that would change or refuse the copied records, or that name things of the source.
const UNINHERITED_PREFIXES: [&str; 7] = [
    "message.timestamp.",
    "klamm.key.",
    "klamm.value.",
    "klamm.iceberg.",
    "klamm.fork",
    "leader.replication.",
    "follower.replication.",
];

/// Returns whether a new topic takes a value of its source.
fn is_inherited(ConfigEntry { name, own, .. }: &ConfigEntry, is_same_cluster: bool) -> bool {
    match is_same_cluster {
        true => *own && !UNINHERITED_PREFIXES.iter().any(|prefix| name.starts_with(prefix)),
        false => KEEPING_KEYS.contains(&name.as_str()) || *own && name == "compression.type",
    }
}

/// Returns the age of a record's own timestamp at which a topic deletes it. Returns None if it never does, or the client may not know.
pub async fn retention_ms(client: &Client, topic: &str) -> Option<i64> {
    let configs = client.configs(&ConfigOwner::Topic(topic.to_owned())).await.ok()?;
    let value = |key| configs.iter().find(|entry| entry.name == key)?.value.as_deref();
    let deletes = value("cleanup.policy")?.contains("delete")
        && value("message.timestamp.type") != Some("LogAppendTime");
    value("retention.ms")?.parse().ok().filter(|ms| deletes && *ms >= 0)
}

/// Returns the time for which a topic keeps tombstones, if it is known to be compacted.
pub(crate) async fn tombstone_retention_ms(client: &Client, topic: &str) -> Option<i64> {
    let configs = client.configs(&ConfigOwner::Topic(topic.to_owned())).await.ok()?;
    let value = |key| configs.iter().find(|entry| entry.name == key)?.value.as_deref();
    value("delete.retention.ms")
        .filter(|_| value("cleanup.policy").is_some_and(|policy| policy.contains("compact")))?
        .parse()
        .ok()
}

/// Returns the partition of a record's key among `count`. Records without a key stay together with those of their partition.
pub(crate) fn partition_by_key(record: &Record, source_partition: i32, count: usize) -> i32 {
    let index = match &record.key {
        Some(key) => partitioner::of_key(key, count),
        None => source_partition.unsigned_abs() as usize,
    };
    (index % count.max(1)) as i32
}

pub(crate) struct TargetTopic {
    pub(crate) name: String,
    pub(crate) placement: Placement,
    pub(crate) resets_timestamps: bool,
    pub(crate) exists: bool,
    pub(crate) partitions: usize,
    /// The retention, until a record has exceeded it.
    pub(crate) retention_ms: Option<i64>,
}

impl TargetTopic {
    /// Looks the topic up. It changes nothing.
    pub(crate) async fn find(
        job: &Job,
        source: &Topic,
        (name, placement, resets_timestamps): (&str, Option<Placement>, bool),
    ) -> Result<Self, CopyError> {
        let existing = match job.target.topic(name, false).await {
            Err(Error::NoTopic { .. }) => None,
            found => Some(found?),
        };
        let partitions = existing.as_ref().unwrap_or(source).partitions.len();
        let default =
            if partitions == source.partitions.len() { Placement::Partition } else { Placement::Key };
        let (name, placement) = (name.to_owned(), placement.unwrap_or(default));
        Ok(Self {
            name,
            placement,
            resets_timestamps,
            exists: existing.is_some(),
            partitions,
            retention_ms: None,
        })
    }

    /// Fails if the topic has too few partitions for the placement.
    pub(crate) fn check_placement(&self, job: &Job, source: &Topic) -> Result<(), CopyError> {
        let partition = job.range.partition.unwrap_or(source.partitions.len() as i32 - 1);
        match self.placement == Placement::Partition && partition >= self.partitions as i32 {
            true => Err(CopyError::TooFewPartitions { topic: self.name.clone(), partition }),
            false => Ok(()),
        }
    }

    /// Creates the topic like the source. Returns warnings about what it lacks.
    pub(crate) async fn create(&mut self, job: &Job, source: &Topic) -> Result<Vec<String>, CopyError> {
        let configs = match job.source.configs(&ConfigOwner::Topic(job.topic.clone())).await {
            Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => None,
            configs => Some(configs?),
        };
        let (inherited, others): (Vec<_>, Vec<_>) =
            configs.iter().flatten().partition(|entry| is_inherited(entry, job.is_within_cluster()));
        // Klamm's replication factor is a configuration key.
        let is_klamm = configs.iter().flatten().any(|entry| entry.name.starts_with("klamm."));
        let replicas =
            |topic: &Topic| topic.partitions.iter().map(|one| one.replicas.len()).max().unwrap_or(1);
        let new = NewTopic {
            name: self.name.clone(),
            partitions: Some(self.partitions as i32),
            replicas: (job.is_within_cluster() && !is_klamm).then_some(replicas(source) as i16),
            configs: inherited
                .iter()
                .filter_map(|entry| Some((entry.name.clone(), entry.value.clone()?)))
                .collect(),
        };
        job.target.create_topic(&new).await?;
        self.exists = true;
        let (own, wanted) = (replicas(&job.target.topic(&self.name, false).await?), replicas(source));
        let (name, source) = (&self.name, &job.topic);
        let fewer = (own < wanted && !job.is_within_cluster())
            .then(|| format!("topic {name} has the replication factor {own}, and {source} has {wanted}"));
        let missing =
            Vec::from_iter(others.iter().filter(|entry| entry.own).map(|entry| entry.name.as_str()))
                .join(", ");
        let keys = match configs {
            None => Some(format!(
                "topic {name} has the default configuration: that of {source} needs DescribeConfigs"
            )),
            Some(_) => (!missing.is_empty())
                .then(|| format!("topic {name} does not get these keys of {source}: {missing}")),
        };
        Ok(keys.into_iter().chain(fewer).collect())
    }

    pub(crate) fn partition(&self, record: &Record, source_partition: i32) -> i32 {
        match self.placement {
            Placement::Partition => source_partition,
            Placement::Key => partition_by_key(record, source_partition, self.partitions),
        }
    }
}
