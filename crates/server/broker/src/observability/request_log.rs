//! Logs requests: all of them at DEBUG, slow and refused ones at INFO. While DEBUG is off, a request costs two reads
//! of the clock, and nothing is formatted.

use std::{net::SocketAddr, time::Duration};

use klamm_env::LogLimit;
use klamm_filter::FilterError;
use klamm_protocol::{ApiKey, ErrorCode, produce::TopicProduceResponse};
use tracing::{debug, info, warn};

use crate::request::context::{CompletedRequest, Incoming, ResponseAction};

/// The `tracing` target of the request log. Users refer to it in `klamm.log` filters.
const TARGET: &str = "klamm_broker::request_log";

/// Logs requests, with a separate rate limit for each kind of line that clients can cause.
pub(crate) struct RequestLog {
    /// A request that takes longer than this is logged as slow.
    slow_threshold: Duration,
    slow_lines: LogLimit,
    /// Limits the lines about requests that got an error response.
    refused_lines: LogLimit,
    /// Limits the lines about requests that closed their connection. It is separate so that a broken client can't hide others' errors.
    closed_lines: LogLimit,
    batch_lines: LogLimit,
    unavailable_registry_lines: LogLimit,
    undecodable_record_lines: LogLimit,
    /// Refused EndTxn requests have two limits, so that retries after a change of coordinator cannot hide a fatal error.
    retriable_end_txn_lines: LogLimit,
    fatal_end_txn_lines: LogLimit,
}

impl RequestLog {
    pub(crate) const fn new(slow_threshold: Duration) -> Self {
        Self {
            slow_threshold,
            slow_lines: LogLimit::for_client_events(),
            refused_lines: LogLimit::for_client_events(),
            closed_lines: LogLimit::for_client_events(),
            batch_lines: LogLimit::for_client_events(),
            unavailable_registry_lines: LogLimit::once_per_minute(),
            undecodable_record_lines: LogLimit::once_per_minute(),
            retriable_end_txn_lines: LogLimit::for_client_events(),
            fatal_end_txn_lines: LogLimit::for_client_events(),
        }
    }

    /// Returns the rate limit for log lines about EndTxn requests that were refused with `error`.
    pub(crate) fn end_txn_log_limit(&self, error: ErrorCode) -> &LogLimit {
        if error.is_retriable() { &self.retriable_end_txn_lines } else { &self.fatal_end_txn_lines }
    }

    /// Logs a completed request, and adds it to the request metrics.
    pub(crate) fn log_completed(&self, incoming: &Incoming, started: Duration, completed: &CompletedRequest) {
        let Incoming { api, version, peer: address, .. } = incoming;
        let now = incoming.requests.env.clock.monotonic();
        let took = now.saturating_sub(started);
        debug!(
            target: TARGET,
            %api,
            version,
            outcome = outcome(completed),
            client = &*incoming.client.name,
            %address,
            bytes_in = incoming.frame.len(),
            bytes_out = completed.action.bytes(),
            took_ms = millis(took),
            "request answered"
        );
        let processing_time = took.saturating_sub(incoming.waited());
        incoming.requests.counters.count(*api, processing_time, completed.error.is_err());
        incoming.activity.count_request(now, incoming.frame.len(), completed.action.bytes(), completed.error);
        if processing_time > self.slow_threshold && self.slow_lines.allows(now) {
            let (client, took_ms) = (&*incoming.client.name, millis(processing_time));
            info!(target: TARGET, %api, client, %address, took_ms, "slow request");
        }
        if let ResponseAction::Close(why) = &completed.action {
            if self.closed_lines.allows(now) {
                let client = &*incoming.client.name;
                info!(target: TARGET, %api, version, why, client, %address, "request refused, connection closed");
            }
        } else if is_worth_logging(*api, completed.error) && self.refused_lines.allows(now) {
            let (error, client) = (completed.error.name(), &*incoming.client.name);
            info!(target: TARGET, %api, version, error, client, %address, "request refused");
        }
    }

    /// Logs a request that was rejected before it reached a handler. Its connection is closed.
    pub(crate) fn log_rejected_before_handler(
        &self,
        now: Duration,
        why: &str,
        client: &str,
        address: SocketAddr,
    ) {
        if self.closed_lines.allows(now) {
            info!(target: TARGET, why, client, %address, "request refused, connection closed");
        }
    }

    /// Warns that the record filter in a client id can't be parsed. All fetches of that client fail.
    pub(crate) fn log_invalid_filter(
        &self,
        now: Duration,
        error: &FilterError,
        client: &str,
        address: SocketAddr,
    ) {
        if self.refused_lines.allows(now) {
            warn!(target: TARGET, %error, client, %address, "the condition in a client id can't be read");
        }
    }

    /// Warns that a fetch fails because its filter needs a schema, and the registry can't be reached.
    pub(crate) fn log_unavailable_registry(&self, incoming: &Incoming, error: &str) {
        if self.unavailable_registry_lines.allows(incoming.requests.env.clock.monotonic()) {
            let (client, address) = (&*incoming.client.name, incoming.peer);
            warn!(target: TARGET, error, client, %address, "a filter can't reach the schema registry");
        }
    }

    /// Warns that a fetch fails because its filter needs a schema that the registry lacks.
    pub(crate) fn log_awaited_schema(&self, incoming: &Incoming, topic: &str, error: &str) {
        if self.unavailable_registry_lines.allows(incoming.requests.env.clock.monotonic()) {
            let (client, error) = (&*incoming.client.name, format!("{error:.500}"));
            warn!(target: TARGET, topic, error, client, "a filter waits for a record's schema");
        }
    }

    /// Warns that a filter treats the fields of a record as NULL, because the record can't be decoded.
    pub(crate) fn log_undecodable_record(&self, incoming: &Incoming, topic: &str, error: &str) {
        if self.undecodable_record_lines.allows(incoming.requests.env.clock.monotonic()) {
            let (client, error) = (&*incoming.client.name, format!("{error:.500}"));
            warn!(target: TARGET, topic, error, client, "a filter can't decode a record");
        }
    }

    /// Logs the batches of a Produce request that were refused, if any.
    pub(crate) fn log_refused_batches(&self, incoming: &Incoming, topics: &[TopicProduceResponse<'_>]) {
        let partitions = topics.iter().flat_map(|topic| {
            topic.partition_responses.iter().map(move |partition_response| (topic, partition_response))
        });
        let mut refused = partitions.filter(|(_, partition)| partition.error_code.is_err()).peekable();
        if refused.peek().is_none() {
            return;
        }
        let now = incoming.requests.env.clock.monotonic();
        for (topic, partition) in refused.filter(|_| self.batch_lines.allows(now)) {
            // Newer clients name topics by id.
            let resolved = incoming.requests.metadata.topic(&topic.name, topic.topic_id);
            info!(
                target: TARGET,
                topic = resolved.as_ref().map_or(&*topic.name, |topic| topic.name.as_str()),
                partition = partition.index,
                error = partition.error_code.name(),
                why = partition.error_message.as_deref(),
                client = &*incoming.client.name,
                address = %incoming.peer,
                "batch refused"
            );
        }
    }

    /// Logs how many lines the rate limits have suppressed so far, if any.
    pub(crate) fn log_suppressed_line_counts(&self, now: Duration) {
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

/// Returns true if an error is worth logging for administrators. Most errors are a normal part of the protocol, and clients handle them.
fn is_worth_logging(api: ApiKey, error: ErrorCode) -> bool {
    let is_admin_change = matches!(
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
    denied || is_admin_change && error.is_err()
}

/// Returns the name of the response's first error, `NONE` if it has none, or the reason why the connection is closed.
fn outcome(completed: &CompletedRequest) -> &str {
    match &completed.action {
        ResponseAction::Close(why) => why,
        ResponseAction::Frame(_) | ResponseAction::Nothing => completed.error.name(),
    }
}

/// Converts a duration to fractional milliseconds, with microsecond precision.
fn millis(time: Duration) -> f64 {
    time.as_micros() as f64 / 1000.0
}
