//! Looks up the start offset, the end offset, or the offset of a timestamp in partitions (ListOffsets).

use std::collections::BTreeMap;

use klamm_protocol::{
    ErrorCode, ListOffsetsRequest,
    list_offsets::{ListOffsetsPartition, ListOffsetsTopic},
};

use crate::{Client, Error, Result, TopicPartition};

/// A position in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum At {
    /// The log start offset.
    Earliest,
    /// The end offset, which is the offset of the next record.
    Latest,
    /// The first record with this timestamp, in milliseconds, or a later one; the end offset if there is no such record.
    Time(i64),
}

impl At {
    fn timestamp(self) -> i64 {
        match self {
            Self::Latest => -1,
            Self::Earliest => -2,
            Self::Time(ms) => ms.max(0),
        }
    }
}

impl Client {
    /// Returns the offset at position `at` in each partition. With `committed`, the end is the last stable offset. Retries until the
    /// deadline.
    pub async fn offsets<'a>(
        &self,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
        at: At,
        committed: bool,
    ) -> Result<BTreeMap<TopicPartition, i64>> {
        let mut found = self.list_offsets(partitions.into_iter().collect(), at, committed).await?;
        // Partitions without a record at or after the timestamp fall back to their end offset.
        let unmatched = |(tp, offset): (&TopicPartition, &i64)| (*offset < 0).then(|| tp.clone());
        let unmatched: Vec<_> = found.iter().filter_map(unmatched).collect();
        if !unmatched.is_empty() {
            found.extend(self.list_offsets(unmatched.iter().collect(), At::Latest, committed).await?);
        }
        Ok(found)
    }

    #[klamm_env::boxed]
    async fn list_offsets(
        &self,
        mut remaining: Vec<&TopicPartition>,
        at: At,
        committed: bool,
    ) -> Result<BTreeMap<TopicPartition, i64>> {
        let mut found = BTreeMap::new();
        let mut backoff = self.backoff();
        while !remaining.is_empty() {
            let mut failed = None;
            for (leader, partitions) in self.group_by_leader(remaining.iter().copied()) {
                match self.list_offsets_at_leader(leader, partitions, at, committed, &mut found).await {
                    Ok(()) => {}
                    Err(error) => failed = Some(error),
                }
            }
            remaining.retain(|partition| !found.contains_key(*partition));
            if let Some(error) = failed {
                self.sleep_before_retry(&mut backoff, "listing offsets", error).await?;
                let mut topics: Vec<_> = remaining.iter().map(|partition| partition.topic.clone()).collect();
                topics.dedup();
                let _ = self.refresh(Some(&topics), false).await;
            }
        }
        Ok(found)
    }

    async fn list_offsets_at_leader(
        &self,
        leader: Option<i32>,
        partitions: impl IntoIterator<Item = &TopicPartition>,
        at: At,
        committed: bool,
        found: &mut BTreeMap<TopicPartition, i64>,
    ) -> Result<()> {
        let Some(leader) = leader else {
            let what = "a partition has no leader".to_owned();
            return Err(Error::Refused { what, code: ErrorCode::LEADER_NOT_AVAILABLE, message: None });
        };
        let mut topics: Vec<ListOffsetsTopic<'_>> = Vec::new();
        for TopicPartition { topic, partition } in partitions {
            if topics.last().is_none_or(|last| last.name != *topic) {
                topics.push(ListOffsetsTopic { name: topic.into(), ..Default::default() });
            }
            let partitions = &mut topics.last_mut().expect("it was pushed").partitions;
            partitions.push(ListOffsetsPartition {
                partition_index: *partition,
                timestamp: at.timestamp(),
                ..Default::default()
            });
        }
        let timeout_ms = i32::try_from(self.timeout().as_millis()).unwrap_or(i32::MAX);
        let isolation_level = i8::from(committed);
        let request = ListOffsetsRequest { replica_id: -1, isolation_level, topics, timeout_ms };
        let connection = self.broker_connection(leader).await?;
        // Version 1 has no isolation level.
        let request = match connection.version(klamm_protocol::ApiKey::ListOffsets, i16::MAX)? {
            1 => ListOffsetsRequest { isolation_level: 0, ..request },
            _ => request,
        };
        let raw_response = connection.request(&request, i16::MAX, self.timeout()).await?;
        let mut failed = None;
        for topic in raw_response.get()?.topics {
            for partition in topic.partitions {
                let tp = TopicPartition::new(&*topic.name, partition.partition_index);
                match Error::check(partition.error_code, None, || format!("looking up an offset of {tp}")) {
                    Ok(()) => _ = found.insert(tp, partition.offset),
                    Err(error) => failed = Some(error),
                }
            }
        }
        failed.map_or(Ok(()), Err)
    }
}
