//! The encoding of a partition's state in snapshots, version 6.
//!
//! The encoder uses the lowest version that can express the state, so that older checkpoints keep their hashes. Version 5 lacks mirroring,
//! version 4 also transactions, version 3 also moves and forks, and version 2 also foreign producers. Version 1 also lacks
//! `forgotten_below`.

use std::collections::BTreeMap;

use bytes::Bytes;
use klamm_machine::{Corrupt, Format as _, PayloadReader, PayloadWriter, codec};
use klamm_model::{FormatLevel, ProducerId, record_format_level_use};

use crate::{
    MirrorProgress,
    codec::PartitionFormat,
    producer::{BatchMetadata, Producer},
    state::Partition,
};

const VERSION_1: u8 = 1;
const VERSION_2: u8 = 2;
const VERSION_3: u8 = 3;
const VERSION_4: u8 = 4;
const VERSION_5: u8 = 5;
/// Since format level 2.
const VERSION: u8 = 6;

codec! {
    in PartitionFormat;
    // Records and calls contain a partition's snapshot after its length.
    convert Partition => Bytes { put: encode, get: decode }
    struct BatchMetadata { base_sequence, last_sequence, base_offset, last_offset, append_time_ms }
}

pub(crate) fn encode(partition: &Partition) -> Bytes {
    let mut out = PayloadWriter::default();
    let is_original = partition.move_number == 0 && partition.epoch_lead == 0 && partition.layers.is_empty();
    let has_gaps = partition.compacted > partition.log_start_offset;
    let has_ended_transaction = partition.producers.values().any(|producer| producer.coordinator_epoch >= 0);
    let version = match partition.forgotten_below {
        _ if partition.mirrored != MirrorProgress::default() => VERSION,
        _ if has_ended_transaction || !partition.transactions.is_empty() || has_gaps => VERSION_5,
        _ if !is_original => VERSION_4,
        _ if partition.producers.values().any(|producer| producer.foreign) => VERSION_3,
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
        record_format_level_use(FormatLevel::MIRRORS);
        PartitionFormat::put(&mut out, &partition.mirrored);
    }
    PartitionFormat::put(&mut out, &partition.epochs);
    out.u32(partition.producers.len() as u32);
    for producer in partition.producers.values() {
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
        PartitionFormat::put_list(&mut out, producer.window.iter());
    }
    Bytes::from(out.finish().concat())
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
    let mut producers = BTreeMap::new();
    for _ in 0..input.count(24)? {
        let (id, epoch) = PartitionFormat::get(&mut input)?;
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
        producer.window = PartitionFormat::get_list(&mut input)?;
        producers.insert(id, producer);
    }
    partition.producers = producers;
    input.finish()?;
    Ok(partition)
}
