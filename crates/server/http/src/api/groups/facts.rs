//! Gathers what a diagnosis needs to know about a group, with the caller's rights. What a right is missing for is noted, and is no error.

use std::collections::{BTreeMap, BTreeSet};

use klamm_broker::{Operation, Resource};
use klamm_client::{At, Client, GroupDetails, GroupType, TopicPartition};
use klamm_security::{ANY, Quota, QuotaOwner};

use super::summaries::progress;
use crate::{caller::Caller, problem::Problem};

/// What is known about a group.
#[derive(Default)]
pub(super) struct Facts {
    pub(super) state: String,
    pub(super) is_share: bool,
    /// None for a classic group.
    pub(super) epoch: Option<i32>,
    pub(super) members: Vec<Member>,
    /// All partitions of the topics in which it has offsets or assignments.
    pub(super) partitions: BTreeMap<TopicPartition, Position>,
    /// The transactions that are open there, by producer id.
    pub(super) transactions: BTreeMap<i64, Transaction>,
    pub(super) quotas: Vec<(QuotaOwner, Vec<(Quota, f64)>)>,
    /// What could not be checked, and why.
    pub(super) unchecked: Vec<String>,
}

pub(super) struct Member {
    pub(super) id: String,
    pub(super) client: String,
    pub(super) host: String,
    pub(super) epoch: Option<i32>,
}

/// Where a group stands in a partition.
#[derive(Default)]
pub(super) struct Position {
    pub(super) is_assigned: bool,
    pub(super) committed: Option<i64>,
    /// None if the partition is offline.
    pub(super) log: Option<Log>,
    /// None without a committed offset.
    pub(super) lag: Option<i64>,
}

#[derive(Clone, Copy)]
pub(super) struct Log {
    pub(super) start: i64,
    /// The last stable offset.
    pub(super) stable: i64,
    pub(super) end: i64,
}

#[derive(Default)]
pub(super) struct Transaction {
    /// None if no coordinator lists it for the caller.
    pub(super) id: Option<String>,
    /// Since it began; without an id, since its last write.
    pub(super) age_ms: i64,
    pub(super) timeout_ms: Option<i32>,
    /// Its first offset in each partition.
    pub(super) offsets: Vec<(TopicPartition, i64)>,
}

pub(super) async fn gather(
    caller: &Caller,
    client: &Client,
    name: &str,
    group: GroupDetails,
) -> Result<Facts, Problem> {
    let is_share = group.group_type == GroupType::Share;
    let mut facts = Facts { state: group.state, is_share, epoch: group.epoch, ..Facts::default() };
    let mut used = BTreeMap::<TopicPartition, Position>::new();
    for one in progress(client, name, is_share).await? {
        used.insert(one.of, Position { committed: Some(one.offset), lag: one.lag, ..Position::default() });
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
    Box::pin(add_partitions(client, used, &mut facts)).await?;
    Box::pin(add_transactions(caller, client, &mut facts)).await?;
    if caller.may(Operation::DescribeConfigs, Resource::Cluster) {
        facts.quotas = client.quotas().await?;
    } else {
        facts.unchecked.push("Quotas: that needs DescribeConfigs on the cluster.".to_owned());
    }
    Ok(facts)
}

async fn add_partitions(
    client: &Client,
    mut used: BTreeMap<TopicPartition, Position>,
    facts: &mut Facts,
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
    // Offsets only grow, so in this order no end is below its start or its last stable offset.
    let starts = client.offsets(&online, At::Earliest, false).await?;
    let stables = client.offsets(&online, At::Latest, true).await?;
    let ends = client.offsets(&online, At::Latest, false).await?;
    for (of, position) in &mut facts.partitions {
        if let (Some(&start), Some(&stable), Some(&end)) = (starts.get(of), stables.get(of), ends.get(of)) {
            position.log = Some(Log { start, stable, end });
            position.lag = position.lag.or(position.committed.map(|committed| (end - committed).max(0)));
        }
    }
    Ok(())
}

async fn add_transactions(caller: &Caller, client: &Client, facts: &mut Facts) -> Result<(), Problem> {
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
            // It has just ended, or it hangs in the partition.
            _ => {}
        }
        transaction.id = Some(listed.id);
    }
    Ok(())
}
