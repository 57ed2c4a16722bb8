//! Topic management and statistics of an embedded broker.

use std::time::Duration;

use klamm_client::{At, ErrorCode, NewTopic, TopicPartition};

use super::{Error, MessageBroker};

/// Statistics of an embedded broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stats {
    /// The number of sessions that made a call within the last ten minutes.
    pub sessions: usize,
    /// The number of topics in the cluster, without internal ones.
    pub topics: usize,
    /// The total number of partitions of those topics.
    pub partitions: usize,
    /// How long the broker has been running.
    pub uptime: Duration,
}

/// Statistics of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicStats {
    /// The topic's partitions, by index.
    pub partitions: Vec<PartitionStats>,
}

/// The offset range of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionStats {
    /// The offset of the first available message.
    pub begin: i64,
    /// The offset that the next message will get.
    pub end: i64,
}

impl MessageBroker {
    /// Creates a topic. On a single broker, `replication` is 1.
    ///
    /// # Errors
    /// [`Error::TopicExists`]; [`Error::Refused`] for an invalid name, partition count or replication factor.
    pub async fn create_topic(&self, name: &str, partitions: i32, replication: i16) -> Result<(), Error> {
        let new = NewTopic {
            name: name.to_owned(),
            partitions: Some(partitions),
            replicas: Some(replication),
            configs: vec![],
        };
        self.client().await?.create_topic(&new).await.map_err(|error| match error.code() {
            Some(ErrorCode::TOPIC_ALREADY_EXISTS) => Error::TopicExists(name.to_owned()),
            _ => error.into(),
        })
    }

    /// Returns the sorted names of all topics except Kafka's internal ones.
    ///
    /// # Errors
    /// [`Error::NotRunning`].
    pub async fn list_topics(&self) -> Result<Vec<String>, Error> {
        Ok(self
            .client()
            .await?
            .topics()
            .await?
            .into_iter()
            .filter(|topic| !topic.internal)
            .map(|topic| topic.name)
            .collect())
    }

    /// Deletes a topic with its messages.
    ///
    /// # Errors
    /// [`Error::TopicNotFound`].
    pub async fn delete_topic(&self, name: &str) -> Result<(), Error> {
        for (_, deleted) in self.client().await?.delete_topics(&[name.to_owned()]).await? {
            deleted.map_err(|error| match error.code() {
                Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => Error::TopicNotFound(name.to_owned()),
                _ => error.into(),
            })?;
        }
        Ok(())
    }

    /// Returns the broker's statistics.
    ///
    /// # Errors
    /// [`Error::NotRunning`].
    pub async fn get_stats(&self) -> Result<Stats, Error> {
        let mut topics = self.client().await?.topics().await?;
        topics.retain(|topic| !topic.internal);
        let running = self.running.read().await;
        let running = running.as_ref().ok_or(Error::NotRunning)?;
        let now = self.env.clock.monotonic();
        let active = |session: &&super::Session| session.last_used + super::SESSION_IDLE_MAX > now;
        Ok(Stats {
            sessions: running.sessions.lock().values().filter(active).count(),
            topics: topics.len(),
            partitions: topics.iter().map(|topic| topic.partitions.len()).sum(),
            uptime: now.saturating_sub(running.started_at),
        })
    }

    /// Returns the offset range of each partition of a topic.
    ///
    /// # Errors
    /// [`Error::TopicNotFound`].
    pub async fn get_topic_stats(&self, name: &str) -> Result<TopicStats, Error> {
        let client = self.client().await?;
        let all = client.partitions(name, None).await?;
        let (begins, ends) = (
            client.offsets(&all, At::Earliest, false).await?,
            client.offsets(&all, At::Latest, false).await?,
        );
        let partition = |of: &TopicPartition| PartitionStats { begin: begins[of], end: ends[of] };
        Ok(TopicStats { partitions: all.iter().map(partition).collect() })
    }
}
