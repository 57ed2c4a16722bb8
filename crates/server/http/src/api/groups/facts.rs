//! Gathers the facts about a group that a diagnosis needs, with the caller's permissions. A missing permission is noted in
//! `GroupFacts::unchecked`, and is not an error.

use std::collections::{BTreeMap, BTreeSet};

use klamm_broker::{Operation, Resource};
use klamm_client::{At, Client, GroupDetails, GroupOffset, GroupType, StreamsTopology, TopicPartition};
use klamm_security::{ANY, Quota, QuotaOwner};

use super::summaries::fetch_group_offsets;
use crate::{caller::Caller, problem::Problem};

/// The facts about a group on which a diagnosis is based.
#[derive(Default)]
pub(super) struct GroupFacts {
    pub(super) state: String,
    pub(super) is_share: bool,
    /// The group epoch, or `None` for a classic group.
    pub(super) epoch: Option<i32>,
    pub(super) members: Vec<Member>,
    /// All partitions of the topics in which the group has offsets or assignments.
    pub(super) partitions: BTreeMap<TopicPartition, PartitionFacts>,
    /// The open transactions in those topics, by producer id.
    pub(super) transactions: BTreeMap<i64, OpenTransactionFacts>,
    pub(super) quotas: Vec<(QuotaOwner, Vec<(Quota, f64)>)>,
    /// The topics in the topology of a streams group.
    pub(super) topology_topics: Vec<TopologyTopic>,
    /// A note for each check that was skipped, with the reason.
    pub(super) unchecked: Vec<String>,
}

pub(super) struct Member {
    pub(super) id: String,
    pub(super) client: String,
    pub(super) host: String,
    pub(super) epoch: Option<i32>,
}

/// A topic in the topology of a streams group.
pub(super) struct TopologyTopic {
    pub(super) name: String,
    /// True for a repartition or changelog topic, which the broker creates.
    pub(super) is_internal: bool,
    /// The number of partitions, which is 0 if the topic does not exist.
    pub(super) partitions: usize,
}

/// A group's assignment, committed offset and lag in one partition.
#[derive(Default)]
pub(super) struct PartitionFacts {
    pub(super) is_assigned: bool,
    /// Whether the partition counts toward the group's lag.
    pub(super) is_read: bool,
    pub(super) committed: Option<i64>,
    /// The partition's log offsets, or `None` if it is offline.
    pub(super) log: Option<LogOffsets>,
    /// The group's lag, or `None` if it does not read the partition.
    pub(super) lag: Option<i64>,
}

#[derive(Clone, Copy)]
pub(super) struct LogOffsets {
    pub(super) start: i64,
    /// The last stable offset.
    pub(super) stable: i64,
    pub(super) end: i64,
}

#[derive(Default)]
pub(super) struct OpenTransactionFacts {
    /// The transactional id, or `None` if no coordinator lists it for the caller.
    pub(super) id: Option<String>,
    /// The time since the transaction started or, if its id is unknown, since its last write.
    pub(super) age_ms: i64,
    pub(super) timeout_ms: Option<i32>,
    /// The transaction's first offset in each partition.
    pub(super) offsets: Vec<(TopicPartition, i64)>,
}

pub(super) async fn gather_facts(
    caller: &Caller,
    client: &Client,
    name: &str,
    group: GroupDetails,
) -> Result<GroupFacts, Problem> {
    let is_share = group.group_type == GroupType::Share;
    let mut facts = GroupFacts { state: group.state, is_share, epoch: group.epoch, ..GroupFacts::default() };
    let mut used = BTreeMap::<TopicPartition, PartitionFacts>::new();
    for one in fetch_group_offsets(client, name, is_share).await? {
        let committed = Some(one.offset).filter(|offset| *offset >= 0);
        used.insert(
            one.of,
            PartitionFacts { committed, lag: one.lag, is_read: true, ..PartitionFacts::default() },
        );
    }
    for member in group.members {
        member.assigned.into_iter().for_each(|of| used.entry(of).or_default().is_assigned = true);
        facts.members.push(Member {
            id: member.id,
            client: member.client,
            host: member.host,
            epoch: member.epoch,
        });
    }
    if !caller.may(Operation::Describe, Resource::Topic(ANY)) {
        facts.unchecked.push("Topics that you may not describe, if the group reads any.".to_owned());
    }
    if let Some(topology) = &group.topology {
        facts.topology_topics = Box::pin(topology_topics(client, topology)).await?;
    }
    Box::pin(add_partitions(client, used, &mut facts)).await?;
    Box::pin(add_transactions(caller, client, &mut facts)).await?;
    if caller.may(Operation::DescribeConfigs, Resource::Cluster) {
        facts.quotas = client.quotas().await?;
    } else {
        facts.unchecked.push("Quotas: that needs DescribeConfigs on the cluster.".to_owned());
    }
    Ok(facts)
}

async fn topology_topics(client: &Client, topology: &StreamsTopology) -> Result<Vec<TopologyTopic>, Problem> {
    let names = topology.topics();
    let metadata = client.refresh(Some(&names), false).await?;
    let sources: BTreeSet<&String> =
        topology.subtopologies.values().flat_map(|one| &one.source_topics).collect();
    let topics = names.iter().map(|name| TopologyTopic {
        name: name.clone(),
        is_internal: !sources.contains(name),
        partitions: metadata.topics.get(name).map_or(0, |topic| topic.partitions.len()),
    });
    Ok(topics.collect())
}

async fn add_partitions(
    client: &Client,
    mut used: BTreeMap<TopicPartition, PartitionFacts>,
    facts: &mut GroupFacts,
) -> Result<(), Problem> {
    let mut topics: Vec<_> = used.keys().map(|of| of.topic.clone()).collect();
    topics.dedup();
    let metadata = client.refresh(Some(&topics), false).await?;
    let mut online = Vec::new();
    for topic in topics.iter().filter_map(|name| metadata.topics.get(name)) {
        for partition in &topic.partitions {
            let of = TopicPartition::new(&*topic.name, partition.index);
            online.extend((partition.leader >= 0).then(|| of.clone()));
            let position = used.remove(&of).unwrap_or_default();
            facts.partitions.insert(of, position);
        }
    }
    // Offsets only grow, so reading them in this order ensures that no end offset is below the start or last stable offset.
    let starts = client.offsets(&online, At::Earliest, false).await?;
    let stables = client.offsets(&online, At::Latest, true).await?;
    let ends = client.offsets(&online, At::Latest, false).await?;
    for (of, position) in &mut facts.partitions {
        if let (Some(&start), Some(&stable), Some(&end)) = (starts.get(of), stables.get(of), ends.get(of)) {
            position.log = Some(LogOffsets { start, stable, end });
            let lag = GroupOffset::lag_in(position.committed.unwrap_or(start), &(start..end));
            position.lag = position.lag.or(position.is_read.then_some(lag));
        }
    }
    Ok(())
}

async fn add_transactions(caller: &Caller, client: &Client, facts: &mut GroupFacts) -> Result<(), Problem> {
    let unstable = facts.partitions.iter().filter(|(_, one)| one.log.is_some_and(|log| log.stable < log.end));
    let topics: BTreeSet<_> = unstable.map(|(of, _)| of.topic.clone()).collect();
    let now_ms = client.env().clock.wall_ms();
    for topic in topics {
        if !caller.may(Operation::Read, Resource::Topic(&topic)) {
            let note = format!(
                "Topic {topic} seems to have an open transaction. To see whose it is needs Read on the topic."
            );
            facts.unchecked.push(note);
            continue;
        }
        for one in client.open_transactions(&topic).await? {
            let transaction = facts.transactions.entry(one.producer).or_default();
            transaction.age_ms = transaction.age_ms.max(now_ms.saturating_sub(one.last_ms));
            transaction.offsets.push((TopicPartition::new(&*topic, one.partition), one.first_offset));
        }
    }
    if facts.transactions.is_empty() {
        return Ok(());
    }
    for listed in client.transactions().await? {
        let Some(transaction) = facts.transactions.get_mut(&listed.producer) else { continue };
        match client.describe_transaction(&listed.id).await? {
            Some(described) if described.started_ms >= 0 => {
                transaction.age_ms = (now_ms - described.started_ms).max(0);
                transaction.timeout_ms = Some(described.timeout_ms);
            }
            // The transaction has just completed, or it is a hanging transaction.
            _ => {}
        }
        transaction.id = Some(listed.id);
    }
    Ok(())
}
