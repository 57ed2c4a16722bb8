//! Membership in a group whose coordinator assigns: the consumer protocol (KIP-848), and share groups (KIP-932). A task sends the
//! heartbeats, and the reader takes each new assignment when it is ready.
//!
//! Invariant: a heartbeat reports as owned both the assignment that the reader has taken and the one that it may take next. So the
//! coordinator gives a partition to another member only after this one's reader has let go of it.
//! Each heartbeat has all fields, so a lost response needs no special case.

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
/// With this epoch, a static member leaves its partitions to its successor.
const STATIC_LEAVE_EPOCH: i32 = -2;
/// The last version of both heartbeats that is filled in.
const VERSION: i16 = 1;
/// The first delay between the heartbeats of a member that waits for partitions. It doubles up to the group's heartbeat interval.
const ASSIGNMENT_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// What a coordinator says to a member that it has removed.
const REMOVED: [ErrorCode; 3] =
    [ErrorCode::UNKNOWN_MEMBER_ID, ErrorCode::FENCED_MEMBER_EPOCH, ErrorCode::GROUP_ID_NOT_FOUND];

/// A topic's id, and a partition's number.
pub(crate) type PartitionId = (Uuid, i32);
/// A member's partitions, with their topics' ids.
pub(crate) type Assignment = BTreeMap<TopicPartition, Uuid>;

/// What the heartbeats of any protocol hear.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Health {
    Well,
    /// The member gets other partitions.
    Rebalance,
    /// No member any more: offsets can't be committed.
    Lost,
    Failed(String),
}

/// The task that sends heartbeats; ends when it is dropped.
pub(crate) struct Heart(pub(crate) JoinHandle<()>);

impl Drop for Heart {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// What a member says about itself.
#[derive(Debug, Clone)]
pub(crate) struct Subscriber {
    pub(crate) group: String,
    pub(crate) member: String,
    pub(crate) topics: Vec<String>,
    /// None in a share group.
    pub(crate) consumer: Option<ConsumerProfile>,
}

/// What only the members of consumer groups say.
#[derive(Debug, Clone)]
pub(crate) struct ConsumerProfile {
    pub(crate) instance: Option<String>,
    pub(crate) assignor: Option<String>,
    pub(crate) rebalance_timeout: Duration,
}

/// The response to a heartbeat.
struct Reply {
    epoch: i32,
    interval_ms: i32,
    /// None if it has not changed.
    assigned: Option<Vec<PartitionId>>,
}

/// A member id, which the client chooses (KIP-1082).
pub(crate) fn new_member_id(client: &Client) -> String {
    Uuid(client.env().entropy.bytes16()).to_string()
}

/// The partitions of each topic.
pub(crate) fn by_topic(partitions: &BTreeSet<PartitionId>) -> BTreeMap<Uuid, Vec<i32>> {
    let mut topics = BTreeMap::<Uuid, Vec<i32>>::new();
    for (topic, index) in partitions {
        topics.entry(*topic).or_default().push(*index);
    }
    topics
}

impl Subscriber {
    /// Leaves the group. It is no error if the member is gone already.
    #[klamm_env::boxed]
    pub(crate) async fn leave(&self, client: &Client) -> Result<()> {
        let is_static = self.consumer.as_ref().is_some_and(|profile| profile.instance.is_some());
        let epoch = if is_static { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH };
        match self.send(client, epoch, &BTreeSet::new()).await {
            Err(error) if !is_removed(&error) => Err(error),
            _ => Ok(()),
        }
    }

    async fn send(&self, client: &Client, epoch: i32, owned: &BTreeSet<PartitionId>) -> Result<Reply> {
        match &self.consumer {
            Some(profile) => self.send_as_consumer(client, profile, epoch, owned).boxed().await,
            None => self.send_as_share_consumer(client, epoch).boxed().await,
        }
    }

    async fn send_as_consumer(
        &self,
        client: &Client,
        profile: &ConsumerProfile,
        epoch: i32,
        owned: &BTreeSet<PartitionId>,
    ) -> Result<Reply> {
        let owned: Vec<_> = by_topic(owned)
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
        let answer = client.send_to_coordinator(&self.group, &request, VERSION, |told| told.error_code).await?;
        let response = answer.get()?;
        Error::check(response.error_code, response.error_message.as_deref(), || self.what(epoch))?;
        let assigned = response.assignment.map(|assignment| {
            assignment
                .topic_partitions
                .into_iter()
                .flat_map(|one| ids(one.topic_id, one.partitions))
                .collect()
        });
        Ok(Reply { epoch: response.member_epoch, interval_ms: response.heartbeat_interval_ms, assigned })
    }

    async fn send_as_share_consumer(&self, client: &Client, epoch: i32) -> Result<Reply> {
        let request = ShareGroupHeartbeatRequest {
            group_id: self.group.as_str().into(),
            member_id: self.member.as_str().into(),
            member_epoch: epoch,
            subscribed_topic_names: Some(self.topic_names()),
            ..Default::default()
        };
        let answer = client.send_to_coordinator(&self.group, &request, VERSION, |told| told.error_code).await?;
        let response = answer.get()?;
        Error::check(response.error_code, response.error_message.as_deref(), || self.what(epoch))?;
        let assigned = response.assignment.map(|assignment| {
            assignment
                .topic_partitions
                .into_iter()
                .flat_map(|one| ids(one.topic_id, one.partitions))
                .collect()
        });
        Ok(Reply { epoch: response.member_epoch, interval_ms: response.heartbeat_interval_ms, assigned })
    }

    fn topic_names(&self) -> Vec<Str<'_>> {
        self.topics.iter().map(|topic| Str::Borrowed(topic.as_str())).collect()
    }

    /// What a heartbeat with this epoch does, for errors.
    fn what(&self, epoch: i32) -> String {
        match epoch {
            ..JOIN_EPOCH => format!("leaving group {}", self.group),
            JOIN_EPOCH => format!("joining group {}", self.group),
            _ => format!("the heartbeat in group {}", self.group),
        }
    }
}

fn ids(topic: Uuid, partitions: Vec<i32>) -> impl Iterator<Item = PartitionId> {
    partitions.into_iter().map(move |index| (topic, index))
}

fn is_removed(error: &Error) -> bool {
    error.code().is_some_and(|code| REMOVED.contains(&code))
}

/// A membership, from the join until the member is removed or its heartbeats fail.
pub(crate) struct Heartbeats {
    shared: Arc<Shared>,
    _heart: Heart,
}

/// What the task and the reader share.
struct Shared {
    state: Mutex<State>,
    /// It changes only under the lock of `state`.
    health: watch::Sender<Health>,
    /// The reader has let go of partitions, which the coordinator should hear at once.
    released: Notify,
}

#[derive(Default)]
struct State {
    epoch: i32,
    /// What the coordinator has assigned.
    target: Assignment,
    /// What the reader has taken.
    taken: Assignment,
    has_ended: bool,
}

impl Heartbeats {
    /// Joins the group. A member that joins again keeps its id.
    #[klamm_env::boxed]
    pub(crate) async fn join(client: &Client, subscriber: Subscriber) -> Result<Self> {
        let reply = subscriber.send(client, JOIN_EPOCH, &BTreeSet::new()).await?;
        let shared = Arc::new(Shared {
            state: Mutex::default(),
            health: watch::Sender::new(Health::Well),
            released: Notify::new(),
        });
        let mut task = Task {
            client: client.clone(),
            subscriber,
            shared: Arc::clone(&shared),
            assigned: Vec::new(),
            assignment_polls: 0,
        };
        let pause = task.apply(reply).await;
        Ok(Self { shared, _heart: Heart(tokio::spawn(task.run(pause))) })
    }

    /// The member's epoch.
    pub(crate) fn epoch(&self) -> i32 {
        self.shared.state.lock().epoch
    }

    /// Whether the member has to join again.
    pub(crate) fn has_ended(&self) -> bool {
        self.shared.state.lock().has_ended
    }

    /// Lets go of the last assignment, and takes the newest. The receiver tells when that is out of date. None if the membership has ended.
    pub(crate) fn take_assignment(&self) -> Option<(Assignment, watch::Receiver<Health>)> {
        let mut state = self.shared.state.lock();
        if state.has_ended {
            return None;
        }
        let target = state.target.clone();
        if state.taken.iter().any(|(of, id)| target.get(of) != Some(id)) {
            self.shared.released.notify_one();
        }
        state.taken.clone_from(&target);
        self.shared.health.send_replace(Health::Well);
        Some((target, self.shared.health.subscribe()))
    }
}

impl Shared {
    /// The epoch and the owned partitions, for the next heartbeat.
    fn report(&self) -> (i32, BTreeSet<PartitionId>) {
        let state = self.state.lock();
        (state.epoch, state.target.iter().chain(&state.taken).map(|(of, id)| (*id, of.partition)).collect())
    }

    fn set_epoch(&self, epoch: i32) {
        self.state.lock().epoch = epoch;
    }

    fn set_target(&self, target: Assignment) {
        let mut state = self.state.lock();
        if state.target != target {
            state.target = target;
            self.health.send_replace(Health::Rebalance);
        }
    }

    fn end(&self, error: &Error) {
        let mut state = self.state.lock();
        state.has_ended = true;
        self.health.send_replace(if is_removed(error) {
            Health::Lost
        } else {
            Health::Failed(error.to_string())
        });
    }
}

/// The sender of heartbeats.
struct Task {
    client: Client,
    subscriber: Subscriber,
    shared: Arc<Shared>,
    /// The coordinator's last assignment.
    assigned: Vec<PartitionId>,
    /// Consecutive heartbeats after which the member still waited for partitions.
    assignment_polls: u32,
}

impl Task {
    async fn run(mut self, mut pause: Duration) {
        loop {
            let _ = timeout(pause, self.shared.released.notified()).await;
            let (epoch, owned) = self.shared.report();
            let reply = self.subscriber.send(&self.client, epoch, &owned).await;
            match reply {
                Ok(reply) => pause = self.apply(reply).await,
                Err(error) => {
                    self.shared.end(&error);
                    return;
                }
            }
        }
    }

    /// Passes a response on to the reader. Returns the pause before the next heartbeat.
    async fn apply(&mut self, reply: Reply) -> Duration {
        self.shared.set_epoch(reply.epoch);
        if let Some(assigned) = reply.assigned {
            self.assigned = assigned;
        }
        let mut target = named(&self.client.known(), &self.assigned);
        if target.len() < self.assigned.len() {
            // A topic is new, or was created again. If this fails, the next heartbeat tries again.
            let _ = self.client.refresh(Some(self.subscriber.topics.as_slice()), false).await;
            target = named(&self.client.known(), &self.assigned);
        }
        let is_waiting = target.is_empty() || target.len() < self.assigned.len();
        self.shared.set_target(target);
        let interval = Duration::from_millis(u64::try_from(reply.interval_ms).unwrap_or_default().max(1));
        if !is_waiting {
            self.assignment_polls = 0;
            return interval;
        }
        self.assignment_polls = self.assignment_polls.saturating_add(1);
        Backoff::exponential(ASSIGNMENT_POLL_INTERVAL, interval).delay(self.assignment_polls)
    }
}

/// Those of the partitions whose topics are known.
fn named(known: &Metadata, partitions: &[PartitionId]) -> Assignment {
    let names: BTreeMap<_, _> = known.topics.values().map(|topic| (topic.id, topic.name.as_str())).collect();
    partitions
        .iter()
        .filter_map(|(id, index)| Some((TopicPartition::new(*names.get(id)?, *index), *id)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_partition_is_owned_until_the_reader_lets_go() {
        let shared = Arc::new(Shared {
            state: Mutex::default(),
            health: watch::Sender::new(Health::Well),
            released: Notify::new(),
        });
        let heartbeats = Heartbeats { shared: Arc::clone(&shared), _heart: Heart(tokio::spawn(async {})) };
        let assign = |indexes: &[i32]| {
            shared.set_target(
                indexes.iter().map(|index| (TopicPartition::new("t", *index), Uuid::ZERO)).collect(),
            );
        };
        let owned = || shared.report().1.into_iter().map(|(_, index)| index).collect::<Vec<_>>();
        assign(&[0, 1]);
        assert_eq!(owned(), [0, 1], "the reader may take them at any moment");
        let (_, health) = heartbeats.take_assignment().unwrap();
        assign(&[0, 1]);
        assert_eq!(*health.borrow(), Health::Well);
        assign(&[1]);
        assert_eq!((health.borrow().clone(), owned()), (Health::Rebalance, vec![0, 1]));
        heartbeats.take_assignment().unwrap();
        assert_eq!(owned(), [1]);
        shared.end(&Error::Other("no broker".to_owned()));
        assert!(heartbeats.take_assignment().is_none());
    }
}
