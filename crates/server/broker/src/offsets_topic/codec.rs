//! Encodes Kafka's records of `__consumer_offsets`: OffsetCommitKey, OffsetCommitValue, GroupMetadataKey and GroupMetadataValue. A key
//! starts with its type, and a value with its version. Values use the last versions without tagged fields, which all lag monitors can read.

use bytes::BufMut as _;
use klamm_group::{CommittedOffset, Generation, GroupChange};

use super::log::Record;

const OFFSET_COMMIT_KEY_VERSION: i16 = 1;
const GROUP_METADATA_KEY_VERSION: i16 = 2;
const OFFSET_COMMIT_VALUE_VERSION: i16 = 3;
/// The only version of OffsetCommitValue with an expiry time. It has no leader epoch.
const OFFSET_COMMIT_EXPIRING_VERSION: i16 = 1;
const GROUP_METADATA_VALUE_VERSION: i16 = 3;

/// Encodes a change of a group as a record. Tombstones get the timestamp `now_ms`.
pub(super) fn record(change: GroupChange<'_>, now_ms: i64) -> Record {
    let mut key = Vec::new();
    let value = match change {
        GroupChange::Offset { group, topic, partition, committed } => {
            key.put_i16(OFFSET_COMMIT_KEY_VERSION);
            put_string(&mut key, group.as_str());
            put_string(&mut key, topic.as_str());
            key.put_i32(partition);
            // Lag monitors would take a note for a consumer that is stuck before the first record.
            committed.filter(|committed| !committed.is_note()).map(encode_offset_commit)
        }
        GroupChange::Generation { group, generation, since_ms } => {
            key.put_i16(GROUP_METADATA_KEY_VERSION);
            put_string(&mut key, group.as_str());
            Some(encode_group_metadata(generation, since_ms))
        }
        GroupChange::Ended { group } => {
            key.put_i16(GROUP_METADATA_KEY_VERSION);
            put_string(&mut key, group.as_str());
            None
        }
    };
    Record {
        timestamp_ms: change.time_ms().unwrap_or(now_ms),
        key: key.into(),
        value: value.map(Vec::into_boxed_slice),
    }
}

fn encode_offset_commit(committed: &CommittedOffset) -> Vec<u8> {
    let mut out = Vec::with_capacity(32 + committed.metadata.len());
    let expires = committed.expire_ms.is_some();
    out.put_i16(if expires { OFFSET_COMMIT_EXPIRING_VERSION } else { OFFSET_COMMIT_VALUE_VERSION });
    out.put_i64(committed.offset);
    if !expires {
        out.put_i32(committed.leader_epoch);
    }
    put_string(&mut out, &committed.metadata);
    out.put_i64(committed.committed_ms);
    if let Some(expire_ms) = committed.expire_ms {
        out.put_i64(expire_ms);
    }
    out
}

fn encode_group_metadata(generation: &Generation, since_ms: i64) -> Vec<u8> {
    let mut out = Vec::new();
    out.put_i16(GROUP_METADATA_VALUE_VERSION);
    put_string(&mut out, &generation.protocol_type);
    out.put_i32(generation.id);
    put_nullable_string(&mut out, generation.protocol.as_deref());
    put_nullable_string(&mut out, generation.leader.as_ref().map(|leader| leader.as_str()));
    out.put_i64(since_ms);
    out.put_u32(generation.members.len() as u32);
    for member in &generation.members {
        put_string(&mut out, member.id.as_str());
        put_nullable_string(&mut out, member.instance.as_ref().map(|instance| instance.as_str()));
        put_string(&mut out, &member.client_id);
        put_string(&mut out, &member.client_host);
        out.put_i32(member.rebalance_timeout_ms);
        out.put_i32(member.session_timeout_ms);
        for bytes in [&member.metadata, &member.assignment] {
            out.put_u32(bytes.len() as u32);
            out.put_slice(bytes);
        }
    }
    out
}

/// Writes a string, truncated to the format's limit so that the record stays readable. A member id can exceed the limit, because it
/// contains the client id.
fn put_string(out: &mut Vec<u8>, text: &str) {
    let length = text.floor_char_boundary(i16::MAX as usize);
    out.put_u16(length as u16);
    out.put_slice(&text.as_bytes()[..length]);
}

fn put_nullable_string(out: &mut Vec<u8>, text: Option<&str>) {
    match text {
        Some(text) => put_string(out, text),
        None => out.put_i16(-1),
    }
}

#[cfg(test)]
mod tests {
    use klamm_group::GroupId;
    use klamm_model::{TopicId, TopicName};

    use super::*;

    #[test]
    fn a_commit_has_kafkas_layout() {
        let (group, topic) = (GroupId::from("g"), TopicName::parse("t").unwrap());
        let encode = |expire_ms| {
            let offset = CommittedOffset {
                topic_id: TopicId::ZERO,
                offset: 5,
                leader_epoch: 6,
                metadata: "m".into(),
                committed_ms: 7,
                expire_ms,
            };
            record(
                GroupChange::Offset { group: &group, topic: &topic, partition: 2, committed: Some(&offset) },
                0,
            )
        };
        let plain = encode(None);
        assert_eq!(plain.key.to_vec(), b"\0\x01\0\x01g\0\x01t\0\0\0\x02");
        assert_eq!(
            plain.value.unwrap().to_vec(),
            b"\0\x03\0\0\0\0\0\0\0\x05\0\0\0\x06\0\x01m\0\0\0\0\0\0\0\x07"
        );
        let expiring = encode(Some(8)).value.unwrap().to_vec();
        assert_eq!(expiring, b"\0\x01\0\0\0\0\0\0\0\x05\0\x01m\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x08");
    }

    #[test]
    fn long_string_is_truncated_at_a_character_boundary() {
        let mut out = Vec::new();
        put_string(&mut out, &"é".repeat(20_000));
        assert_eq!((out[0], out[1], out.len()), (0x7f, 0xfe, 2 + 32_766));
    }
}
