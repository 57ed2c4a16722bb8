//! Reads topics as a member of a group: it joins, reads its assigned partitions, and continues when the group
//! rebalances.
//!
//! Contract: a record counts as read when the caller says so with [`GroupConsumer::read_up_to`].
//! [`GroupConsumer::commit`] stores that position, and so does a member that gives up partitions. A separate task sends
//! heartbeats, so that a slow reader stays a member. In both protocols, a member goes on from the group's offsets after each
//! [`GroupEvent::Assigned`], also in the partitions that it keeps.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{
    FutureExt as _,
    stream::{Stream, TryStreamExt as _, iter, try_unfold},
};
use klamm_protocol::ErrorCode;
use tokio::sync::watch;

use crate::{
    At, Client, Error, Fetched, Fetcher, Filter, Isolation, Result, TopicPartition,
    heartbeats::{ConsumerProfile, Health, Heart, Heartbeats, Subscriber, new_member_id},
    membership::{Joined, Member},
};

/// What a coordinator says to a member that it has given up.
const LOST: [ErrorCode; 4] = [
    ErrorCode::UNKNOWN_MEMBER_ID,
    ErrorCode::ILLEGAL_GENERATION,
    ErrorCode::FENCED_MEMBER_EPOCH,
    ErrorCode::STALE_MEMBER_EPOCH,
];

/// Members look this often whether their topics have new partitions (Kafka's `metadata.max.age.ms` is five minutes).
const LOOK: Duration = Duration::from_secs(60);

/// How the members of a group get their partitions (`group.protocol`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum GroupProtocol {
    /// A member assigns, and all members stop for a rebalance.
    #[default]
    Classic,
    /// The broker assigns, and only members whose partitions change notice (KIP-848).
    Consumer,
}

/// How a member behaves.
#[derive(Debug, Clone)]
pub struct GroupOptions {
    /// The group.
    pub group: String,
    /// The topics to read.
    pub topics: Vec<String>,
    /// Where to begin where the group has no offset.
    pub reset: At,
    /// Which records are shown.
    pub isolation: Isolation,
    /// Only those that this holds for ([`Fetcher::only`]).
    pub filter: Option<Filter>,
    /// After this time without a heartbeat the member is taken for dead. In the consumer protocol, the group's configuration decides that.
    pub session_timeout: Duration,
    /// How long a rebalance waits for a member.
    pub rebalance_timeout: Duration,
    /// Whether the records of the last poll count as read at the next one, and how often that is committed (`enable.auto.commit`). None if
    /// the caller says what was read.
    pub commit_every: Option<Duration>,
    /// About how many bytes are fetched and handed out at a time, uncompressed ([`Fetcher::limit`]). None for as many as a broker gives.
    pub bytes_max: Option<usize>,
}

/// Who a member is, for [`Producer::send_offsets`](crate::Producer::send_offsets).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupMetadata {
    /// The group.
    pub group: String,
    /// The member's id; empty for a group without members.
    pub member: String,
    /// The generation in which it got its partitions, or its epoch in the consumer protocol; -1 for a group without members.
    pub generation: i32,
}

impl GroupMetadata {
    /// A group without members: whoever reads keeps account of the partitions by itself.
    pub fn of(group: impl Into<String>) -> Self {
        Self { group: group.into(), member: String::new(), generation: -1 }
    }
}

/// What happened.
#[derive(Debug)]
pub enum GroupEvent {
    /// The member reads these partitions now.
    Assigned(Vec<TopicPartition>),
    /// Records came; maybe none.
    Fetched(Vec<Fetched>),
}

/// A member of a group.
pub struct GroupConsumer {
    client: Client,
    options: GroupOptions,
    protocol: GroupProtocol,
    assignor: Option<String>,
    member: Member,
    /// While it is a member by the consumer protocol.
    heartbeats: Option<Heartbeats>,
    /// While it reads an assignment.
    active: Option<Active>,
}

/// An assignment, and what tells when it ends.
struct Assigned {
    partitions: Vec<TopicPartition>,
    health: watch::Receiver<Health>,
    /// The classic protocol's heartbeats, which end with the assignment.
    heart: Option<Heart>,
}

struct Active {
    fetcher: Fetcher,
    /// How far each partition was read.
    read: BTreeMap<TopicPartition, i64>,
    committed: BTreeMap<TopicPartition, i64>,
    /// Where the records of the last poll end.
    handed_out: BTreeMap<TopicPartition, i64>,
    committed_at: Duration,
    health: watch::Receiver<Health>,
    _heart: Option<Heart>,
}

impl GroupConsumer {
    /// A member to be, of the classic protocol; the first poll joins.
    pub fn new(client: Client, options: GroupOptions) -> Self {
        Self {
            // While it waits for other members, or for records, nobody else waits.
            client: client.apart(),
            options,
            protocol: GroupProtocol::default(),
            assignor: None,
            member: Member::default(),
            heartbeats: None,
            active: None,
        }
    }

    /// Joins by this protocol. Call it before the first poll.
    pub fn with_protocol(self, protocol: GroupProtocol) -> Self {
        Self { protocol, ..self }
    }

    /// Joins by the consumer protocol, and asks the broker for this assignor, such as `range` (`group.remote.assignor`). Call it before the
    /// first poll.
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

    /// Whether it is a member now; if not, the next poll joins, and dropping that one's future would begin again.
    pub fn is_joined(&self) -> bool {
        self.active.is_some()
    }

    /// What comes next. Dropping the future loses nothing once the group is joined.
    pub async fn poll(&mut self) -> Result<GroupEvent> {
        if self.options.commit_every.is_some() {
            self.commit_handed_out().await?;
        }
        let Some(active) = &mut self.active else {
            return self.join().await.map(GroupEvent::Assigned);
        };
        let health = active.health.borrow_and_update().clone();
        match health {
            Health::Well => {}
            Health::Rebalance => {
                // The group may have moved on already; then these records come again.
                let _ = self.commit().await;
                self.active = None;
                return Ok(GroupEvent::Fetched(vec![]));
            }
            Health::Lost => {
                self.active = None;
                return Ok(GroupEvent::Fetched(vec![]));
            }
            Health::Failed(why) => {
                self.active = None;
                return Err(Error::Other(why));
            }
        }
        let Active { fetcher, health, handed_out, .. } = active;
        let fetched = tokio::select! { biased;
            _ = health.changed() => return Ok(GroupEvent::Fetched(vec![])),
            fetched = fetcher.poll() => fetched,
        };
        match fetched {
            Err(Error::OutOfRange { of, offset }) => {
                tracing::warn!(%of, offset, "the group's offset is gone; going on as for a group without one");
                let committed = self.options.isolation == Isolation::ReadCommitted;
                let from =
                    self.client.offsets(std::slice::from_ref(&of), self.options.reset, committed).await?[&of];
                fetcher.seek(&of, from);
                Ok(GroupEvent::Fetched(vec![]))
            }
            Ok(fetched) => {
                handed_out.extend(fetched.iter().map(|fetched| (fetched.of.clone(), fetched.next)));
                Ok(GroupEvent::Fetched(fetched))
            }
            Err(error) => Err(error),
        }
    }

    /// The records as a stream, which ends with the first error. [`GroupOptions::commit_every`] commits what was taken from it.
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

    /// Takes the records of the last poll for read, and commits now and then.
    async fn commit_handed_out(&mut self) -> Result<()> {
        let (now, every) =
            (self.client.env().clock.monotonic(), self.options.commit_every.unwrap_or_default());
        let Some(active) = &mut self.active else { return Ok(()) };
        active.read.append(&mut active.handed_out);
        if now < active.committed_at + every {
            return Ok(());
        }
        active.committed_at = now;
        self.commit().await
    }

    /// Who this member is, for transactions.
    pub fn metadata(&self) -> GroupMetadata {
        let Member { id, generation, .. } = self.current_member();
        GroupMetadata { group: self.options.group.clone(), member: id, generation }
    }

    fn current_member(&self) -> Member {
        let generation = self.heartbeats.as_ref().map_or(self.member.generation, Heartbeats::epoch);
        Member { generation, ..self.member.clone() }
    }

    /// Goes on from another offset of a partition that it reads.
    pub fn seek(&mut self, of: &TopicPartition, offset: i64) {
        if let Some(active) = &mut self.active {
            if self.options.commit_every.is_some() && active.read.contains_key(of) {
                active.handed_out.insert(of.clone(), offset);
            }
            active.fetcher.seek(of, offset);
        }
    }

    /// Reads nothing more from these partitions, until [`Self::resume`] or a rebalance.
    pub fn pause<'a>(&mut self, partitions: impl IntoIterator<Item = &'a TopicPartition>) {
        if let Some(active) = &mut self.active {
            active.fetcher.pause(partitions);
        }
    }

    /// Reads these partitions again.
    pub fn resume<'a>(&mut self, partitions: impl IntoIterator<Item = &'a TopicPartition>) {
        if let Some(active) = &mut self.active {
            active.fetcher.resume(partitions);
        }
    }

    /// Whether the partitions are still this member's: in a rebalance another one may get them.
    pub fn is_settled(&self) -> bool {
        self.active.as_ref().is_some_and(|active| *active.health.borrow() == Health::Well)
    }

    /// Takes note that the records before `next` were read.
    pub fn read_up_to(&mut self, of: &TopicPartition, next: i64) {
        if let Some(read) = self.active.as_mut().and_then(|active| active.read.get_mut(of)) {
            *read = next;
        }
    }

    /// Stores how far it has read, where that is news.
    pub async fn commit(&mut self) -> Result<()> {
        match self.store().await {
            // The topic was deleted, or a broker that has just started does not know it yet: the next commit tries again.
            Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => Ok(()),
            stored => stored,
        }
    }

    #[klamm_env::boxed]
    async fn store(&mut self) -> Result<()> {
        let Some(active) = &self.active else { return Ok(()) };
        let news = active.read.iter().filter(|(of, offset)| active.committed.get(of) != Some(offset));
        let news: BTreeMap<_, _> = news.map(|(of, offset)| (of.clone(), *offset)).collect();
        if news.is_empty() {
            return Ok(());
        }
        let committed = self.commit_as_member(&news).boxed().await;
        match committed {
            Ok(()) => {
                if let Some(active) = &mut self.active {
                    active.committed.extend(news);
                }
            }
            // The heartbeats hear of it too, and the next poll rejoins.
            Err(error) if error.code() == Some(ErrorCode::REBALANCE_IN_PROGRESS) => {}
            // It was taken for dead; the next poll rejoins, and these records come again.
            Err(error) if error.code().is_some_and(|code| LOST.contains(&code)) => {
                self.active = None;
                self.heartbeats = None;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Commits offsets. A heartbeat may raise the member's epoch meanwhile; then it commits again with the new one.
    async fn commit_as_member(&self, offsets: &BTreeMap<TopicPartition, i64>) -> Result<()> {
        let (mut backoff, env) = (self.client.backoff(), self.client.env());
        loop {
            let member = self.current_member();
            let committed = self.client.commit(&self.options.group, Some(&member), offsets).await;
            let code = committed.as_ref().err().and_then(Error::code);
            let has_ended = self.heartbeats.as_ref().is_none_or(Heartbeats::has_ended);
            if has_ended || code != Some(ErrorCode::STALE_MEMBER_EPOCH) {
                return committed;
            }
            let Some(wait) = backoff.wait(env.clock.monotonic(), env.entropy.u64()) else { return committed };
            tokio::time::sleep(wait).await;
        }
    }

    /// Stores how far it has read, and leaves. The partitions of a static member wait for its successor.
    pub async fn leave(&mut self) -> Result<()> {
        if let Some(active) = self.active.as_mut().filter(|_| self.options.commit_every.is_some()) {
            active.read.append(&mut active.handed_out);
        }
        let stored = self.store().await;
        self.active = None;
        self.heartbeats = None;
        match self.protocol {
            _ if self.member.id.is_empty() => {}
            GroupProtocol::Classic if self.member.instance.is_some() => {}
            GroupProtocol::Classic => self.client.leave(&self.options.group, &self.member).await?,
            GroupProtocol::Consumer => self.subscriber().leave(&self.client).await?,
        }
        stored
    }

    /// Stores where a group begins. If that fails, the next member looks for itself.
    async fn store_begins(&self, begins: &BTreeMap<TopicPartition, i64>) {
        let mut backoff = self.client.backoff();
        while let Err(error) = self.commit_as_member(begins).boxed().await {
            let what = "committing a group's initial offsets";
            if self.client.back_off(&mut backoff, what, error).await.is_err() {
                return;
            }
        }
    }

    /// The group's offsets. While a transaction may still change them, this waits: it ends by itself.
    async fn settled_offsets(&self, partitions: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, i64>> {
        loop {
            match self.client.settled_offsets(&self.options.group, partitions).await {
                Err(Error::TimedOut { last: Some(last), .. })
                    if last.code() == Some(ErrorCode::UNSTABLE_OFFSET_COMMIT) => {}
                offsets => return offsets,
            }
        }
    }

    /// Joins by the classic protocol, and starts the generation's heartbeats.
    async fn join_generation(&mut self) -> Result<Assigned> {
        let partitions = loop {
            for topic in &self.options.topics {
                self.client.topic(topic, false).await?;
            }
            match self.client.join(&self.options, &mut self.member).await {
                Ok(Joined::Assigned(partitions)) => break partitions,
                // The other members may take their time to join again.
                Ok(Joined::Again) | Err(Error::TimedOut { last: None, .. }) => {}
                Err(error) => return Err(error),
            }
        };
        let (healthy, health) = watch::channel(Health::Well);
        let heart = beat(self.client.clone(), self.options.clone(), self.member.clone(), healthy);
        Ok(Assigned { partitions, health, heart: Some(Heart(tokio::spawn(heart))) })
    }

    /// Takes the newest assignment of the consumer protocol. It joins only if it is no member.
    async fn take_assignment(&mut self) -> Result<Assigned> {
        loop {
            if let Some((assignment, health)) = self.heartbeats.as_ref().and_then(Heartbeats::take_assignment)
            {
                return Ok(Assigned { partitions: assignment.into_keys().collect(), health, heart: None });
            }
            self.heartbeats = None;
            for topic in &self.options.topics {
                self.client.topic(topic, false).await?;
            }
            if self.member.id.is_empty() {
                self.member.id = new_member_id(&self.client);
            }
            let heartbeats = Heartbeats::join(&self.client, self.subscriber()).await?;
            self.heartbeats = Some(heartbeats);
        }
    }

    fn subscriber(&self) -> Subscriber {
        Subscriber {
            group: self.options.group.clone(),
            member: self.member.id.clone(),
            topics: self.options.topics.clone(),
            consumer: Some(ConsumerProfile {
                instance: self.member.instance.clone(),
                assignor: self.assignor.clone(),
                rebalance_timeout: self.options.rebalance_timeout,
            }),
        }
    }

    /// Gets its partitions, and begins to read them at the group's offsets.
    #[klamm_env::boxed]
    async fn join(&mut self) -> Result<Vec<TopicPartition>> {
        self.active = None;
        let Assigned { partitions, health, heart } = match self.protocol {
            GroupProtocol::Classic => self.join_generation().boxed().await?,
            GroupProtocol::Consumer => self.take_assignment().boxed().await?,
        };
        let committed = self.settled_offsets(&partitions).await?;
        let missing: Vec<_> = partitions.iter().filter(|of| !committed.contains_key(*of)).cloned().collect();
        let committed_only = self.options.isolation == Isolation::ReadCommitted;
        // Where it begins is stored too: the next member goes on there, whatever comes meanwhile.
        let begins = self.client.offsets(&missing, self.options.reset, committed_only).await?;
        if !begins.is_empty() {
            self.store_begins(&begins).await;
        }
        let mut read = committed;
        read.extend(begins);
        let committed = read.clone();
        let mut fetcher = Fetcher::new(self.client.apart(), self.options.isolation, read.clone())
            .only(self.options.filter.clone());
        if let Some(bytes_max) = self.options.bytes_max {
            fetcher.limit(bytes_max);
        }
        let committed_at = self.client.env().clock.monotonic();
        let handed_out = BTreeMap::new();
        self.active =
            Some(Active { fetcher, read, committed, handed_out, committed_at, health, _heart: heart });
        Ok(partitions)
    }
}

/// Heartbeats until the group says something else than "well", or the topics have other partitions than when it began.
async fn beat(client: Client, options: GroupOptions, member: Member, health: watch::Sender<Health>) {
    let (every, clock) = (options.session_timeout / 10, client.env().clock.clone());
    let counts = || {
        let known = client.known();
        let count = |topic| known.topics.get(topic).map_or(0, |topic| topic.partitions.len());
        options.topics.iter().map(count).collect::<Vec<_>>()
    };
    let (began, mut looked) = (counts(), clock.monotonic());
    loop {
        tokio::time::sleep(every).await;
        let mut has_grown = false;
        if clock.monotonic() > looked + LOOK {
            looked = clock.monotonic();
            has_grown = client.refresh(Some(&options.topics), false).await.is_ok() && counts() > began;
        }
        let told = match client.heartbeat(&options.group, &member).await {
            Ok(ErrorCode::NONE) if has_grown => Health::Rebalance,
            Ok(ErrorCode::NONE) => continue,
            Ok(ErrorCode::REBALANCE_IN_PROGRESS) => Health::Rebalance,
            Ok(code) if LOST.contains(&code) => Health::Lost,
            Ok(code) => Health::Failed(format!("group {}: {code}", options.group)),
            Err(error) => Health::Failed(error.to_string()),
        };
        let rebalance = told == Health::Rebalance;
        health.send_if_modified(|health| std::mem::replace(health, told.clone()) != told);
        if !rebalance {
            return;
        }
        // Goes on until the reader rejoins, which ends this task.
    }
}
