//! What is appended of a response, as short stories.

use bytes::Bytes;

use super::*;
use crate::fixtures::{batch, decided, marker, of, one, read};

fn after(last: Bytes) -> Cursor {
    let last = decided(last).batch;
    Cursor::at(Tail { offsets: 0..last.header().next_offset(), last: Some(last), aborting: Vec::new() })
}

fn empty() -> Cursor {
    Cursor::at(Tail { offsets: 0..0, last: None, aborting: Vec::new() })
}

fn steps(cursor: &mut Cursor, read: &Read) -> String {
    let write = cursor.advance(read).unwrap();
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
fn begins_where_the_source_does() {
    let mut cursor = empty();
    cursor.source_has(50, 50).unwrap();
    assert_eq!((cursor.offset(), steps(&mut cursor, &read(50, 50, &[])).as_str()), (50, "skip to 50"));

    let (mut cursor, first) = (empty(), batch(48, 4, None, &[(3, "k", "v")]));
    cursor.source_has(50, 52).unwrap();
    assert_eq!(steps(&mut cursor, &read(50, 52, &[])), "");
    assert_eq!(steps(&mut cursor, &read(50, 52, &[first])), "skip to 48, 48, start at 50");

    assert_eq!(steps(&mut empty(), &read(0, 10, &[one(7, "k", "v"), one(9, "j", "v")])), "7, 9");
}

#[test]
fn confirms_the_last_batch_before_it_goes_on() {
    let last = one(4, "k", "v");
    let mut cursor = after(last.clone());
    assert_eq!(cursor.offset(), 4);
    assert_eq!(steps(&mut cursor, &read(0, 6, &[last.clone(), one(5, "k", "w")])), "5");
    assert_eq!(cursor.offset(), 6);
    // Compaction has removed it.
    assert_eq!(steps(&mut after(last.clone()), &read(0, 8, &[one(7, "k", "w")])), "7");

    for other in
        [one(4, "k", "other"), batch(3, 4, None, &[(1, "k", "v")]), batch(3, 2, None, &[(0, "j", "v")])]
    {
        let fault = after(last.clone()).advance(&read(0, 9, &[other])).unwrap_err();
        assert!(matches!(fault, Fault::Diverged(3 | 4)), "{fault}");
    }
    assert_eq!(after(last).source_has(0, 4), Err(Fault::Truncated { source_end: 4, end: 5 }));
}

#[test]
fn takes_the_sources_word_on_transactions() {
    let log = [of(1, 0), of(2, 1), marker(1, 2, false), of(1, 3), marker(2, 4, true), marker(3, 5, false)];
    let response = Read { aborted: vec![(0, 1)], ..read(0, 6, &log) };
    assert_eq!(steps(&mut empty(), &response), "aborted 0, 1, aborted 2, 3, 4, 5");

    let mut cursor = empty();
    steps(&mut cursor, &Read { aborted: vec![(0, 1)], ..read(0, 9, &log[..1]) });
    assert!(cursor.lacks_marker(1) && !cursor.lacks_marker(9));
    assert_eq!(cursor.advance(&read(0, 9, &[of(1, 8)])).unwrap_err(), Fault::LostMarker(8));
}

#[test]
fn damage_may_pass_and_old_formats_do_not() {
    let fault = |at: usize, byte: u8| {
        let mut bytes = one(0, "k", "v").to_vec();
        bytes[at] = byte;
        empty().advance(&read(0, 1, &[bytes.into()])).unwrap_err()
    };
    assert!(fault(62, 0xff).may_pass());
    assert!(!fault(klamm_records::field::MAGIC, 1).may_pass());
}
