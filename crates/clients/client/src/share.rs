//! Reads topics as a member of a share group (KIP-932): a queue, whose records are acquired and acknowledged one by one.
//!
//! Contract: nothing is acknowledged implicitly. A record that is not accepted or rejected is delivered again when its lock expires or
//! its session ends. An acknowledgement counts once [`ShareConsumer::commit`] has confirmed it. Records are fetched only by a poll that
//! has none left to hand out. Dropping the future of a poll or a commit loses nothing.
//!
//! Code map: `session` has the requests to one broker, `acks` the acknowledgements that wait, `inbox` what the responses brought.

mod acks;
mod inbox;
mod session;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use tokio::{
    sync::watch,
    task::{JoinError, JoinSet},
    time::sleep,
};

pub use self::{
    acks::Acknowledgement,
    inbox::{Acknowledged, ShareRecord},
};
use self::{
    inbox::Inbox,
    session::{Call, Reply, Session},
};
use crate::{
    Client, Error, Result,
    backoff::FETCH_BACKOFF,
    heartbeats::{Assignment, MemberStatus, Heartbeats, PartitionId, Subscriber, new_member_id},
};

/// The last version of ShareFetch and ShareAcknowledge that is filled in.
const VERSION: i16 = 2;

/// How a broker keeps to [`ShareOptions::records_max`] (`share.acquire.mode`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum AcquireMode {
    /// It acquires whole batches, and may exceed the limit for that.
    #[default]
    BatchOptimized,
    /// It acquires no more than the limit (KIP-1206). Apache Kafka before 4.2 acquires whole batches anyway.
    RecordLimit,
}

/// How a member of a share group behaves. Where the group begins, its isolation level and its lock timeout are the group's own
/// configuration ([`Client::alter_group_configs`]).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ShareOptions {
    /// The group.
    pub group: String,
    /// The topics to read.
    pub topics: Vec<String>,
    /// How many records a poll returns at most, and a fetch asks each broker for (`max.poll.records`). 500 by default, and at least 1.
    pub records_max: usize,
    /// How a broker keeps to that.
    pub acquire_mode: AcquireMode,
    /// About how many bytes a broker sends at a time (`fetch.max.bytes`). 50 MiB by default.
    pub bytes_max: usize,
    /// How long a broker waits for records (`fetch.max.wait.ms`). 500 ms by default.
    pub wait_max: Duration,
    /// Whether it asks one broker at a time, so that it acquires no more than one poll returns. Records that it acquires and does not
    /// process use up their deliveries. False by default.
    pub fetches_in_turn: bool,
}

impl ShareOptions {
    /// The defaults, for this group and these topics.
    pub fn new(group: impl Into<String>, topics: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            group: group.into(),
            topics: topics.into_iter().map(Into::into).collect(),
            records_max: 500,
            acquire_mode: AcquireMode::default(),
            bytes_max: 50 << 20,
            wait_max: Duration::from_millis(500),
            fetches_in_turn: false,
        }
    }
}

/// A member of a share group.
///
/// ```no_run
/// use klamm_client::{Acknowledgement, Client, ShareConsumer, ShareOptions};
///
/// # async fn run(client: Client) -> klamm_client::Result<()> {
/// let mut worker = ShareConsumer::new(client, ShareOptions::new("workers", ["jobs"]));
/// for job in worker.poll().await? {
///     println!("{:?}, delivery {}", job.record.value, job.delivery_count);
///     worker.acknowledge(&job, Acknowledgement::Accept);
/// }
/// worker.commit().await.check()?;
/// worker.close().await?.check()
/// # }
/// ```
pub struct ShareConsumer {
    /// For the coordinator, and for metadata.
    client: Client,
    /// For the sessions, whose fetches wait for records.
    fetching: Client,
    options: ShareOptions,
    member: String,
    /// Whether the coordinator may know this member.
    has_joined: bool,
    heartbeats: Option<Heartbeats>,
    assignment: Assignment,
    /// Tells when the assignment is out of date. None before it is taken.
    health: Option<watch::Receiver<MemberStatus>>,
    /// By broker.
    sessions: BTreeMap<i32, Session>,
    /// The requests under way. Each ends with its broker's id.
    calls: JoinSet<(i32, Result<Reply>)>,
    inbox: Inbox,
    /// Whether the program has renewed a record since acknowledgements were last sent.
    renews: bool,
    /// How many fetches it has made in turn.
    turns: usize,
}

impl ShareConsumer {
    /// A member to be; the first poll joins.
    pub fn new(client: Client, options: ShareOptions) -> Self {
        Self {
            member: new_member_id(&client),
            fetching: client.apart(),
            client: client.apart(),
            options,
            has_joined: false,
            heartbeats: None,
            assignment: Assignment::new(),
            health: None,
            sessions: BTreeMap::new(),
            calls: JoinSet::new(),
            inbox: Inbox::default(),
            renews: false,
            turns: 0,
        }
    }

    /// Its id in the group.
    pub fn member_id(&self) -> &str {
        &self.member
    }

    /// How long an acquired record stays with this member, unless it is renewed. None until a broker has said so.
    pub fn lock_timeout(&self) -> Option<Duration> {
        self.inbox.lock_timeout
    }

    /// Changes [`ShareOptions::records_max`] from the next poll on.
    pub fn limit(&mut self, records_max: usize) {
        self.options.records_max = records_max;
    }

    /// Whether it has partitions, and the last fetch of each found no record. Other members may still hold and release some.
    pub fn is_idle(&self) -> bool {
        let is_drained = |id: PartitionId| self.sessions.values().any(|session| session.has_drained(id));
        self.inbox.records.is_empty()
            && !self.assignment.is_empty()
            && self.assignment.iter().all(|(of, id)| is_drained((*id, of.partition)))
    }

    /// The next records; maybe none, after [`ShareOptions::wait_max`] or sooner. It also sends the acknowledgements so far.
    ///
    /// Lost sessions, new leaders and a lost membership are recovered from. After an error, the next poll tries again.
    pub async fn poll(&mut self) -> Result<Vec<ShareRecord>> {
        self.receive_finished();
        if self.inbox.records.is_empty() && self.inbox.failed.is_none() {
            self.follow_group().await?;
            self.find_leaders().await;
            self.start_fetches();
            self.wait().await;
        } else {
            self.start_acknowledgements();
        }
        if self.inbox.records.is_empty() {
            return self.inbox.failed.take().map_or(Ok(Vec::new()), Err);
        }
        let count = self.inbox.records.len().min(self.options.records_max.max(1));
        Ok(self.inbox.records.drain(..count).collect())
    }

    /// Says what becomes of a record. The next poll or commit sends that, and [`Self::commit`] reports every failure.
    ///
    /// Until then, a later acknowledgement of the record replaces this one. A renewal replaces nothing, and also renews the records that
    /// were acquired and not handed out yet.
    pub fn acknowledge(&mut self, record: &ShareRecord, how: Acknowledgement) {
        let added = match self.sessions.get_mut(&record.session.broker) {
            Some(session) => session.add(record, how),
            None => Err(Error::Other(format!("another consumer acquired this record of {}", record.of))),
        };
        if added.is_err() {
            self.inbox.note(record.of.clone(), added);
        }
        self.renews |= how == Acknowledgement::Renew;
    }

    /// Sends the acknowledgements, and waits for all of them. Returns their results since the last commit, with those that polls have sent.
    /// Failed ones are not sent again: the broker has released their records, or does so when their locks expire.
    pub async fn commit(&mut self) -> Acknowledged {
        self.flush().await;
        std::mem::take(&mut self.inbox.acknowledged)
    }

    /// Commits, releases the records that are still acquired, and leaves the group. If leaving fails, [`Self::commit`] still has the
    /// results. A later poll joins again.
    pub async fn close(&mut self) -> Result<Acknowledged> {
        while !self.calls.is_empty() {
            self.receive_next().await;
        }
        self.flush().await;
        let mut closing = Vec::new();
        for (broker, session) in &mut self.sessions {
            if let Some(call) = session.close(&mut self.inbox) {
                closing.push(send(self.fetching.clone(), *broker, call, self.client.timeout()));
            }
        }
        // A broker that does not get this releases the records when their locks expire, at the latest.
        join_all(closing).await;
        self.fetching = self.client.apart();
        self.assignment.clear();
        (self.heartbeats, self.health) = (None, None);
        if self.has_joined {
            self.subscriber().leave(&self.client).await?;
            self.has_joined = false;
        }
        Ok(std::mem::take(&mut self.inbox.acknowledged))
    }

    fn subscriber(&self) -> Subscriber {
        Subscriber {
            group: self.options.group.clone(),
            member: self.member.clone(),
            topics: self.options.topics.clone(),
            consumer: None,
        }
    }

    /// Joins if it is no member, and takes the newest assignment.
    #[klamm_env::boxed]
    async fn follow_group(&mut self) -> Result<()> {
        let health = self.health.as_mut().map(|health| health.borrow_and_update().clone());
        if health == Some(MemberStatus::Stable) {
            return Ok(());
        }
        self.health = None;
        if let Some(MemberStatus::Failed(why)) = health {
            return Err(Error::Other(why));
        }
        loop {
            if let Some((assignment, health)) = self.heartbeats.as_ref().and_then(Heartbeats::take_assignment)
            {
                self.inbox.names.extend(assignment.iter().map(|(of, id)| (*id, of.topic.clone())));
                (self.assignment, self.health) = (assignment, Some(health));
                return Ok(());
            }
            self.heartbeats = None;
            for topic in &self.options.topics {
                self.client.topic(topic, false).await?;
            }
            self.has_joined = true;
            let heartbeats = Heartbeats::join(&self.client, self.subscriber()).await?;
            self.heartbeats = Some(heartbeats);
        }
    }

    /// Asks for metadata if a leader has moved or is not known. If that fails, so do the fetches or the heartbeats.
    #[klamm_env::boxed]
    async fn find_leaders(&mut self) {
        let known = self.client.known();
        let is_unled = self.assignment.keys().any(|of| known.leader(of).is_none());
        if is_unled || self.inbox.has_moved {
            let _ = self.client.refresh(Some(self.options.topics.as_slice()), false).await;
            self.inbox.has_moved = false;
        }
    }

    /// Starts a request at each broker that leads assigned partitions or is owed acknowledgements, unless one is under way there.
    fn start_fetches(&mut self) {
        self.renew_buffered();
        let (known, now) = (self.client.known(), self.client.env().clock.monotonic());
        let mut wanted = BTreeMap::<i32, BTreeSet<PartitionId>>::new();
        for (of, id) in &self.assignment {
            if let Some(leader) = known.leader(of) {
                wanted.entry(leader.id).or_default().insert((*id, of.partition));
            }
        }
        for broker in wanted.keys() {
            self.sessions
                .entry(*broker)
                .or_insert_with(|| Session::new(*broker, &self.options.group, &self.member));
        }
        let (mut calls, mut options, mut waiting) = (Vec::new(), self.options.clone(), BTreeSet::new());
        if options.fetches_in_turn && !wanted.is_empty() {
            waiting = wanted.keys().copied().collect();
            options.wait_max /= u32::try_from(wanted.len()).unwrap_or(u32::MAX);
            if self.calls.is_empty() {
                self.turns += 1;
                let chosen = wanted.keys().nth(self.turns % wanted.len());
                waiting.retain(|broker| Some(broker) != chosen);
            }
        }
        for (broker, session) in &mut self.sessions {
            let call = match waiting.contains(broker) {
                true => session.acknowledge(),
                false => session.fetch(wanted.remove(broker).unwrap_or_default(), &options, now),
            };
            calls.extend(call.map(|call| (*broker, call)));
        }
        self.start(calls);
    }

    fn start_acknowledgements(&mut self) {
        self.renew_buffered();
        let calls = self
            .sessions
            .iter_mut()
            .filter_map(|(broker, session)| Some((*broker, session.acknowledge()?)))
            .collect();
        self.start(calls);
    }

    /// After a renewal, renews the records that wait for a poll: the program is slow, and does not know of them.
    fn renew_buffered(&mut self) {
        if !std::mem::take(&mut self.renews) {
            return;
        }
        for record in &self.inbox.records {
            if let Some(session) = self.sessions.get_mut(&record.session.broker) {
                // It fails only at a broker without renewals, which the program's own renewal reports.
                let _ = session.add(record, Acknowledgement::Renew);
            }
        }
    }

    fn start(&mut self, calls: Vec<(i32, Call)>) {
        let wait_max = self.client.timeout().saturating_add(self.options.wait_max);
        for (broker, call) in calls {
            let reply = send(self.fetching.clone(), broker, call, wait_max);
            self.calls.spawn(async move { (broker, reply.await) });
        }
    }

    /// Waits for a response, for news of the group, or until a fetch may be tried again.
    #[klamm_env::boxed]
    async fn wait(&mut self) {
        let now = self.client.env().clock.monotonic();
        let is_backing_off = self.sessions.values().any(|session| session.is_backing_off(now));
        let step = FETCH_BACKOFF.initial();
        let pause = if is_backing_off { step } else { self.options.wait_max.max(step) };
        let Some(health) = &mut self.health else { return };
        let done = tokio::select! { biased;
            Some(done) = self.calls.join_next() => done,
            _ = health.changed() => return,
            () = sleep(pause) => return,
        };
        self.receive(done);
    }

    /// Sends the acknowledgements, and waits until each has a result.
    #[klamm_env::boxed]
    async fn flush(&mut self) {
        self.receive_finished();
        self.start_acknowledgements();
        while self.sessions.values().any(Session::is_acknowledging) && !self.calls.is_empty() {
            self.receive_next().await;
            self.start_acknowledgements();
        }
    }

    #[klamm_env::boxed]
    async fn receive_next(&mut self) {
        if let Some(done) = self.calls.join_next().await {
            self.receive(done);
        }
    }

    fn receive_finished(&mut self) {
        while let Some(done) = self.calls.try_join_next() {
            self.receive(done);
        }
    }

    fn receive(&mut self, done: std::result::Result<(i32, Result<Reply>), JoinError>) {
        match done {
            Ok((broker, reply)) => {
                if let Some(session) = self.sessions.get_mut(&broker) {
                    session.receive(reply, &mut self.inbox, self.client.env().clock.monotonic());
                }
            }
            // It is not known whose request that was.
            Err(error) => {
                let error = Error::Other(format!("a request of the share consumer ended: {error}"));
                self.calls = JoinSet::new();
                for session in self.sessions.values_mut() {
                    session.end(&error, &mut self.inbox);
                }
                self.inbox.failed = Some(error);
            }
        }
    }
}

#[klamm_env::boxed]
async fn send(client: Client, broker: i32, call: Call, wait_max: Duration) -> Result<Reply> {
    let connection = client.broker_connection(broker).await?;
    match call {
        Call::Fetch(request) => connection.request(&request, VERSION, wait_max).await.map(Reply::Fetch),
        Call::Acknowledge(request) => {
            connection.request(&request, VERSION, wait_max).await.map(Reply::Acknowledge)
        }
    }
}
