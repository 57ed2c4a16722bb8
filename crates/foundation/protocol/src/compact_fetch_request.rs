//! A Fetch request for a broker to read. A client without a fetch session repeats all its partitions in each request, so this type has only
//! the fields of a partition that the broker uses, and reads them with one bounds check.
//!
//! Invariant: it accepts the same bytes as the generated [`FetchRequest`]. A test compares them in every version.

use bytes::Buf as _;

use crate::{
    ApiKey, Decode, DecodeError, Decoder, FetchRequest, Str, Uuid,
    fetch::{FetchPartition, FetchTopic, ForgottenTopic, ReplicaState},
};

const SESSIONS_VERSION_MIN: i16 = 7;
const RACK_VERSION_MIN: i16 = 11;
const FLEXIBLE_VERSION_MIN: i16 = 12;
const TOPIC_IDS_VERSION_MIN: i16 = 13;
const REPLICA_STATE_VERSION_MIN: i16 = 15;
/// The size of a partition without tagged fields in the flexible versions.
const UNTAGGED_PARTITION_BYTES: usize = 33;

/// A Fetch request that can only be decoded. [`FetchRequest`] documents the fields.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CompactFetchRequest<'a> {
    /// The id of the broker that sent the request, in any version. It is negative for a consumer.
    pub replica_id: i32,
    /// The longest wait for `min_bytes`.
    pub max_wait_ms: i32,
    /// The bytes of records that end the wait.
    pub min_bytes: i32,
    /// The limit on the bytes of all records.
    pub max_bytes: i32,
    /// 1 for `read_committed`.
    pub isolation_level: i8,
    /// The id of the fetch session, or 0.
    pub session_id: i32,
    /// The request's number in its session, or -1 without a session.
    pub session_epoch: i32,
    /// The topics to read.
    pub topics: Vec<CompactFetchTopic<'a>>,
    /// The partitions to remove from the session.
    pub forgotten_topics_data: Vec<ForgottenTopic<'a>>,
    /// The consumer's rack.
    pub rack_id: Str<'a>,
}

/// A topic of a [`CompactFetchRequest`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CompactFetchTopic<'a> {
    /// The topic's name, up to version 12.
    pub topic: Str<'a>,
    /// The topic's id, from version 13 on.
    pub topic_id: Uuid,
    /// The partitions to read.
    pub partitions: Vec<CompactFetchPartition>,
}

/// A partition of a [`CompactFetchRequest`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CompactFetchPartition {
    /// The partition's index.
    pub partition: i32,
    /// The leader epoch that the client knows, or -1.
    pub current_leader_epoch: i32,
    /// The offset to read from.
    pub fetch_offset: i64,
    /// The limit on the bytes of this partition's records.
    pub partition_max_bytes: i32,
}

impl<'a> Decode<'a> for CompactFetchRequest<'a> {
    fn decode(d: &mut Decoder<'a>, version: i16) -> Result<Self, DecodeError> {
        d.served(ApiKey::Fetch, version)?;
        let flex = version >= FLEXIBLE_VERSION_MIN;
        let mut request = Self {
            replica_id: if version < REPLICA_STATE_VERSION_MIN { d.i32()? } else { -1 },
            max_wait_ms: d.i32()?,
            min_bytes: d.i32()?,
            max_bytes: d.i32()?,
            isolation_level: d.i8()?,
            session_id: if version >= SESSIONS_VERSION_MIN { d.i32()? } else { 0 },
            session_epoch: if version >= SESSIONS_VERSION_MIN { d.i32()? } else { -1 },
            topics: d.array(flex, FetchTopic::size_min(version), |d| decode_topic(d, version))?,
            ..Self::default()
        };
        if version >= SESSIONS_VERSION_MIN {
            request.forgotten_topics_data =
                d.array(flex, ForgottenTopic::size_min(version), |d| ForgottenTopic::decode(d, version))?;
        }
        if version >= RACK_VERSION_MIN {
            request.rack_id = d.string(flex)?;
        }
        if flex {
            d.tags(|d, tag| {
                match tag {
                    0 => drop(d.string_opt(flex)?), // cluster_id
                    1 if version >= REPLICA_STATE_VERSION_MIN => {
                        request.replica_id = ReplicaState::decode(d, version)?.replica_id;
                    }
                    _ => return Ok(false),
                }
                Ok(true)
            })?;
        }
        Ok(request)
    }

    fn size_min(version: i16) -> usize {
        FetchRequest::size_min(version)
    }
}

fn decode_topic<'a>(d: &mut Decoder<'a>, version: i16) -> Result<CompactFetchTopic<'a>, DecodeError> {
    let (flex, mut topic) = (version >= FLEXIBLE_VERSION_MIN, CompactFetchTopic::default());
    if version >= TOPIC_IDS_VERSION_MIN {
        topic.topic_id = d.uuid()?;
    } else {
        topic.topic = d.string(flex)?;
    }
    topic.partitions = d.array(flex, FetchPartition::size_min(version), |d| {
        match flex.then(|| d.untagged_struct()).flatten() {
            Some(bytes) => Ok(CompactFetchPartition::from_untagged(bytes)),
            None => FetchPartition::decode(d, version).map(|partition| (&partition).into()),
        }
    })?;
    if flex {
        d.tags(|_, _| Ok(false))?;
    }
    Ok(topic)
}

impl CompactFetchPartition {
    #[inline]
    fn from_untagged(bytes: &[u8; UNTAGGED_PARTITION_BYTES]) -> Self {
        let mut rest = &bytes[..];
        let (partition, current_leader_epoch, fetch_offset) =
            (rest.get_i32(), rest.get_i32(), rest.get_i64());
        rest.advance(size_of::<i32>() + size_of::<i64>()); // last_fetched_epoch, log_start_offset
        Self { partition, current_leader_epoch, fetch_offset, partition_max_bytes: rest.get_i32() }
    }
}

impl From<&FetchPartition> for CompactFetchPartition {
    fn from(full: &FetchPartition) -> Self {
        let FetchPartition { partition, current_leader_epoch, fetch_offset, partition_max_bytes, .. } = *full;
        Self { partition, current_leader_epoch, fetch_offset, partition_max_bytes }
    }
}
