//! The script actions of consumer groups and share groups.
//! - `topics t=4,u=2` sets the cluster's topics and their partition counts.
//! - `a polls [epoch=0 topics=t,u regex=r matches=t owns=t:0+t:1 full static=i assignor=range]` sends a ConsumerGroupHeartbeat, with the
//!   member's last epoch unless one is given. The response is `a at EPOCH`, followed by the assignment if it has one.
//! - `a shares [epoch=0 topics=t,u]` sends a ShareGroupHeartbeat to a group that is limited to three members.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use klamm_model::{PartitionId, TopicId, TopicName};

use super::{MemberAction, partition, topic_id};
use crate::{
    Assignor, ConsumerHeartbeat, HeartbeatResponse, Partitions, Pattern, ShareHeartbeat, ShareOperation,
    TopicLookup, TopicNames, Topics, consumer::embedded,
};

/// A topic lookup for topics with one-letter names, from which their ids are derived.
struct OneLetterTopics(BTreeMap<String, i32>);

impl TopicLookup for OneLetterTopics {
    fn by_name(&self, name: &str) -> Option<(TopicId, i32)> {
        self.0.get(name).map(|count| (topic_id(name), *count))
    }

    fn name_of(&self, id: TopicId) -> Option<TopicName> {
        let name = char::from(id.0[0]).to_string();
        self.0.contains_key(&name).then(|| TopicName::parse(&name).unwrap())
    }
}

pub(super) fn topics(text: &str) -> Topics {
    let counts = text.split(',').filter_map(|topic| topic.split_once('='));
    Topics::new(OneLetterTopics(
        counts.map(|(name, count)| (name.to_owned(), count.parse().unwrap())).collect(),
    ))
}

pub(super) fn partitions(text: &str) -> Partitions {
    let ids = text.split('+').filter(|text| !text.is_empty()).map(partition);
    ids.map(|(topic, index)| PartitionId { topic: topic_id(topic.as_str()), index }).collect()
}

fn show(partitions: &Partitions) -> String {
    let ids = partitions.iter().map(|id| format!("{}:{}", char::from(id.topic.0[0]), id.index));
    format!("[{}]", ids.collect::<Vec<_>>().join(" "))
}

pub(super) fn show_progress(progress: &HeartbeatResponse) -> String {
    let assigned = progress.assigned.as_ref().map(show).unwrap_or_default();
    format!("at {} {assigned}", progress.epoch).trim_end().to_owned()
}

/// Encodes a classic assignment. `text` is a partition list such as `t:0+t:1`, or `custom` for an assignment with only user data. Any other
/// text is used verbatim.
pub(super) fn assignment(text: &str, topics: &Topics) -> Bytes {
    if text == "custom" {
        return Bytes::from_static(b"\0\0\0\0\0\0\0\0\0\x01x");
    }
    match text.contains(':') {
        true => embedded::encode_assignment(partitions(text).iter(), &[], topics),
        false => Bytes::copy_from_slice(text.as_bytes()),
    }
}

pub(super) fn show_assignment(bytes: &[u8], topics: &Topics) -> String {
    match bytes.first() {
        Some(0) => show(&embedded::assignment(bytes, topics).unwrap().0),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    }
}

fn names(text: &str) -> TopicNames {
    Arc::new(text.split(',').filter(|name| !name.is_empty()).map(Arc::from).collect())
}

impl MemberAction<'_> {
    pub(super) fn share_heartbeat(&self) -> ShareOperation {
        let ConsumerHeartbeat {
            member, epoch, rack, client_id, client_host, topics, session_timeout_ms, ..
        } = self.consumer_heartbeat();
        ShareOperation::Heartbeat(ShareHeartbeat {
            member,
            epoch,
            rack,
            client_id,
            client_host,
            topics,
            session_timeout_ms,
            members_max: 3,
        })
    }

    pub(super) fn consumer_heartbeat(&self) -> ConsumerHeartbeat {
        let epoch = self.option("epoch").map_or(self.generation, |epoch| epoch.parse().unwrap());
        let is_full = epoch == 0 || self.has("full");
        let pattern = |regex: &str| Pattern { regex: regex.into(), subscriber: "".into() };
        let regex = self.option("regex");
        ConsumerHeartbeat {
            group: self.group.into(),
            member: self.name.into(),
            epoch,
            instance: self.instance(),
            rack: None,
            client_id: self.name.into(),
            client_host: "/127.0.0.1".into(),
            rebalance_timeout_ms: is_full.then_some(20_000),
            topics: self.option("topics").or((is_full && regex.is_none()).then_some("t")).map(names),
            pattern: regex.map(|regex| (!regex.is_empty()).then(|| pattern(regex))),
            matches: self.option("matches").map(|matched| (pattern(regex.unwrap_or("r")), names(matched))),
            assignor: self.option("assignor").and_then(Assignor::parse),
            owned: self.option("owns").or((epoch == 0).then_some("")).map(partitions),
            assignment_interval_ms: 1_000,
            session_timeout_ms: 45_000,
        }
    }
}
