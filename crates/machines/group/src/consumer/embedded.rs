//! The subscriptions and assignments that classic consumers embed in JoinGroup and SyncGroup (`ConsumerProtocolSubscription` and
//! `ConsumerProtocolAssignment`). Later versions only append fields. The decoders return None for malformed input.

use std::collections::BTreeSet;

use bytes::{BufMut as _, Bytes};
use klamm_model::PartitionId;

use super::{Partitions, TOPICS_MAX, Topics};

/// The newest supported version of `ConsumerProtocolSubscription` and `ConsumerProtocolAssignment`.
const VERSION_MAX: i16 = 3;

struct ConsumerProtocolReader<'a>(&'a [u8]);

impl<'a> ConsumerProtocolReader<'a> {
    fn take(&mut self, bytes: usize) -> Option<&'a [u8]> {
        let (head, rest) = self.0.split_at_checked(bytes)?;
        self.0 = rest;
        Some(head)
    }

    fn i16(&mut self) -> Option<i16> {
        self.take(2)?.try_into().ok().map(i16::from_be_bytes)
    }

    fn i32(&mut self) -> Option<i32> {
        self.take(4)?.try_into().ok().map(i32::from_be_bytes)
    }

    fn version(&mut self) -> Option<i16> {
        self.i16().filter(|version| *version >= 0)
    }

    fn text(&mut self) -> Option<&'a str> {
        let length = usize::try_from(self.i16()?).ok()?;
        str::from_utf8(self.take(length)?).ok()
    }

    /// Reads a nullable byte string. Null is returned as an empty slice.
    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.i32()?;
        self.take(usize::try_from(length).unwrap_or(0))
    }

    fn topics(&mut self, mut add: impl FnMut(&'a str)) -> Option<()> {
        (0..self.i32()?).try_for_each(|_| self.text().map(&mut add))
    }

    /// Reads a list of topics with their partitions, and drops the partitions that do not exist.
    fn partitions(&mut self, topics: &Topics) -> Option<Partitions> {
        let mut partitions = Partitions::new();
        for _ in 0..self.i32()? {
            let topic = topics.by_name(self.text()?);
            for _ in 0..self.i32()? {
                let index = self.i32()?;
                let topic = topic.filter(|(_, count)| (0..*count).contains(&index));
                partitions.extend(topic.map(|(topic, _)| PartitionId { topic, index }));
            }
        }
        Some(partitions)
    }
}

/// Adds the topic names of an encoded subscription to `topics`. The fields after the topic list are not read.
pub(crate) fn add_subscribed_topics(metadata: &[u8], topics: &mut BTreeSet<String>) -> Option<()> {
    let mut input = ConsumerProtocolReader(metadata);
    input.version()?;
    input.topics(|name| topics.extend([name.to_owned()]))
}

/// The decoded subscription from a classic consumer's JoinGroup request.
pub(super) struct Subscription<'a> {
    pub(super) topics: BTreeSet<&'a str>,
    /// The partitions that the consumer still owns. Empty unless it rebalances cooperatively.
    pub(super) owned: Partitions,
    pub(super) rack: Option<&'a str>,
}

pub(super) fn subscription<'a>(metadata: &'a [u8], topics: &Topics) -> Option<Subscription<'a>> {
    let mut input = ConsumerProtocolReader(metadata);
    let version = input.version()?;
    let mut names = BTreeSet::new();
    input.topics(|name| {
        if names.len() <= TOPICS_MAX {
            names.insert(name);
        }
    })?;
    if names.len() > TOPICS_MAX {
        return None;
    }
    let mut subscription = Subscription { topics: names, owned: Partitions::new(), rack: None };
    if version >= 1 {
        let _user_data = input.bytes()?;
        subscription.owned = input.partitions(topics)?;
    }
    if version >= 3 {
        let _generation = input.i32()?;
        subscription.rack = input.text().filter(|rack| !rack.is_empty());
    }
    Some(subscription)
}

/// Decodes an assignment into its partitions and whether it has user data. Empty input is an assignment without partitions.
pub(crate) fn assignment(assignment: &[u8], topics: &Topics) -> Option<(Partitions, bool)> {
    if assignment.is_empty() {
        return Some((Partitions::new(), false));
    }
    let mut input = ConsumerProtocolReader(assignment);
    input.version()?;
    Some((input.partitions(topics)?, input.bytes().is_some_and(|user_data| !user_data.is_empty())))
}

/// Encodes an assignment in the same version as the member's `subscription`. Deleted topics are left out.
pub(crate) fn encode_assignment<'a>(
    partitions: impl Iterator<Item = &'a PartitionId>,
    subscription: &[u8],
    topics: &Topics,
) -> Bytes {
    let partitions: Vec<_> = partitions.collect();
    let by_topic = partitions.chunk_by(|a, b| a.topic == b.topic);
    let named: Vec<_> = by_topic.filter_map(|topic| Some((topics.name_of(topic[0].topic)?, topic))).collect();
    let mut out = Vec::new();
    out.put_i16(ConsumerProtocolReader(subscription).version().unwrap_or(0).min(VERSION_MAX));
    out.put_u32(named.len() as u32);
    for (name, partitions) in named {
        out.put_u16(name.as_str().len() as u16);
        out.put_slice(name.as_str().as_bytes());
        out.put_u32(partitions.len() as u32);
        partitions.iter().for_each(|partition| out.put_i32(partition.index));
    }
    out.put_i32(-1);
    out.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_topics_of_a_subscription() {
        let good = b"\0\x01\0\0\0\x02\0\x01a\0\x02bc\xff\xff\xff\xff";
        let mut topics = BTreeSet::new();
        assert_eq!(add_subscribed_topics(good, &mut topics), Some(()));
        assert_eq!(topics, ["a", "bc"].map(String::from).into());
        for end in 0..13 {
            assert_eq!(add_subscribed_topics(&good[..end], &mut BTreeSet::new()), None, "cut at {end}");
        }
        assert_eq!(add_subscribed_topics(b"\0\0\0\0\0\x01\xff\xff", &mut BTreeSet::new()), None);
    }
}
