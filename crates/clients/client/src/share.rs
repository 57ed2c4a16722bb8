//! Reads topics as a member of a share group (KIP-932): a queue, whose records are acquired and acknowledged one by one.
//!
//! Contract: nothing is acknowledged implicitly. A record that is not accepted or rejected is delivered again when its lock expires or its
//! session ends. An acknowledgement counts once [`ShareConsumer::commit`] has confirmed it. A poll fetches only when no buffered records
//! are left. Dropping the future of a poll or a commit loses nothing.
//!
//! Code map: `session` has the requests to one broker, `acks` the pending acknowledgements, and `inbox` the buffered results of responses.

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
    inbox::ShareResults,
    session::{SessionRequest, SessionResponse, ShareSession},
};
use crate::{
    Client, Error, Result,
    backoff::FETCH_BACKOFF,
    heartbeats::{
        Assignment, HeartbeatMembership, HeartbeatSender, MemberStatus, PartitionId, new_member_id,
    },
};

/// The highest version of ShareFetch and ShareAcknowledge that this client implements.
const SHARE_VERSION_MAX: i16 = 2;

/// How strictly a broker applies [`ShareOptions::records_max`] (`share.acquire.mode`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum AcquireMode {
    /// The broker acquires complete batches, and may exceed the limit to do so.
    #[default]
    BatchOptimized,
    /// The broker acquires no more records than the limit (KIP-1206). Apache Kafka before 4.2 acquires complete batches anyway.
    RecordLimit,
}

/// The configuration of a `ShareConsumer`. The initial offsets, the isolation level and the lock timeout are part of the group's own
/// configuration ([`Client::alter_group_configs`]).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ShareOptions {
    /// The group's id.
    pub group: String,
    /// The topics to read.
    pub topics: Vec<String>,
    /// The maximum number of records that a poll returns, and that a fetch requests from each broker (`max.poll.records`). 500 by default,
    /// and at least 1.
    pub records_max: usize,
    /// How strictly a broker applies `records_max`.
    pub acquire_mode: AcquireMode,
    /// The approximate size limit of a fetch response (`fetch.max.bytes`). 50 MiB by default.
    pub bytes_max: usize,
    /// How long a broker waits for records (`fetch.max.wait.ms`). 500 ms by default.
    pub wait_max: Duration,
    /// Whether the consumer fetches from one broker at a time, so that it acquires no more records than one poll returns. Records that it
    /// acquires and does not process use up their delivery attempts. False by default.
    pub fetches_in_turn: bool,
}

impl ShareOptions {
    /// Creates the default options for this group and these topics.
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
    /// The client for coordinator and metadata requests.
    client: Client,
    /// The client for the share sessions. It has its own connections, because fetches block while they wait for records.
    fetch_client: Client,
    options: ShareOptions,
    member: String,
    /// Whether a join was attempted, so that the coordinator may know this member and `close` must leave the group.
    has_joined: bool,
    heartbeats: Option<HeartbeatMembership>,
    assignment: Assignment,
    /// Signals when the assignment is out of date. None until an assignment is taken.
    health: Option<watch::Receiver<MemberStatus>>,
    /// The share session with each broker, by broker id.
    sessions: BTreeMap<i32, ShareSession>,
    /// The requests in flight. Each task returns its broker's id with the response.
    calls: JoinSet<(i32, Result<SessionResponse>)>,
    inbox: ShareResults,
    /// Whether the application has renewed a record's lock since acknowledgements were last sent.
    has_new_renewal: bool,
    /// The number of round-robin fetches so far, which selects the next broker if `fetches_in_turn` is set.
    round_robin_count: usize,
}

impl ShareConsumer {
    /// Creates a share consumer. The first poll joins the group.
    pub fn new(client: Client, options: ShareOptions) -> Self {
        Self {
            member: new_member_id(&client),
            fetch_client: client.apart(),
            client: client.apart(),
            options,
            has_joined: false,
            heartbeats: None,
            assignment: Assignment::new(),
            health: None,
            sessions: BTreeMap::new(),
            calls: JoinSet::new(),
            inbox: ShareResults::default(),
            has_new_renewal: false,
            round_robin_count: 0,
        }
    }

    /// Returns the consumer's member id in the group.
    pub fn member_id(&self) -> &str {
        &self.member
    }

    /// Returns the time for which an acquired record stays locked to this member, unless it is renewed. None until a broker has reported
    /// it.
    pub fn lock_timeout(&self) -> Option<Duration> {
        self.inbox.lock_timeout
    }

    /// Changes [`ShareOptions::records_max`] from the next poll on.
    pub fn limit(&mut self, records_max: usize) {
        self.options.records_max = records_max;
    }

    /// Whether the consumer has partitions, and the last fetch of each returned no records. Other members may still hold records and
    /// release them later.
    pub fn is_idle(&self) -> bool {
        let is_drained = |id: PartitionId| self.sessions.values().any(|session| session.has_drained(id));
        self.inbox.records.is_empty()
            && !self.assignment.is_empty()
            && self.assignment.iter().all(|(tp, id)| is_drained((*id, tp.partition)))
    }

    /// Returns the next records, or none after at most [`ShareOptions::wait_max`]. Also sends the pending acknowledgements.
    ///
    /// The consumer recovers from lost sessions, leader changes and a lost membership. After an error, the next poll retries.
    pub async fn poll(&mut self) -> Result<Vec<ShareRecord>> {
        self.receive_finished_responses();
        if self.inbox.records.is_empty() && self.inbox.deferred_error.is_none() {
            self.update_assignment().await?;
            self.refresh_leaders().await;
            self.start_fetches();
            self.wait_for_event().await;
        } else {
            self.start_acknowledgements();
        }
        if self.inbox.records.is_empty() {
            return self.inbox.deferred_error.take().map_or(Ok(Vec::new()), Err);
        }
        let count = self.inbox.records.len().min(self.options.records_max.max(1));
        Ok(self.inbox.records.drain(..count).collect())
    }

    /// Acknowledges a record. The next poll or commit sends the acknowledgement, and [`Self::commit`] reports every failure.
    ///
    /// Until it is sent, a later acknowledgement of the record replaces this one. A renewal replaces nothing, and also renews the acquired
    /// records that no poll has returned yet.
    pub fn acknowledge(&mut self, record: &ShareRecord, acknowledgement: Acknowledgement) {
        let added = match self.sessions.get_mut(&record.session.broker) {
            Some(session) => session.add(record, acknowledgement),
            None => Err(Error::Other(format!("another consumer acquired this record of {}", record.of))),
        };
        if added.is_err() {
            self.inbox.record_ack_result(record.of.clone(), added);
        }
        self.has_new_renewal |= acknowledgement == Acknowledgement::Renew;
    }

    /// Sends the pending acknowledgements, and waits for all results. Returns the results since the last commit, including those of
    /// acknowledgements that polls have sent. Failed ones are not retried: the broker has released their records, or does so when their
    /// locks expire.
    pub async fn commit(&mut self) -> Acknowledged {
        self.flush().await;
        std::mem::take(&mut self.inbox.acknowledged)
    }

    /// Commits, releases the records that are still acquired, and leaves the group. If leaving fails, [`Self::commit`] still returns the
    /// acknowledgement results. A later poll rejoins the group.
    pub async fn close(&mut self) -> Result<Acknowledged> {
        while !self.calls.is_empty() {
            self.receive_next_response().await;
        }
        self.flush().await;
        let mut closing = Vec::new();
        for (broker, session) in &mut self.sessions {
            if let Some(call) = session.close(&mut self.inbox) {
                closing.push(send_session_request(
                    self.fetch_client.clone(),
                    *broker,
                    call,
                    self.client.timeout(),
                ));
            }
        }
        // Errors are ignored: a broker that misses the close request releases the records when their locks expire, at the latest.
        join_all(closing).await;
        self.fetch_client = self.client.apart();
        self.assignment.clear();
        (self.heartbeats, self.health) = (None, None);
        if self.has_joined {
            self.subscriber().leave(&self.client).await?;
            self.has_joined = false;
        }
        Ok(std::mem::take(&mut self.inbox.acknowledged))
    }

    fn subscriber(&self) -> HeartbeatSender {
        HeartbeatSender {
            group: self.options.group.clone(),
            member: self.member.clone(),
            topics: self.options.topics.clone(),
            consumer: None,
        }
    }

    /// Joins the group if the consumer is not a member, and takes the newest assignment.
    #[klamm_env::boxed]
    async fn update_assignment(&mut self) -> Result<()> {
        let health = self.health.as_mut().map(|health| health.borrow_and_update().clone());
        if health == Some(MemberStatus::Stable) {
            return Ok(());
        }
        self.health = None;
        if let Some(MemberStatus::Failed(reason)) = health {
            return Err(Error::Other(reason));
        }
        loop {
            if let Some((assignment, health)) =
                self.heartbeats.as_ref().and_then(HeartbeatMembership::take_assignment)
            {
                self.inbox.topic_names.extend(assignment.iter().map(|(tp, id)| (*id, tp.topic.clone())));
                (self.assignment, self.health) = (assignment, Some(health));
                return Ok(());
            }
            self.heartbeats = None;
            for topic in &self.options.topics {
                self.client.topic(topic, false).await?;
            }
            self.has_joined = true;
            let heartbeats = HeartbeatMembership::join(&self.client, self.subscriber()).await?;
            self.heartbeats = Some(heartbeats);
        }
    }

    /// Refreshes the metadata if a leader has moved or is unknown. A failure is ignored, because the fetches or heartbeats then report it.
    #[klamm_env::boxed]
    async fn refresh_leaders(&mut self) {
        let metadata = self.client.known();
        let lacks_leader = self.assignment.keys().any(|tp| metadata.leader(tp).is_none());
        if lacks_leader || self.inbox.needs_refresh {
            let _ = self.client.refresh(Some(self.options.topics.as_slice()), false).await;
            self.inbox.needs_refresh = false;
        }
    }

    /// Starts a request at each broker that leads assigned partitions or has pending acknowledgements, unless one is already in flight
    /// there.
    fn start_fetches(&mut self) {
        self.renew_buffered_records();
        let (metadata, now) = (self.client.known(), self.client.env().clock.monotonic());
        let mut wanted = BTreeMap::<i32, BTreeSet<PartitionId>>::new();
        for (tp, id) in &self.assignment {
            if let Some(leader) = metadata.leader(tp) {
                wanted.entry(leader.id).or_default().insert((*id, tp.partition));
            }
        }
        for broker in wanted.keys() {
            self.sessions
                .entry(*broker)
                .or_insert_with(|| ShareSession::new(*broker, &self.options.group, &self.member));
        }
        let (mut calls, mut options, mut waiting) = (Vec::new(), self.options.clone(), BTreeSet::new());
        if options.fetches_in_turn && !wanted.is_empty() {
            waiting = wanted.keys().copied().collect();
            options.wait_max /= u32::try_from(wanted.len()).unwrap_or(u32::MAX);
            if self.calls.is_empty() {
                self.round_robin_count += 1;
                let chosen = wanted.keys().nth(self.round_robin_count % wanted.len());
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
        self.start_requests(calls);
    }

    fn start_acknowledgements(&mut self) {
        self.renew_buffered_records();
        let calls = self
            .sessions
            .iter_mut()
            .filter_map(|(broker, session)| Some((*broker, session.acknowledge()?)))
            .collect();
        self.start_requests(calls);
    }

    /// After a renewal, also renews the buffered records: the application is slow, and can't renew records that it has not received yet.
    fn renew_buffered_records(&mut self) {
        if !std::mem::take(&mut self.has_new_renewal) {
            return;
        }
        for record in &self.inbox.records {
            if let Some(session) = self.sessions.get_mut(&record.session.broker) {
                // This fails only if the broker does not support renewals, and the application's own renewal already reports that.
                let _ = session.add(record, Acknowledgement::Renew);
            }
        }
    }

    fn start_requests(&mut self, calls: Vec<(i32, SessionRequest)>) {
        let wait_max = self.client.timeout().saturating_add(self.options.wait_max);
        for (broker, call) in calls {
            let reply = send_session_request(self.fetch_client.clone(), broker, call, wait_max);
            self.calls.spawn(async move { (broker, reply.await) });
        }
    }

    /// Waits for a response, for a change of the member's status, or until a fetch may be retried.
    #[klamm_env::boxed]
    async fn wait_for_event(&mut self) {
        let now = self.client.env().clock.monotonic();
        let is_backing_off = self.sessions.values().any(|session| session.is_backing_off(now));
        let step = FETCH_BACKOFF.initial();
        let delay = if is_backing_off { step } else { self.options.wait_max.max(step) };
        let Some(health) = &mut self.health else { return };
        let done = tokio::select! { biased;
            Some(done) = self.calls.join_next() => done,
            _ = health.changed() => return,
            () = sleep(delay) => return,
        };
        self.handle_response(done);
    }

    /// Sends the acknowledgements, and waits until each has a result.
    #[klamm_env::boxed]
    async fn flush(&mut self) {
        self.receive_finished_responses();
        self.start_acknowledgements();
        while self.sessions.values().any(ShareSession::has_outstanding_acks) && !self.calls.is_empty() {
            self.receive_next_response().await;
            self.start_acknowledgements();
        }
    }

    #[klamm_env::boxed]
    async fn receive_next_response(&mut self) {
        if let Some(done) = self.calls.join_next().await {
            self.handle_response(done);
        }
    }

    fn receive_finished_responses(&mut self) {
        while let Some(done) = self.calls.try_join_next() {
            self.handle_response(done);
        }
    }

    fn handle_response(&mut self, done: std::result::Result<(i32, Result<SessionResponse>), JoinError>) {
        match done {
            Ok((broker, reply)) => {
                if let Some(session) = self.sessions.get_mut(&broker) {
                    session.receive(reply, &mut self.inbox, self.client.env().clock.monotonic());
                }
            }
            // The task's broker is unknown, so all sessions are reset.
            Err(error) => {
                let error = Error::Other(format!("a request task of the share consumer failed: {error}"));
                self.calls = JoinSet::new();
                for session in self.sessions.values_mut() {
                    session.reset(&error, &mut self.inbox);
                }
                self.inbox.deferred_error = Some(error);
            }
        }
    }
}

#[klamm_env::boxed]
async fn send_session_request(
    client: Client,
    broker: i32,
    call: SessionRequest,
    wait_max: Duration,
) -> Result<SessionResponse> {
    let connection = client.broker_connection(broker).await?;
    match call {
        SessionRequest::Fetch(request) => {
            connection.request(&request, SHARE_VERSION_MAX, wait_max).await.map(SessionResponse::Fetch)
        }
        SessionRequest::Acknowledge(request) => {
            connection.request(&request, SHARE_VERSION_MAX, wait_max).await.map(SessionResponse::Acknowledge)
        }
    }
}
