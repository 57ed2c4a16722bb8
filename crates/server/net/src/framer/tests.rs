//! Tests that the framer yields the same frames however the stream is divided into reads.

use proptest::prelude::*;

use super::{pieces::SimulatedReader, *};

const OPEN: FrameBudget =
    FrameBudget { open: true, bytes: usize::MAX, frame_bytes_max: 1 << 24, allows_empty: false };

fn stream_of(frames: &[Vec<u8>]) -> Vec<u8> {
    let mut stream = Vec::new();
    for frame in frames {
        stream.put_i32(i32::try_from(frame.len()).unwrap());
        stream.put_slice(frame);
    }
    stream
}

fn frame() -> impl Strategy<Value = Vec<u8>> {
    let length = prop_oneof![6 => 1..40_usize, 2 => 3000..6000_usize, 2 => 8000..40_000_usize];
    (length, any::<u8>()).prop_map(|(length, seed)| (0..length).map(|at| (at as u8) ^ seed).collect())
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(300) })]
    #[test]
    fn any_pieces_give_the_same_frames(
        frames in prop::collection::vec(frame(), 0..12),
        reads in prop::collection::vec((prop_oneof![1..6_usize, 1..9000_usize, 1..60_000_usize], any::<bool>()), 1..40),
    ) {
        let stream = stream_of(&frames);
        let mut reader = SimulatedReader::new(&stream);
        let mut given = Vec::new();
        reader.read_all(&reads, OPEN, &mut |frame| given.push(frame.to_vec())).unwrap();
        prop_assert_eq!(given, frames);
        prop_assert!(!reader.framer.has_partial_frame());
        prop_assert!(reader.buffered_bytes_max <= READ_CHUNK_BYTES);
    }
}

#[test]
fn other_protocols_are_recognised() {
    let message = |head: &[u8; 4]| {
        let length = i32::from_be_bytes(*head);
        BadLength { length, frame_bytes_max: 1 << 20 }.to_string()
    };
    assert!(message(b"GET ").ends_with("; the client seems to speak another protocol, such as HTTP"));
    assert!(message(&[0x16, 3, 1, 2]).ends_with("; the client seems to speak TLS"));
    assert_eq!(message(&[0xff; 4]), "frame length -1 is not within 1 and 1048576");
}

#[test]
fn an_empty_frame_is_valid_if_the_session_allows_it() {
    let budget = FrameBudget { allows_empty: true, ..OPEN };
    assert!(Framer::default().next_frame(&mut &[0_u8; 4][..], budget).unwrap().unwrap().is_empty());
}

#[test]
fn length_prefix_alone_allocates_nothing() {
    let mut framer = Framer::default();
    let mut piece = &[0x06, 0x40, 0, 0][..];
    assert_eq!(framer.next_frame(&mut piece, FrameBudget { frame_bytes_max: 104_857_600, ..OPEN }), Ok(None));
    let body = framer.body.as_ref().unwrap();
    assert_eq!((body.length, body.bytes.capacity()), (104_857_600, 0));
    assert!(framer.direct_read_buffer().is_none());
}

#[test]
fn large_frames_in_a_row_cost_one_read_each() {
    let frames = vec![vec![7; 100_000]; 3];
    let stream = stream_of(&frames);
    let mut reader = SimulatedReader::new(&stream);
    let mut reads = 0;
    while !reader.stream.is_empty() {
        reader.read(1 << 20, OPEN).unwrap();
        reads += 1;
    }
    assert_eq!((reads, reader.frames), (4, frames.into_iter().map(Bytes::from).collect()));
}

#[test]
fn rejects_lengths_out_of_range() {
    let check = |length: i32| {
        let mut framer = Framer::default();
        let budget = FrameBudget { frame_bytes_max: 100, ..OPEN };
        let bad = framer.next_frame(&mut &length.to_be_bytes()[..], budget).is_err();
        assert!(!bad || framer.body.is_none());
        bad
    };
    assert_eq!(
        [-1, 0, 1, 100, 101, i32::MIN, i32::MAX].map(check),
        [true, true, false, false, true, true, true]
    );
}

#[test]
fn frame_over_budget_stays_buffered() {
    let stream = stream_of(&[vec![1; 10], vec![2; 10]]);
    let mut reader = SimulatedReader::new(&stream);
    let tight = FrameBudget { bytes: 9, ..OPEN };
    reader.read(100, tight).unwrap();
    assert!(reader.frames.is_empty() && reader.framer.has_buffered_frame());
    assert!(reader.framer.exceeds_budget(tight) && !reader.framer.exceeds_budget(OPEN));
    reader.read(100, FrameBudget { open: false, ..OPEN }).unwrap();
    assert!(reader.frames.is_empty());
    reader.read(100, OPEN).unwrap();
    assert_eq!(reader.frames.len(), 2);
}
