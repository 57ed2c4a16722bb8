//! The encoding of a partition's state in snapshots, version 6.
//!
//! The encoder uses the lowest version that can express the state, so that older checkpoints keep their hashes. Version 5 lacks mirroring,
//! version 4 also transactions, version 3 also moves and forks, and version 2 also foreign producers. Version 1 also lacks
//! `forgotten_below`.
//!
//! A checkpoint stores a partition with many producers as if it had none, and each page of them as a pair of its
//! own. Pages follow all partitions, and are sorted by their first producer, so that new producers change only the last chunks.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use klamm_machine::{Corrupt, Format as _, LazyPair, LazyValue, PayloadReader, PayloadWriter, codec};
use klamm_model::{FormatLevel, PartitionId, ProducerId};

use crate::{
    MirrorProgress,
    codec::PartitionFormat,
    producer::{BatchMetadata, Producer},
    producer_map::ProducerPage,
    state::Partition,
};

const VERSION_1: u8 = 1;
const VERSION_2: u8 = 2;
const VERSION_3: u8 = 3;
const VERSION_4: u8 = 4;
const VERSION_5: u8 = 5;
const VERSION: u8 = 6;

/// A partition with more producers than this stores them in pages.
const INLINE_PRODUCERS_MAX: usize = 32;
/// It sorts after the key of every partition, whose index is not negative.
const PAGE_KEY_PREFIX: [u8; 17] = [0xff; 17];
const PAGE_VERSION: u8 = 1;

codec! {
    in PartitionFormat;
    // Records and calls contain a partition's snapshot after its length.
    convert Partition => Bytes { put: encode, get: decode }
    struct BatchMetadata { base_sequence, last_sequence, base_offset, last_offset, append_time_ms }
}

/// A checkpoint from before the migration has no pages, and is still compared with the state that its journal replays.
fn has_pages(partition: &Partition, level: FormatLevel) -> bool {
    level >= FormatLevel::OLDEST_SERVED && partition.producers.len() > INLINE_PRODUCERS_MAX
}

/// See [`klamm_machine::Machine::lazy_snapshot`].
pub(crate) fn lazy_pairs(
    partitions: &BTreeMap<PartitionId, Arc<Partition>>,
    level: FormatLevel,
) -> Vec<LazyPair> {
    let (mut pairs, mut pages) = (Vec::<LazyPair>::with_capacity(partitions.len()), Vec::new());
    for (id, partition) in partitions {
        pairs.push((Bytes::copy_from_slice(&id.to_bytes()), Arc::clone(partition) as _));
        if has_pages(partition, level) {
            let first = |page: &ProducerPage| *page.0.keys().next().expect("no page is empty");
            pages.extend(partition.producers.pages().map(|page| (first(page).cast_unsigned(), *id, page)));
        }
    }
    pages.sort_unstable_by_key(|(first, id, _)| (*first, *id));
    for (first, id, page) in pages {
        let key = [&PAGE_KEY_PREFIX[..], &first.to_be_bytes(), &id.to_bytes()].concat();
        pairs.push((key.into(), Arc::clone(page) as _));
    }
    pairs
}

impl LazyValue for Partition {
    fn encode(&self, level: FormatLevel) -> Bytes {
        if has_pages(self, level) { encode_with(self, &[]) } else { encode(self) }
    }
}

impl LazyValue for ProducerPage {
    fn encode(&self, _: FormatLevel) -> Bytes {
        let mut out = PayloadWriter::default();
        out.u8(PAGE_VERSION);
        put_producers(&mut out, &Vec::from_iter(self.0.values()), VERSION);
        Bytes::from(out.finish().concat())
    }
}

/// Returns the partition of a page of producers, or None if this is not the key of one.
pub(crate) fn partition_of_page(key: &[u8]) -> Option<PartitionId> {
    let id = key.strip_prefix(&PAGE_KEY_PREFIX)?.get(size_of::<ProducerId>()..)?;
    Some(PartitionId::from_bytes(id.try_into().ok()?))
}

/// Adds the producers of a page to their partition. A salvage may mix the pairs of several checkpoints, so a producer is skipped if it is
/// ahead of the partition, or older than the one that the partition has.
pub(crate) fn restore_page(partition: &mut Partition, bytes: Bytes) -> Result<(), Corrupt> {
    let mut input = PayloadReader::new(bytes);
    if input.u8()? != PAGE_VERSION {
        return Err(Corrupt::Unknown("a page of producers of an unknown version"));
    }
    for producer in get_producers(&mut input, VERSION)? {
        let is_ahead = producer.window.back().is_some_and(|last| last.last_offset >= partition.next_offset);
        let known = partition.producers.get(producer.id);
        if !is_ahead && known.is_none_or(|known| known.last_time_ms <= producer.last_time_ms) {
            partition.producers.insert(producer);
        }
    }
    input.finish()
}

pub(crate) fn encode(partition: &Partition) -> Bytes {
    encode_with(partition, &Vec::from_iter(partition.producers.values()))
}

fn encode_with(partition: &Partition, producers: &[&Producer]) -> Bytes {
    let mut out = PayloadWriter::default();
    let is_original = partition.move_number == 0 && partition.epoch_lead == 0 && partition.layers.is_empty();
    let has_gaps = partition.compacted > partition.log_start_offset;
    let has_ended_transaction = producers.iter().any(|producer| producer.coordinator_epoch >= 0);
    let version = match partition.forgotten_below {
        _ if partition.mirrored != MirrorProgress::default() => VERSION,
        _ if has_ended_transaction || !partition.transactions.is_empty() || has_gaps => VERSION_5,
        _ if !is_original => VERSION_4,
        _ if producers.iter().any(|producer| producer.foreign) => VERSION_3,
        ProducerId::MAX => VERSION_1,
        _ => VERSION_2,
    };
    out.u8(version);
    out.i64(partition.log_start_offset);
    out.i64(partition.next_offset);
    out.i64(partition.reserved_end);
    out.i64(partition.last_expiry_check_ms);
    if version >= VERSION_2 {
        out.i64(partition.forgotten_below);
    }
    if version >= VERSION_4 {
        PartitionFormat::put(&mut out, &partition.phase);
        out.u64(partition.move_number);
        out.u32(partition.epoch_lead);
        PartitionFormat::put(&mut out, &partition.layers);
    }
    if version >= VERSION_5 {
        out.i64(partition.compacted);
        PartitionFormat::put(&mut out, &partition.transactions);
    }
    if version >= VERSION {
        PartitionFormat::put(&mut out, &partition.mirrored);
    }
    PartitionFormat::put(&mut out, &partition.epochs);
    put_producers(&mut out, producers, version);
    Bytes::from(out.finish().concat())
}

fn put_producers(out: &mut PayloadWriter, producers: &[&Producer], version: u8) {
    out.u32(producers.len() as u32);
    for producer in producers {
        out.i64(producer.id);
        out.i32(i32::from(producer.epoch));
        out.i64(producer.last_time_ms);
        if version >= VERSION_3 {
            out.u8(producer.foreign.into());
        }
        if version >= VERSION_5 {
            out.u64(producer.last_ended_transaction);
            out.i32(producer.coordinator_epoch);
        }
        PartitionFormat::put_list(out, producer.window.iter());
    }
}

pub(crate) fn decode(bytes: Bytes) -> Result<Partition, Corrupt> {
    let mut input = PayloadReader::new(bytes);
    let version = input.u8()?;
    if !(VERSION_1..=VERSION).contains(&version) {
        return Err(Corrupt::Unknown("a partition snapshot of an unknown version"));
    }
    let mut partition = Partition::new(input.i64()?, 0, ProducerId::MAX);
    partition.next_offset = input.i64()?;
    partition.reserved_end = input.i64()?;
    partition.last_expiry_check_ms = input.i64()?;
    if version >= VERSION_2 {
        partition.forgotten_below = input.i64()?;
    }
    if version >= VERSION_4 {
        partition.phase = PartitionFormat::get(&mut input)?;
        partition.move_number = input.u64()?;
        partition.epoch_lead = input.u32()?;
        partition.layers = PartitionFormat::get(&mut input)?;
    }
    if version >= VERSION_5 {
        partition.compacted = input.i64()?;
        partition.transactions = PartitionFormat::get(&mut input)?;
    }
    if version >= VERSION {
        partition.mirrored = PartitionFormat::get(&mut input)?;
    }
    partition.epochs = PartitionFormat::get(&mut input)?;
    for producer in get_producers(&mut input, version)? {
        partition.producers.insert(producer);
    }
    input.finish()?;
    Ok(partition)
}

fn get_producers(input: &mut PayloadReader, version: u8) -> Result<Vec<Producer>, Corrupt> {
    let mut producers = Vec::new();
    for _ in 0..input.count(24)? {
        let (id, epoch) = PartitionFormat::get(input)?;
        let mut producer = Producer::new(id, epoch);
        producer.last_time_ms = input.i64()?;
        if version >= VERSION_3 {
            producer.foreign = match input.u8()? {
                flag @ (0 | 1) => flag == 1,
                _ => return Err(Corrupt::Malformed("a producer's flag")),
            };
        }
        if version >= VERSION_5 {
            producer.last_ended_transaction = input.u64()?;
            producer.coordinator_epoch = input.i32()?;
        }
        producer.window = PartitionFormat::get_list(input)?;
        producers.push(producer);
    }
    Ok(producers)
}
