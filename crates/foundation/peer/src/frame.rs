//! The frames after the handshake: a length of four bytes (big-endian, of what follows), a head, a body. From version 2 on, the
//! CRC-32C of all three comes behind them, outside the length. This file has no I/O.
//!
//! Contract: the frames do not depend on how the stream is cut into pieces. A claimed length reserves at most
//! [`RESERVED_BYTES_MAX`]; above that, memory grows with the bytes that came. Only authenticated peers get to send frames.

use std::{fmt, time::Duration};

use bytes::{Buf as _, BufMut, Bytes, BytesMut};

/// How much is read at once, when no large frame is under way.
const PIECE_BYTES: usize = 64 << 10;
/// A smaller frame is copied out, so that it does not keep the buffer.
const OWN_BUFFER_MIN: usize = 32 << 10;
/// A frame up to this size gets its whole buffer at once, so that it is never moved.
const RESERVED_BYTES_MAX: usize = 8 << 20;
const LENGTH_BYTES: usize = 4;
const REQUEST_BYTES: usize = 8 + 2 + 4;
const ANSWER_BYTES: usize = 8 + 1;
/// The first version whose frames have checksums. TCP's own lets damage through, which a replica would store and acknowledge.
pub(crate) const CHECKSUMS_SINCE: u16 = 2;
const CHECKSUM_BYTES: usize = 4;

pub(crate) fn checksum(head: &[u8], body: &[Bytes]) -> [u8; CHECKSUM_BYTES] {
    let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
    digest.update(head);
    body.iter().for_each(|piece| digest.update(piece));
    (digest.finalize() as u32).to_be_bytes()
}

/// A call, on its way to the handler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Request {
    /// Names the call on its connection.
    pub(crate) call: u64,
    pub(crate) kind: u16,
    /// How long the caller waits, in milliseconds.
    pub(crate) within_ms: u32,
    pub(crate) body: Bytes,
}

/// What came of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Answer {
    pub(crate) call: u64,
    pub(crate) outcome: Outcome,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done(Bytes),
    Refused(String),
    /// The handler was stopped when the caller's time was over.
    Late,
}

/// Bytes that no broker sends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BadFrame {
    TooLong(usize),
    TooShort,
    Outcome(u8),
    Checksum,
}

impl fmt::Display for BadFrame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLong(bytes) => write!(f, "it sent a frame of {bytes} bytes, which is above the limit"),
            Self::Checksum => write!(f, "a frame was damaged in transit: checksum mismatch"),
            Self::TooShort => write!(f, "it sent a frame with an incomplete header"),
            Self::Outcome(code) => write!(f, "it sent a response with the unknown outcome {code}"),
        }
    }
}

fn length(head: usize, body_bytes: usize) -> u32 {
    u32::try_from(head + body_bytes).expect("limits keep bodies below 4 GiB")
}

/// What goes before the body of a request.
pub(crate) fn request_head(call: u64, kind: u16, within_ms: u32, body_bytes: usize) -> Bytes {
    let mut head = BytesMut::with_capacity(LENGTH_BYTES + REQUEST_BYTES);
    head.put_u32(length(REQUEST_BYTES, body_bytes));
    head.put_u64(call);
    head.put_u16(kind);
    head.put_u32(within_ms);
    head.freeze()
}

impl Request {
    /// Whole milliseconds, rounded up.
    pub(crate) fn within_ms(within: Duration) -> u32 {
        u32::try_from(within.as_micros().div_ceil(1000)).unwrap_or(u32::MAX)
    }

    /// What goes before the body.
    #[cfg(test)]
    pub(crate) fn head(&self) -> Bytes {
        request_head(self.call, self.kind, self.within_ms, self.body.len())
    }

    pub(crate) fn decode(mut frame: Bytes) -> Result<Self, BadFrame> {
        if frame.len() < REQUEST_BYTES {
            return Err(BadFrame::TooShort);
        }
        Ok(Self { call: frame.get_u64(), kind: frame.get_u16(), within_ms: frame.get_u32(), body: frame })
    }
}

impl Answer {
    /// What goes before the body, and the body.
    pub(crate) fn encode(self) -> (Bytes, Bytes) {
        let (code, body) = match self.outcome {
            Outcome::Done(body) => (0, body),
            Outcome::Refused(reason) => (1, reason.into()),
            Outcome::Late => (2, Bytes::new()),
        };
        let mut head = BytesMut::with_capacity(LENGTH_BYTES + ANSWER_BYTES);
        head.put_u32(length(ANSWER_BYTES, body.len()));
        head.put_u64(self.call);
        head.put_u8(code);
        (head.freeze(), body)
    }

    pub(crate) fn decode(mut frame: Bytes) -> Result<Self, BadFrame> {
        if frame.len() < ANSWER_BYTES {
            return Err(BadFrame::TooShort);
        }
        let (call, code) = (frame.get_u64(), frame.get_u8());
        let outcome = match code {
            0 => Outcome::Done(frame),
            1 => Outcome::Refused(String::from_utf8_lossy(&frame).into_owned()),
            2 => Outcome::Late,
            code => return Err(BadFrame::Outcome(code)),
        };
        Ok(Self { call, outcome })
    }
}

/// Cuts a stream into frames.
#[derive(Debug)]
pub(crate) struct Framer {
    /// Takes many small frames with one read, and is used again.
    buffer: BytesMut,
    /// A large frame under way, and its size with length and checksum. `buffer` is empty meanwhile.
    large: Option<(BytesMut, usize)>,
    frame_bytes_max: usize,
    checksum_bytes: usize,
}

impl Framer {
    pub(crate) fn new(body_bytes_max: usize, version: u16) -> Self {
        let checksum_bytes = if version >= CHECKSUMS_SINCE { CHECKSUM_BYTES } else { 0 };
        Self {
            buffer: BytesMut::new(),
            large: None,
            frame_bytes_max: REQUEST_BYTES.max(ANSWER_BYTES) + body_bytes_max,
            checksum_bytes,
        }
    }

    /// The next frame without its length, if it is complete.
    pub(crate) fn next(&mut self) -> Result<Option<Bytes>, BadFrame> {
        let read: &[u8] = match &self.large {
            Some((large, _)) => large,
            None => &self.buffer,
        };
        let Some(length) = read.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
        let length = u32::from_be_bytes(*length) as usize;
        if length > self.frame_bytes_max {
            return Err(BadFrame::TooLong(length));
        }
        let end = LENGTH_BYTES + length;
        let next = end + self.checksum_bytes;
        if read.len() < next {
            if self.large.is_none() && length >= OWN_BUFFER_MIN {
                let mut large = BytesMut::with_capacity(next.min(RESERVED_BYTES_MAX));
                large.extend_from_slice(&self.buffer);
                self.buffer.clear();
                self.large = Some((large, next));
            }
            return Ok(None);
        }
        if next > end && read[end..next] != checksum(&read[..end], &[]) {
            return Err(BadFrame::Checksum);
        }
        if let Some((mut frame, _)) = self.large.take() {
            frame.truncate(end);
            return Ok(Some(frame.freeze().slice(LENGTH_BYTES..)));
        }
        let frame = Bytes::copy_from_slice(&self.buffer[LENGTH_BYTES..end]);
        self.buffer.advance(next);
        Ok(Some(frame))
    }

    /// Where the next bytes of the stream go, after [`Self::next`] found no frame.
    pub(crate) fn room(&mut self) -> impl BufMut {
        let (buffer, room): (&mut BytesMut, usize) = match &mut self.large {
            Some((large, bytes)) => {
                let (have, missing) = (large.len(), *bytes - large.len());
                if have == large.capacity() {
                    large.reserve(missing.min(have));
                }
                let spare = large.capacity() - have;
                (large, missing.min(spare))
            }
            None => {
                self.buffer.reserve(PIECE_BYTES);
                (&mut self.buffer, PIECE_BYTES)
            }
        };
        BufMut::limit(buffer, room)
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    const BODY_BYTES_MAX: usize = 300 << 10;

    /// Feeds a stream in pieces, and gives its frames up to the first error.
    fn frames(stream: &[u8], pieces: &[usize]) -> (Vec<Bytes>, Option<BadFrame>) {
        let (mut framer, mut frames, mut rest) = (Framer::new(BODY_BYTES_MAX, 1), Vec::new(), stream);
        for piece in pieces.iter().cycle() {
            loop {
                match framer.next() {
                    Ok(Some(frame)) => frames.push(frame),
                    Ok(None) => break,
                    Err(error) => return (frames, Some(error)),
                }
            }
            if rest.is_empty() {
                break;
            }
            let mut room = framer.room();
            let (now, later) = rest.split_at((*piece).min(rest.len()).min(room.remaining_mut()));
            room.put_slice(now);
            rest = later;
            drop(room);
            let held = framer.buffer.capacity();
            assert!(held <= 4 * PIECE_BYTES, "{held} bytes are held for small frames");
        }
        (frames, None)
    }

    fn whole(parts: (Bytes, Bytes)) -> Vec<u8> {
        [parts.0, parts.1].concat()
    }

    /// The size of a body: copied, about the size from which it is not, and large.
    fn size() -> impl Strategy<Value = usize> {
        prop_oneof![0..200_usize, 30_000..40_000_usize, 250_000..BODY_BYTES_MAX]
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(64) })]

        #[test]
        fn frames_do_not_depend_on_the_pieces(sizes in vec(size(), 0..8), pieces in vec(50..200_000_usize, 1..8)) {
            let requests: Vec<_> = (0..).zip(sizes).map(|(call, size)| Request {
                call,
                kind: 7,
                within_ms: 1000,
                body: vec![call as u8; size].into(),
            }).collect();
            let stream: Vec<u8> = requests.iter().flat_map(|one| whole((one.head(), one.body.clone()))).collect();
            let (frames, error) = frames(&stream, &pieces);
            prop_assert_eq!(error, None);
            let read: Result<Vec<_>, _> = frames.into_iter().map(Request::decode).collect();
            prop_assert_eq!(read, Ok(requests));
        }

        #[test]
        fn any_bytes_are_refused_or_have_one_form(bytes in vec(any::<u8>(), 0..64), cuts in vec(1..9_usize, 1..4)) {
            // As they are, and as frames of the right length.
            let framed = [&(bytes.len() as u32).to_be_bytes()[..], &bytes].concat();
            for stream in [&bytes, &framed] {
                for frame in frames(stream, &cuts).0 {
                    let length = (frame.len() as u32).to_be_bytes();
                    let sent = [&length[..], &frame].concat();
                    if let Ok(request) = Request::decode(frame.clone()) {
                        prop_assert_eq!(&whole((request.head(), request.body)), &sent);
                    }
                    if let Ok(answer) = Answer::decode(frame) {
                        let again = whole(answer.clone().encode());
                        prop_assert_eq!(Answer::decode(Bytes::from(again).slice(4..)), Ok(answer));
                    }
                }
            }
        }
    }

    /// Feeds a frame of this length, and gives the capacities that its buffer had.
    fn capacities(length: usize) -> Vec<usize> {
        let (mut framer, mut capacities) = (Framer::new(length, 1), Vec::new());
        framer.room().put_u32(length as u32);
        let frame = loop {
            if let Some(frame) = framer.next().unwrap() {
                break frame;
            }
            let mut room = framer.room();
            let bytes = room.remaining_mut().min(100_000);
            room.put_slice(&vec![7; bytes]);
            drop(room);
            capacities.extend(framer.large.as_ref().map(|(large, _)| large.capacity()));
        };
        assert_eq!(frame.len(), length);
        capacities.dedup();
        capacities
    }

    #[test]
    fn a_large_frame_is_allocated_once_up_to_a_bound() {
        assert_eq!(capacities(4 << 20), [LENGTH_BYTES + (4 << 20)]);
        assert_eq!(capacities(12 << 20), [RESERVED_BYTES_MAX, 2 * RESERVED_BYTES_MAX]);
    }

    #[test]
    fn answers_are_read_as_written() {
        for outcome in [Outcome::Done(b"yes".as_slice().into()), Outcome::Refused("no".into()), Outcome::Late]
        {
            let answer = Answer { call: 7, outcome };
            let frames = frames(&whole(answer.clone().encode()), &[5]).0;
            assert_eq!(frames.into_iter().map(Answer::decode).collect::<Vec<_>>(), [Ok(answer)]);
        }
    }

    #[test]
    fn bad_frames_are_named() {
        let above = (REQUEST_BYTES + BODY_BYTES_MAX + 1) as u32;
        assert_eq!(frames(&above.to_be_bytes(), &[1]), (vec![], Some(BadFrame::TooLong(above as usize))));
        assert_eq!(Request::decode(Bytes::from_static(&[0; 13])), Err(BadFrame::TooShort));
        assert_eq!(Answer::decode(Bytes::from_static(&[0; 8])), Err(BadFrame::TooShort));
        assert_eq!(Answer::decode(Bytes::from_static(&[9; 9])), Err(BadFrame::Outcome(9)));
    }

    #[test]
    fn time_is_rounded_up() {
        for (micros, ms) in [(0, 0), (1, 1), (1000, 1), (1001, 2), (u64::MAX, u32::MAX)] {
            assert_eq!(Request::within_ms(Duration::from_micros(micros)), ms);
        }
    }
}
