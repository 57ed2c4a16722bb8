//! Diagnoses why a group is not making progress. Pure functions turn [`GroupFacts`] into findings, each with a cause, evidence and a remedy.

use std::collections::BTreeSet;

use klamm_client::TopicPartition;
use klamm_security::{Named, Quota, QuotaOwner};
use serde::Serialize;
use utoipa::ToSchema;

use super::facts::{GroupFacts, Member, OpenTransactionFacts, PartitionFacts, TopologyTopic};

/// The maximum number of evidence lines in a finding. One more line reports how many were omitted.
const EVIDENCE_LINES_MAX: usize = 20;
/// Transactions younger than this are normal, because healthy producers have them open all the time.
const NORMAL_TRANSACTION_AGE_MS_MAX: i64 = 3000;

/// An observed or possible reason why a group is not making progress.
#[derive(Serialize, ToSchema)]
#[schema(as = GroupFinding)]
pub(super) struct Finding {
    cause: Cause,
    /// True if this was observed to block the group; false if that is only possible.
    observed: bool,
    /// A one-sentence description of the problem.
    summary: String,
    /// The observations that support the finding.
    evidence: Vec<String>,
    /// The recommended action.
    remedy: String,
    /// The topic of the first affected partition.
    topic: Option<String>,
    partition: Option<i32>,
    /// The transaction, if the cause is an open transaction.
    transaction: Option<Open>,
}

/// The kind of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = GroupFindingCause)]
enum Cause {
    OfflinePartition,
    OpenTransaction,
    Rebalance,
    NoMembers,
    UnassignedPartition,
    OffsetOutOfRange,
    Quota,
    NotReady,
    NoCommit,
}

/// An open transaction.
#[derive(Serialize, ToSchema)]
#[schema(as = OpenTransaction)]
struct Open {
    /// The transactional id. Null if the user may not describe it, or no coordinator knows it.
    id: Option<String>,
    /// The producer id.
    producer: i64,
    /// The transaction's first offset in the finding's partition.
    offset: i64,
    /// Milliseconds since the transaction started or, if that is unknown, since its last write.
    age_ms: i64,
}

impl Finding {
    fn new(cause: Cause, observed: bool, summary: &str, mut evidence: Vec<String>, remedy: &str) -> Self {
        if evidence.len() > EVIDENCE_LINES_MAX {
            let rest = evidence.split_off(EVIDENCE_LINES_MAX).len();
            evidence.push(format!("And {rest} more."));
        }
        let (summary, remedy) = (summary.to_owned(), remedy.to_owned());
        Self { cause, observed, summary, evidence, remedy, topic: None, partition: None, transaction: None }
    }

    fn at(self, of: &TopicPartition) -> Self {
        Self { topic: Some(of.topic.clone()), partition: Some(of.partition), ..self }
    }
}

/// Returns all findings, with the observed ones first.
pub(super) fn from_facts(facts: &GroupFacts) -> Vec<Finding> {
    let mut all = Vec::from_iter(offline_partition_finding(facts));
    all.extend(facts.transactions.iter().filter_map(|(producer, one)| transaction(facts, *producer, one)));
    all.extend(
        [
            not_ready_finding,
            rebalance_finding,
            no_members_finding,
            unassigned_partition_finding,
            offset_out_of_range_finding,
            no_commit_finding,
            quota_finding,
        ]
        .iter()
        .filter_map(|check| check(facts)),
    );
    all.sort_by_key(|finding| !finding.observed);
    all
}

/// Returns one finding that covers every partition for which `evidence` returns a line, or `None` if there is no such partition.
fn partition_finding(
    facts: &GroupFacts,
    cause: Cause,
    summary: &str,
    remedy: &str,
    evidence: impl Fn(&PartitionFacts) -> Option<String>,
) -> Option<Finding> {
    let found: Vec<_> = facts.partitions.iter().filter_map(|(of, one)| Some((of, evidence(one)?))).collect();
    let lines = found.iter().map(|(of, evidence)| format!("{of} {evidence}.")).collect();
    Some(Finding::new(cause, true, summary, lines, remedy).at(found.first()?.0))
}

fn offline_partition_finding(facts: &GroupFacts) -> Option<Finding> {
    let remedy = "Start the brokers that have its replicas.";
    partition_finding(facts, Cause::OfflinePartition, "A partition is offline", remedy, |one| {
        one.log.is_none().then(|| "has no leader".to_owned())
    })
}

fn transaction(facts: &GroupFacts, producer: i64, open: &OpenTransactionFacts) -> Option<Finding> {
    let committed = |of| facts.partitions.get(of).and_then(|one| one.committed);
    // The offset just before the transaction may be an earlier transaction's marker, which consumers do not commit past.
    let waiting = open
        .offsets
        .iter()
        .find(|(of, first)| committed(of).is_some_and(|at| (first - 1..=*first).contains(&at)));
    let (of, offset) = waiting.or(open.offsets.first())?;
    let observed = waiting.is_some() && open.age_ms >= NORMAL_TRANSACTION_AGE_MS_MAX;
    let seconds = open.age_ms / 1000;
    let mut evidence = vec![match (&open.id, open.timeout_ms) {
        (Some(id), Some(timeout)) => {
            format!(
                "The transaction of {id} has been open for {seconds} s. It times out after {} s.",
                timeout / 1000
            )
        }
        (Some(id), None) => {
            format!("{id} last wrote {seconds} s ago. Its coordinator knows of no open transaction.")
        }
        (None, _) => format!(
            "Producer {producer} last wrote {seconds} s ago. You may not describe its transactional id, or no coordinator knows it."
        ),
    }];
    evidence.extend(open.offsets.iter().map(|(of, first)| match committed(of) {
        Some(at) => format!("In {of} it begins at offset {first}; the group is at {at}."),
        None => format!("In {of} it begins at offset {first}; the group has no offset there."),
    }));
    let summary = if observed {
        "An open transaction holds the group back"
    } else {
        "An open transaction may hold the group back"
    };
    let remedy = "Consumers with read_committed get nothing from its first offset on until it ends. If its producer hangs or is gone, abort it.";
    let transaction = Some(Open { id: open.id.clone(), producer, offset: *offset, age_ms: open.age_ms });
    Some(Finding {
        transaction,
        ..Finding::new(Cause::OpenTransaction, observed, summary, evidence, remedy).at(of)
    })
}

fn is_not_ready(facts: &GroupFacts) -> bool {
    facts.state == "NotReady"
}

/// Reports a streams group whose topics do not fit its topology. Only heartbeats carry the coordinator's reason, so this lists the topics.
fn not_ready_finding(facts: &GroupFacts) -> Option<Finding> {
    if !is_not_ready(facts) {
        return None;
    }
    let mut topics: Vec<&TopologyTopic> = facts.topology_topics.iter().collect();
    // Missing source topics come first, because the broker creates no internal topic until they exist.
    topics.sort_by_key(|topic| (topic.partitions > 0, topic.is_internal));
    let mut evidence = vec!["Its state is NotReady, so its members get no tasks.".to_owned()];
    for TopologyTopic { name, is_internal, partitions } in topics {
        let role = if *is_internal { "Internal" } else { "Source" };
        evidence.push(match *partitions {
            0 => format!("{role} topic {name} does not exist."),
            1 => format!("{role} topic {name} has 1 partition."),
            count => format!("{role} topic {name} has {count} partitions."),
        });
    }
    let remedy = "Create the missing source topics, and allow the application to create its internal topics. Joined topics need equal partition counts, and a changelog needs one partition for each task. The application's log has the coordinator's reason.";
    Some(Finding::new(
        Cause::NotReady,
        true,
        "A topic of the topology is missing or has the wrong partition count",
        evidence,
        remedy,
    ))
}

fn is_rebalancing(facts: &GroupFacts) -> bool {
    matches!(&*facts.state, "PreparingRebalance" | "CompletingRebalance" | "Assigning" | "Reconciling")
}

fn rebalance_finding(facts: &GroupFacts) -> Option<Finding> {
    if !is_rebalancing(facts) {
        return None;
    }
    let named = |one: &Member| format!("{} (client {} at {})", one.id, one.client, one.host);
    let mut evidence = vec![format!("Its state is {}.", facts.state)];
    if let Some(epoch) = facts.epoch {
        evidence.extend(facts.members.iter().filter_map(|one| {
            let behind = one.epoch.filter(|own| *own < epoch)?;
            Some(format!("{} is still at epoch {behind}; the group is at {epoch}.", named(one)))
        }));
    }
    if evidence.len() == 1 {
        evidence.push("The protocol does not show which of its members it waits for.".to_owned());
        evidence.extend(facts.members.iter().map(|one| format!("{} takes part.", named(one))));
    }
    let remedy = "A rebalance waits for members that do not poll, for up to their max.poll.interval.ms. If it lasts, restart the member that hangs, or let it take fewer records per poll.";
    Some(Finding::new(Cause::Rebalance, true, "The group is rebalancing", evidence, remedy))
}

fn lag(facts: &GroupFacts) -> i64 {
    facts.partitions.values().filter_map(|one| one.lag).sum()
}

fn no_members_finding(facts: &GroupFacts) -> Option<Finding> {
    let lag = lag(facts);
    let evidence = vec![format!("Its state is {}, and its lag is {lag}.", facts.state)];
    let remedy = "Start its consumers, or look in their logs for why they left. Consumers that assign partitions to themselves commit offsets without being members.";
    facts
        .members
        .is_empty()
        .then(|| Finding::new(Cause::NoMembers, lag > 0, "The group has no members", evidence, remedy))
}

fn unassigned_partition_finding(facts: &GroupFacts) -> Option<Finding> {
    if facts.members.is_empty() || is_rebalancing(facts) || is_not_ready(facts) {
        return None;
    }
    let remedy =
        "Subscribe a member to the topic. If the group no longer reads it, delete its offsets there.";
    partition_finding(
        facts,
        Cause::UnassignedPartition,
        "A partition with lag has no member",
        remedy,
        |one| {
            one.lag
                .filter(|lag| *lag > 0 && !one.is_assigned)
                .map(|lag| format!("has a lag of {lag} and no member"))
        },
    )
}

fn offset_out_of_range_finding(facts: &GroupFacts) -> Option<Finding> {
    // A share group's start offset follows the log start offset automatically.
    if facts.is_share {
        return None;
    }
    let remedy = "A consumer that starts there jumps as its auto.offset.reset says, or fails. Stop the consumers, and reset the offset.";
    partition_finding(
        facts,
        Cause::OffsetOutOfRange,
        "A committed offset is outside the log",
        remedy,
        |one| {
            let (at, log) = (one.committed?, one.log?);
            let is_outside = !(log.start..=log.end).contains(&at);
            is_outside
                .then(|| format!("starts at {} and ends at {}; the group is at {at}", log.start, log.end))
        },
    )
}

fn no_commit_finding(facts: &GroupFacts) -> Option<Finding> {
    let remedy = "If this lasts, look in the consumer's log for a failure on the partition's first record. A consumer with auto.offset.reset=latest skips these records, and may commit only when a new one arrives.";
    let summary = "A partition with records has no committed offset";
    let finding = partition_finding(facts, Cause::NoCommit, summary, remedy, |one| {
        let lag = one.lag.filter(|lag| *lag > 0 && one.committed.is_none())?;
        Some(format!("has {lag} records, and the group has committed none"))
    })?;
    Some(Finding { observed: false, ..finding })
}

fn quota_finding(facts: &GroupFacts) -> Option<Finding> {
    let is_behind =
        |one: &PartitionFacts| one.lag.map_or(one.log.is_some_and(|log| log.start < log.end), |lag| lag > 0);
    if !facts.partitions.values().any(|one| one.is_assigned && is_behind(one)) {
        return None;
    }
    // Quotas apply to the client id without its filter suffix.
    let clients: BTreeSet<_> =
        facts.members.iter().filter_map(|one| one.client.split("?where=").next()).collect();
    let mut limits: Vec<_> = facts
        .quotas
        .iter()
        .flat_map(|(owner, rates)| rates.iter().map(move |(quota, rate)| (owner, *quota, *rate)))
        .collect();
    limits.sort_by_key(|(owner, ..)| owner.user.is_some());
    let set: BTreeSet<_> = limits.iter().map(|(owner, quota, _)| (*owner, *quota)).collect();
    let line = |&(owner, quota, rate): &(&QuotaOwner, Quota, f64)| {
        let limit = match quota {
            Quota::Fetch => format!("fetching {rate} bytes a second"),
            Quota::Requests => format!("{rate} % of a processor"),
            _ => return None,
        };
        let has_own = |client: &str| {
            set.contains(&(
                &QuotaOwner { client: Some(Named::Exactly(client.to_owned())), ..owner.clone() },
                quota,
            ))
        };
        let subject = match &owner.client {
            Some(Named::Exactly(client)) => format!("Client {}", clients.get(client.as_str())?),
            Some(Named::Default) => {
                format!("By default, client {}", clients.iter().find(|client| !has_own(client))?)
            }
            None => "A member".to_owned(),
        };
        let condition = match &owner.user {
            Some(Named::Exactly(user)) => format!(", if it logs in as {user}"),
            _ => ", unless its user has another quota".to_owned(),
        };
        Some(format!("{subject} is limited to {limit}{condition}."))
    };
    let evidence: Vec<_> = limits.iter().filter_map(line).collect();
    let remedy =
        "The list of clients shows whether the group's members are throttled. If they are, raise the quota.";
    (!evidence.is_empty())
        .then(|| Finding::new(Cause::Quota, false, "A quota may slow the group down", evidence, remedy))
}

#[cfg(test)]
mod tests {
    use super::{super::facts::LogOffsets, *};

    /// Returns the facts of a healthy group with one member, at offset 5 of a log that spans 2 to 9.
    fn healthy() -> GroupFacts {
        let member = Member { id: "m".into(), client: "app".into(), host: "h".into(), epoch: None };
        let log = Some(LogOffsets { start: 2, stable: 9, end: 9 });
        let position =
            PartitionFacts { is_assigned: true, is_read: true, committed: Some(5), log, lag: Some(4) };
        let partitions = [(TopicPartition::new("t", 0), position)].into();
        GroupFacts { state: "Stable".into(), members: vec![member], partitions, ..GroupFacts::default() }
    }

    fn causes(facts: &GroupFacts) -> Vec<(Cause, bool)> {
        from_facts(facts).iter().map(|one| (one.cause, one.observed)).collect()
    }

    #[test]
    fn reports_offline_unassigned_and_out_of_range_partitions() {
        let with = |change: fn(&mut PartitionFacts)| {
            let mut facts = healthy();
            facts.partitions.values_mut().for_each(change);
            causes(&facts)
        };
        assert_eq!(with(|_| {}), []);
        assert_eq!(with(|one| one.log = None), [(Cause::OfflinePartition, true)]);
        assert_eq!(with(|one| one.is_assigned = false), [(Cause::UnassignedPartition, true)]);
        assert_eq!(with(|one| one.committed = Some(1)), [(Cause::OffsetOutOfRange, true)]);
        assert_eq!(with(|one| one.committed = Some(9)), []);
        assert_eq!(with(|one| one.committed = None), [(Cause::NoCommit, false)]);
    }

    #[test]
    fn a_transaction_is_observed_if_it_is_old_and_the_group_has_reached_it() {
        for (first, age_ms, observed) in [(5, 9000, true), (5, 10, false), (8, 9000, false), (3, 9000, false)]
        {
            let offsets = vec![(TopicPartition::new("t", 0), first)];
            let transactions =
                [(7, OpenTransactionFacts { age_ms, offsets, ..OpenTransactionFacts::default() })].into();
            assert_eq!(
                causes(&GroupFacts { transactions, ..healthy() }),
                [(Cause::OpenTransaction, observed)]
            );
        }
    }

    #[test]
    fn only_quotas_that_can_apply_count() {
        for (client, quota, count) in
            [("app", Quota::Fetch, 1), ("other", Quota::Fetch, 0), ("app", Quota::Produce, 0)]
        {
            let owner = QuotaOwner { client: Some(Named::Exactly(client.into())), ..QuotaOwner::default() };
            assert_eq!(
                from_facts(&GroupFacts { quotas: vec![(owner, vec![(quota, 1.0)])], ..healthy() }).len(),
                count
            );
        }
    }
}
