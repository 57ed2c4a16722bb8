//! A Fetch response for a broker to send. A response to a client without a fetch session lists all its partitions, and most of them have
//! no records. Such a partition takes a fifth of the memory of a [`PartitionData`] here, and is encoded with one write.
//!
//! Invariant: the bytes equal those of the generated [`FetchResponse`](crate::FetchResponse). A test compares them in every version.

use bytes::BufMut as _;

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
/// The capacity that is reserved for the fields around the partitions.
const ENVELOPE_BYTES: usize = 128;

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

#[derive(Debug)]
enum Partition<'a> {
    Empty(EmptyPartition),
    Full(Box<PartitionData<'a>>),
}

#[derive(Debug)]
struct Topic<'a> {
    name: Str<'a>,
    id: Uuid,
    /// The index of the topic's first partition in the response.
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
    partitions: Vec<Partition<'a>>,
}

impl<'a> CompactFetchResponse<'a> {
    /// Creates a response with capacity for this many partitions.
    pub fn with_capacity(partitions: usize) -> Self {
        Self { partitions: Vec::with_capacity(partitions), ..Self::default() }
    }

    /// Adds a topic, to which the following partitions belong. Call this before adding the first partition.
    pub fn start_topic(&mut self, name: Str<'a>, id: Uuid) {
        self.topics.push(Topic { name, id, start: self.partitions.len() });
    }

    /// Adds a partition without records to the last topic.
    #[inline]
    pub fn push_empty(&mut self, partition: EmptyPartition) {
        self.partitions.push(Partition::Empty(partition));
    }

    /// Adds any partition to the last topic.
    pub fn push(&mut self, partition: PartitionData<'a>) {
        self.partitions.push(Partition::Full(Box::new(partition)));
    }

    fn encode_topic(&self, e: &mut Encoder, version: i16, index: usize) -> Result<(), EncodeError> {
        let (topic, flex) = (&self.topics[index], version >= FLEXIBLE_VERSION_MIN);
        let end = self.topics.get(index + 1).map_or(self.partitions.len(), |next| next.start);
        if version >= TOPIC_IDS_VERSION_MIN {
            e.uuid(topic.id);
        } else {
            e.string(flex, &topic.name, "FetchableTopicResponse.topic")?;
        }
        e.count(flex, end - topic.start, "FetchableTopicResponse.partitions")?;
        for partition in &self.partitions[topic.start..end] {
            match partition {
                // An error takes the general path, on which the encoder remembers it.
                Partition::Empty(empty) if flex && empty.error_code.is_ok() => e.put(empty.flexible_bytes()),
                Partition::Empty(empty) => PartitionData::from(*empty).encode(e, version)?,
                Partition::Full(full) => full.encode(e, version)?,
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
        e.reserve(ENVELOPE_BYTES + self.partitions.len() * EMPTY_PARTITION_BYTES);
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
