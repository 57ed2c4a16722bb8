//! In which store each partition is, after the last restart: topics that move come to the storage class that they were given last.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::DescribeLogDirsRequest;

use super::Reader;
use crate::{client::Lost, model::Life, stores::class_of};

/// A partition that moves may be on neither side of one response, but not of several.
const MISSED_MAX: u32 = 10;

impl Reader {
    /// Whether each partition is in the store where it belongs, and nowhere else.
    pub(super) async fn are_in_place(&mut self) -> Result<bool, Lost> {
        if !self.model.borrow().has_remote {
            return Ok(true);
        }
        let client = self.client.as_mut().expect("connected");
        let reply = client.call(4, &DescribeLogDirsRequest { topics: None }).await?;
        let response = reply.decode::<DescribeLogDirsRequest<'_>>()?;
        let mut places = BTreeMap::<(&str, i32), BTreeSet<&str>>::new();
        for store in &response.results {
            for topic in &store.topics {
                for partition in &topic.partitions {
                    let place = places.entry((&topic.name, partition.partition_index)).or_default();
                    place.insert(class_of(&store.log_dir));
                }
            }
        }
        let (mut in_place, mut missing) = (true, None);
        for topic in self.model.borrow().topics.iter().filter(|topic| topic.life == Life::Live) {
            for index in 0..topic.parts.len() as i32 {
                match places.get(&(topic.name.as_str(), index)) {
                    Some(classes) => {
                        in_place &=
                            classes.len() == 1 && topic.class.is_none_or(|class| classes.contains(class));
                    }
                    None => missing = Some(format!("{} {index}", topic.name)),
                }
            }
        }
        self.missed = if missing.is_some() { self.missed + 1 } else { 0 };
        if let Some(partition) = missing.filter(|_| self.missed == MISSED_MAX) {
            self.refuse(format!("{partition} is in no store"));
        }
        Ok(in_place && self.missed == 0)
    }
}
