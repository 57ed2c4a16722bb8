//! The Consume call. It streams messages as they arrive, either from given partitions or as a member of a consumer group.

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

use crate::{ResponseStream, status::status, subscribe, unacknowledged::UnacknowledgedMessages, v1};

/// The approximate size limit of one response. By default, gRPC clients reject messages above 4 MB.
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// The size limit for the responses of all streams together. With many streams, each gets smaller responses.
const ALL_RESPONSES_BYTES_MAX: usize = 128 << 20;
/// The maximum number of concurrent streams. Further ones are refused.
const STREAMS_MAX: usize = 1000;
/// If the caller does not accept a response within this time, the buffered messages are dropped, and fetched again once it resumes reading.
const SLOW_CALLER_TIMEOUT: Duration = Duration::from_millis(200);
/// The limit on unacknowledged messages if the request does not set one.
const UNACKNOWLEDGED_MAX_DEFAULT: usize = 1_000_000;
/// The maximum uncompressed size of one fetch.
const FETCH_BYTES: usize = 8 << 20;
/// How often the offsets of acknowledged messages are committed to the group.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// How often a member that waits for acknowledgements checks whether its group is rebalancing.
const REBALANCE_CHECK_INTERVAL: Duration = Duration::from_millis(300);
/// The capacity of a member's queue of acknowledgement requests.
const ACKNOWLEDGEMENT_QUEUE_MAX: usize = 100;

type ResponseSender = Sender<Result<v1::ConsumeResponse, Status>>;

/// The principal that owns a member's stream, and the channel for the member's acknowledgements.
type AcknowledgementTarget = (Principal, Sender<v1::AcknowledgeRequest>);

/// The consume streams that are open on this broker.
#[derive(Clone)]
pub(crate) struct ConsumeStreams {
    broker: i32,
    /// The group members, by the consumer id that their caller received. That id consists of the broker's id and a random secret.
    members: Arc<Mutex<BTreeMap<String, AcknowledgementTarget>>>,
    /// One permit for each stream that may still be opened.
    streams: Arc<Semaphore>,
}

impl ConsumeStreams {
    pub(crate) fn new(broker: i32) -> Self {
        Self { broker, members: Arc::default(), streams: Arc::new(Semaphore::new(STREAMS_MAX)) }
    }

    pub(crate) async fn acknowledge(
        &self,
        caller: &Principal,
        request: v1::AcknowledgeRequest,
    ) -> Result<v1::AcknowledgeResponse, Status> {
        if let Some(Ok(broker)) = request.consumer.split_once('-').map(|(id, _)| id.parse::<i32>())
            && broker != self.broker
        {
            let mut elsewhere = Status::failed_precondition(format!(
                "broker {broker} has this consumer's stream: acknowledge there"
            ));
            elsewhere.metadata_mut().insert("klamm-broker-id", broker.into());
            return Err(elsewhere);
        }
        let of = self.members.lock().get(&request.consumer).cloned();
        let gone = || Status::not_found("no such consumer: its stream has ended");
        let (owner, member) = of.ok_or_else(gone)?;
        if owner.to_text() != caller.to_text() {
            return Err(Status::permission_denied(
                "the stream belongs to another user, or to other groups of this one: acknowledge with the same login",
            ));
        }
        member.send(request).await.map_err(|_| gone())?;
        Ok(v1::AcknowledgeResponse {})
    }

    /// Returns the current size limit of a response, which shrinks as more streams are open.
    fn response_bytes_max(&self) -> usize {
        let open = STREAMS_MAX - self.streams.available_permits();
        RESPONSE_BYTES_MAX.min(ALL_RESPONSES_BYTES_MAX / open.max(1))
    }
}

/// Validates a Consume request and spawns the task that feeds its response stream.
pub(crate) async fn consume(
    client: Client,
    owner: Principal,
    mut request: v1::ConsumeRequest,
    consumers: ConsumeStreams,
) -> Result<ResponseStream<v1::ConsumeResponse>, Status> {
    let (sender, mut stream) = mpsc::channel(1);
    let at = match request.start {
        None | Some(v1::consume_request::Start::Earliest(false)) => At::Latest,
        Some(v1::consume_request::Start::Earliest(true)) => At::Earliest,
        Some(v1::consume_request::Start::TimeMs(ms)) => At::Time(ms),
        Some(v1::consume_request::Start::Offset(_)) => At::Earliest,
    };
    let full = |_| Status::resource_exhausted(format!("there are {STREAMS_MAX} streams already"));
    let permit = Arc::clone(&consumers.streams).try_acquire_owned().map_err(full)?;
    if request.topics.is_empty() && !request.group.is_empty() {
        request.topics = subscribe::topics(&client, &request.group).await?;
    }
    if request.topics.is_empty() {
        return Err(Status::invalid_argument("specify the topics to consume"));
    }
    let filter = match &*request.r#where {
        "" => None,
        text => Some(text.parse::<Filter>().map_err(|error| Status::invalid_argument(error.to_string()))?),
    };
    if request.group.is_empty() {
        let start_offsets = start_offsets(&client, &request, at).await?;
        let fetcher = Fetcher::new(client, Isolation::ReadCommitted, start_offsets).only(filter);
        tokio::spawn(async move {
            stream_fetched_records(fetcher, sender, consumers).await;
            drop(permit);
        });
    } else {
        if !request.partitions.is_empty()
            || matches!(request.start, Some(v1::consume_request::Start::Offset(_)))
        {
            return Err(Status::invalid_argument("partitions and offsets can't be specified with a group"));
        }
        for topic in &request.topics {
            client.topic(topic, false).await.map_err(status)?;
        }
        let options = GroupOptions {
            group: request.group,
            topics: request.topics,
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
        let (acknowledge, acknowledged) = mpsc::channel(ACKNOWLEDGEMENT_QUEUE_MAX);
        consumers.members.lock().insert(name.clone(), (owner, acknowledge));
        let member = GroupConsumeStream {
            group: GroupConsumer::new(client, options),
            unacknowledged: UnacknowledgedMessages::default(),
            unacknowledged_max: match request.unacknowledged_max {
                0 => UNACKNOWLEDGED_MAX_DEFAULT,
                some => some as usize,
            },
            name: Some(name.clone()),
            outgoing: VecDeque::new(),
        };
        tokio::spawn(async move {
            member.serve(acknowledged, &sender).await;
            consumers.members.lock().remove(&name);
            drop(permit);
        });
    }
    Ok(Box::pin(stream::poll_fn(move |cx| stream.poll_recv(cx))))
}

async fn start_offsets(
    client: &Client,
    request: &v1::ConsumeRequest,
    at: At,
) -> Result<BTreeMap<TopicPartition, i64>, Status> {
    let mut all = Vec::new();
    for topic in &request.topics {
        match &request.partitions[..] {
            [] => all.extend(client.partitions(topic, None).await.map_err(status)?),
            some => {
                for partition in some {
                    all.extend(client.partitions(topic, Some(*partition)).await.map_err(status)?);
                }
            }
        }
    }
    if let Some(v1::consume_request::Start::Offset(offset)) = request.start {
        if offset < 0 {
            let last =
                client.offsets_of_last(&all, offset.unsigned_abs(), Isolation::ReadCommitted, FETCH_BYTES);
            return last.await.map_err(status);
        }
        return Ok(all.into_iter().map(|of| (of, offset)).collect());
    }
    client.offsets(&all, at, true).await.map_err(status)
}

async fn stream_fetched_records(mut fetcher: Fetcher, sender: ResponseSender, consumers: ConsumeStreams) {
    loop {
        let bytes_max = consumers.response_bytes_max();
        fetcher.limit(FETCH_BYTES.min(bytes_max * 8));
        let fetched = tokio::select! { biased;
            () = sender.closed() => return,
            fetched = fetcher.poll() => fetched,
        };
        let mut waiting: VecDeque<_> = match fetched {
            Ok(fetched) => fetched.into_iter().flat_map(|one| split_into_responses(one, bytes_max)).collect(),
            Err(error) => {
                let _ = sender.send(Err(status(error))).await;
                return;
            }
        };
        while !waiting.is_empty() {
            match timeout(SLOW_CALLER_TIMEOUT, sender.reserve()).await {
                Ok(Ok(permit)) => permit.send(waiting.pop_front().map(Ok).expect("there is one")),
                Ok(Err(_)) => return,
                Err(_) => {
                    // Iterate in reverse, so that the last seek in each partition is to its earliest dropped message.
                    for message in waiting.drain(..).rev().filter_map(|one| one.messages.into_iter().next()) {
                        fetcher.seek(&TopicPartition::new(message.topic, message.partition), message.offset);
                    }
                    fetcher.forget();
                    if sender.reserve().await.is_err() {
                        return;
                    }
                }
            }
        }
    }
}

/// Splits one partition's fetched records into responses of about `bytes_max` at most.
fn split_into_responses(fetched: Fetched, bytes_max: usize) -> Vec<v1::ConsumeResponse> {
    let (mut all, mut open, mut bytes) = (Vec::new(), Vec::new(), 0);
    for record in fetched.records {
        let more = record.bytes_max();
        if bytes > 0 && bytes + more > bytes_max {
            all.push(v1::ConsumeResponse { consumer: String::new(), messages: std::mem::take(&mut open) });
            bytes = 0;
        }
        bytes += more;
        open.push(to_consumed_message(&fetched.of, record));
    }
    if !open.is_empty() {
        all.push(v1::ConsumeResponse { consumer: String::new(), messages: open });
    }
    all
}

fn to_consumed_message(of: &TopicPartition, record: Record) -> v1::Consumed {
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

/// A consumer group member that consumes on behalf of a gRPC caller.
struct GroupConsumeStream {
    group: GroupConsumer,
    unacknowledged: UnacknowledgedMessages,
    unacknowledged_max: usize,
    /// The consumer id, until it is sent to the caller on the first assignment. From then on, the caller misses no messages.
    name: Option<String>,
    outgoing: VecDeque<v1::ConsumeResponse>,
}

impl GroupConsumeStream {
    /// Streams messages and commits acknowledgements until the caller disconnects or an error occurs, then leaves the group.
    async fn serve(
        mut self,
        mut acknowledged: mpsc::Receiver<v1::AcknowledgeRequest>,
        sender: &ResponseSender,
    ) {
        let mut tick = interval(COMMIT_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_joined = self.group.is_joined();
            if !is_joined {
                // Other members may own the partitions by now.
                self.unacknowledged.clear();
                self.outgoing.retain(|response| response.messages.is_empty());
            }
            let capacity = self.send_capacity();
            let sends = self.outgoing.front().is_some_and(|next| next.messages.is_empty() || capacity > 0);
            let polls = self.outgoing.is_empty() && capacity > 0;
            // Rejoin first, however busy the caller is, because the rest of the group waits for this member.
            let event = if is_joined && !self.group.is_settled() {
                self.group.poll().await
            } else {
                tokio::select! { biased;
                () = sender.closed() => break,
                // This branch is disabled during a join, because canceling the join would restart it.
                Some(request) = acknowledged.recv(), if is_joined => {
                    self.acknowledge(request);
                    continue;
                }
                _ = tick.tick(), if is_joined => {
                    self.group.commit().await.map(|()| GroupEvent::Fetched(vec![]))
                }
                Ok(permit) = sender.reserve(), if sends => {
                    if let Some(response) = self.next_response(capacity) {
                        permit.send(Ok(response));
                    }
                    continue;
                }
                event = self.group.poll(), if polls => event,
                () = sleep(REBALANCE_CHECK_INTERVAL), if !polls => match self.group.is_joined() && !self.group.is_settled() {
                    true => self.group.poll().await,
                    false => continue,
                },
                }
            };
            match event {
                Ok(GroupEvent::Assigned(_)) => {
                    self.unacknowledged.clear();
                    let greeting =
                        self.name.take().map(|consumer| v1::ConsumeResponse { consumer, messages: vec![] });
                    self.outgoing.extend(greeting);
                }
                Ok(GroupEvent::Fetched(all)) => all.into_iter().for_each(|fetched| self.enqueue(fetched)),
                Err(error) => {
                    // Close the queue first: a caller that is blocked in Acknowledge does not read its stream.
                    acknowledged.close();
                    let _ = sender.send(Err(status(error))).await;
                    break;
                }
            }
        }
        acknowledged.close();
        while let Ok(request) = acknowledged.try_recv() {
            self.acknowledge(request);
        }
        if let Err(error) = self.group.leave().await {
            tracing::debug!(%error, "a gRPC consumer could not leave its group cleanly");
        }
    }

    /// Returns how many more messages may be sent before the limit on unacknowledged messages is reached.
    fn send_capacity(&self) -> usize {
        let waiting: usize = self.outgoing.iter().map(|response| response.messages.len()).sum();
        let sent = self.unacknowledged.count().saturating_sub(waiting);
        self.unacknowledged_max.saturating_sub(sent)
    }

    /// Takes the next response from the queue, and splits it if it has more than `capacity` messages.
    fn next_response(&mut self, capacity: usize) -> Option<v1::ConsumeResponse> {
        let mut response = self.outgoing.pop_front()?;
        if response.messages.len() > capacity {
            let rest = response.messages.split_off(capacity);
            self.outgoing.push_front(v1::ConsumeResponse { consumer: String::new(), messages: rest });
        }
        Some(response)
    }

    fn enqueue(&mut self, fetched: Fetched) {
        let offsets = fetched.records.iter().map(|record| record.offset);
        let position = self.unacknowledged.record_sent(&fetched.of, offsets, fetched.next);
        self.group.read_up_to(&fetched.of, position);
        self.outgoing.extend(split_into_responses(fetched, RESPONSE_BYTES_MAX));
    }

    fn acknowledge(&mut self, request: v1::AcknowledgeRequest) {
        for v1::Position { topic, partition, offset } in request.messages {
            let of = TopicPartition::new(topic, partition);
            if let Some(position) = self.unacknowledged.acknowledge(&of, offset, request.cumulative) {
                self.group.read_up_to(&of, position);
            }
        }
    }
}
