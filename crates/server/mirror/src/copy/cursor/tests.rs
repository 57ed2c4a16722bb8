//! Tests of which batches a cursor appends for a given fetch response.

use bytes::Bytes;

use super::*;
use crate::fixtures::{batch, fetch_response, fetched_batch, marker, single_record, transactional};

fn cursor_after(last: Bytes) -> Cursor {
    let last = fetched_batch(last).batch;
    Cursor::at(LogEndState {
        offsets: 0..last.header().next_offset(),
        last: Some(last),
        aborting: Vec::new(),
    })
}

fn empty_cursor() -> Cursor {
    Cursor::at(LogEndState { offsets: 0..0, last: None, aborting: Vec::new() })
}

fn steps(cursor: &mut Cursor, response: &PartitionResponse) -> String {
    let write = cursor.advance(response).unwrap();
    let step = |step: &MirrorStep| match step {
        MirrorStep::Append { batch, is_aborted: true, .. } => {
            format!("aborted {}", batch.header().base_offset)
        }
        MirrorStep::Append { batch, .. } => batch.header().base_offset.to_string(),
        MirrorStep::Skip { to, .. } => format!("skip to {to}"),
        MirrorStep::Start { to, .. } => format!("start at {to}"),
        MirrorStep::Seal => unreachable!(),
    };

    write.steps.iter().map(step).collect::<Vec<_>>().join(", ")
}

#[test]
fn starts_at_the_source_log_start() {
    let mut cursor = empty_cursor();
    cursor.update_source_offsets(50, 50).unwrap();
    assert_eq!(
        (cursor.offset(), steps(&mut cursor, &fetch_response(50, 50, &[])).as_str()),
        (50, "skip to 50")
    );

    let (mut cursor, first) = (empty_cursor(), batch(48, 4, None, &[(3, "k", "v")]));
    cursor.update_source_offsets(50, 52).unwrap();
    assert_eq!(steps(&mut cursor, &fetch_response(50, 52, &[])), "");
    assert_eq!(steps(&mut cursor, &fetch_response(50, 52, &[first])), "skip to 48, 48, start at 50");

    assert_eq!(
        steps(
            &mut empty_cursor(),
            &fetch_response(0, 10, &[single_record(7, "k", "v"), single_record(9, "j", "v")])
        ),
        "7, 9"
    );
}

#[test]
fn confirms_the_last_batch_before_appending() {
    let last = single_record(4, "k", "v");
    let mut cursor = cursor_after(last.clone());
    assert_eq!(cursor.offset(), 4);
    assert_eq!(steps(&mut cursor, &fetch_response(0, 6, &[last.clone(), single_record(5, "k", "w")])), "5");
    assert_eq!(cursor.offset(), 6);
    // Compaction narrows a batch of format 0 or 1 to the records that remain.
    let (wide, narrow) = (batch(3, 2, None, &[(0, "j", "v"), (1, "k", "v")]), last.clone());
    assert_eq!(
        steps(&mut cursor_after(wide), &fetch_response(0, 6, &[narrow, single_record(5, "j", "w")])),
        "5"
    );
    // The source has compacted away the last copied batch.
    assert_eq!(
        steps(&mut cursor_after(last.clone()), &fetch_response(0, 8, &[single_record(7, "k", "w")])),
        "7"
    );

    for other in [
        single_record(4, "k", "other"),
        batch(3, 4, None, &[(1, "k", "v")]),
        batch(3, 2, None, &[(0, "j", "v")]),
    ] {
        let fault = cursor_after(last.clone()).advance(&fetch_response(0, 9, &[other])).unwrap_err();
        assert!(matches!(fault, CopyError::Diverged(3 | 4)), "{fault}");
    }
    assert_eq!(
        cursor_after(last).update_source_offsets(0, 4),
        Err(CopyError::Truncated { source_end: 4, end: 5 })
    );
}

#[test]
fn follows_the_aborted_transactions_that_the_source_reports() {
    let log = [
        transactional(1, 0),
        transactional(2, 1),
        marker(1, 2, false),
        transactional(1, 3),
        marker(2, 4, true),
        marker(3, 5, false),
    ];
    let response = PartitionResponse { aborted: vec![(0, 1)], ..fetch_response(0, 6, &log) };
    assert_eq!(steps(&mut empty_cursor(), &response), "aborted 0, 1, aborted 2, 3, 4, 5");

    let mut cursor = empty_cursor();
    steps(&mut cursor, &PartitionResponse { aborted: vec![(0, 1)], ..fetch_response(0, 9, &log[..1]) });
    assert!(cursor.lacks_abort_marker(1) && !cursor.lacks_abort_marker(9));
    assert_eq!(
        cursor.advance(&fetch_response(0, 9, &[transactional(1, 8)])).unwrap_err(),
        CopyError::LostMarker(8)
    );
}

#[test]
fn corruption_is_retriable() {
    let fault = |at: usize, byte: u8| {
        let mut bytes = single_record(0, "k", "v").to_vec();
        bytes[at] = byte;
        empty_cursor().advance(&fetch_response(0, 1, &[bytes.into()])).unwrap_err()
    };
    assert!(fault(62, 0xff).is_retriable());
    assert!(fault(klamm_records::field::MAGIC, 1).is_retriable());
}
