//! Reads topics as a member of a group: it joins, reads its assigned partitions, and continues when the group rebalances.
//!
//! Contract: a record counts as read once the caller reports it with [`GroupConsumer::read_up_to`]. [`GroupConsumer::commit`] commits that
//! position, and so does a member that gives up partitions. A separate task sends heartbeats, so that a slow reader stays a member. In both
//! protocols, a member resumes from the group's committed offsets after each [`GroupEvent::Assigned`], even in the partitions that it
//! keeps.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{
    FutureExt as _,
    stream::{Stream, TryStreamExt as _, iter, try_unfold},
};
use klamm_protocol::ErrorCode;
use tokio::sync::watch;

use crate::{
    At, Client, Error, Fetched, Fetcher, Filter, Isolation, Result, TopicPartition,
    heartbeats::{
        ConsumerHeartbeatFields, HeartbeatMembership, HeartbeatSender, HeartbeatTask, MemberStatus,
        new_member_id,
    },
    membership::{JoinOutcome, Member},
};

/// The error codes that a coordinator returns to a member that it has removed or fenced.
const MEMBERSHIP_LOST_CODES: [ErrorCode; 4] = [
    ErrorCode::UNKNOWN_MEMBER_ID,
    ErrorCode::ILLEGAL_GENERATION,
    ErrorCode::FENCED_MEMBER_EPOCH,
    ErrorCode::STALE_MEMBER_EPOCH,
];

/// The interval at which members check their topics for new partitions (Kafka's `metadata.max.age.ms` is five minutes).
const PARTITION_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The protocol by which the members of a group get their partitions (`group.protocol`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum GroupProtocol {
    /// The group's leader computes the assignment, and all members stop during a rebalance.
    #[default]
    Classic,
    /// The broker computes the assignment, and a rebalance affects only the members whose partitions change (KIP-848).
    Consumer,
}

/// The configuration of a `GroupConsumer`.
#[derive(Debug, Clone)]
pub struct GroupOptions {
    /// The group's id.
    pub group: String,
    /// The topics to read.
    pub topics: Vec<String>,
    /// The position at which to start in partitions without a committed offset (`auto.offset.reset`).
    pub reset: At,
    /// The isolation level.
    pub isolation: Isolation,
    /// If set, only the records that match this filter are returned ([`Fetcher::only`]).
    pub filter: Option<Filter>,
    /// The time without a heartbeat after which the member is removed. In the consumer protocol, the group's configuration sets it instead.
    pub session_timeout: Duration,
    /// The time for which a rebalance waits for a member to rejoin.
    pub rebalance_timeout: Duration,
    /// The auto-commit interval (`enable.auto.commit`). If set, each poll marks the records of the previous poll as read. If None, the
    /// caller reports which records were read.
    pub commit_every: Option<Duration>,
    /// The approximate limit on the uncompressed bytes that are fetched and returned at a time ([`Fetcher::limit`]). None for as many as a
    /// broker sends.
    pub bytes_max: Option<usize>,
}

/// The identity of a group member, for [`Producer::send_offsets`](crate::Producer::send_offsets).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupMetadata {
    /// The group's id.
    pub group: String,
    /// The member's id; empty for a group without members.
    pub member: String,
    /// The generation in which the member got its partitions, or its epoch in the consumer protocol; -1 for a group without members.
    pub generation: i32,
}

impl GroupMetadata {
    /// Creates the metadata of a group without members, for consumers that assign partitions themselves.
    pub fn of(group: impl Into<String>) -> Self {
        Self { group: group.into(), member: String::new(), generation: -1 }
    }
}

/// The result of a poll of a `GroupConsumer`.
#[derive(Debug)]
pub enum GroupEvent {
    /// The member has a new assignment, which consists of these partitions.
    Assigned(Vec<TopicPartition>),
    /// Fetched records. The list may be empty.
    Fetched(Vec<Fetched>),
}

/// A consumer that reads topics as a member of a classic or consumer group.
pub struct GroupConsumer {
    client: Client,
    options: GroupOptions,
    protocol: GroupProtocol,
    assignor: Option<String>,
    member: Member,
    /// The heartbeat task of the consumer protocol; set only while the consumer is a member by that protocol.
    heartbeats: Option<HeartbeatMembership>,
    /// The state of the current assignment; None until the consumer has joined or rejoined.
    active: Option<ActiveAssignment>,
}

/// A newly received assignment, with the channel that signals when it is out of date.
struct NewAssignment {
    partitions: Vec<TopicPartition>,
    health: watch::Receiver<MemberStatus>,
    /// The classic protocol's heartbeat task, which stops with the assignment.
    heartbeat_task: Option<HeartbeatTask>,
}

struct ActiveAssignment {
    fetcher: Fetcher,
    /// The offset up to which each partition was read. The next commit stores it.
    read: BTreeMap<TopicPartition, i64>,
    committed: BTreeMap<TopicPartition, i64>,
    /// The offset after the records that the last poll returned, for each partition.
    polled: BTreeMap<TopicPartition, i64>,
    committed_at: Duration,
    health: watch::Receiver<MemberStatus>,
    _heartbeat_task: Option<HeartbeatTask>,
}

impl GroupConsumer {
    /// Creates a consumer that uses the classic protocol. The first poll joins the group.
    pub fn new(client: Client, options: GroupOptions) -> Self {
        Self {
            // Use separate connections, so that a blocking join or fetch does not delay the caller's other requests.
            client: client.apart(),
            options,
            protocol: GroupProtocol::default(),
            assignor: None,
            member: Member::default(),
            heartbeats: None,
            active: None,
        }
    }

    /// Sets the group protocol. Call it before the first poll.
    pub fn with_protocol(self, protocol: GroupProtocol) -> Self {
        Self { protocol, ..self }
    }

    /// Selects the consumer protocol with this server-side assignor, such as `range` (`group.remote.assignor`). Call it before the first
    /// poll.
    pub fn with_remote_assignor(self, name: impl Into<String>) -> Self {
        Self { protocol: GroupProtocol::Consumer, assignor: Some(name.into()), ..self }
    }

    /// Joins as a static member (`group.instance.id`). When it leaves, its partitions wait until the session timeout for a successor with
    /// the same id. Call it before the first poll.
    ///
    /// In the classic protocol, a successor fences a member that has not left. In the consumer protocol, the successor is refused with
    /// UNRELEASED_INSTANCE_ID until that member's session has timed out.
    pub fn with_instance_id(mut self, id: impl Into<String>) -> Self {
        self.member.instance = Some(id.into());
        self
    }

    /// Whether the consumer is currently a member. If not, the next poll joins, and dropping that poll's future restarts the join.
    pub fn is_joined(&self) -> bool {
        self.active.is_some()
    }

    /// Returns the next assignment or records, and joins the group if needed. It is cancel safe once the group is joined.
    pub async fn poll(&mut self) -> Result<GroupEvent> {
        if self.options.commit_every.is_some() {
            self.auto_commit().await?;
        }
        let Some(active) = &mut self.active else {
            return self.join().await.map(GroupEvent::Assigned);
        };
        let health = active.health.borrow_and_update().clone();
        match health {
            MemberStatus::Stable => {}
            MemberStatus::Rebalance => {
                // The commit fails if the group has already rebalanced. These records are then delivered again.
                let _ = self.commit().await;
                self.active = None;
                return Ok(GroupEvent::Fetched(vec![]));
            }
            MemberStatus::Lost => {
                self.active = None;
                return Ok(GroupEvent::Fetched(vec![]));
            }
            MemberStatus::Failed(reason) => {
                self.active = None;
                return Err(Error::Other(reason));
            }
        }
        let ActiveAssignment { fetcher, health, polled, .. } = active;
        let fetched = tokio::select! { biased;
            _ = health.changed() => return Ok(GroupEvent::Fetched(vec![])),
            fetched = fetcher.poll() => fetched,
        };
        match fetched {
            Err(Error::OutOfRange { of: tp, offset }) => {
                tracing::warn!(of = %tp, offset, "the group's offset is out of range; applying the reset policy");
                let committed = self.options.isolation == Isolation::ReadCommitted;
                let from =
                    self.client.offsets(std::slice::from_ref(&tp), self.options.reset, committed).await?[&tp];
                fetcher.seek(&tp, from);
                Ok(GroupEvent::Fetched(vec![]))
            }
            Ok(fetched) => {
                polled.extend(fetched.iter().map(|fetched| (fetched.of.clone(), fetched.next)));
                Ok(GroupEvent::Fetched(fetched))
            }
            Err(error) => Err(error),
        }
    }

    /// Returns a stream of records, which ends after the first error. [`GroupOptions::commit_every`] commits the records taken from it.
    pub fn stream(&mut self) -> impl Stream<Item = Result<Fetched>> {
        let polls = try_unfold(self, async |member| {
            let all = match member.poll().await? {
                GroupEvent::Fetched(all) => all,
                GroupEvent::Assigned(_) => Vec::new(),
            };
            Result::Ok(Some((iter(all.into_iter().filter(|one| !one.records.is_empty()).map(Ok)), member)))
        });
        polls.try_flatten()
    }

    /// Marks the records of the last poll as read, and commits if the auto-commit interval has passed.
    async fn auto_commit(&mut self) -> Result<()> {
        let (now, every) =
            (self.client.env().clock.monotonic(), self.options.commit_every.unwrap_or_default());
        let Some(active) = &mut self.active else { return Ok(()) };
        active.read.append(&mut active.polled);
        if now < active.committed_at + every {
            return Ok(());
        }
        active.committed_at = now;
        self.commit().await
    }

    /// Returns this member's identity, for committing offsets in a transaction.
    pub fn metadata(&self) -> GroupMetadata {
        let Member { id, generation, .. } = self.current_member();
        GroupMetadata { group: self.options.group.clone(), member: id, generation }
    }

    fn current_member(&self) -> Member {
        let generation = self.heartbeats.as_ref().map_or(self.member.generation, HeartbeatMembership::epoch);
        Member { generation, ..self.member.clone() }
    }

    /// Moves the position of an assigned partition to `offset`.
    pub fn seek(&mut self, tp: &TopicPartition, offset: i64) {
        if let Some(active) = &mut self.active {
            if self.options.commit_every.is_some() && active.read.contains_key(tp) {
                active.polled.insert(tp.clone(), offset);
            }
            active.fetcher.seek(tp, offset);
        }
    }

    /// Stops fetching from these partitions, until [`Self::resume`] or a rebalance.
    pub fn pause<'a>(&mut self, partitions: impl IntoIterator<Item = &'a TopicPartition>) {
        if let Some(active) = &mut self.active {
            active.fetcher.pause(partitions);
        }
    }

    /// Resumes fetching from these partitions.
    pub fn resume<'a>(&mut self, partitions: impl IntoIterator<Item = &'a TopicPartition>) {
        if let Some(active) = &mut self.active {
            active.fetcher.resume(partitions);
        }
    }

    /// Whether the member's assignment is still current. During a rebalance, another member may get its partitions.
    pub fn is_settled(&self) -> bool {
        self.active.as_ref().is_some_and(|active| *active.health.borrow() == MemberStatus::Stable)
    }

    /// Marks the records before offset `next` as read, so that the next commit includes them.
    pub fn read_up_to(&mut self, tp: &TopicPartition, next: i64) {
        if let Some(read) = self.active.as_mut().and_then(|active| active.read.get_mut(tp)) {
            *read = next;
        }
    }

    /// Commits the read positions that have changed since the last commit.
    pub async fn commit(&mut self) -> Result<()> {
        match self.commit_changed_offsets().await {
            // The topic was deleted, or a broker that has just started does not know it yet: the next commit tries again.
            Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => Ok(()),
            result => result,
        }
    }

    #[klamm_env::boxed]
    async fn commit_changed_offsets(&mut self) -> Result<()> {
        let Some(active) = &self.active else { return Ok(()) };
        let changed = active.read.iter().filter(|(tp, offset)| active.committed.get(tp) != Some(offset));
        let changed: BTreeMap<_, _> = changed.map(|(tp, offset)| (tp.clone(), *offset)).collect();
        if changed.is_empty() {
            return Ok(());
        }
        let committed = self.commit_as_member(&changed).boxed().await;
        match committed {
            Ok(()) => {
                if let Some(active) = &mut self.active {
                    active.committed.extend(changed);
                }
            }
            // The heartbeat task also learns of the rebalance, and the next poll rejoins.
            Err(error) if error.code() == Some(ErrorCode::REBALANCE_IN_PROGRESS) => {}
            // The coordinator has removed this member. The next poll rejoins, and these records are delivered again.
            Err(error) if error.code().is_some_and(|code| MEMBERSHIP_LOST_CODES.contains(&code)) => {
                self.active = None;
                self.heartbeats = None;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Commits offsets as this member. If a concurrent heartbeat raises the member's epoch, the commit is retried with the new epoch.
    async fn commit_as_member(&self, offsets: &BTreeMap<TopicPartition, i64>) -> Result<()> {
        let (mut backoff, env) = (self.client.backoff(), self.client.env());
        loop {
            let member = self.current_member();
            let committed = self.client.commit(&self.options.group, Some(&member), offsets).await;
            let code = committed.as_ref().err().and_then(Error::code);
            let has_ended = self.heartbeats.as_ref().is_none_or(HeartbeatMembership::has_ended);
            if has_ended || code != Some(ErrorCode::STALE_MEMBER_EPOCH) {
                return committed;
            }
            let Some(wait) = backoff.wait(env.clock.monotonic(), env.entropy.u64()) else { return committed };
            tokio::time::sleep(wait).await;
        }
    }

    /// Commits the read positions, and leaves the group. The partitions of a static member stay reserved for its successor.
    pub async fn leave(&mut self) -> Result<()> {
        if let Some(active) = self.active.as_mut().filter(|_| self.options.commit_every.is_some()) {
            active.read.append(&mut active.polled);
        }
        let committed = self.commit_changed_offsets().await;
        self.active = None;
        self.heartbeats = None;
        match self.protocol {
            _ if self.member.id.is_empty() => {}
            GroupProtocol::Classic if self.member.instance.is_some() => {}
            GroupProtocol::Classic => self.client.leave(&self.options.group, &self.member).await?,
            GroupProtocol::Consumer => self.subscriber().leave(&self.client).await?,
        }
        committed
    }

    /// Commits the initial offsets of partitions that have none. If that fails, the next member applies the reset policy itself.
    async fn commit_initial_offsets(&self, offsets: &BTreeMap<TopicPartition, i64>) {
        let mut backoff = self.client.backoff();
        while let Err(error) = self.commit_as_member(offsets).boxed().await {
            let what = "committing a group's initial offsets";
            if self.client.sleep_before_retry(&mut backoff, what, error).await.is_err() {
                return;
            }
        }
    }

    /// Returns the group's committed offsets. While an open transaction may change them, this retries without a deadline, because every
    /// transaction eventually ends or times out.
    async fn stable_offsets(&self, partitions: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, i64>> {
        loop {
            match self.client.stable_offsets(&self.options.group, partitions).await {
                Err(Error::TimedOut { last: Some(last), .. })
                    if last.code() == Some(ErrorCode::UNSTABLE_OFFSET_COMMIT) => {}
                offsets => return offsets,
            }
        }
    }

    /// Joins with the classic protocol, and starts the heartbeat task of the new generation.
    async fn join_classic_group(&mut self) -> Result<NewAssignment> {
        let partitions = loop {
            for topic in &self.options.topics {
                self.client.topic(topic, false).await?;
            }
            match self.client.join(&self.options, &mut self.member).await {
                Ok(JoinOutcome::Assigned(partitions)) => break partitions,
                // A join can time out while the other members are slow to rejoin, so retry it.
                Ok(JoinOutcome::Retry) | Err(Error::TimedOut { last: None, .. }) => {}
                Err(error) => return Err(error),
            }
        };
        let (health_sender, health) = watch::channel(MemberStatus::Stable);
        let heartbeats = run_classic_heartbeats(
            self.client.clone(),
            self.options.clone(),
            self.member.clone(),
            health_sender,
        );
        Ok(NewAssignment {
            partitions,
            health,
            heartbeat_task: Some(HeartbeatTask(tokio::spawn(heartbeats))),
        })
    }

    /// Takes the newest assignment of the consumer protocol. Joins first if the consumer is not a member.
    async fn take_assignment(&mut self) -> Result<NewAssignment> {
        loop {
            if let Some((assignment, health)) =
                self.heartbeats.as_ref().and_then(HeartbeatMembership::take_assignment)
            {
                return Ok(NewAssignment {
                    partitions: assignment.into_keys().collect(),
                    health,
                    heartbeat_task: None,
                });
            }
            self.heartbeats = None;
            for topic in &self.options.topics {
                self.client.topic(topic, false).await?;
            }
            if self.member.id.is_empty() {
                self.member.id = new_member_id(&self.client);
            }
            let heartbeats = HeartbeatMembership::join(&self.client, self.subscriber()).await?;
            self.heartbeats = Some(heartbeats);
        }
    }

    fn subscriber(&self) -> HeartbeatSender {
        HeartbeatSender {
            group: self.options.group.clone(),
            member: self.member.id.clone(),
            topics: self.options.topics.clone(),
            consumer: Some(ConsumerHeartbeatFields {
                instance: self.member.instance.clone(),
                assignor: self.assignor.clone(),
                rebalance_timeout: self.options.rebalance_timeout,
            }),
        }
    }

    /// Gets an assignment, and starts fetching its partitions from the group's committed offsets.
    #[klamm_env::boxed]
    async fn join(&mut self) -> Result<Vec<TopicPartition>> {
        self.active = None;
        let NewAssignment { partitions, health, heartbeat_task } = match self.protocol {
            GroupProtocol::Classic => self.join_classic_group().boxed().await?,
            GroupProtocol::Consumer => self.take_assignment().boxed().await?,
        };
        let committed = self.stable_offsets(&partitions).await?;
        let missing: Vec<_> = partitions.iter().filter(|tp| !committed.contains_key(*tp)).cloned().collect();
        let committed_only = self.options.isolation == Isolation::ReadCommitted;
        // The initial offsets are committed too, so that the next member starts there even if records are produced in the meantime.
        let initial_offsets = self.client.offsets(&missing, self.options.reset, committed_only).await?;
        if !initial_offsets.is_empty() {
            self.commit_initial_offsets(&initial_offsets).await;
        }
        let mut read = committed;
        read.extend(initial_offsets);
        let committed = read.clone();
        let mut fetcher = Fetcher::new(self.client.apart(), self.options.isolation, read.clone())
            .only(self.options.filter.clone());
        if let Some(bytes_max) = self.options.bytes_max {
            fetcher.limit(bytes_max);
        }
        let committed_at = self.client.env().clock.monotonic();
        let polled = BTreeMap::new();
        self.active = Some(ActiveAssignment {
            fetcher,
            read,
            committed,
            polled,
            committed_at,
            health,
            _heartbeat_task: heartbeat_task,
        });
        Ok(partitions)
    }
}

/// Sends the classic protocol's heartbeats, and reports the member's status to `health`. New partitions in the subscribed topics are
/// reported as a rebalance. Returns when the member is removed or a heartbeat fails.
async fn run_classic_heartbeats(
    client: Client,
    options: GroupOptions,
    member: Member,
    health: watch::Sender<MemberStatus>,
) {
    let (interval, clock) = (options.session_timeout / 10, client.env().clock.clone());
    let partition_counts = || {
        let metadata = client.known();
        let count = |topic| metadata.topics.get(topic).map_or(0, |topic| topic.partitions.len());
        options.topics.iter().map(count).collect::<Vec<_>>()
    };
    let (initial_counts, mut last_check) = (partition_counts(), clock.monotonic());
    loop {
        tokio::time::sleep(interval).await;
        let mut has_grown = false;
        if clock.monotonic() > last_check + PARTITION_CHECK_INTERVAL {
            last_check = clock.monotonic();
            has_grown = client.refresh(Some(&options.topics), false).await.is_ok()
                && partition_counts() > initial_counts;
        }
        let status = match client.heartbeat(&options.group, &member).await {
            Ok(ErrorCode::NONE) if has_grown => MemberStatus::Rebalance,
            Ok(ErrorCode::NONE) => continue,
            Ok(ErrorCode::REBALANCE_IN_PROGRESS) => MemberStatus::Rebalance,
            Ok(code) if MEMBERSHIP_LOST_CODES.contains(&code) => MemberStatus::Lost,
            Ok(code) => MemberStatus::Failed(format!("group {}: {code}", options.group)),
            Err(error) => MemberStatus::Failed(error.to_string()),
        };
        let rebalance = status == MemberStatus::Rebalance;
        health.send_if_modified(|health| std::mem::replace(health, status.clone()) != status);
        if !rebalance {
            return;
        }
        // During a rebalance, heartbeats continue until the consumer rejoins, which aborts this task.
    }
}
