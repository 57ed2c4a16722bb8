//! The range assignor, compatible with Java's. For each topic, the sorted members get consecutive partitions. If the partitions do not
//! divide evenly, the first members get one extra each. It has no I/O.

use std::collections::BTreeMap;

use crate::TopicPartition;

/// A group member and the topics that it subscribes to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscription {
    /// The member's id.
    pub member: String,
    /// The instance id of a static member. Static members are sorted first, by this id.
    pub instance: Option<String>,
    /// The topics that the member subscribes to.
    pub topics: Vec<String>,
}

/// Returns the partitions assigned to each member, by member id. `counts` has the number of partitions of each topic.
pub fn range(
    subscriptions: &[Subscription],
    counts: &BTreeMap<String, i32>,
) -> BTreeMap<String, Vec<TopicPartition>> {
    let mut members: Vec<_> = subscriptions.iter().collect();
    members.sort_by_key(|m| (m.instance.is_none(), m.instance.clone(), m.member.clone()));
    let mut assigned: BTreeMap<_, Vec<_>> =
        members.iter().map(|member| (member.member.clone(), Vec::new())).collect();
    for (topic, &count) in counts {
        let subscribers: Vec<_> = members.iter().filter(|member| member.topics.contains(topic)).collect();
        let Ok(subscriber_count) = i32::try_from(subscribers.len()) else { continue };
        if subscriber_count == 0 {
            continue;
        }
        let (per_member, extra) = (count / subscriber_count, count % subscriber_count);
        let mut next = 0;
        for (index, member) in (0..).zip(subscribers) {
            let partition_count = per_member + i32::from(index < extra);
            let partitions =
                (next..next + partition_count).map(|partition| TopicPartition::new(topic.clone(), partition));
            assigned.entry(member.member.clone()).or_default().extend(partitions);
            next += partition_count;
        }
    }
    assigned
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(members: &[(&str, &str)], counts: &[(&str, i32)], expected: &str) {
        let subscription = |&(member, topics): &(&str, &str)| Subscription {
            member: member.to_owned(),
            instance: None,
            topics: topics.split_whitespace().map(str::to_owned).collect(),
        };
        let members: Vec<_> = members.iter().map(subscription).collect();
        let counts = counts.iter().map(|(topic, count)| ((*topic).to_owned(), *count)).collect();
        let show = |(member, partitions): (String, Vec<TopicPartition>)| {
            let partitions: Vec<_> =
                partitions.iter().map(|tp| format!("{}{}", tp.topic, tp.partition)).collect();
            format!("{member}={}", partitions.join(","))
        };
        let got: Vec<_> = range(&members, &counts).into_iter().map(show).collect();
        assert_eq!(got.join(" "), expected);
    }

    #[test]
    fn matches_java_range_assignor() {
        check(&[("x", "a b"), ("y", "a b")], &[("a", 3), ("b", 3)], "x=a0,a1,b0,b1 y=a2,b2");
        check(&[("y", "a"), ("x", "a"), ("z", "a")], &[("a", 2)], "x=a0 y=a1 z=");
        check(&[("x", "a"), ("y", "a b")], &[("a", 1), ("b", 2)], "x=a0 y=b0,b1");
        check(&[("x", "gone")], &[("a", 1)], "x=");
        check(&[], &[("a", 1)], "");
    }

    #[test]
    fn assigns_to_static_members_first() {
        let member = |member: &str, instance: Option<&str>| Subscription {
            member: member.to_owned(),
            instance: instance.map(str::to_owned),
            topics: vec!["a".to_owned()],
        };
        let got = range(
            &[member("x", None), member("y", Some("2")), member("z", Some("1"))],
            &BTreeMap::from([("a".to_owned(), 2)]),
        );
        assert_eq!((got["z"][0].partition, got["y"][0].partition, got["x"].len()), (0, 1, 0));
    }
}
