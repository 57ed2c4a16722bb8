//! `klamm cluster balance`: moves partitions until each broker leads as many as the others, and then replicas until the disks are even.

mod sizes;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{IsTerminal as _, Write as _},
    time::Duration,
};

use klamm_broker::operations::{DiskPlan, PlacementAction};
use klamm_client::{Client, ConfigOwner, TopicPartition};
use klamm_model::{ShardId, StorageClass};

use super::{
    BalanceArgs,
    operations::{disk_table, placement},
    served::served_shards,
};
use crate::cli::{
    CliError,
    listing::print,
    say::{format_size, plural, print_stderr},
};

/// The interval between polls of the reassignments' progress.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The progress of replicas is printed once in this many polls.
const POLLS_PER_REPORT: u64 = 10;

/// The notice that balancing pins shards. The controller can't distinguish this command from an operator's own reassignment.
const PINNING_NOTICE: &str = "durable shards that get partitions are pinned, and do not move for load or to new brokers; \
    a pin ends when its broker restarts or is drained (docs/operate/clusters.md)";

/// The id of the leader of each partition.
type PartitionLeaders = BTreeMap<TopicPartition, i32>;

/// Returns the partitions to move, with their new leaders. It first spreads each topic over the brokers, and then evens out the brokers'
/// totals. No partition moves unnecessarily.
fn plan_leader_moves(leaders: &PartitionLeaders, brokers: &BTreeSet<i32>) -> PartitionLeaders {
    let mut topics = BTreeMap::<&str, BTreeMap<i32, Vec<&TopicPartition>>>::new();
    let mut totals: BTreeMap<i32, usize> = brokers.iter().map(|broker| (*broker, 0)).collect();
    for (partition, leader) in leaders.iter().filter(|(_, leader)| brokers.contains(leader)) {
        let topic = topics.entry(&partition.topic);
        let led = topic.or_insert_with(|| brokers.iter().map(|broker| (*broker, Vec::new())).collect());
        led.entry(*leader).or_default().push(partition);
        *totals.entry(*leader).or_default() += 1;
    }
    let mut moves = PartitionLeaders::new();
    let mut shift =
        |led: &mut BTreeMap<i32, Vec<_>>, totals: &mut BTreeMap<i32, usize>, from: i32, to: i32| {
            let partition: &TopicPartition =
                led.get_mut(&from).and_then(Vec::pop).expect("the fullest broker has one");
            led.entry(to).or_default().push(partition);
            *totals.entry(from).or_default() -= 1;
            *totals.entry(to).or_default() += 1;
            moves.insert(partition.clone(), to);
        };
    for led in topics.values_mut() {
        loop {
            let rank = |(broker, led): (&i32, &Vec<_>)| (led.len(), totals[broker], *broker);
            let (Some(least), Some(most)) = (led.iter().map(rank).min(), led.iter().map(rank).max()) else {
                break;
            };
            if most.0 < least.0 + 2 {
                break;
            }
            shift(led, &mut totals, most.2, least.2);
        }
    }
    loop {
        let rank = |(broker, total): (&i32, &usize)| (*total, *broker);
        let (Some(least), Some(most)) = (totals.iter().map(rank).min(), totals.iter().map(rank).max()) else {
            break;
        };
        let (from, to) = (most.1, least.1);
        let has_more = |led: &&mut BTreeMap<i32, Vec<_>>| led[&from].len() > led[&to].len();
        match topics.values_mut().find(has_more).filter(|_| most.0 >= least.0 + 2) {
            Some(led) => shift(led, &mut totals, from, to),
            None => break,
        }
    }
    moves.retain(|partition, broker| leaders[partition] != *broker);
    moves
}

pub(super) async fn run(client: &Client, args: &BalanceArgs) -> Result<(), CliError> {
    if args.cancel {
        let partitions = plural(client.cancel_reassignments().await?, "partition");
        let disks = placement(client, PlacementAction::Cancel).await?.unwrap_or_default().disks;
        let remaining = describe_moves(&disks)
            .map_or_else(|| "no replica moves".to_owned(), |moving| format!("{moving} must still move"));
        return print(&format!("the moves of {partitions} are cancelled; {remaining}\n"));
    }
    let preview = placement(client, PlacementAction::Preview).await?.unwrap_or_default();
    let moves_partitions = balance_partitions(client, args, stays_uneven(&preview.disks)).await?;
    if preview.disks.is_empty() {
        return Ok(());
    }
    if moves_partitions && args.no_wait && !args.dry_run {
        return print("run this command again when they have moved, to balance the disks\n");
    }
    let request =
        async |action| placement(client, action).await.map(|response| response.unwrap_or_default().disks);
    let mut disks = if args.dry_run { preview.disks } else { request(PlacementAction::Balance).await? };
    let Some(moving) = describe_moves(&disks) else { return print("no replica has to move\n") };
    if args.dry_run || args.no_wait {
        let verb = if args.dry_run { "would move" } else { "move" };
        let caveat = if moves_partitions { ", at the shards' present sizes" } else { "" };
        return print(&format!("{moving} {verb}{caveat}:\n{}", disk_table(&disks).table()));
    }
    let receivers =
        Vec::from_iter(disks.iter().filter(|disk| !disk.incoming.is_empty()).map(|disk| disk.broker));
    let (mut polls, mut silent_polls) = (0_u64, 0);
    loop {
        let silent = disks.iter().find(|disk| disk.bytes.is_none() && receivers.contains(&disk.broker));
        silent_polls = silent.map_or(0, |_| silent_polls + 1);
        match (describe_moves(&disks), silent) {
            (None, None) => return print(&format!("{moving} moved\n")),
            (_, Some(disk)) if silent_polls > POLLS_PER_REPORT => {
                return Err(CliError::failed(format!(
                    "broker {} does not respond; its moves continue when it is back",
                    disk.broker
                )));
            }
            (Some(remaining), _) if polls % POLLS_PER_REPORT == 0 => {
                print_stderr(format!("{remaining} to go"))
            }
            _ => {}
        }
        tokio::time::sleep(2 * POLL_INTERVAL).await;
        (disks, polls) = (request(PlacementAction::Describe).await?, polls + 1);
    }
}

fn describe_moves(disks: &[DiskPlan]) -> Option<String> {
    let missing = Vec::from_iter(disks.iter().flat_map(|disk| disk.incoming.values().copied()));
    (!missing.is_empty())
        .then(|| format!("{} with {}", plural(missing.len(), "replica"), format_size(missing.iter().sum())))
}

/// Returns whether the planned moves of whole replicas leave a disk 15 % fuller than the mean.
fn stays_uneven(disks: &[DiskPlan]) -> bool {
    let fill =
        |disk: &DiskPlan| Some(disk.planned_bytes as f64 / (disk.bytes? as f64 + disk.free_bytes? as f64));
    let fills = Vec::from_iter(disks.iter().filter_map(fill));
    fills.iter().any(|fill| fill * fills.len() as f64 > 1.15 * fills.iter().sum::<f64>())
}

/// Returns whether any partition moves, or would move.
async fn balance_partitions(client: &Client, args: &BalanceArgs, is_by_size: bool) -> Result<bool, CliError> {
    let mut sizes = BTreeMap::<usize, BTreeMap<TopicPartition, u64>>::new();
    let mut brokers = BTreeMap::<String, BTreeSet<i32>>::new();
    for broker in client.refresh(Some(&[]), false).await?.brokers.keys() {
        let shards = served_shards(client, *broker).await.unwrap_or_default();
        // A drained broker keeps its single-replica shards, so these do not show that a broker accepts partitions.
        for shard in shards.into_iter().filter(|shard| !ShardId(shard.id).is_single()) {
            brokers.entry(shard.contents).or_default().insert(*broker);
        }
    }
    let (mut leaders, mut replicas) = (BTreeMap::<String, PartitionLeaders>::new(), BTreeMap::new());
    for topic in client.topics().await?.into_iter().filter(|topic| !topic.internal) {
        let configs = client.configs(&ConfigOwner::Topic(topic.name.clone())).await?;
        let class = configs.into_iter().find(|config| config.name == "klamm.storage.class");
        // Only Klamm has storage classes.
        let Some(class) = class.and_then(|config| config.value) else { continue };
        if is_by_size && class == StorageClass::Replicated.name() {
            let of_factor =
                sizes.entry(topic.partitions.first().map_or(0, |first| first.replicas.len())).or_default();
            let places =
                client.places(Some(&topic.name)).await?.into_iter().filter(|place| place.arriving.is_none());
            of_factor.extend(
                places.map(|place| (TopicPartition::new(topic.name.clone(), place.partition), place.bytes)),
            );
        }
        for partition in topic.partitions {
            let topic_partition = TopicPartition::new(topic.name.clone(), partition.index);
            leaders.entry(class.clone()).or_default().insert(topic_partition.clone(), partition.leader);
            replicas.insert(topic_partition, partition.replicas);
        }
    }
    let of_class = |(class, leaders): (&String, &PartitionLeaders)| {
        let Some(brokers) = brokers.get(class) else { return PartitionLeaders::new() };
        let mut planned = leaders.clone();
        planned.retain(|_, leader| brokers.contains(leader));
        planned.extend(plan_leader_moves(leaders, brokers));
        sizes.values().for_each(|sizes| planned.extend(sizes::plan_swaps(&planned, sizes)));
        planned.retain(|partition, leader| leaders[partition] != *leader);
        planned
    };
    let moves: PartitionLeaders = leaders.iter().flat_map(of_class).collect();
    if moves.is_empty() {
        return print("the partitions are spread evenly already\n").map(|()| false);
    }
    let mut counts = BTreeMap::<i32, usize>::new();
    moves.values().for_each(|broker| *counts.entry(*broker).or_default() += 1);
    let counts: Vec<_> = counts.iter().map(|(broker, count)| format!("{count} to broker {broker}")).collect();
    let (total, counts) = (plural(replicas.len(), "partition"), counts.join(", "));
    if args.dry_run {
        let mut topics = BTreeMap::<&str, usize>::new();
        moves.keys().for_each(|partition| *topics.entry(&partition.topic).or_default() += 1);
        topics
            .into_iter()
            .for_each(|(topic, count)| print_stderr(format!("{topic}: {}", plural(count, "partition"))));
        return print(&format!("{} of {total} would move: {counts}\n", moves.len())).map(|()| true);
    }
    let replica_lists = moves.iter().map(|(topic_partition, leader)| {
        let others = replicas[topic_partition].iter().copied().filter(|broker| broker != leader);
        // Keep the length of the replica list: a longer list would request an additional replica.
        (
            topic_partition.clone(),
            std::iter::once(*leader).chain(others).take(replicas[topic_partition].len().max(1)).collect(),
        )
    });
    client.reassign(&replica_lists.collect()).await?;
    print_stderr(PINNING_NOTICE);
    if args.no_wait {
        return print(&format!("{} of {total} move: {counts}\n", moves.len())).map(|()| true);
    }
    let shows_progress = std::io::stderr().is_terminal();
    loop {
        let remaining = client.reassignments().await?;
        if remaining == 0 {
            break;
        }
        if shows_progress {
            let _ = write!(std::io::stderr(), "\r{} to go   ", plural(remaining, "partition"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    if shows_progress {
        print_stderr("");
    }
    print(&format!("{} of {total} moved: {counts}\n", moves.len())).map(|()| true)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a plan. Each topic is given as the leaders of its partitions, and each expected move as `topic-partition>broker`.
    fn check(topics: &[(&str, &[i32])], brokers: &[i32], expected: &str) {
        let brokers = brokers.iter().copied().collect();
        let partitions = topics.iter().flat_map(|(topic, leaders)| {
            let of =
                |(index, leader): (i32, &i32)| (TopicPartition::new((*topic).to_owned(), index), *leader);
            (0..).zip(*leaders).map(of)
        });
        let mut leaders: PartitionLeaders = partitions.collect();
        let moves = plan_leader_moves(&leaders, &brokers);
        let actual: Vec<_> =
            moves.iter().map(|(of, to)| format!("{}-{}>{to}", of.topic, of.partition)).collect();
        assert_eq!(actual.join(" "), expected);
        leaders.extend(moves);
        assert_eq!(
            plan_leader_moves(&leaders, &brokers),
            PartitionLeaders::new(),
            "the second time, nothing moves"
        );
    }

    #[test]
    fn partitions_are_spread() {
        check(&[("a", &[1, 1, 1])], &[1], "");
        check(&[("a", &[1, 2, 3, 1])], &[1, 2, 3], "");
        check(&[("a", &[1, 1, 1])], &[1, 2, 3], "a-1>3 a-2>2");
        check(&[("a", &[1, 1, 1, 1, 1, 1])], &[1, 2], "a-3>2 a-4>2 a-5>2");
        check(&[("a", &[1]), ("b", &[1]), ("c", &[1])], &[1, 2, 3], "a-0>2 b-0>3");
        check(&[("a", &[1, 2]), ("b", &[1, 2]), ("c", &[1])], &[1, 2], "");
        check(&[("a", &[-1, 7, 1, 1])], &[1, 2], "a-3>2");
    }
}
