//! Topics, and what there is to know of them.

use std::time::Duration;

use klamm_client::{At, ErrorCode, NewTopic, TopicPartition};

use super::{Error, MessageBroker};

/// What a broker does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stats {
    /// Sessions that called within the last ten minutes.
    pub sessions: usize,
    /// Topics of the cluster.
    pub topics: usize,
    /// Their partitions.
    pub partitions: usize,
    /// How long the broker has run.
    pub uptime: Duration,
}

/// A topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicStats {
    /// Its partitions, by number.
    pub partitions: Vec<PartitionStats>,
}

/// A partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionStats {
    /// The offset of its first message.
    pub begin: i64,
    /// The offset that its next message gets.
    pub end: i64,
}

impl MessageBroker {
    /// Makes a topic. In a broker of its own, `replication` is 1.
    ///
    /// # Errors
    /// [`Error::TopicExists`]; [`Error::Refused`] for a name or numbers that can't be.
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

    /// The names of all topics but Kafka's internal ones, in order.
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

    /// What the broker does.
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

    /// How much a topic has.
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
