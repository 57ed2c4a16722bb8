//! Where the partitions of a topic are kept, and how far those are that move to another place.

use std::collections::BTreeMap;

use klamm_protocol::{DescribeLogDirsRequest, describe_log_dirs::DescribableLogDirTopic};

use crate::{Client, Error, Result};

/// A partition in a log directory; with Klamm, in the store of a storage class.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// The directory or store.
    pub name: String,
    /// The partition.
    pub partition: i32,
    /// Its bytes there.
    pub bytes: u64,
    /// For a partition that moves there: how many offsets it still lacks.
    pub arriving: Option<i64>,
}

impl Client {
    /// Where a topic is kept, or all topics, as the leaders say.
    pub async fn places(&self, topic: Option<&str>) -> Result<Vec<Place>> {
        let mut places = Vec::new();
        self.visit_places(topic, |_, place| places.push(place)).await?;
        Ok(places)
    }

    /// The bytes of each topic, as the brokers that respond report them. Klamm reports a partition once, however many replicas it has.
    pub async fn topic_sizes(&self) -> Result<BTreeMap<String, u64>> {
        let mut sizes = BTreeMap::new();
        self.visit_places(None, |topic, place| *sizes.entry(topic.to_owned()).or_default() += place.bytes)
            .await?;
        Ok(sizes)
    }

    async fn visit_places(&self, topic: Option<&str>, mut visit: impl FnMut(&str, Place)) -> Result<()> {
        let mut topics = None;
        if let Some(topic) = topic {
            let partitions = self.topic(topic, false).await?.partitions.iter().map(|one| one.index).collect();
            topics = Some(vec![DescribableLogDirTopic { topic: topic.into(), partitions }]);
        }
        let request = DescribeLogDirsRequest { topics, ..Default::default() };
        for broker in self.refresh(Some(&[]), false).await?.brokers.keys() {
            // One that just went is told of next time.
            let Ok(connection) = self.node(*broker).await else { continue };
            let answer = connection.ask(&request, i16::MAX, self.timeout()).await?;
            for folder in answer.get()?.results {
                Error::check(folder.error_code, None, || "describing log directories".to_owned())?;
                let partitions = folder
                    .topics
                    .iter()
                    .flat_map(|topic| topic.partitions.iter().map(move |told| (&topic.name, told)));
                for (topic, told) in partitions {
                    visit(
                        topic,
                        Place {
                            name: folder.log_dir.to_string(),
                            partition: told.partition_index,
                            bytes: told.partition_size.max(0).unsigned_abs(),
                            arriving: told.is_future_key.then_some(told.offset_lag),
                        },
                    );
                }
            }
        }
        Ok(())
    }
}
