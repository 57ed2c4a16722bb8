//! Conversion of the message formats 0 and 1. `golden/GenLegacy.java` wrote the messages with Java's kafka-clients 2.8.2.

use bytes::Bytes;
use klamm_records::*;

use crate::golden::hex;

const JAVA: &str = include_str!("../golden/java-kafka-clients-2.8.2-legacy.txt");
const TIME_MS: i64 = 1_700_000_000_000;

/// Returns each message set with its format, codec and timestamp type.
fn message_sets() -> impl Iterator<Item = (Vec<&'static str>, Bytes)> {
    JAVA.lines().filter(|line| !line.starts_with('#')).map(|line| {
        let (labels, bytes) = line.rsplit_once(' ').unwrap();
        (labels.split(' ').collect(), hex(bytes))
    })
}

#[test]
fn legacy_messages_keep_their_offsets_timestamps_and_codec() {
    for (labels, mut rest) in message_sets() {
        let mut found = Vec::new();
        while starts_with_legacy_message(&rest) {
            let (batch, message_bytes) = convert_legacy_message(&rest).unwrap().unwrap();
            rest = rest.slice(message_bytes..);
            let batch = validate(batch, &Limits::broker()).unwrap();
            let header = batch.header();
            assert_eq!(batch.codec().name(), labels[1]);
            assert_eq!(format!("{:?}", header.attributes.timestamp_type()), labels[2]);
            let payload = decompress(batch.codec(), &batch.payload(), DecompressCap::default()).unwrap();
            for record in RecordIter::new(&payload, header.record_count).map(Result::unwrap) {
                let [key, value] = [record.key, record.value].map(|field| field.map(<[u8]>::to_vec));
                found.push((record.offset(header), record.timestamp(header), key, value));
            }
        }
        let times = match (labels[0], labels[2]) {
            ("0", _) => [NO_TIMESTAMP; 3],
            (_, "LogAppendTime") => [TIME_MS + 9; 3],
            _ => [TIME_MS, TIME_MS + 5, TIME_MS + 3],
        };
        let expected = [
            (102, times[0], Some(b"key".to_vec()), Some(b"abc".repeat(10))),
            (103, times[1], None, Some(Vec::new())),
            (107, times[2], Some(Vec::new()), None),
        ];
        assert_eq!(found, expected, "{labels:?}");
    }
}

#[test]
fn legacy_messages_that_are_incomplete_or_damaged_are_not_converted() {
    for (labels, bytes) in message_sets() {
        let (_, message_bytes) = convert_legacy_message(&bytes).unwrap().unwrap();
        for position in 0..message_bytes {
            assert_eq!(convert_legacy_message(&bytes.slice(..position)), Ok(None), "{labels:?} {position}");
        }
        for position in LENGTH_PREFIX_BYTES..message_bytes {
            let mut damaged = bytes.to_vec();
            damaged[position] ^= 1;
            let error = convert_legacy_message(&damaged.into()).unwrap_err();
            assert_eq!(error.class(), ErrorClass::Corrupt, "{labels:?} {position}");
        }
    }
}
