//! The rules by which producers give a key its partition, and which of them fit a topic's records. No I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crc_fast::{CrcAlgorithm, checksum};
use klamm_client::Record;
use serde::{Deserialize, Serialize};

/// One key in this many may have been sent to a partition by hand.
const KEYS_PER_STRAY: usize = 10;
/// The most times that a topic is taken to have grown, and the fewest keys that show an earlier count.
const GROWTHS_MAX: usize = 4;
const GROWTH_KEYS_MIN: usize = 4;
/// The number of keys by which an earlier count of partitions is guessed.
const PROBED_KEYS: usize = 64;

/// The default rule of a family of producers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Partitioner {
    /// Murmur2, as in Java, franz-go, KafkaJS and kafka-python.
    Java,
    /// CRC-32, as in librdkafka and the clients that are built on it.
    Librdkafka,
    /// FNV-1a, as in Sarama and kafka-go's `Hash`.
    Sarama,
}

impl Partitioner {
    /// All rules. Of several that fit a topic, the first is used.
    pub const ALL: [Self; 3] = [Self::Java, Self::Librdkafka, Self::Sarama];

    /// Returns the name that flags and requests use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Java => "java",
            Self::Librdkafka => "librdkafka",
            Self::Sarama => "sarama",
        }
    }

    /// Returns a key's partition among `count`.
    pub fn partition(self, key: &[u8], count: usize) -> i32 {
        remainder(self.hash(key), count)
    }

    fn hash(self, key: &[u8]) -> u32 {
        match self {
            Self::Java => klamm_client::partitioner::of_key(key, 1 << 31) as u32,
            Self::Librdkafka => checksum(CrcAlgorithm::Crc32IsoHdlc, key) as u32,
            Self::Sarama => fnv1a(key).cast_signed().unsigned_abs(),
        }
    }
}

fn remainder(hash: u32, count: usize) -> i32 {
    (hash as usize % count.max(1)) as i32
}

impl fmt::Display for Partitioner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

fn fnv1a(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

/// Consecutive records of some partitions.
pub(crate) type Sample = BTreeMap<i32, Vec<Record>>;

/// What a topic's records show about their producers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum KeyEvidence {
    /// The topic has no keys, or only one partition.
    None,
    /// These rules give the keys their partitions. There is at least one.
    Fits(Vec<Partitioner>),
    /// These rules fit if the topic had fewer partitions before. There is at least one.
    Grown(Vec<Partitioner>),
    /// No known rule fits, or the records can't be read.
    Unknown,
}

/// Returns the keys that have a fixed partition. librdkafka spreads the empty key.
fn keys(records: &[Record]) -> impl Iterator<Item = &[u8]> {
    records.iter().filter_map(|record| record.key.as_deref()).filter(|key| !key.is_empty())
}

/// Returns the rules with the lowest cost, if any has one.
fn best_rules(costs: [Option<usize>; 3]) -> Option<Vec<Partitioner>> {
    let least = costs.into_iter().flatten().min()?;
    let rules = Partitioner::ALL.into_iter().zip(costs);
    Some(rules.filter_map(|(rule, cost)| (cost == Some(least)).then_some(rule)).collect())
}

/// Returns the number of counts below `count` that give all but a few of these hashes their partitions.
fn count_growths(mut misfits: Vec<(u32, i32)>, count: usize, strays: usize) -> Option<usize> {
    for growths in 1..=GROWTHS_MAX {
        let probed = || misfits.iter().step_by(misfits.len().div_ceil(PROBED_KEYS));
        let explained =
            |earlier: &usize| probed().filter(|(hash, own)| remainder(*hash, *earlier) == *own).count();
        let (earlier, before) = ((1..count).max_by_key(explained)?, misfits.len());
        misfits.retain(|(hash, own)| remainder(*hash, earlier) != *own);
        if (growths > 1 || earlier > 1) && before - misfits.len() < GROWTH_KEYS_MIN {
            return None;
        } else if misfits.len() <= strays / 2 {
            return Some(growths);
        }
    }
    None
}

impl KeyEvidence {
    /// Judges the records of a topic with `count` partitions.
    pub(crate) fn of(sample: &Sample, count: usize) -> Self {
        let placed =
            sample.iter().flat_map(|(partition, records)| keys(records).map(|key| (key, *partition)));
        let placed = BTreeSet::from_iter(placed);
        if count < 2 || placed.is_empty() {
            return Self::None;
        }
        let misfits = Partitioner::ALL.map(|rule| {
            let hashed = placed.iter().map(|(key, partition)| (rule.hash(key), *partition));
            Vec::from_iter(hashed.filter(|(hash, partition)| remainder(*hash, count) != *partition))
        });
        let strays = placed.len() / KEYS_PER_STRAY;
        let fitting = misfits.each_ref().map(|misfits| Some(misfits.len()).filter(|found| *found <= strays));
        let grown = || best_rules(misfits.map(|misfits| count_growths(misfits, count, strays)));
        best_rules(fitting).map(Self::Fits).or_else(|| grown().map(Self::Grown)).unwrap_or(Self::Unknown)
    }

    pub(crate) fn candidates(&self) -> &[Partitioner] {
        match self {
            Self::Fits(rules) | Self::Grown(rules) => rules,
            Self::None | Self::Unknown => &[],
        }
    }

    /// Returns the first rule that fits both topics.
    pub(crate) fn shared_rule(&self, other: &Self) -> Option<Partitioner> {
        self.candidates().iter().copied().find(|rule| other.candidates().contains(rule))
    }

    /// Adds the evidence of older records. It only decides what the newer ones leave open.
    pub(crate) fn with_older(mut self, older: Self) -> Self {
        if self == Self::None {
            return older;
        }
        if self.shared_rule(&older).is_some()
            && let Self::Fits(rules) | Self::Grown(rules) = &mut self
        {
            rules.retain(|rule| older.candidates().contains(rule));
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Rule<'a> = &'a dyn Fn(&[u8]) -> i32;

    fn sample(phases: &[(Rule<'_>, std::ops::Range<u32>)]) -> Sample {
        let mut sample = Sample::new();
        for (place, numbers) in phases {
            for key in numbers.clone().map(|number| format!("key-{number}")) {
                sample.entry(place(key.as_bytes())).or_default().push(Record::default().key(key));
            }
        }
        sample
    }

    #[test]
    fn hashes_match_their_check_values() {
        assert_eq!(Partitioner::Librdkafka.partition(b"123456789", 1000), (0xcbf4_3926_u32 % 1000) as i32);
        assert_eq!(fnv1a(b"foobar"), 0xbf9c_f968);
        assert_eq!(
            Partitioner::Sarama.partition(b"foobar", 1000),
            (0xbf9c_f968_u32.cast_signed() % 1000).abs()
        );
    }

    #[test]
    fn finds_each_rule_also_after_the_topic_has_grown() {
        for (rule, count) in
            Partitioner::ALL.into_iter().flat_map(|rule| [3, 4, 12].map(|count| (rule, count)))
        {
            let (now, before) =
                (|key: &[u8]| rule.partition(key, count), |key: &[u8]| rule.partition(key, 2));
            assert_eq!(KeyEvidence::of(&sample(&[(&now, 0..40)]), count), KeyEvidence::Fits(vec![rule]));
            let grown = sample(&[(&before, 0..40), (&now, 40..50)]);
            assert_eq!(KeyEvidence::of(&grown, count), KeyEvidence::Grown(vec![rule]));
        }
    }

    #[test]
    fn a_stray_key_or_a_second_growth_does_not_hide_the_rule() {
        for rule in Partitioner::ALL {
            let [two, four, eight] = [2, 4, 8].map(|count| move |key: &[u8]| rule.partition(key, count));
            let stray = |key: &[u8]| (eight(key) + 1) % 8;
            let strayed = sample(&[(&eight, 0..40), (&stray, 40..41)]);
            assert_eq!(KeyEvidence::of(&strayed, 8), KeyEvidence::Fits(vec![rule]));
            let grown = sample(&[(&two, 0..60), (&four, 60..120), (&eight, 120..180)]);
            assert_eq!(KeyEvidence::of(&grown, 8), KeyEvidence::Grown(vec![rule]));
        }
    }

    #[test]
    fn a_custom_rule_or_a_mix_is_unknown() {
        let custom = |key: &[u8]| i32::from(key[key.len() - 1] % 3);
        assert_eq!(KeyEvidence::of(&sample(&[(&custom, 0..40)]), 3), KeyEvidence::Unknown);
        let pinned =
            [(0, "high"), (1, "low")].map(|(partition, key)| (partition, vec![Record::default().key(key)]));
        assert_eq!(KeyEvidence::of(&pinned.into(), 6), KeyEvidence::Unknown);
        let [java, librdkafka, _] = Partitioner::ALL.map(|rule| move |key: &[u8]| rule.partition(key, 3));
        assert_eq!(
            KeyEvidence::of(&sample(&[(&java, 0..40), (&librdkafka, 0..40)]), 3),
            KeyEvidence::Unknown
        );
    }
}
