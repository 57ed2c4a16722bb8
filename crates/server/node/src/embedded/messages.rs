//! Writes and reads messages, and keeps the offsets of groups.

use klamm_client::{At, Client, Compression, Isolation, Record, TopicPartition};

use super::{Error, MessageBroker, SessionId};

impl MessageBroker {
    /// Appends a message to a partition and gives its offset. When this returns, the message is as durable as the topic's storage makes it. If a broker
    /// of a cluster fails meanwhile, the message may be there twice.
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

    /// Appends messages to a partition, all or none, and gives the offset of the first. This costs hardly more than a single message.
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
        let of = TopicPartition::new(topic, partition);
        Ok(self.session(session).await?.append(&of, messages, Compression::default()).await?)
    }

    /// Reads up to `max` messages from an offset on. There are none at the partition's end; messages of open and aborted transactions are left
    /// out.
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
        fetch(&self.session(session).await?, &TopicPartition::new(topic, partition), offset, max).await
    }

    /// Reads up to `max` messages from where a group has committed, or from the first one that is there. [`Self::commit_offset`] moves the group on.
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
        let (client, of) = (self.session(session).await?, TopicPartition::new(topic, partition));
        let begin = offset(&client, &of, At::Earliest).await?;
        let committed = client.committed(group, Some(std::slice::from_ref(&of))).await?;
        let from = committed.get(&of).copied().unwrap_or(begin).max(begin);
        fetch(&client, &of, from, max).await
    }

    /// Notes that a group has read a partition up to an offset: that of the next message.
    ///
    /// # Errors
    /// [`Error::Refused`] while the group has members that joined by the network: they commit for themselves.
    pub async fn commit_offset(
        &self,
        topic: &str,
        partition: i32,
        group: &str,
        offset: i64,
    ) -> Result<(), Error> {
        let of = TopicPartition::new(topic, partition);
        Ok(self.client().await?.set_offsets(group, &[(of, offset)].into()).await?)
    }

    /// Where a group has committed, if it has.
    ///
    /// # Errors
    /// [`Error::NotRunning`], [`Error::Refused`].
    pub async fn get_group_offset(
        &self,
        topic: &str,
        partition: i32,
        group: &str,
    ) -> Result<Option<i64>, Error> {
        let of = TopicPartition::new(topic, partition);
        Ok(self.client().await?.committed(group, Some(std::slice::from_ref(&of))).await?.get(&of).copied())
    }

    /// The offset that the next message gets.
    ///
    /// # Errors
    /// [`Error::TopicNotFound`], [`Error::InvalidPartition`].
    pub async fn get_latest_offset(&self, topic: &str, partition: i32) -> Result<i64, Error> {
        offset(&self.client().await?, &TopicPartition::new(topic, partition), At::Latest).await
    }
}

async fn offset(client: &Client, of: &TopicPartition, at: At) -> Result<i64, Error> {
    let all = client.partitions(&of.topic, Some(of.partition)).await?;
    Ok(client.offsets(&all, at, false).await?[of])
}

async fn fetch(client: &Client, of: &TopicPartition, offset: i64, max: usize) -> Result<Vec<Record>, Error> {
    let (mut next, mut messages) = (offset, Vec::new());
    while messages.len() < max {
        let fetched = match client.read(of, next, Isolation::ReadCommitted).await {
            Ok(fetched) => fetched,
            Err(klamm_client::Error::OutOfRange { .. }) => {
                let (begin, end) = (
                    self::offset(client, of, At::Earliest).await?,
                    self::offset(client, of, At::Latest).await?,
                );
                return Err(Error::OffsetOutOfRange { begin, end });
            }
            Err(error) => return Err(error.into()),
        };
        // What was aborted is passed over.
        if fetched.next == next {
            break;
        }
        next = fetched.next;
        messages.extend(fetched.records);
    }
    messages.truncate(max);
    Ok(messages)
}
