//! The persisted form of a partition's state in snapshots, version 6.
//!
//! An earlier version is written if it can express the same state, so that older checkpoints keep their
//! hashes. Version 5 knows no mirrors. Version 4 has no transactions. Version 3 has only partitions that began in their shard. Version 2 has no foreign producers. Version 1 also does not record which producers may have been
//! forgotten.

use std::collections::BTreeMap;

use bytes::Bytes;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::{Epoch, FormatLevel, ProducerId, use_format_level};

use crate::{
    EpochStart, Mirrored, Phase, Transactions, layers,
    producer::{Producer, Written},
    state::Partition,
};

const VERSION_1: u8 = 1;
const VERSION_2: u8 = 2;
const VERSION_3: u8 = 3;
const VERSION_4: u8 = 4;
const VERSION_5: u8 = 5;
/// Since format level 2.
const VERSION: u8 = 6;

pub(crate) fn phase_tag(phase: Phase) -> u8 {
    match phase {
        Phase::Serving => 0,
        Phase::Arriving => 1,
        Phase::Leaving => 2,
    }
}

pub(crate) fn phase_of(tag: u8) -> Result<Phase, Corrupt> {
    match tag {
        0 => Ok(Phase::Serving),
        1 => Ok(Phase::Arriving),
        2 => Ok(Phase::Leaving),
        _ => Err(Corrupt::Unknown("an unknown phase of a partition")),
    }
}

pub(crate) fn encode(partition: &Partition) -> Bytes {
    let mut out = PayloadWriter::default();
    let began_here = partition.number == 0 && partition.epoch_lead == 0 && partition.layers.is_empty();
    let has_gaps = partition.compacted > partition.log_start_offset;
    let ended = partition.producers.values().any(|producer| producer.coordinator_epoch >= 0);
    let version = match partition.forgotten_below {
        _ if partition.mirrored != Mirrored::default() => VERSION,
        _ if ended || !partition.transactions.is_empty() || has_gaps => VERSION_5,
        _ if !began_here => VERSION_4,
        _ if partition.producers.values().any(|producer| producer.foreign) => VERSION_3,
        ProducerId::MAX => VERSION_1,
        _ => VERSION_2,
    };
    out.u8(version);
    out.i64(partition.log_start_offset);
    out.i64(partition.next_offset);
    out.i64(partition.reserved_end);
    out.i64(partition.expired_at_ms);
    if version >= VERSION_2 {
        out.i64(partition.forgotten_below);
    }
    if version >= VERSION_4 {
        out.u8(phase_tag(partition.phase));
        out.u64(partition.number);
        out.u32(partition.epoch_lead);
        layers::encode(&mut out, &partition.layers);
    }
    if version >= VERSION_5 {
        out.i64(partition.compacted);
        partition.transactions.encode(&mut out);
    }
    if version >= VERSION {
        use_format_level(FormatLevel::MIRRORS);
        out.i64(partition.mirrored.end);
        out.u8(partition.mirrored.is_sealed.into());
    }
    out.u32(partition.epochs.len() as u32);
    for epoch in &partition.epochs {
        out.u32(epoch.epoch.0);
        out.i64(epoch.start_offset);
    }
    out.u32(partition.producers.len() as u32);
    for producer in partition.producers.values() {
        out.i64(producer.id);
        out.i32(i32::from(producer.epoch));
        out.i64(producer.last_time_ms);
        if version >= VERSION_3 {
            out.u8(producer.foreign.into());
        }
        if version >= VERSION_5 {
            out.u64(producer.ended);
            out.i32(producer.coordinator_epoch);
        }
        out.u32(producer.window.len() as u32);
        for written in &producer.window {
            out.i32(written.base_sequence);
            out.i32(written.last_sequence);
            out.i64(written.base_offset);
            out.i64(written.last_offset);
            out.i64(written.append_time_ms);
        }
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
    partition.expired_at_ms = input.i64()?;
    if version >= VERSION_2 {
        partition.forgotten_below = input.i64()?;
    }
    if version >= VERSION_4 {
        partition.phase = phase_of(input.u8()?)?;
        partition.number = input.u64()?;
        partition.epoch_lead = input.u32()?;
        partition.layers = layers::decode(&mut input)?;
    }
    if version >= VERSION_5 {
        partition.compacted = input.i64()?;
        partition.transactions = Transactions::decode(&mut input)?;
    }
    if version >= VERSION {
        partition.mirrored = Mirrored { end: input.i64()?, is_sealed: input.u8()? == 1 };
    }
    for _ in 0..input.count(12)? {
        partition.epochs.push(EpochStart { epoch: Epoch(input.u32()?), start_offset: input.i64()? });
    }
    let mut producers = BTreeMap::new();
    for _ in 0..input.count(24)? {
        let (id, epoch) = (input.i64()?, input.i32()?);
        let mut producer =
            Producer::new(id, i16::try_from(epoch).map_err(|_| Corrupt::Malformed("a producer's epoch"))?);
        producer.last_time_ms = input.i64()?;
        if version >= VERSION_3 {
            producer.foreign = match input.u8()? {
                flag @ (0 | 1) => flag == 1,
                _ => return Err(Corrupt::Malformed("a producer's flag")),
            };
        }
        if version >= VERSION_5 {
            producer.ended = input.u64()?;
            producer.coordinator_epoch = input.i32()?;
        }
        for _ in 0..input.count(32)? {
            producer.window.push_back(Written {
                base_sequence: input.i32()?,
                last_sequence: input.i32()?,
                base_offset: input.i64()?,
                last_offset: input.i64()?,
                append_time_ms: input.i64()?,
            });
        }
        producers.insert(id, producer);
    }
    partition.producers = producers;
    input.finish()?;
    Ok(partition)
}
