//! Describes where partitions are stored (DescribeLogDirs), and the progress of partitions that are moving to another directory or store.

use std::collections::BTreeMap;

use klamm_protocol::{DescribeLogDirsRequest, describe_log_dirs::DescribableLogDirTopic};

use crate::{Client, Error, Result};

/// A partition's data in one log directory. With Klamm, a log directory is the store of a storage class.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// The name of the log directory or store.
    pub name: String,
    /// The partition's index.
    pub partition: i32,
    /// The partition's size in this directory or store.
    pub bytes: u64,
    /// If the partition is moving to this directory or store, the number of offsets that are still to be copied.
    pub arriving: Option<i64>,
}

impl Client {
    /// Returns the storage locations of a topic's partitions, or of all topics. Each partition is listed for only one of its replicas.
    pub async fn places(&self, topic: Option<&str>) -> Result<Vec<Place>> {
        let mut places = Vec::new();
        self.visit_log_dir_partitions(topic, |_, place| places.push(place)).await?;
        Ok(places)
    }

    /// Returns each topic's size in bytes, as the brokers that respond report it. A partition counts once, however many replicas it has.
    pub async fn topic_sizes(&self) -> Result<BTreeMap<String, u64>> {
        let mut sizes = BTreeMap::new();
        self.visit_log_dir_partitions(None, |topic, place| {
            *sizes.entry(topic.to_owned()).or_default() += place.bytes
        })
        .await?;
        Ok(sizes)
    }

    async fn visit_log_dir_partitions(
        &self,
        topic: Option<&str>,
        mut visit: impl FnMut(&str, Place),
    ) -> Result<()> {
        let mut topics = None;
        if let Some(topic) = topic {
            let partitions = self.topic(topic, false).await?.partitions.iter().map(|one| one.index).collect();
            topics = Some(vec![DescribableLogDirTopic { topic: topic.into(), partitions }]);
        }
        let request = DescribeLogDirsRequest { topics, ..Default::default() };
        // The first broker that has listed each partition, by topic and index.
        let mut reporters = BTreeMap::<String, BTreeMap<i32, i32>>::new();
        for broker in self.refresh(Some(&[]), false).await?.brokers.keys() {
            // Skip a broker that has just gone down. A later call reports its partitions.
            let Ok(connection) = self.broker_connection(*broker).await else { continue };
            let raw_response = connection.request(&request, i16::MAX, self.timeout()).await?;
            for log_dir in raw_response.get()?.results {
                Error::check(log_dir.error_code, None, || "describing log directories".to_owned())?;
                let partitions = log_dir
                    .topics
                    .iter()
                    .flat_map(|topic| topic.partitions.iter().map(move |partition| (&topic.name, partition)));
                for (topic, partition) in partitions {
                    let reporters = reporters.entry(topic.to_string()).or_default();
                    if *reporters.entry(partition.partition_index).or_insert(*broker) != *broker {
                        continue;
                    }
                    visit(
                        topic,
                        Place {
                            name: log_dir.log_dir.to_string(),
                            partition: partition.partition_index,
                            bytes: partition.partition_size.max(0).unsigned_abs(),
                            arriving: partition.is_future_key.then_some(partition.offset_lag),
                        },
                    );
                }
            }
        }
        Ok(())
    }
}
