//! Small batches that inflate to very much: refused by default. A topic without validation stores and serves them as they
//! are, and looks them up by time within a cap.

use klamm_conformance::{Raw, Server, batch, records, run_klamm, unique};
use klamm_protocol::ErrorCode;
use klamm_records::{
    BatchBuilder, Codec, Compression, HEAD_BYTES, LENGTH_PREFIX_BYTES, compress, crc32c, field, put_varint,
};

use crate::{Attacked, MIB, SLACK_BYTES};

/// The size of a decompressed bomb.
const INFLATED_BYTES: usize = 512 << 20;
const FRAME_BYTES: usize = 8 << 20;
/// Inflating is capped at 64 MiB, in one buffer that grows by doubling, on each of the server's threads at most.
const LOOKUP_BYTES_MAX: u64 = 2 * 2 * 64 * MIB;

#[test]
fn a_bomb_is_not_inflated() {
    let attacked = Attacked::start(&[]);
    let topic = unique("bomb");
    let mut raw = attacked.connect();
    raw.create(&topic, 1, &[("klamm.validate.compressed", "false")]);
    let bomb = bomb(INFLATED_BYTES);
    assert!(bomb.len() < 1 << 20, "{} bytes", bomb.len());
    for i in 0..20 {
        let response = raw.produce(&topic, 0, bomb.clone());
        assert_eq!((response.error_code, response.base_offset), (ErrorCode::NONE, i), "taken as it is");
    }
    let fetched = raw.fetch(&topic, 0, 3);
    assert!(fetched.error_code.is_ok() && fetched.records.expect("records").len() >= bomb.len());
    let grew = attacked.grew_bytes();
    assert!(grew < 40 * MIB + SLACK_BYTES, "its memory grew by {grew} bytes");

    // Many look for a time: inflated within the cap, refused above it.
    let mut crowd: Vec<_> = (0..8).map(|_| attacked.connect()).collect();
    std::thread::scope(|scope| {
        for raw in &mut crowd {
            scope.spawn(|| assert!(raw.offset(&topic, 0, 5, -1).error_code.is_err(), "it is above the cap"));
        }
    });
    attacked.survived(LOOKUP_BYTES_MAX);
    raw.append(&topic, 0, batch(&["behind"]));
    assert_eq!(records(&raw.fetch(&topic, 0, 20)), [(20, "behind".to_owned())], "the topic lives on");
}

#[test]
fn validation_streams_large_records_and_refuses_bombs() {
    let attacked = Attacked::start(&[]);
    let (topic, mut raw) = (unique("bomb"), attacked.connect());
    raw.create(&topic, 1, &[]);
    assert_eq!(raw.produce(&topic, 0, bomb(INFLATED_BYTES)).error_code, ErrorCode::MESSAGE_TOO_LARGE);
    assert_eq!(raw.append(&topic, 0, bomb(128 << 20)), 0);
    attacked.survived(24 * MIB);
}

#[test]
fn the_command_line_reads_a_highly_compressed_record() {
    let server = Server::start(&[]);
    let mut raw = Raw::connect(server.addr());
    raw.create("uniform", 1, &[]);
    let mut builder = BatchBuilder::new(Compression::of(Codec::Zstd));
    builder.push(10, None, Some(&vec![b'x'; 2 << 20]), &[]);
    raw.append("uniform", 0, builder.build().expect("a batch"));
    let consumed = run_klamm(&["consume", "uniform", "-e", "-b", server.addr()], &[]);
    assert_eq!(consumed.stdout.len(), (2 << 20) + 1, "{}", consumed.stderr);
}

/// A valid batch of one record, whose value is many zstd frames of zeros.
fn bomb(value_bytes: usize) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::of(Codec::Zstd));
    builder.push(10, None, Some(b"x"), &[]);
    let good = builder.build().expect("a batch");
    let frame = |plain: &[u8]| compress(Compression::of(Codec::Zstd), plain).expect("a frame");
    // Attributes, two deltas and a null key precede the value. The header count follows it.
    let (mut prefix, mut fields) = (Vec::new(), vec![0, 0, 0, 1]);
    put_varint(&mut fields, value_bytes as i64);
    put_varint(&mut prefix, (fields.len() + value_bytes + 1) as i64);
    prefix.extend(fields);
    let zeros = frame(&vec![0; FRAME_BYTES]).repeat(value_bytes / FRAME_BYTES);
    let mut bomb = [good[..HEAD_BYTES].to_vec(), frame(&prefix), zeros, frame(&[0])].concat();
    let length = (bomb.len() - LENGTH_PREFIX_BYTES) as i32;
    bomb[field::BATCH_LENGTH..field::PARTITION_LEADER_EPOCH].copy_from_slice(&length.to_be_bytes());
    let crc = crc32c(&bomb[field::ATTRIBUTES..]);
    bomb[field::CRC..field::ATTRIBUTES].copy_from_slice(&crc.to_be_bytes());
    bomb
}
