//! A Fetch response for a broker to send. A response to a client without a fetch session lists all its partitions, and most of them have
//! no records. Such partitions are kept in their encoded form, so that a run of them is written with one copy.
//!
//! Invariant: the bytes equal those of the generated [`FetchResponse`](crate::FetchResponse). A test compares them in every version.

use std::ops::Range;

use bytes::{Buf as _, BufMut as _};

use crate::{
    ApiKey, Encode, EncodeError, Encoder, ErrorCode, Message, Records, Str, Uuid,
    fetch::{NodeEndpoint, PartitionData},
};

const SESSIONS_VERSION_MIN: i16 = 7;
const FLEXIBLE_VERSION_MIN: i16 = 12;
const TOPIC_IDS_VERSION_MIN: i16 = 13;
const NODE_ENDPOINTS_VERSION_MIN: i16 = 16;
/// The size of an [`EmptyPartition`] in the flexible versions.
const EMPTY_PARTITION_BYTES: usize = 37;
/// The capacity that is reserved for the fields around the partitions, and for a few small batches, which the encoder copies.
const ENVELOPE_BYTES: usize = 1024;

/// A partition without records, aborted transactions, a preferred replica or tagged fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EmptyPartition {
    /// The partition's index.
    pub partition_index: i32,
    /// The partition's error.
    pub error_code: ErrorCode,
    /// The offset after the last replicated record.
    pub high_watermark: i64,
    /// The offset below which no transaction is open.
    pub last_stable_offset: i64,
    /// The first offset of the log.
    pub log_start_offset: i64,
    /// Whether the list of aborted transactions is empty instead of null.
    pub lists_aborted: bool,
}

/// Consecutive partitions of one topic.
#[derive(Debug)]
enum Run<'a> {
    /// A range of [`CompactFetchResponse::empty`], in which no partition has an error.
    Empty(Range<usize>),
    Failed(EmptyPartition),
    Full(Box<PartitionData<'a>>),
}

#[derive(Debug)]
struct Topic<'a> {
    name: Str<'a>,
    id: Uuid,
    /// The index of the topic's first run.
    start: usize,
}

/// A Fetch response that can only be encoded.
#[derive(Debug, Default)]
pub struct CompactFetchResponse<'a> {
    /// The error of the whole request.
    pub error_code: ErrorCode,
    /// The id of the fetch session, or 0.
    pub session_id: i32,
    /// The addresses of the leaders that the partitions name.
    pub node_endpoints: Vec<NodeEndpoint<'a>>,
    throttle_time_ms: i32,
    topics: Vec<Topic<'a>>,
    runs: Vec<Run<'a>>,
    /// The empty partitions without an error, as the flexible versions encode them.
    empty: Vec<[u8; EMPTY_PARTITION_BYTES]>,
    /// The number of elements of `empty` that belong to a run. The others follow the last run.
    empty_in_runs: usize,
}

impl<'a> CompactFetchResponse<'a> {
    /// Creates a response with capacity for this many empty partitions.
    pub fn with_capacity(partitions: usize) -> Self {
        Self { empty: Vec::with_capacity(partitions), ..Self::default() }
    }

    /// Adds a topic, to which the following partitions belong. Call this before adding the first partition.
    pub fn start_topic(&mut self, name: Str<'a>, id: Uuid) {
        self.close_empty_run();
        self.topics.push(Topic { name, id, start: self.runs.len() });
    }

    /// Adds a partition without records to the last topic.
    #[inline]
    pub fn push_empty(&mut self, partition: EmptyPartition) {
        if partition.error_code.is_ok() {
            self.empty.push(partition.flexible_bytes());
        } else {
            self.push_run(Run::Failed(partition));
        }
    }

    /// Adds any partition to the last topic.
    pub fn push(&mut self, partition: PartitionData<'a>) {
        self.push_run(Run::Full(Box::new(partition)));
    }

    fn push_run(&mut self, run: Run<'a>) {
        self.close_empty_run();
        self.runs.push(run);
    }

    fn close_empty_run(&mut self) {
        if self.empty_in_runs < self.empty.len() {
            self.runs.push(Run::Empty(self.empty_in_runs..self.empty.len()));
            self.empty_in_runs = self.empty.len();
        }
    }

    fn encode_topic(&self, e: &mut Encoder, version: i16, index: usize) -> Result<(), EncodeError> {
        let (topic, flex) = (&self.topics[index], version >= FLEXIBLE_VERSION_MIN);
        let (end, open_run) = match self.topics.get(index + 1) {
            Some(next) => (next.start, None),
            None => (self.runs.len(), Some(Run::Empty(self.empty_in_runs..self.empty.len()))),
        };
        let runs = || self.runs[topic.start..end].iter().chain(&open_run);
        if version >= TOPIC_IDS_VERSION_MIN {
            e.uuid(topic.id);
        } else {
            e.string(flex, &topic.name, "FetchableTopicResponse.topic")?;
        }
        let count = runs().map(|run| if let Run::Empty(range) = run { range.len() } else { 1 }).sum();
        e.count(flex, count, "FetchableTopicResponse.partitions")?;
        for run in runs() {
            match run {
                Run::Empty(range) if flex => e.put_slice(self.empty[range.clone()].as_flattened()),
                Run::Empty(range) => {
                    for bytes in &self.empty[range.clone()] {
                        PartitionData::from(EmptyPartition::from_flexible_bytes(bytes)).encode(e, version)?;
                    }
                }
                Run::Failed(failed) => PartitionData::from(*failed).encode(e, version)?,
                Run::Full(full) => full.encode(e, version)?,
            }
        }
        if flex {
            e.uvarint(0);
        }
        Ok(())
    }

    fn encode_tagged_fields(&self, e: &mut Encoder, version: i16) -> Result<(), EncodeError> {
        const FIELD: &str = "FetchResponse.nodeEndpoints";
        if self.node_endpoints.is_empty() {
            if version >= FLEXIBLE_VERSION_MIN {
                e.uvarint(0);
            }
            return Ok(());
        }
        if version < NODE_ENDPOINTS_VERSION_MIN {
            return Err(EncodeError::NoField { field: FIELD, version });
        }
        e.uvarint(1);
        e.tagged(0, |e| {
            e.count(true, self.node_endpoints.len(), FIELD)?;
            self.node_endpoints.iter().try_for_each(|endpoint| endpoint.encode(e, version))
        })
    }
}

impl Encode for CompactFetchResponse<'_> {
    fn encode(&self, e: &mut Encoder, version: i16) -> Result<(), EncodeError> {
        e.served(Self::API, version)?;
        e.reserve(ENVELOPE_BYTES + (self.empty.len() + self.runs.len()) * EMPTY_PARTITION_BYTES);
        e.i32(self.throttle_time_ms);
        if version >= SESSIONS_VERSION_MIN {
            e.error(self.error_code);
            e.i32(self.session_id);
        } else if self.session_id != 0 {
            return Err(EncodeError::NoField { field: "FetchResponse.sessionId", version });
        }
        e.count(version >= FLEXIBLE_VERSION_MIN, self.topics.len(), "FetchResponse.responses")?;
        (0..self.topics.len()).try_for_each(|index| self.encode_topic(e, version, index))?;
        self.encode_tagged_fields(e, version)
    }
}

impl Message for CompactFetchResponse<'_> {
    const API: ApiKey = ApiKey::Fetch;

    fn throttle_time_ms(&self) -> i32 {
        self.throttle_time_ms
    }

    fn set_throttle_time_ms(&mut self, ms: i32) {
        self.throttle_time_ms = ms;
    }
}

impl EmptyPartition {
    fn from_flexible_bytes(bytes: &[u8; EMPTY_PARTITION_BYTES]) -> Self {
        let mut rest = &bytes[..];
        Self {
            partition_index: rest.get_i32(),
            error_code: ErrorCode(rest.get_i16()),
            high_watermark: rest.get_i64(),
            last_stable_offset: rest.get_i64(),
            log_start_offset: rest.get_i64(),
            lists_aborted: rest.get_u8() != 0,
        }
    }

    #[inline]
    fn flexible_bytes(&self) -> [u8; EMPTY_PARTITION_BYTES] {
        let mut bytes = [0; EMPTY_PARTITION_BYTES];
        let mut out = &mut bytes[..];
        out.put_i32(self.partition_index);
        out.put_i16(self.error_code.0);
        out.put_i64(self.high_watermark);
        out.put_i64(self.last_stable_offset);
        out.put_i64(self.log_start_offset);
        // A compact length is 0 for null, and 1 for empty.
        out.put_u8(u8::from(self.lists_aborted));
        out.put_i32(-1); // preferred_read_replica
        out.put_u8(1); // records
        out.put_u8(0); // tagged fields
        bytes
    }
}

impl From<EmptyPartition> for PartitionData<'_> {
    fn from(empty: EmptyPartition) -> Self {
        Self {
            partition_index: empty.partition_index,
            error_code: empty.error_code,
            high_watermark: empty.high_watermark,
            last_stable_offset: empty.last_stable_offset,
            log_start_offset: empty.log_start_offset,
            aborted_transactions: empty.lists_aborted.then(Vec::new),
            records: Some(Records::default()),
            ..Self::default()
        }
    }
}
