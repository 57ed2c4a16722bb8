//! Compares the codec with the bytes and JSON that Kafka's Java library produced, in `testing/conformance/golden` (see its README).

use crate::codec::{Codec, all};
use flate2::read::GzDecoder;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

const GOLDEN: &[u8] = include_bytes!("../../../../../testing/conformance/golden/data/messages.tsv.gz");

/// The versions of APIs that the library has and the codec leaves out. The README gives the reasons.
const UNSERVED: [(&str, i16); 2] = [("InitProducerId", 6), ("UnregisterController", 0)];

/// Fields that Kafka renamed after we had released them: the message, Kafka's name, and ours. They apply in order.
const RENAMED: [(&str, &str, &str); 3] = [
    ("TxnOffsetCommitRequest", "generationIdOrMemberEpoch", "generationId"),
    ("StreamsGroupHeartbeatResponse", "acceptableRecoveryLag", "acceptableRecoveryLagV1"),
    ("StreamsGroupHeartbeatResponse", "acceptableRecoveryLagLegacy", "acceptableRecoveryLag"),
];

#[test]
fn golden_bytes() {
    let mut text = String::new();
    GzDecoder::new(GOLDEN).read_to_string(&mut text).expect("gzip of text");
    let codecs: BTreeMap<&str, Codec> = all().into_iter().map(|codec| (codec.name, codec)).collect();
    let mut seen = BTreeSet::new();
    let mut mismatches = Vec::new();
    for line in text.lines() {
        let [name, version, case, hex, json] = line.split('\t').collect::<Vec<_>>()[..] else {
            panic!("not five columns: {line}");
        };
        let version: i16 = version.parse().expect("a version");
        match codecs.get(name).filter(|codec| codec.versions().any(|served| served == version)) {
            Some(codec) => {
                seen.insert((codec.name, version));
                if let Err(difference) = compare(codec, version, &bytes(hex), json) {
                    mismatches.push(format!("{name} v{version} {case}: {difference}"));
                }
            }
            None => {
                let api = name.trim_end_matches("Request").trim_end_matches("Response");
                assert!(UNSERVED.contains(&(api, version)), "{name} v{version} is not served");
            }
        }
    }
    assert!(
        mismatches.is_empty(),
        "{} differ, the first ones:\n{}",
        mismatches.len(),
        mismatches[..mismatches.len().min(20)].join("\n")
    );
    let served = codecs.values().flat_map(|codec| codec.versions().map(|version| (codec.name, version)));
    assert_eq!(seen, served.collect(), "messages and versions with golden bytes");
}

fn compare(codec: &Codec, version: i16, bytes: &[u8], json: &str) -> Result<(), String> {
    let (reencoded, found) = (codec.reencode)(bytes, version).map_err(|e| e.to_string())?;
    let renamed = RENAMED.iter().filter(|(message, ..)| *message == codec.name);
    let json = renamed.fold(json.to_owned(), |json, &(_, kafka_name, ours)| {
        json.replace(&format!("\"{kafka_name}\""), &format!("\"{ours}\""))
    });
    let expected: Value = serde_json::from_str(&json).map_err(|e| e.to_string())?;
    if let Some(difference) = difference("", &expected, &found) {
        return Err(difference);
    }
    if reencoded == bytes { Ok(()) } else { Err("other bytes when encoded again".to_owned()) }
}

/// Maps a field name in Kafka's JSON to this codec's name. Kafka shows records by their size, under a name that ends in `SizeInBytes`.
fn our_name(kafka_name: &str) -> String {
    match kafka_name {
        "requestApiKey" => "apiKey".to_owned(),
        "requestApiVersion" => "apiVersion".to_owned(),
        name => name.trim_end_matches("SizeInBytes").to_owned(),
    }
}

/// Describes the first difference between two JSON values, or returns `None` if they are equal. `at` is the path of both values.
fn difference(at: &str, expected: &Value, found: &Value) -> Option<String> {
    match (expected, found) {
        (Value::Object(expected), Value::Object(found)) => {
            let expected: BTreeMap<String, &Value> =
                expected.iter().map(|(name, v)| (our_name(name), v)).collect();
            let names: BTreeSet<&String> = expected.keys().chain(found.keys()).collect();
            names.into_iter().find_map(|name| match (expected.get(name), found.get(name)) {
                (Some(expected), Some(found)) => difference(&format!("{at}.{name}"), expected, found),
                (expected, found) => Some(format!("{at}.{name}: {expected:?}, found {found:?}")),
            })
        }
        (Value::Array(expected), Value::Array(found)) if expected.len() == found.len() => {
            let mut pairs = expected.iter().zip(found).enumerate();
            pairs.find_map(|(i, (expected, found))| difference(&format!("{at}[{i}]"), expected, found))
        }
        // serde_json may parse the last digits of a float inexactly. The encoded bytes are still compared exactly.
        _ if expected.is_f64() && expected.as_f64().zip(found.as_f64()).is_some_and(|(a, b)| close(a, b)) => {
            None
        }
        _ if expected == found => None,
        _ => Some(format!("{at}: {expected}, found {found}")),
    }
}

fn close(a: f64, b: f64) -> bool {
    (a - b).abs() <= a.abs() * 1e-14
}

fn bytes(hex: &str) -> Vec<u8> {
    let digit = |byte: u8| char::from(byte).to_digit(16).expect("a hex digit") as u8;
    hex.as_bytes().chunks(2).map(|pair| digit(pair[0]) << 4 | digit(pair[1])).collect()
}
