//! Tests that compare `ExtentList` with a plain vector.

use klamm_model::{PartitionId, TopicId};

use super::*;

/// Returns extents of one partition, with ten offsets each, occasional offset gaps, and timestamps that are out of order.
fn entries(count: u64) -> Vec<Entry> {
    let entry = |number: u64| {
        let noise = number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 52;
        let base_offset = (number * 10 + number / 50 * 7) as i64;
        let max_timestamp = (1_700_000_000_000 + number * 600 + noise) as i64;
        let extent = Extent {
            partition: PartitionId { topic: TopicId([0xa7; 16]), index: 999 },
            base_offset,
            last_offset: base_offset + 9,
            max_timestamp,
            age_from_ms: Some(max_timestamp),
            bytes: 60_000 + noise * 4,
            batches: 3 + (noise % 3) as u32,
            index_at: (64 << 20) + noise * 50,
        };
        (SegmentId::sealed(Slot(number * 100)), extent)
    };
    (0..count).map(entry).collect()
}

fn check(list: &ExtentList, model: &[Entry]) {
    assert_eq!(list.iter().collect::<Vec<_>>(), model);
    assert_eq!((list.first(), list.bytes()), (model.first().copied(), bytes_of(model)));
    let end = model.last().map_or(0, |(_, extent)| extent.last_offset);
    for offset in (-1..end + 40).step_by(37) {
        let (before, rest) = model.split_at(model.partition_point(|(_, extent)| extent.last_offset < offset));
        assert!(list.iter_from_offset(offset).take(70).eq(rest.iter().copied().take(70)), "{offset}");
        assert_eq!(list.bytes_before(offset), bytes_of(before), "{offset}");
        for length in [0, 15, 700, 2500] {
            let inside = rest.iter().filter(|(_, extent)| extent.last_offset < offset + length);
            let expected = inside.map(|(_, extent)| extent.max_timestamp).max();
            assert_eq!(list.max_timestamp(offset..offset + length), expected, "{offset} {length}");
            let time = 1_700_000_000_000 + (offset + length) * 60;
            let expected = rest.iter().copied().find(|(_, extent)| extent.max_timestamp >= time);
            assert_eq!(list.find_timestamp(offset, time), expected, "{offset} {length}");
        }
        let slot = Slot(offset.unsigned_abs() * 10);
        assert_eq!(list.iter_from_slot(slot).next(), model.iter().copied().find(|(id, _)| id.first >= slot));
    }
}

#[test]
fn lookups_match_a_vector() {
    for count in [0, 1, 63, 64, 65, 128, 300] {
        let model = entries(count);
        check(&model.iter().copied().collect::<ExtentList>(), &model);
    }
}

#[test]
fn changes_match_a_vector_and_leave_snapshots_alone() {
    let all = entries(400);
    let mut model = all[..300].to_vec();
    let mut list: ExtentList = model.iter().copied().collect();
    let snapshot = list.clone();
    // Remove extents within a page, across pages, at a page's end, into the tail, and past the end of the list.
    for (first, last) in [(3, 5), (60, 200), (255, 255), (250, 290), (500, 600), (0, 0)] {
        let slots = Slot(first * 100)..=Slot(last * 100);
        let remove = |entries: &mut Vec<Entry>| entries.retain(|(id, _)| !slots.contains(&id.first));
        remove(&mut model);
        list.edit(slots.clone(), remove);
        check(&list, &model);
    }
    for (id, extent) in all[300..].iter().copied() {
        list.push(id, extent);
        model.push((id, extent));
    }
    for offset in [0, 25, 590, 2400, 3990, 9999] {
        list.remove_before(offset);
        model.retain(|(_, extent)| extent.last_offset >= offset);
        check(&list, &model);
    }
    check(&snapshot, &all[..300]);
}

#[test]
fn extreme_values_round_trip() {
    let extreme = |signed: i64, unsigned: u64, age_from_ms: Option<i64>| {
        let extent = Extent {
            partition: PartitionId { topic: TopicId([unsigned as u8; 16]), index: signed as i32 },
            base_offset: signed,
            last_offset: !signed,
            max_timestamp: signed,
            age_from_ms,
            bytes: unsigned,
            batches: unsigned as u32,
            index_at: !unsigned,
        };
        (SegmentId { first: Slot(unsigned), generation: unsigned as u32 }, extent)
    };
    let all = [
        extreme(i64::MIN, u64::MAX, Some(i64::MAX)),
        extreme(i64::MAX, 0, None),
        extreme(-1, 1 << 63, Some(0)),
        extreme(-1, 1 << 63, Some(-1)),
    ];
    assert_eq!(PageDecoder::new(&codec::encode(&all)).collect::<Vec<_>>(), all);
}

#[test]
fn positions_are_found_in_a_segment() {
    let extents: Vec<Extent> = entries(150).into_iter().map(|(_, extent)| extent).collect();
    let list = ExtentList::of_segment(SegmentId::sealed(Slot(1)), &extents);
    let mut start = 0;
    for extent in &extents {
        let span = start..start + extent.bytes;
        assert_eq!(list.span_at(span.start), Some(span.clone()));
        assert_eq!(list.span_at(span.end - 1), Some(span.clone()));
        start = span.end;
    }
    assert_eq!(list.span_at(start), None);
}

#[test]
fn an_extent_takes_under_twenty_bytes_and_a_snapshot_shares_them() {
    let list: ExtentList = entries(10_000).into_iter().collect();
    assert!(list.memory_bytes() < 20 * 10_000, "{}", list.memory_bytes());
    assert!(Arc::ptr_eq(&list.pages, &list.clone().pages));
}
