//! The key index reports each replaced row once, with bounded writes and disk space.

use std::collections::BTreeMap;

use klamm_iceberg_format::{KeySettings, RowKey};
use klamm_testing::TempDir;
use twox_hash::XxHash3_128;

use super::{KeyIndex, Place, Replaced, RowId};

fn row(position: u32) -> RowId {
    RowId { file: u64::MAX - u64::from(position), position }
}

fn key(bytes: &[u8]) -> RowKey {
    RowKey { hash: XxHash3_128::oneshot(bytes), is_decoded: true }
}

fn upsert(index: &mut KeyIndex, bytes: &[u8], place: Place, row: Option<RowId>, replaced: &mut Replaced) {
    if index.push(key(bytes), place, row) {
        index.flush(replaced).unwrap();
    }
}

fn expire_all(index: &mut KeyIndex) {
    let generation = index.end_generation();
    index.expire_tombstones(generation);
}

/// Writes a row or a tombstone for each key, in one flush. Returns the number of replaced rows.
fn write(index: &mut KeyIndex, keys: impl IntoIterator<Item = u32>, has_rows: bool) -> usize {
    for number in keys {
        index.push(key(&number.to_le_bytes()), Place::default(), has_rows.then_some(row(number)));
    }
    let mut replaced = Replaced::default();
    index.flush(&mut replaced).unwrap();
    replaced.rows.len()
}

#[test]
fn key_follows_offsets_within_a_partition_and_timestamps_between_them() {
    for buffer_bytes in [0, 1 << 20] {
        let directory = TempDir::new();
        let (mut index, mut replaced) =
            (KeyIndex::new(directory.path(), KeySettings::default(), buffer_bytes), Replaced::default());
        let records = [
            (0, 50, Some(0)),
            (0, 40, Some(1)),
            (1, 30, Some(2)),
            (1, 60, None),
            (0, 55, Some(3)),
            (0, 70, Some(4)),
        ];
        for (offset, (partition, timestamp_ms, position)) in (10..).zip(records) {
            upsert(
                &mut index,
                b"k",
                Place { partition, offset, timestamp_ms },
                position.map(row),
                &mut replaced,
            );
        }
        upsert(
            &mut index,
            b"k",
            Place { partition: 0, offset: 9, timestamp_ms: 99 },
            Some(row(5)),
            &mut replaced,
        );
        index.flush(&mut replaced).unwrap();
        assert_eq!(replaced.rows, [0, 2, 1, 3, 5].map(row));
    }
}

#[test]
fn index_agrees_with_a_map_through_upserts_deletes_and_compactions() {
    for (seed, keys) in [(0, 3), (1, 300), (2, 10_000)] {
        let mut draws = 0_u64;
        let mut random = |bound: u32| {
            draws += 1;
            XxHash3_128::oneshot_with_seed(seed, &draws.to_le_bytes()) as u32 % bound
        };
        let directory = TempDir::new();
        let mut index = KeyIndex::new(directory.path(), KeySettings::default(), 32 << 10);
        let mut model = BTreeMap::<[u8; 4], (i32, i64, Option<RowId>)>::new();
        let mut rows = (0..).map(row);
        for round in 0..300 {
            let (mut replaced, mut expected) = (Replaced::default(), Vec::new());
            for _ in 0..1 << random(11) {
                let key = random(keys).to_le_bytes();
                let (partition, timestamp_ms) = (random(2) as i32, i64::from(random(20)) - 1);
                let row = rows.next().filter(|_| random(4) > 0);
                upsert(&mut index, &key, Place { partition, offset: 0, timestamp_ms }, row, &mut replaced);
                expected.extend(match model.get(&key) {
                    Some(known) if known.0 != partition && known.1 > timestamp_ms => row,
                    _ => model.insert(key, (partition, timestamp_ms, row)).and_then(|known| known.2),
                });
            }
            index.flush(&mut replaced).unwrap();
            replaced.rows.sort();
            expected.sort();
            assert_eq!(replaced.rows, expected, "seed {seed}, round {round}");
            match random(6) {
                0 => {
                    expire_all(&mut index);
                    model.retain(|_, known| known.2.is_some());
                }
                1 => {
                    for (bytes, (partition, timestamp_ms, row)) in &mut model {
                        if row.is_some() && random(20) == 0 {
                            *row = rows.next();
                            index.push(key(bytes), (*partition, 0, *timestamp_ms).into(), *row);
                        }
                    }
                    index.flush_rows().unwrap();
                }
                _ => {}
            }
        }
    }
}

#[test]
fn small_flushes_rewrite_little_of_a_large_index() {
    const KEYS: u32 = 50_000;
    let directory = TempDir::new();
    let (mut index, mut written_slots) =
        (KeyIndex::new(directory.path(), KeySettings::default(), 1 << 20), 0);
    for first in (0..KEYS).step_by(100) {
        assert_eq!(write(&mut index, first..first + 100, true), 0);
        written_slots += index.runs.last().unwrap().slots;
        assert!(index.runs.len() <= 6);
    }
    assert!(written_slots < 16 * u64::from(KEYS), "{written_slots} slots were written");
    assert_eq!(write(&mut index, 0..KEYS, true), KEYS as usize);
}

#[test]
fn deleted_keys_free_their_space() {
    let directory = TempDir::new();
    let mut index = KeyIndex::new(directory.path(), KeySettings::default(), 1 << 20);
    write(&mut index, 0..1000, true);
    for first in (0..20_000).step_by(100) {
        write(&mut index, first + 1000..first + 1100, true);
        assert_eq!(write(&mut index, first..first + 100, false), 100);
        expire_all(&mut index);
        assert!(index.runs.iter().map(|run| run.slots).sum::<u64>() < 3000);
    }
}
