//! Checks that a streams group settles after the last restart: its assignment, endpoints, state and internal topics.

use std::collections::BTreeMap;

use klamm_protocol::{ErrorCode, MetadataRequest, StreamsGroupDescribeRequest};

use super::{
    GROUP, Group,
    topology::{Task, Tasks, source_tasks},
};
use crate::{
    client::{Client, Lost},
    group_base::SETTLES_MS,
    guide::Guide,
    model::Phase,
};

/// The reason why the group has not settled yet.
#[derive(Debug, thiserror::Error)]
enum Unsettled {
    #[error("only {steady} of {members} members have joined")]
    MissingMembers { steady: usize, members: usize },
    #[error("{task:?} is active in {active:?} and standby in {standby:?}")]
    Misassigned { task: Task, active: Vec<String>, standby: Vec<String> },
    #[error("{member} has more than its share, with {active} active and {standby} standby tasks")]
    Unbalanced { member: String, active: usize, standby: usize },
    #[error("{member} has the endpoints {actual:?}, not {expected:?}")]
    Endpoints { member: String, actual: BTreeMap<String, Tasks>, expected: BTreeMap<String, Tasks> },
    #[error("the group is described as {state:?} with {members} members and the error {error:?}")]
    NotStable { error: ErrorCode, state: String, members: usize },
    #[error("{topic} has {actual} partitions, not {expected}")]
    InternalTopic { topic: &'static str, actual: usize, expected: usize },
    #[error(transparent)]
    Connection(#[from] Lost),
}

/// Waits for the last restart, and fails the run unless the group then settles in time. Stops the members in either case.
pub(super) async fn settle(group: &Group, guide: &mut Guide) {
    while group.base.phase() != Phase::Reading {
        guide.pause(100).await;
    }
    let deadline = guide.log.millis() + SETTLES_MS;
    while let Err(reason) = check(group, guide).await {
        guide.log.note(&guide.name, format_args!("has not settled: {reason}"));
        if let Unsettled::Connection(lost) = &reason {
            group.base.lost(lost);
        }
        if guide.log.millis() > deadline {
            group.base.refuse(format!("{SETTLES_MS} ms after the last restart, {reason}"));
            break;
        }
        guide.pause(300).await;
    }
    for (topic, partitions) in group.application.internal_topics() {
        group.base.model.borrow_mut().others.insert(topic.to_owned(), Some(partitions));
    }
    group.is_over.set(true);
}

async fn check(group: &Group, guide: &mut Guide) -> Result<(), Unsettled> {
    let (steady, members) = (group.steady.borrow().len(), group.process_sizes.iter().sum::<usize>());
    if steady < members {
        return Err(Unsettled::MissingMembers { steady, members });
    }
    check_owners(group)?;
    check_balance(group)?;
    check_endpoints(group)?;
    let mut client = guide.coordinator(GROUP).await;
    check_state(&mut client, members).await?;
    check_internal_topics(group, &mut client).await
}

/// Each task must have one active owner, and each stateful task one standby in another process.
fn check_owners(group: &Group) -> Result<(), Unsettled> {
    for task in group.application.tasks() {
        let (mut active, mut standby) = (Vec::new(), Vec::new());
        for member in group.steady.borrow().values() {
            if member.owned.active.contains(&task) {
                active.push(member.process.clone());
            }
            if member.owned.standby.contains(&task) {
                standby.push(member.process.clone());
            }
        }
        let replicas = usize::from(group.application.changelog(task.subtopology).is_some());
        if active.len() != 1 || standby.len() != replicas || active == standby {
            return Err(Unsettled::Misassigned { task, active, standby });
        }
    }
    Ok(())
}

/// No member may have more active tasks than the average, rounded up. A standby can't go to the process of its active task,
/// so the limit for both roles together leaves the largest process out of the average.
fn check_balance(group: &Group) -> Result<(), Unsettled> {
    let steady = group.steady.borrow();
    let actives = group.application.tasks().len();
    let standbys: usize = steady.values().map(|member| member.owned.standby.len()).sum();
    let largest_process = group.process_sizes.iter().copied().max().unwrap_or(0);
    let active_max = actives.div_ceil(steady.len());
    let total_max = (actives + standbys).div_ceil(steady.len() - largest_process);
    for (id, member) in steady.iter() {
        let (active, standby) = (member.owned.active.len(), member.owned.standby.len());
        if active > active_max || active + standby > total_max {
            return Err(Unsettled::Unbalanced { member: id.clone(), active, standby });
        }
    }
    Ok(())
}

/// Each member must know which processes serve the partitions of the source topic.
fn check_endpoints(group: &Group) -> Result<(), Unsettled> {
    let steady = group.steady.borrow();
    let mut expected = BTreeMap::<String, Tasks>::new();
    for member in steady.values() {
        let tasks = expected.entry(member.process.clone()).or_default();
        tasks.active.extend(source_tasks(&member.owned.active));
        tasks.standby.extend(source_tasks(&member.owned.standby));
    }
    for (id, member) in steady.iter() {
        if member.endpoints != expected {
            return Err(Unsettled::Endpoints {
                member: id.clone(),
                actual: member.endpoints.clone(),
                expected,
            });
        }
    }
    Ok(())
}

async fn check_state(client: &mut Client, expected_members: usize) -> Result<(), Unsettled> {
    let request = StreamsGroupDescribeRequest { group_ids: vec![GROUP.into()], ..Default::default() };
    let reply = client.call(0, &request).await?;
    let response = reply.decode::<StreamsGroupDescribeRequest<'_>>()?;
    let described =
        response.groups.first().ok_or_else(|| Lost::BadResponse("no group is described".to_owned()))?;
    let (state, members) = (described.group_state.to_string(), described.members.len());
    if state != "Stable" || members != expected_members {
        return Err(Unsettled::NotStable { error: described.error_code, state, members });
    }
    Ok(())
}

async fn check_internal_topics(group: &Group, client: &mut Client) -> Result<(), Unsettled> {
    let reply = client.call(12, &MetadataRequest { topics: None, ..Default::default() }).await?;
    let response = reply.decode::<MetadataRequest<'_>>()?;
    for (topic, expected) in group.application.internal_topics() {
        let listed = response.topics.iter().find(|listed| listed.name.as_deref() == Some(topic));
        let actual = listed.map_or(0, |listed| listed.partitions.len());
        if actual != expected {
            return Err(Unsettled::InternalTopic { topic, actual, expected });
        }
    }
    Ok(())
}
