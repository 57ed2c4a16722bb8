//! Membership in a group whose coordinator computes the assignment: the consumer protocol (KIP-848), and share groups (KIP-932). A task
//! sends the heartbeats, and the consumer takes each new assignment when it is ready for it.
//!
//! Invariant: a heartbeat reports as owned both the assignment that the consumer has taken and the one that it may take next. So the
//! coordinator gives a partition to another member only after this consumer has released it. Each heartbeat has all fields, so a lost
//! response needs no special case.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt as _;
use klamm_env::Backoff;
use klamm_protocol::{
    ConsumerGroupHeartbeatRequest, ErrorCode, ShareGroupHeartbeatRequest, Str, Uuid,
    consumer_group_heartbeat::RequestTopicPartitions,
};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    task::JoinHandle,
    time::timeout,
};

use crate::{Client, Error, Metadata, Result, TopicPartition};

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
/// The epoch with which a static member leaves, so that its partitions stay reserved for its successor.
const STATIC_LEAVE_EPOCH: i32 = -2;
/// The highest version of ConsumerGroupHeartbeat and ShareGroupHeartbeat that this client implements.
const HEARTBEAT_VERSION_MAX: i16 = 1;
/// The first delay between the heartbeats of a member that waits for partitions. It doubles up to the group's heartbeat interval.
const ASSIGNMENT_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The error codes that a coordinator returns to a member that it has removed.
const MEMBER_REMOVED_CODES: [ErrorCode; 3] =
    [ErrorCode::UNKNOWN_MEMBER_ID, ErrorCode::FENCED_MEMBER_EPOCH, ErrorCode::GROUP_ID_NOT_FOUND];

/// Identifies a partition by topic id and partition index.
pub(crate) type PartitionId = (Uuid, i32);
/// A member's assigned partitions, each with its topic id.
pub(crate) type Assignment = BTreeMap<TopicPartition, Uuid>;

/// A member's status, as the heartbeat task of any group protocol reports it to the consumer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MemberStatus {
    Stable,
    /// The member's assignment is changing.
    Rebalance,
    /// The member was removed from the group, and can no longer commit offsets.
    Lost,
    Failed(String),
}

/// The handle of a heartbeat task. Dropping it aborts the task.
pub(crate) struct HeartbeatTask(pub(crate) JoinHandle<()>);

impl Drop for HeartbeatTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The identity and subscription that a member sends in its heartbeats.
#[derive(Debug, Clone)]
pub(crate) struct HeartbeatSender {
    pub(crate) group: String,
    pub(crate) member: String,
    pub(crate) topics: Vec<String>,
    /// The fields that only consumer groups use; None in a share group.
    pub(crate) consumer: Option<ConsumerHeartbeatFields>,
}

/// The heartbeat fields that only the members of consumer groups send.
#[derive(Debug, Clone)]
pub(crate) struct ConsumerHeartbeatFields {
    pub(crate) instance: Option<String>,
    pub(crate) assignor: Option<String>,
    pub(crate) rebalance_timeout: Duration,
}

/// The response to a heartbeat.
struct HeartbeatReply {
    epoch: i32,
    interval_ms: i32,
    /// The member's new assignment; None if it has not changed.
    assigned: Option<Vec<PartitionId>>,
}

/// Generates a random member id. In these protocols the client chooses the id (KIP-1082).
pub(crate) fn new_member_id(client: &Client) -> String {
    Uuid(client.env().entropy.bytes16()).to_string()
}

/// Groups partition indexes by topic id.
pub(crate) fn group_by_topic(partitions: &BTreeSet<PartitionId>) -> BTreeMap<Uuid, Vec<i32>> {
    let mut topics = BTreeMap::<Uuid, Vec<i32>>::new();
    for (topic, index) in partitions {
        topics.entry(*topic).or_default().push(*index);
    }
    topics
}

impl HeartbeatSender {
    /// Leaves the group. Succeeds if the member was already removed.
    #[klamm_env::boxed]
    pub(crate) async fn leave(&self, client: &Client) -> Result<()> {
        let is_static = self.consumer.as_ref().is_some_and(|profile| profile.instance.is_some());
        let epoch = if is_static { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH };
        match self.send(client, epoch, &BTreeSet::new()).await {
            Err(error) if !is_member_removed(&error) => Err(error),
            _ => Ok(()),
        }
    }

    async fn send(
        &self,
        client: &Client,
        epoch: i32,
        owned: &BTreeSet<PartitionId>,
    ) -> Result<HeartbeatReply> {
        match &self.consumer {
            Some(profile) => self.send_as_consumer(client, profile, epoch, owned).boxed().await,
            None => self.send_as_share_consumer(client, epoch).boxed().await,
        }
    }

    async fn send_as_consumer(
        &self,
        client: &Client,
        profile: &ConsumerHeartbeatFields,
        epoch: i32,
        owned: &BTreeSet<PartitionId>,
    ) -> Result<HeartbeatReply> {
        let owned: Vec<_> = group_by_topic(owned)
            .into_iter()
            .map(|(topic_id, partitions)| RequestTopicPartitions { topic_id, partitions })
            .collect();
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.group.as_str().into(),
            member_id: self.member.as_str().into(),
            member_epoch: epoch,
            instance_id: profile.instance.as_deref().map(Str::Borrowed),
            rebalance_timeout_ms: i32::try_from(profile.rebalance_timeout.as_millis()).unwrap_or(i32::MAX),
            subscribed_topic_names: Some(self.topic_names()),
            server_assignor: profile.assignor.as_deref().map(Str::Borrowed),
            topic_partitions: Some(owned),
            ..Default::default()
        };
        let raw_response = client
            .send_to_coordinator(&self.group, &request, HEARTBEAT_VERSION_MAX, |response| response.error_code)
            .await?;
        let response = raw_response.get()?;
        Error::check(response.error_code, response.error_message.as_deref(), || self.error_context(epoch))?;
        let assigned = response.assignment.map(|assignment| {
            assignment
                .topic_partitions
                .into_iter()
                .flat_map(|one| partition_ids(one.topic_id, one.partitions))
                .collect()
        });
        Ok(HeartbeatReply {
            epoch: response.member_epoch,
            interval_ms: response.heartbeat_interval_ms,
            assigned,
        })
    }

    async fn send_as_share_consumer(&self, client: &Client, epoch: i32) -> Result<HeartbeatReply> {
        let request = ShareGroupHeartbeatRequest {
            group_id: self.group.as_str().into(),
            member_id: self.member.as_str().into(),
            member_epoch: epoch,
            subscribed_topic_names: Some(self.topic_names()),
            ..Default::default()
        };
        let raw_response = client
            .send_to_coordinator(&self.group, &request, HEARTBEAT_VERSION_MAX, |response| response.error_code)
            .await?;
        let response = raw_response.get()?;
        Error::check(response.error_code, response.error_message.as_deref(), || self.error_context(epoch))?;
        let assigned = response.assignment.map(|assignment| {
            assignment
                .topic_partitions
                .into_iter()
                .flat_map(|one| partition_ids(one.topic_id, one.partitions))
                .collect()
        });
        Ok(HeartbeatReply {
            epoch: response.member_epoch,
            interval_ms: response.heartbeat_interval_ms,
            assigned,
        })
    }

    fn topic_names(&self) -> Vec<Str<'_>> {
        self.topics.iter().map(|topic| Str::Borrowed(topic.as_str())).collect()
    }

    /// Describes the heartbeat with this epoch, for error messages.
    fn error_context(&self, epoch: i32) -> String {
        match epoch {
            ..JOIN_EPOCH => format!("leaving group {}", self.group),
            JOIN_EPOCH => format!("joining group {}", self.group),
            _ => format!("the heartbeat in group {}", self.group),
        }
    }
}

fn partition_ids(topic: Uuid, partitions: Vec<i32>) -> impl Iterator<Item = PartitionId> {
    partitions.into_iter().map(move |index| (topic, index))
}

fn is_member_removed(error: &Error) -> bool {
    error.code().is_some_and(|code| MEMBER_REMOVED_CODES.contains(&code))
}

/// One membership and its heartbeat task. It lasts from the join until the member is removed or a heartbeat fails.
pub(crate) struct HeartbeatMembership {
    shared: Arc<SharedMembership>,
    _task: HeartbeatTask,
}

/// The state that the heartbeat task and the consumer share.
struct SharedMembership {
    state: Mutex<MembershipState>,
    /// The member's status. It is updated only while `state` is locked.
    health: watch::Sender<MemberStatus>,
    /// Notified when the consumer has released partitions, so that the task reports that to the coordinator immediately.
    released: Notify,
}

#[derive(Default)]
struct MembershipState {
    epoch: i32,
    /// The latest assignment from the coordinator.
    target: Assignment,
    /// The assignment that the consumer has taken and is currently reading.
    taken: Assignment,
    has_ended: bool,
}

impl HeartbeatMembership {
    /// Joins the group, and starts the heartbeat task. A member that rejoins keeps its id.
    #[klamm_env::boxed]
    pub(crate) async fn join(client: &Client, subscriber: HeartbeatSender) -> Result<Self> {
        let reply = subscriber.send(client, JOIN_EPOCH, &BTreeSet::new()).await?;
        let shared = Arc::new(SharedMembership {
            state: Mutex::default(),
            health: watch::Sender::new(MemberStatus::Stable),
            released: Notify::new(),
        });
        let mut task = HeartbeatLoop {
            client: client.clone(),
            subscriber,
            shared: Arc::clone(&shared),
            assigned: Vec::new(),
            assignment_polls: 0,
        };
        let delay = task.apply(reply).await;
        Ok(Self { shared, _task: HeartbeatTask(tokio::spawn(task.run(delay))) })
    }

    /// Returns the member's current epoch.
    pub(crate) fn epoch(&self) -> i32 {
        self.shared.state.lock().epoch
    }

    /// Whether the membership has ended, so that the member must rejoin.
    pub(crate) fn has_ended(&self) -> bool {
        self.shared.state.lock().has_ended
    }

    /// Releases the previous assignment, and takes the newest. The receiver signals when the new assignment is out of date. Returns None if
    /// the membership has ended.
    pub(crate) fn take_assignment(&self) -> Option<(Assignment, watch::Receiver<MemberStatus>)> {
        let mut state = self.shared.state.lock();
        if state.has_ended {
            return None;
        }
        let target = state.target.clone();
        if state.taken.iter().any(|(tp, id)| target.get(tp) != Some(id)) {
            self.shared.released.notify_one();
        }
        state.taken.clone_from(&target);
        self.shared.health.send_replace(MemberStatus::Stable);
        Some((target, self.shared.health.subscribe()))
    }
}

impl SharedMembership {
    /// Returns the member's epoch and owned partitions, for the next heartbeat.
    fn epoch_and_owned(&self) -> (i32, BTreeSet<PartitionId>) {
        let state = self.state.lock();
        (state.epoch, state.target.iter().chain(&state.taken).map(|(tp, id)| (*id, tp.partition)).collect())
    }

    fn set_epoch(&self, epoch: i32) {
        self.state.lock().epoch = epoch;
    }

    fn set_target_assignment(&self, target: Assignment) {
        let mut state = self.state.lock();
        if state.target != target {
            state.target = target;
            self.health.send_replace(MemberStatus::Rebalance);
        }
    }

    fn end(&self, error: &Error) {
        let mut state = self.state.lock();
        state.has_ended = true;
        self.health.send_replace(if is_member_removed(error) {
            MemberStatus::Lost
        } else {
            MemberStatus::Failed(error.to_string())
        });
    }
}

/// The state of the background task that sends the heartbeats.
struct HeartbeatLoop {
    client: Client,
    subscriber: HeartbeatSender,
    shared: Arc<SharedMembership>,
    /// The latest assignment from the coordinator, by topic id.
    assigned: Vec<PartitionId>,
    /// The number of consecutive heartbeats after which the member was still waiting for partitions.
    assignment_polls: u32,
}

impl HeartbeatLoop {
    async fn run(mut self, mut delay: Duration) {
        loop {
            let _ = timeout(delay, self.shared.released.notified()).await;
            let (epoch, owned) = self.shared.epoch_and_owned();
            let reply = self.subscriber.send(&self.client, epoch, &owned).await;
            match reply {
                Ok(reply) => delay = self.apply(reply).await,
                Err(error) => {
                    self.shared.end(&error);
                    return;
                }
            }
        }
    }

    /// Publishes a heartbeat response to the consumer. Returns the delay before the next heartbeat.
    async fn apply(&mut self, reply: HeartbeatReply) -> Duration {
        self.shared.set_epoch(reply.epoch);
        if let Some(assigned) = reply.assigned {
            self.assigned = assigned;
        }
        let mut target = resolve_topic_names(&self.client.known(), &self.assigned);
        if target.len() < self.assigned.len() {
            // A topic id is unknown, because the topic is new or was recreated. If the refresh fails, the next heartbeat retries it.
            let _ = self.client.refresh(Some(self.subscriber.topics.as_slice()), false).await;
            target = resolve_topic_names(&self.client.known(), &self.assigned);
        }
        let is_waiting = target.is_empty() || target.len() < self.assigned.len();
        self.shared.set_target_assignment(target);
        let interval = Duration::from_millis(u64::try_from(reply.interval_ms).unwrap_or_default().max(1));
        if !is_waiting {
            self.assignment_polls = 0;
            return interval;
        }
        self.assignment_polls = self.assignment_polls.saturating_add(1);
        Backoff::exponential(ASSIGNMENT_POLL_INTERVAL, interval).delay(self.assignment_polls)
    }
}

/// Resolves topic ids to names, and omits the partitions whose topics are not in `metadata`.
fn resolve_topic_names(metadata: &Metadata, partitions: &[PartitionId]) -> Assignment {
    let names: BTreeMap<_, _> =
        metadata.topics.values().map(|topic| (topic.id, topic.name.as_str())).collect();
    partitions
        .iter()
        .filter_map(|(id, index)| Some((TopicPartition::new(*names.get(id)?, *index), *id)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn partition_is_owned_until_consumer_releases_it() {
        let shared = Arc::new(SharedMembership {
            state: Mutex::default(),
            health: watch::Sender::new(MemberStatus::Stable),
            released: Notify::new(),
        });
        let heartbeats =
            HeartbeatMembership { shared: Arc::clone(&shared), _task: HeartbeatTask(tokio::spawn(async {})) };
        let assign = |indexes: &[i32]| {
            shared.set_target_assignment(
                indexes.iter().map(|index| (TopicPartition::new("t", *index), Uuid::ZERO)).collect(),
            );
        };
        let owned = || shared.epoch_and_owned().1.into_iter().map(|(_, index)| index).collect::<Vec<_>>();
        assign(&[0, 1]);
        assert_eq!(owned(), [0, 1], "the reader may take them at any moment");
        let (_, health) = heartbeats.take_assignment().unwrap();
        assign(&[0, 1]);
        assert_eq!(*health.borrow(), MemberStatus::Stable);
        assign(&[1]);
        assert_eq!((health.borrow().clone(), owned()), (MemberStatus::Rebalance, vec![0, 1]));
        heartbeats.take_assignment().unwrap();
        assert_eq!(owned(), [1]);
        shared.end(&Error::Other("no broker".to_owned()));
        assert!(heartbeats.take_assignment().is_none());
    }
}
