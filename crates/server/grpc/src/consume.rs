//! Sends messages as they come: of partitions, or to a member of a group.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures_util::stream;
use klamm_broker::Principal;
use klamm_client::{
    At, Client, Fetched, Fetcher, Filter, GroupConsumer, GroupEvent, GroupOptions, Isolation, Record,
    TopicPartition,
};
use parking_lot::Mutex;
use tokio::{
    sync::{
        Semaphore,
        mpsc::{self, Sender},
    },
    time::{MissedTickBehavior, interval, sleep, timeout},
};
use tonic::Status;

use crate::{Streamed, status::status, subscribe, unacknowledged::Unacknowledged, v1};

/// A response has about so many bytes at most: clients refuse those above 4 MB, unless they are told otherwise.
const RESPONSE_BYTES: usize = 1 << 20;
/// What the responses of all streams have, at most; so if there are many streams, they have smaller ones.
const RESPONSES_BYTES: usize = 128 << 20;
/// Streams beyond this number are refused.
const STREAMS_MAX: usize = 1000;
/// Messages that the caller does not take in this time are dropped, and read again when it takes more.
const PATIENCE: Duration = Duration::from_millis(200);
/// So many messages may be open where the caller names no number.
const UNACKNOWLEDGED_MAX: usize = 1_000_000;
/// What is fetched at a time, uncompressed.
const FETCH_BYTES: usize = 8 << 20;
/// Acknowledged messages are noted in the group this often.
const COMMIT_EVERY: Duration = Duration::from_secs(1);
/// A member that waits for acknowledgements looks this often whether the group rebalances.
const LOOK: Duration = Duration::from_millis(300);
/// Acknowledgements that wait to be noted.
const ACKNOWLEDGEMENTS_MAX: usize = 100;

type Answers = Sender<Result<v1::ConsumeResponse, Status>>;

/// A member's user, and where its acknowledgements go.
type Acknowledger = (Principal, Sender<v1::AcknowledgeRequest>);

/// Who consumes here.
#[derive(Clone)]
pub(crate) struct Consumers {
    broker: i32,
    /// The members of groups, by the names that they were told: the broker's id, and a secret.
    members: Arc<Mutex<BTreeMap<String, Acknowledger>>>,
    /// A permit for each stream more.
    streams: Arc<Semaphore>,
}

impl Consumers {
    pub(crate) fn new(broker: i32) -> Self {
        Self { broker, members: Arc::default(), streams: Arc::new(Semaphore::new(STREAMS_MAX)) }
    }

    pub(crate) async fn acknowledge(
        &self,
        caller: &Principal,
        told: v1::AcknowledgeRequest,
    ) -> Result<v1::AcknowledgeResponse, Status> {
        if let Some(Ok(broker)) = told.consumer.split_once('-').map(|(id, _)| id.parse::<i32>())
            && broker != self.broker
        {
            let mut elsewhere = Status::failed_precondition(format!(
                "broker {broker} has this consumer's stream: acknowledge there"
            ));
            elsewhere.metadata_mut().insert("klamm-broker-id", broker.into());
            return Err(elsewhere);
        }
        let of = self.members.lock().get(&told.consumer).cloned();
        let gone = || Status::not_found("no such consumer: its stream has ended");
        let (owner, member) = of.ok_or_else(gone)?;
        if owner.to_text() != caller.to_text() {
            return Err(Status::permission_denied(
                "the stream belongs to another user, or to other groups of this one: acknowledge with the same login",
            ));
        }
        member.send(told).await.map_err(|_| gone())?;
        Ok(v1::AcknowledgeResponse {})
    }

    /// How large a response may be now.
    fn response_bytes(&self) -> usize {
        let open = STREAMS_MAX - self.streams.available_permits();
        RESPONSE_BYTES.min(RESPONSES_BYTES / open.max(1))
    }
}

/// Begins a stream.
pub(crate) async fn consume(
    client: Client,
    owner: Principal,
    mut asked: v1::ConsumeRequest,
    consumers: Consumers,
) -> Result<Streamed<v1::ConsumeResponse>, Status> {
    let (answers, mut stream) = mpsc::channel(1);
    let at = match asked.start {
        None | Some(v1::consume_request::Start::Earliest(false)) => At::Latest,
        Some(v1::consume_request::Start::Earliest(true)) => At::Earliest,
        Some(v1::consume_request::Start::TimeMs(ms)) => At::Time(ms),
        Some(v1::consume_request::Start::Offset(_)) => At::Earliest,
    };
    let full = |_| Status::resource_exhausted(format!("there are {STREAMS_MAX} streams already"));
    let permit = Arc::clone(&consumers.streams).try_acquire_owned().map_err(full)?;
    if asked.topics.is_empty() && !asked.group.is_empty() {
        asked.topics = subscribe::topics(&client, &asked.group).await?;
    }
    if asked.topics.is_empty() {
        return Err(Status::invalid_argument("specify the topics to consume"));
    }
    let filter = match &*asked.r#where {
        "" => None,
        text => Some(text.parse::<Filter>().map_err(|error| Status::invalid_argument(error.to_string()))?),
    };
    if asked.group.is_empty() {
        let positions = positions(&client, &asked, at).await?;
        let fetcher = Fetcher::new(client, Isolation::ReadCommitted, positions).only(filter);
        tokio::spawn(async move {
            send_all(fetcher, answers, consumers).await;
            drop(permit);
        });
    } else {
        if !asked.partitions.is_empty() || matches!(asked.start, Some(v1::consume_request::Start::Offset(_)))
        {
            return Err(Status::invalid_argument("partitions and offsets can't be specified with a group"));
        }
        for topic in &asked.topics {
            client.topic(topic, false).await.map_err(status)?;
        }
        let options = GroupOptions {
            group: asked.group,
            topics: asked.topics,
            reset: at,
            isolation: Isolation::ReadCommitted,
            filter,
            session_timeout: Duration::from_secs(45),
            rebalance_timeout: Duration::from_secs(60),
            commit_every: None,
            bytes_max: Some(FETCH_BYTES),
        };
        let name =
            format!("{}-{:032x}", consumers.broker, u128::from_be_bytes(client.env().entropy.bytes16()));
        let (acknowledge, acknowledged) = mpsc::channel(ACKNOWLEDGEMENTS_MAX);
        consumers.members.lock().insert(name.clone(), (owner, acknowledge));
        let member = Member {
            group: GroupConsumer::new(client, options),
            unacknowledged: Unacknowledged::default(),
            unacknowledged_max: match asked.unacknowledged_max {
                0 => UNACKNOWLEDGED_MAX,
                some => some as usize,
            },
            name: Some(name.clone()),
            outgoing: VecDeque::new(),
        };
        tokio::spawn(async move {
            member.serve(acknowledged, &answers).await;
            consumers.members.lock().remove(&name);
            drop(permit);
        });
    }
    Ok(Box::pin(stream::poll_fn(move |cx| stream.poll_recv(cx))))
}

async fn positions(
    client: &Client,
    asked: &v1::ConsumeRequest,
    at: At,
) -> Result<BTreeMap<TopicPartition, i64>, Status> {
    let mut all = Vec::new();
    for topic in &asked.topics {
        match &asked.partitions[..] {
            [] => all.extend(client.partitions(topic, None).await.map_err(status)?),
            some => {
                for partition in some {
                    all.extend(client.partitions(topic, Some(*partition)).await.map_err(status)?);
                }
            }
        }
    }
    if let Some(v1::consume_request::Start::Offset(offset)) = asked.start {
        if offset < 0 {
            let last =
                client.offsets_of_last(&all, offset.unsigned_abs(), Isolation::ReadCommitted, FETCH_BYTES);
            return last.await.map_err(status);
        }
        return Ok(all.into_iter().map(|of| (of, offset)).collect());
    }
    client.offsets(&all, at, true).await.map_err(status)
}

async fn send_all(mut fetcher: Fetcher, answers: Answers, consumers: Consumers) {
    loop {
        let bytes_max = consumers.response_bytes();
        fetcher.limit(FETCH_BYTES.min(bytes_max * 8));
        let fetched = tokio::select! { biased;
            () = answers.closed() => return,
            fetched = fetcher.poll() => fetched,
        };
        let mut waiting: VecDeque<_> = match fetched {
            Ok(fetched) => fetched.into_iter().flat_map(|one| responses(one, bytes_max)).collect(),
            Err(error) => {
                let _ = answers.send(Err(status(error))).await;
                return;
            }
        };
        while !waiting.is_empty() {
            match timeout(PATIENCE, answers.reserve()).await {
                Ok(Ok(place)) => place.send(waiting.pop_front().map(Ok).expect("there is one")),
                Ok(Err(_)) => return,
                Err(_) => {
                    // The earliest of each partition counts.
                    for message in waiting.drain(..).rev().filter_map(|one| one.messages.into_iter().next()) {
                        fetcher.seek(&TopicPartition::new(message.topic, message.partition), message.offset);
                    }
                    fetcher.forget();
                    if answers.reserve().await.is_err() {
                        return;
                    }
                }
            }
        }
    }
}

/// The messages of a partition, in pieces that clients take.
fn responses(fetched: Fetched, bytes_max: usize) -> Vec<v1::ConsumeResponse> {
    let (mut all, mut open, mut bytes) = (Vec::new(), Vec::new(), 0);
    for record in fetched.records {
        let more = record.bytes_max();
        if bytes > 0 && bytes + more > bytes_max {
            all.push(v1::ConsumeResponse { consumer: String::new(), messages: std::mem::take(&mut open) });
            bytes = 0;
        }
        bytes += more;
        open.push(consumed(&fetched.of, record));
    }
    if !open.is_empty() {
        all.push(v1::ConsumeResponse { consumer: String::new(), messages: open });
    }
    all
}

fn consumed(of: &TopicPartition, record: Record) -> v1::Consumed {
    let header = |(name, value): klamm_client::Header| v1::Header {
        name,
        value_is_null: value.is_none(),
        value: value.unwrap_or_default().into(),
    };
    v1::Consumed {
        topic: of.topic.clone(),
        partition: of.partition,
        offset: record.offset,
        timestamp_ms: record.timestamp_ms,
        key: record.key.map(Into::into),
        value: record.value.map(Into::into),
        headers: record.headers.into_iter().map(header).collect(),
    }
}

/// A member of a group, on behalf of a caller.
struct Member {
    group: GroupConsumer,
    unacknowledged: Unacknowledged,
    unacknowledged_max: usize,
    /// What the caller is told once it is a member: from then on it misses nothing.
    name: Option<String>,
    outgoing: VecDeque<v1::ConsumeResponse>,
}

impl Member {
    /// Until the caller goes away, or something fails.
    async fn serve(mut self, mut acknowledged: mpsc::Receiver<v1::AcknowledgeRequest>, answers: &Answers) {
        let mut tick = interval(COMMIT_EVERY);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_joined = self.group.is_joined();
            if !is_joined {
                // Others may have the partitions by now.
                self.unacknowledged.forget();
                self.outgoing.retain(|response| response.messages.is_empty());
            }
            let room = self.room();
            let sends = self.outgoing.front().is_some_and(|next| next.messages.is_empty() || room > 0);
            let polls = self.outgoing.is_empty() && room > 0;
            // However busy the caller is, the others of the group wait for this member.
            let event = if is_joined && !self.group.is_settled() {
                self.group.poll().await
            } else {
                tokio::select! { biased;
                () = answers.closed() => break,
                // Whoever joins is not disturbed: it would begin again.
                Some(told) = acknowledged.recv(), if is_joined => {
                    self.acknowledge(told);
                    continue;
                }
                _ = tick.tick(), if is_joined => {
                    self.group.commit().await.map(|()| GroupEvent::Fetched(vec![]))
                }
                Ok(place) = answers.reserve(), if sends => {
                    if let Some(response) = self.next(room) {
                        place.send(Ok(response));
                    }
                    continue;
                }
                event = self.group.poll(), if polls => event,
                () = sleep(LOOK), if !polls => match self.group.is_joined() && !self.group.is_settled() {
                    true => self.group.poll().await,
                    false => continue,
                },
                }
            };
            match event {
                Ok(GroupEvent::Assigned(_)) => {
                    self.unacknowledged.forget();
                    let told =
                        self.name.take().map(|consumer| v1::ConsumeResponse { consumer, messages: vec![] });
                    self.outgoing.extend(told);
                }
                Ok(GroupEvent::Fetched(all)) => all.into_iter().for_each(|fetched| self.take(fetched)),
                Err(error) => {
                    // A caller that waits for its acknowledgement reads nothing.
                    acknowledged.close();
                    let _ = answers.send(Err(status(error))).await;
                    break;
                }
            }
        }
        acknowledged.close();
        while let Ok(told) = acknowledged.try_recv() {
            self.acknowledge(told);
        }
        if let Err(error) = self.group.leave().await {
            tracing::debug!(%error, "a caller's place in a group was given up without a word");
        }
    }

    /// How many messages more may be open.
    fn room(&self) -> usize {
        let waiting: usize = self.outgoing.iter().map(|response| response.messages.len()).sum();
        let sent = self.unacknowledged.count().saturating_sub(waiting);
        self.unacknowledged_max.saturating_sub(sent)
    }

    /// What is sent next: so many messages at most.
    fn next(&mut self, room: usize) -> Option<v1::ConsumeResponse> {
        let mut response = self.outgoing.pop_front()?;
        if response.messages.len() > room {
            let rest = response.messages.split_off(room);
            self.outgoing.push_front(v1::ConsumeResponse { consumer: String::new(), messages: rest });
        }
        Some(response)
    }

    fn take(&mut self, fetched: Fetched) {
        let offsets = fetched.records.iter().map(|record| record.offset);
        let position = self.unacknowledged.sent(&fetched.of, offsets, fetched.next);
        self.group.read_up_to(&fetched.of, position);
        self.outgoing.extend(responses(fetched, RESPONSE_BYTES));
    }

    fn acknowledge(&mut self, told: v1::AcknowledgeRequest) {
        for v1::Position { topic, partition, offset } in told.messages {
            let of = TopicPartition::new(topic, partition);
            if let Some(position) = self.unacknowledged.acknowledge(&of, offset, told.cumulative) {
                self.group.read_up_to(&of, position);
            }
        }
    }
}
