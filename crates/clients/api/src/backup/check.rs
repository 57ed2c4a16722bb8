//! The request that verifies a partition's stored batches, and the paged scan of all partitions that the command line and REST share.
//!
//! Contract: a check is a series of short pages, and brokers hold no state between pages, so a check survives restarts and leader changes.
//! A partition that can't be checked is reported as a finding, and is never skipped.

use std::{fmt, str::FromStr, time::Duration};

use bytes::Bytes;
use klamm_client::{Client, ErrorCode};
use klamm_env::Backoff;
use prost::Message;
use serde::Serialize;
use utoipa::ToSchema;

use super::{CLIENT_ID, CallError, Failure, call_broker};

/// A page ends after this much time spent on checking, or after `PAGE_FINDINGS_MAX` findings.
const PAGE_TIME_MAX: Duration = Duration::from_secs(2);
const PAGE_FINDINGS_MAX: usize = 1000;
/// A page retries failed calls for this long, which covers a change of leader.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(250));
/// The timeout of one `Check` request.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// Requests that a partition's leader verify a range of its stored batches.
#[derive(Clone, PartialEq, Message)]
pub struct Check {
    /// The topic's name.
    #[prost(string, tag = "1")]
    pub topic: String,
    /// The partition's index.
    #[prost(int32, tag = "2")]
    pub partition: i32,
    /// The first offset to check.
    #[prost(int64, tag = "3")]
    pub offset: i64,
    /// The offset at which to stop. The broker checks in steps, and starts no step at or after this offset.
    #[prost(int64, tag = "4")]
    pub end: i64,
}

/// The reply to [`Check`].
#[derive(Clone, PartialEq, Message)]
pub struct CheckReply {
    /// The offset at which the next request continues.
    #[prost(int64, tag = "1")]
    pub next: i64,
    /// The request's `end`, or the high watermark if that is lower.
    #[prost(int64, tag = "2")]
    pub end: i64,
    /// The number of bytes that were read.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    /// Offsets whose segment is missing.
    #[prost(message, repeated, tag = "4")]
    pub lost: Vec<InclusiveOffsetRange>,
    /// Offsets whose batches do not match their checksums.
    #[prost(message, repeated, tag = "5")]
    pub damaged: Vec<InclusiveOffsetRange>,
}

/// An inclusive range of offsets in a partition.
#[derive(Clone, PartialEq, Message)]
pub struct InclusiveOffsetRange {
    /// The first offset.
    #[prost(int64, tag = "1")]
    pub first: i64,
    /// The last offset, inclusive.
    #[prost(int64, tag = "2")]
    pub last: i64,
}

/// A range of records that consumers can't read.
#[derive(Debug, Serialize, ToSchema)]
pub struct CheckFinding {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The first affected offset.
    pub first_offset: i64,
    /// The last affected offset; null if the rest of the partition is affected.
    pub last_offset: Option<i64>,
    /// `lost`, `damaged`, or `unchecked` if the leader or its store did not respond.
    pub kind: &'static str,
    /// A description of the cause.
    pub message: String,
}

/// One page of the results of a check.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct CheckPage {
    /// The number of partitions whose check finished in this page.
    pub partitions: u64,
    /// The number of bytes that were read for this page.
    pub bytes: u64,
    /// The problems that were found in this page.
    pub findings: Vec<CheckFinding>,
    /// The cursor of the next page; null on the last page.
    pub next: Option<String>,
}

/// An error that aborts a check.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// The cluster did not respond, or the topic does not exist.
    #[error(transparent)]
    Client(#[from] klamm_client::Error),
    /// The broker rejected the request, for example because the caller lacks a permission.
    #[error("{0}")]
    Refused(String),
    /// The broker does not support the backup API.
    #[error("broker {0} is not Klamm, or is an earlier release")]
    Unsupported(i32),
    /// The response of this broker can't be decoded.
    #[error("the response of broker {0} is malformed")]
    Malformed(i32),
    /// The `after` cursor can't be parsed.
    #[error("`after` must be the value of `next` of an earlier page")]
    BadCursor,
}

/// An error after which the request may succeed if it is retried.
#[derive(Debug, thiserror::Error)]
enum TransientError {
    #[error("the partition has no leader")]
    NoLeader,
    #[error(transparent)]
    Client(klamm_client::Error),
    /// The broker responded with a retriable failure, which has this message.
    #[error("{0}")]
    Refused(String),
}

/// The cursor between two pages: the next [`Check`] request, written as `topic:partition:offset:end`.
struct CheckCursor(Check);

impl fmt::Display for CheckCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Check { topic, partition, offset, end } = &self.0;
        write!(f, "{topic}:{partition}:{offset}:{end}")
    }
}

impl FromStr for CheckCursor {
    type Err = CheckError;

    fn from_str(text: &str) -> Result<Self, CheckError> {
        let parse = || {
            let [topic, partition, offset, end] = Vec::from_iter(text.split(':'))[..] else { return None };
            let (partition, offset, end) = (partition.parse().ok()?, offset.parse().ok()?, end.parse().ok()?);
            (partition >= 0 && offset >= 0).then(|| Check { topic: topic.to_owned(), partition, offset, end })
        };
        parse().map(Self).ok_or(CheckError::BadCursor)
    }
}

/// Checks the next page of a topic, or of all topics that the client may describe. `after` is the previous page's [`CheckPage::next`].
///
/// # Errors
/// See [`CheckError`].
#[klamm_env::boxed]
pub async fn check_page(
    client: &Client,
    topic: Option<&str>,
    after: Option<&str>,
) -> Result<CheckPage, CheckError> {
    let (client, mut page) = (client.with_id(CLIENT_ID), CheckPage::default());
    let mut request =
        after.map_or(Ok(CheckCursor(Check { end: i64::MAX, ..Check::default() })), str::parse)?.0;
    let topics = match topic {
        Some(name) => vec![client.topic(name, false).await?],
        None => client.topics().await?,
    };
    let clock = &client.env().clock;
    let (retry_until, mut work_time) = (clock.monotonic() + RETRY_TIMEOUT, Duration::ZERO);
    // The topics are sorted by name, so those before the cursor's topic are already done.
    for topic in topics.iter().filter(|topic| !topic.internal) {
        if topic.name > request.topic {
            request = Check { topic: topic.name.clone(), partition: 0, offset: 0, end: i64::MAX };
        }
        while topic.name == request.topic && (request.partition as usize) < topic.partitions.len() {
            if work_time >= PAGE_TIME_MAX || page.findings.len() >= PAGE_FINDINGS_MAX {
                return Ok(CheckPage { next: Some(CheckCursor(request).to_string()), ..page });
            }
            let started = clock.monotonic();
            let result = call_leader(&client, &request).await?;
            if result.is_err() && clock.monotonic() < retry_until {
                tokio::time::sleep(RETRY_BACKOFF.initial()).await;
                if refresh_and_check_deleted(&client, &request.topic).await {
                    break;
                }
                continue;
            }
            work_time += clock.monotonic() - started;
            page.add(&mut request, result);
        }
    }
    Ok(page)
}

impl CheckPage {
    /// Adds the result of a request to the page, and advances `request` to the next offset or partition.
    fn add(&mut self, request: &mut Check, result: Result<CheckReply, TransientError>) {
        let mut add_finding = |kind, first_offset, last_offset, message: &str| {
            let (topic, partition) = (request.topic.clone(), request.partition);
            self.findings.push(CheckFinding {
                topic,
                partition,
                first_offset,
                last_offset,
                kind,
                message: message.to_owned(),
            });
        };
        match result {
            Ok(reply) => {
                for range in &reply.lost {
                    add_finding("lost", range.first, Some(range.last), "a segment is missing");
                }
                for range in &reply.damaged {
                    add_finding("damaged", range.first, Some(range.last), "no copy matches its checksum");
                }
                self.bytes += reply.bytes;
                if reply.next < reply.end {
                    (request.offset, request.end) = (reply.next, reply.end);
                    return;
                }
            }
            Err(error) => add_finding("unchecked", request.offset, None, &error.to_string()),
        }
        self.partitions += 1;
        (request.partition, request.offset, request.end) = (request.partition + 1, 0, i64::MAX);
    }
}

/// Refreshes a topic's metadata, including its leaders. Returns true if the topic no longer exists.
async fn refresh_and_check_deleted(client: &Client, topic: &str) -> bool {
    let Ok(metadata) = client.refresh(Some(&[topic.to_owned()]), false).await else { return false };
    metadata.topics.get(topic).is_none_or(|topic| topic.error == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

/// Sends `request` once to the partition's leader. The outer error is fatal, and the inner one is retriable.
async fn call_leader(
    client: &Client,
    request: &Check,
) -> Result<Result<CheckReply, TransientError>, CheckError> {
    let metadata = client.known();
    let partition = metadata
        .topics
        .get(&request.topic)
        .and_then(|topic| topic.partitions.get(request.partition as usize));
    let Some(leader) = partition.map(|partition| partition.leader).filter(|leader| *leader >= 0) else {
        return Ok(Err(TransientError::NoLeader));
    };
    match call_broker(client, leader, request, Bytes::new(), CALL_TIMEOUT).await {
        Ok((reply, _)) => Ok(Ok(reply)),
        Err(CallError::Client(error)) => Ok(Err(TransientError::Client(error))),
        Err(CallError::Refused(Failure { message, is_retriable: true })) => {
            Ok(Err(TransientError::Refused(message)))
        }
        Err(CallError::Refused(Failure { message, .. })) => Err(CheckError::Refused(message)),
        Err(CallError::Unsupported) => Err(CheckError::Unsupported(leader)),
        Err(CallError::Truncated | CallError::Malformed(_)) => Err(CheckError::Malformed(leader)),
    }
}
