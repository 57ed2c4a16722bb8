//! Produces and fetches messages, and commits the offsets of groups.

use klamm_client::{At, Client, Compression, Isolation, Record, TopicPartition};

use super::{Error, MessageBroker, SessionId};

impl MessageBroker {
    /// Appends a message to a partition and returns its offset. When this returns, the message is as durable as the topic's storage allows.
    /// If a broker of a cluster fails during the call, the message may be stored twice.
    ///
    /// # Errors
    /// [`Error::TopicNotFound`], [`Error::InvalidPartition`], [`Error::Storage`].
    pub async fn produce_message(
        &self,
        topic: &str,
        partition: i32,
        message: Record,
        session: SessionId,
    ) -> Result<i64, Error> {
        self.produce_batch(topic, partition, &[message], session).await
    }

    /// Appends messages to a partition atomically, and returns the offset of the first. This costs little more than a single message.
    ///
    /// # Errors
    /// As [`Self::produce_message`].
    pub async fn produce_batch(
        &self,
        topic: &str,
        partition: i32,
        messages: &[Record],
        session: SessionId,
    ) -> Result<i64, Error> {
        let topic_partition = TopicPartition::new(topic, partition);
        Ok(self.session(session).await?.append(&topic_partition, messages, Compression::default()).await?)
    }

    /// Reads up to `max` messages, starting at `offset`. Returns none at the end of the partition. Messages of open and aborted
    /// transactions are skipped.
    ///
    /// # Errors
    /// [`Error::TopicNotFound`], [`Error::InvalidPartition`], [`Error::OffsetOutOfRange`].
    pub async fn fetch_messages(
        &self,
        topic: &str,
        partition: i32,
        offset: i64,
        max: usize,
        session: SessionId,
    ) -> Result<Vec<Record>, Error> {
        fetch_records(&self.session(session).await?, &TopicPartition::new(topic, partition), offset, max)
            .await
    }

    /// Reads up to `max` messages from the group's committed offset, or from the earliest available one. [`Self::commit_offset`] advances
    /// the group.
    ///
    /// # Errors
    /// As [`Self::fetch_messages`].
    pub async fn fetch_group_messages(
        &self,
        topic: &str,
        partition: i32,
        group: &str,
        max: usize,
        session: SessionId,
    ) -> Result<Vec<Record>, Error> {
        let (client, topic_partition) = (self.session(session).await?, TopicPartition::new(topic, partition));
        let begin = offset(&client, &topic_partition, At::Earliest).await?;
        let committed = client.committed(group, Some(std::slice::from_ref(&topic_partition))).await?;
        let from = committed.get(&topic_partition).copied().unwrap_or(begin).max(begin);
        fetch_records(&client, &topic_partition, from, max).await
    }

    /// Commits a group's offset for a partition. `offset` is that of the next message to read.
    ///
    /// # Errors
    /// [`Error::Refused`] while the group has members that joined over the network, because they commit their own offsets.
    pub async fn commit_offset(
        &self,
        topic: &str,
        partition: i32,
        group: &str,
        offset: i64,
    ) -> Result<(), Error> {
        let topic_partition = TopicPartition::new(topic, partition);
        Ok(self.client().await?.set_offsets(group, &[(topic_partition, offset)].into()).await?)
    }

    /// Returns a group's committed offset for a partition, if it has one.
    ///
    /// # Errors
    /// [`Error::NotRunning`], [`Error::Refused`].
    pub async fn get_group_offset(
        &self,
        topic: &str,
        partition: i32,
        group: &str,
    ) -> Result<Option<i64>, Error> {
        let topic_partition = TopicPartition::new(topic, partition);
        Ok(self
            .client()
            .await?
            .committed(group, Some(std::slice::from_ref(&topic_partition)))
            .await?
            .get(&topic_partition)
            .copied())
    }

    /// Returns the offset that the next message will get.
    ///
    /// # Errors
    /// [`Error::TopicNotFound`], [`Error::InvalidPartition`].
    pub async fn get_latest_offset(&self, topic: &str, partition: i32) -> Result<i64, Error> {
        offset(&self.client().await?, &TopicPartition::new(topic, partition), At::Latest).await
    }
}

async fn offset(client: &Client, topic_partition: &TopicPartition, at: At) -> Result<i64, Error> {
    let all = client.partitions(&topic_partition.topic, Some(topic_partition.partition)).await?;
    Ok(client.offsets(&all, at, false).await?[topic_partition])
}

async fn fetch_records(
    client: &Client,
    topic_partition: &TopicPartition,
    offset: i64,
    max: usize,
) -> Result<Vec<Record>, Error> {
    let (mut next, mut messages) = (offset, Vec::new());
    while messages.len() < max {
        let fetched = match client.read(topic_partition, next, Isolation::ReadCommitted).await {
            Ok(fetched) => fetched,
            Err(klamm_client::Error::OutOfRange { .. }) => {
                let (begin, end) = (
                    self::offset(client, topic_partition, At::Earliest).await?,
                    self::offset(client, topic_partition, At::Latest).await?,
                );
                return Err(Error::OffsetOutOfRange { begin, end });
            }
            Err(error) => return Err(error.into()),
        };
        // Stop only when the position does not advance: a fetch that skips aborted records can be empty.
        if fetched.next == next {
            break;
        }
        next = fetched.next;
        messages.extend(fetched.records);
    }
    messages.truncate(max);
    Ok(messages)
}
