//! The call that checks a partition, and the walk over all partitions that the command line and REST share.
//!
//! Contract: a check is a series of short pages, and no broker keeps anything between them. So it outlasts restarts and changes of
//! leaders. A partition that can't be checked is a finding, and is never skipped.

use std::{fmt, str::FromStr, time::Duration};

use bytes::Bytes;
use klamm_client::{Client, ErrorCode};
use klamm_env::Backoff;
use prost::Message;
use serde::Serialize;
use utoipa::ToSchema;

use crate::{CLIENT_ID, CallError, Failure, call_broker};

/// A page ends after this much work, or so many findings.
const PAGE_WORK: Duration = Duration::from_secs(2);
const PAGE_FINDINGS: usize = 1000;
/// A page retries failed calls for this long, which covers a change of leader.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(250));
/// The timeout of a call.
const CALL_MAX: Duration = Duration::from_secs(15);

/// Asks a partition's leader to check some batches in its store.
#[derive(Clone, PartialEq, Message)]
pub struct Check {
    /// The topic's name.
    #[prost(string, tag = "1")]
    pub topic: String,
    /// The partition's index.
    #[prost(int32, tag = "2")]
    pub partition: i32,
    /// The first offset.
    #[prost(int64, tag = "3")]
    pub offset: i64,
    /// No step begins at or after this offset.
    #[prost(int64, tag = "4")]
    pub end: i64,
}

/// The reply to [`Check`].
#[derive(Clone, PartialEq, Message)]
pub struct Checked {
    /// The offset for the next call.
    #[prost(int64, tag = "1")]
    pub next: i64,
    /// The request's end, or the log's if that is lower.
    #[prost(int64, tag = "2")]
    pub end: i64,
    /// The bytes that were read.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    /// Offsets whose segment is missing.
    #[prost(message, repeated, tag = "4")]
    pub lost: Vec<CheckedRange>,
    /// Offsets that do not match their checksums.
    #[prost(message, repeated, tag = "5")]
    pub damaged: Vec<CheckedRange>,
}

/// Offsets of a partition.
#[derive(Clone, PartialEq, Message)]
pub struct CheckedRange {
    /// The first.
    #[prost(int64, tag = "1")]
    pub first: i64,
    /// The last.
    #[prost(int64, tag = "2")]
    pub last: i64,
}

/// Records that consumers can't read.
#[derive(Debug, Serialize, ToSchema)]
pub struct CheckFinding {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The first offset.
    pub first_offset: i64,
    /// The last offset; null for the rest of the partition.
    pub last_offset: Option<i64>,
    /// `lost`, `damaged`, or `unchecked` if the leader or its store did not respond.
    pub kind: &'static str,
    /// The cause.
    pub message: String,
}

/// A part of a check.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct CheckPage {
    /// The partitions that this page has finished.
    pub partitions: u64,
    /// The bytes that it has read.
    pub bytes: u64,
    /// Its findings.
    pub findings: Vec<CheckFinding>,
    /// Where the next page begins; null after the last.
    pub next: Option<String>,
}

/// Why a check can't go on.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// The cluster did not respond, or lacks the topic.
    #[error(transparent)]
    Client(#[from] klamm_client::Error),
    /// The broker refuses, as it does if the caller lacks a right.
    #[error("{0}")]
    Refused(String),
    /// The broker lacks the API.
    #[error("broker {0} is no Klamm, or an earlier release")]
    Unsupported(i32),
    /// A response makes no sense.
    #[error("the response of broker {0} is malformed")]
    Malformed(i32),
    /// The cursor is not that of a page.
    #[error("`after` must be the value of `next` of an earlier page")]
    BadCursor,
}

/// Why a call failed that may succeed if it is retried.
#[derive(Debug, thiserror::Error)]
enum TransientError {
    #[error("the partition has no leader")]
    NoLeader,
    #[error(transparent)]
    Client(klamm_client::Error),
    /// The field is the message in the broker's response.
    #[error("{0}")]
    Refused(String),
}

/// A [`Check`] as the cursor between two pages.
struct Cursor(Check);

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Check { topic, partition, offset, end } = &self.0;
        write!(f, "{topic}:{partition}:{offset}:{end}")
    }
}

impl FromStr for Cursor {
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

/// Checks the next part of a topic, or of all topics that the client may describe. `after` is [`CheckPage::next`].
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
    let mut request = after.map_or(Ok(Cursor(Check { end: i64::MAX, ..Check::default() })), str::parse)?.0;
    let topics = match topic {
        Some(name) => vec![client.topic(name, false).await?],
        None => client.topics().await?,
    };
    let clock = &client.env().clock;
    let (retry_until, mut work) = (clock.monotonic() + RETRY_TIMEOUT, Duration::ZERO);
    // The topics are in the order of their names.
    for topic in topics.iter().filter(|topic| !topic.internal) {
        if topic.name > request.topic {
            request = Check { topic: topic.name.clone(), partition: 0, offset: 0, end: i64::MAX };
        }
        while topic.name == request.topic && (request.partition as usize) < topic.partitions.len() {
            if work >= PAGE_WORK || page.findings.len() >= PAGE_FINDINGS {
                return Ok(CheckPage { next: Some(Cursor(request).to_string()), ..page });
            }
            let began = clock.monotonic();
            let result = call(&client, &request).await?;
            if result.is_err() && clock.monotonic() < retry_until {
                tokio::time::sleep(RETRY_BACKOFF.initial()).await;
                if is_deleted(&client, &request.topic).await {
                    break;
                }
                continue;
            }
            work += clock.monotonic() - began;
            page.add(&mut request, result);
        }
    }
    Ok(page)
}

impl CheckPage {
    /// Takes in the result of a call, and advances its request.
    fn add(&mut self, request: &mut Check, result: Result<Checked, TransientError>) {
        let mut found = |kind, first_offset, last_offset, message: &str| {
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
            Ok(checked) => {
                for range in &checked.lost {
                    found("lost", range.first, Some(range.last), "a segment is missing");
                }
                for range in &checked.damaged {
                    found("damaged", range.first, Some(range.last), "no copy matches its checksum");
                }
                self.bytes += checked.bytes;
                if checked.next < checked.end {
                    (request.offset, request.end) = (checked.next, checked.end);
                    return;
                }
            }
            Err(error) => found("unchecked", request.offset, None, &error.to_string()),
        }
        self.partitions += 1;
        (request.partition, request.offset, request.end) = (request.partition + 1, 0, i64::MAX);
    }
}

/// Refreshes a topic's leaders. True if the topic is gone.
async fn is_deleted(client: &Client, topic: &str) -> bool {
    let Ok(known) = client.refresh(Some(&[topic.to_owned()]), false).await else { return false };
    known.topics.get(topic).is_none_or(|topic| topic.error == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

/// Calls the partition's leader once.
async fn call(client: &Client, request: &Check) -> Result<Result<Checked, TransientError>, CheckError> {
    let known = client.known();
    let partition =
        known.topics.get(&request.topic).and_then(|topic| topic.partitions.get(request.partition as usize));
    let Some(leader) = partition.map(|partition| partition.leader).filter(|leader| *leader >= 0) else {
        return Ok(Err(TransientError::NoLeader));
    };
    match call_broker(client, leader, request, Bytes::new(), CALL_MAX).await {
        Ok((checked, _)) => Ok(Ok(checked)),
        Err(CallError::Client(error)) => Ok(Err(TransientError::Client(error))),
        Err(CallError::Refused(Failure { message, is_retriable: true })) => {
            Ok(Err(TransientError::Refused(message)))
        }
        Err(CallError::Refused(Failure { message, .. })) => Err(CheckError::Refused(message)),
        Err(CallError::Unsupported) => Err(CheckError::Unsupported(leader)),
        Err(CallError::Truncated | CallError::Malformed(_)) => Err(CheckError::Malformed(leader)),
    }
}
