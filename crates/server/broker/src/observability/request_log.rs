//! Logs requests: all of them at DEBUG, slow and refused ones at INFO. While DEBUG is off, a request costs two reads
//! of the clock, and nothing is formatted.

use std::{net::SocketAddr, time::Duration};

use klamm_env::LogLimit;
use klamm_filter::FilterError;
use klamm_protocol::{ApiKey, ErrorCode, produce::TopicProduceResponse};
use tracing::{debug, info, warn};

use crate::request::context::{Answer, Answered, Incoming};

/// Users name it in `klamm.log`.
const TARGET: &str = "klamm_broker::request_log";

/// Limits the lines that clients cause, for each kind of line apart.
pub(crate) struct RequestLog {
    /// A request that takes longer is slow.
    slow: Duration,
    slow_lines: LogLimit,
    /// Requests that were answered with an error.
    refused_lines: LogLimit,
    /// Requests that cost their connection: a broken client must not hide what others are refused.
    closed_lines: LogLimit,
    batch_lines: LogLimit,
    /// Refused EndTxn requests have two limits, so that retries after a change of coordinator cannot hide a fatal error.
    retriable_end_txn_lines: LogLimit,
    fatal_end_txn_lines: LogLimit,
}

impl RequestLog {
    pub(crate) const fn new(slow: Duration) -> Self {
        Self {
            slow,
            slow_lines: LogLimit::for_client_events(),
            refused_lines: LogLimit::for_client_events(),
            closed_lines: LogLimit::for_client_events(),
            batch_lines: LogLimit::for_client_events(),
            retriable_end_txn_lines: LogLimit::for_client_events(),
            fatal_end_txn_lines: LogLimit::for_client_events(),
        }
    }

    /// The limit of the lines about EndTxn requests that were refused with this error.
    pub(crate) fn end_txn_lines(&self, error: ErrorCode) -> &LogLimit {
        if error.is_retriable() { &self.retriable_end_txn_lines } else { &self.fatal_end_txn_lines }
    }

    /// A request has its answer.
    pub(crate) fn answered(&self, incoming: &Incoming, began: Duration, answered: &Answered) {
        let Incoming { api, version, peer: address, .. } = incoming;
        let now = incoming.broker.env.clock.monotonic();
        let took = now.saturating_sub(began);
        debug!(
            target: TARGET,
            %api,
            version,
            outcome = outcome(answered),
            client = &*incoming.client.name,
            %address,
            bytes_in = incoming.frame.len(),
            bytes_out = bytes_out(answered),
            took_ms = millis(took),
            "request answered"
        );
        let worked = took.saturating_sub(incoming.waited());
        incoming.broker.requests.count(*api, worked, answered.error.is_err());
        if worked > self.slow && self.slow_lines.allows(now) {
            let (client, took_ms) = (&*incoming.client.name, millis(worked));
            info!(target: TARGET, %api, client, %address, took_ms, "slow request");
        }
        if let Answer::Close(why) = &answered.answer {
            if self.closed_lines.allows(now) {
                let client = &*incoming.client.name;
                info!(target: TARGET, %api, version, why, client, %address, "request refused, connection closed");
            }
        } else if is_refusal(*api, answered.error) && self.refused_lines.allows(now) {
            let (error, client) = (answered.error.name(), &*incoming.client.name);
            info!(target: TARGET, %api, version, error, client, %address, "request refused");
        }
    }

    /// A request has no handler; its connection is closed.
    pub(crate) fn unserved(&self, now: Duration, why: &str, client: &str, address: SocketAddr) {
        if self.closed_lines.allows(now) {
            info!(target: TARGET, why, client, %address, "request refused, connection closed");
        }
    }

    /// A client wants records by a condition that is none. All its fetches fail.
    pub(crate) fn no_condition(&self, now: Duration, error: &FilterError, client: &str, address: SocketAddr) {
        if self.refused_lines.allows(now) {
            warn!(target: TARGET, %error, client, %address, "the condition in a client id can't be read");
        }
    }

    /// Batches of a request were appended or refused.
    pub(crate) fn produced(&self, incoming: &Incoming, topics: &[TopicProduceResponse<'_>]) {
        let partitions =
            topics.iter().flat_map(|topic| topic.partition_responses.iter().map(move |each| (topic, each)));
        let mut refused = partitions.filter(|(_, partition)| partition.error_code.is_err()).peekable();
        if refused.peek().is_none() {
            return;
        }
        let now = incoming.broker.env.clock.monotonic();
        for (topic, partition) in refused.filter(|_| self.batch_lines.allows(now)) {
            // Newer clients name topics by id.
            let known = incoming.broker.topic(&topic.name, topic.topic_id);
            info!(
                target: TARGET,
                topic = known.as_ref().map_or(&*topic.name, |topic| topic.name.as_str()),
                partition = partition.index,
                error = partition.error_code.name(),
                why = partition.error_message.as_deref(),
                client = &*incoming.client.name,
                address = %incoming.peer,
                "batch refused"
            );
        }
    }

    /// Logs how many lines were left out until now, if any.
    pub(crate) fn log_left_out(&self, now: Duration) {
        if let Some(count) = self.slow_lines.take_suppressed(now) {
            info!(target: TARGET, count, "more requests were slow, not logged one by one");
        }
        if let Some(count) = self.refused_lines.take_suppressed(now) {
            info!(target: TARGET, count, "more requests were refused, not logged one by one");
        }
        if let Some(count) = self.closed_lines.take_suppressed(now) {
            info!(target: TARGET, count, "more requests were refused and their connections closed, not logged one by one");
        }
        if let Some(count) = self.batch_lines.take_suppressed(now) {
            info!(target: TARGET, count, "more batches were refused, not logged one by one");
        }
    }
}

/// Whether an administrator wants to know of an error. Most are a part of the protocol, and clients act on them.
fn is_refusal(api: ApiKey, error: ErrorCode) -> bool {
    let changes = matches!(
        api,
        ApiKey::CreateTopics
            | ApiKey::DeleteTopics
            | ApiKey::DeleteRecords
            | ApiKey::AlterConfigs
            | ApiKey::IncrementalAlterConfigs
            | ApiKey::AlterReplicaLogDirs
            | ApiKey::CreatePartitions
            | ApiKey::DeleteGroups
            | ApiKey::OffsetDelete
    );
    let denied = matches!(
        error,
        ErrorCode::TOPIC_AUTHORIZATION_FAILED
            | ErrorCode::GROUP_AUTHORIZATION_FAILED
            | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
            | ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    );
    denied || changes && error.is_err()
}

/// The first error of the answer, `NONE`, or why the connection is closed.
fn outcome(answered: &Answered) -> &str {
    match &answered.answer {
        Answer::Close(why) => why,
        Answer::Frame(_) | Answer::Nothing => answered.error.name(),
    }
}

fn bytes_out(answered: &Answered) -> usize {
    match &answered.answer {
        Answer::Frame(segments) => segments.iter().map(bytes::Bytes::len).sum(),
        Answer::Nothing | Answer::Close(_) => 0,
    }
}

/// Milliseconds with microseconds behind the point.
fn millis(time: Duration) -> f64 {
    time.as_micros() as f64 / 1000.0
}
