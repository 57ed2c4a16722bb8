//! The frames that follow the handshake. A frame has a four-byte big-endian length of the rest, a header and a body. A CRC-32C of all three follows,
//! which the length does not count: TCP's checksum misses some corruption, which a replica would store and acknowledge. This file has no I/O.
//!
//! Contract: the decoded frames do not depend on how the stream is split into reads. A frame's claimed length reserves at most
//! [`PREALLOCATED_BYTES_MAX`]; beyond that, memory grows only with the bytes received. Only authenticated peers can send frames.

use std::{fmt, time::Duration};

use bytes::{Buf as _, BufMut, Bytes, BytesMut};

/// The size of one read from the stream, unless a large frame is being received.
const READ_CHUNK_BYTES: usize = 64 << 10;
/// An incomplete frame of at least this size gets its own buffer. A smaller one is copied out of the shared buffer, so that it does not pin
/// it.
const LARGE_FRAME_BYTES_MIN: usize = 32 << 10;
/// The buffer of a frame up to this size is allocated at once, so that it never has to be reallocated.
const PREALLOCATED_BYTES_MAX: usize = 8 << 20;
const LENGTH_PREFIX_BYTES: usize = 4;
const REQUEST_HEADER_BYTES: usize = 8 + 2 + 4;
const RESPONSE_HEADER_BYTES: usize = 8 + 1;
const CHECKSUM_BYTES: usize = 4;

pub(crate) fn checksum(head: &[u8], body: &[Bytes]) -> [u8; CHECKSUM_BYTES] {
    let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
    digest.update(head);
    body.iter().for_each(|piece| digest.update(piece));
    (digest.finalize() as u32).to_be_bytes()
}

/// Returns a frame's length, header and body, followed by their checksum.
#[cfg(test)]
pub(crate) fn with_checksum(frame: &[u8]) -> Vec<u8> {
    [frame, &checksum(frame, &[])].concat()
}

/// The frame that carries a call's request to the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RequestFrame {
    /// The call's id, which is unique within its connection.
    pub(crate) call: u64,
    pub(crate) kind: u16,
    /// The caller's remaining timeout, in milliseconds.
    pub(crate) within_ms: u32,
    pub(crate) body: Bytes,
}

/// The frame that carries a call's outcome back to the caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ResponseFrame {
    pub(crate) call: u64,
    pub(crate) outcome: CallOutcome,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CallOutcome {
    Done(Bytes),
    Refused(String),
    /// The server canceled the handler, because the caller's timeout had expired.
    TimedOut,
}

/// The reason why received bytes are not a valid frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BadFrame {
    TooLong(usize),
    TooShort,
    UnknownOutcome(u8),
    Checksum,
}

impl fmt::Display for BadFrame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLong(bytes) => write!(f, "it sent a frame of {bytes} bytes, which is above the limit"),
            Self::Checksum => write!(f, "a frame was damaged in transit: checksum mismatch"),
            Self::TooShort => write!(f, "it sent a frame with an incomplete header"),
            Self::UnknownOutcome(code) => write!(f, "it sent a response with the unknown outcome {code}"),
        }
    }
}

fn frame_length(head: usize, body_bytes: usize) -> u32 {
    u32::try_from(head + body_bytes).expect("limits keep bodies below 4 GiB")
}

/// Encodes the length and the header of a request frame, which precede its body.
pub(crate) fn encode_request_head(call: u64, kind: u16, within_ms: u32, body_bytes: usize) -> Bytes {
    let mut head = BytesMut::with_capacity(LENGTH_PREFIX_BYTES + REQUEST_HEADER_BYTES);
    head.put_u32(frame_length(REQUEST_HEADER_BYTES, body_bytes));
    head.put_u64(call);
    head.put_u16(kind);
    head.put_u32(within_ms);
    head.freeze()
}

impl RequestFrame {
    /// Converts a timeout to whole milliseconds, rounding up.
    pub(crate) fn within_ms(within: Duration) -> u32 {
        u32::try_from(within.as_micros().div_ceil(1000)).unwrap_or(u32::MAX)
    }

    /// Encodes the length and the header that precede this request's body.
    #[cfg(test)]
    pub(crate) fn head(&self) -> Bytes {
        encode_request_head(self.call, self.kind, self.within_ms, self.body.len())
    }

    pub(crate) fn decode(mut frame: Bytes) -> Result<Self, BadFrame> {
        if frame.len() < REQUEST_HEADER_BYTES {
            return Err(BadFrame::TooShort);
        }
        Ok(Self { call: frame.get_u64(), kind: frame.get_u16(), within_ms: frame.get_u32(), body: frame })
    }
}

impl ResponseFrame {
    /// Encodes the frame in two parts: the length with the header, and the body.
    pub(crate) fn encode(self) -> (Bytes, Bytes) {
        let (code, body) = match self.outcome {
            CallOutcome::Done(body) => (0, body),
            CallOutcome::Refused(reason) => (1, reason.into()),
            CallOutcome::TimedOut => (2, Bytes::new()),
        };
        let mut head = BytesMut::with_capacity(LENGTH_PREFIX_BYTES + RESPONSE_HEADER_BYTES);
        head.put_u32(frame_length(RESPONSE_HEADER_BYTES, body.len()));
        head.put_u64(self.call);
        head.put_u8(code);
        (head.freeze(), body)
    }

    pub(crate) fn decode(mut frame: Bytes) -> Result<Self, BadFrame> {
        if frame.len() < RESPONSE_HEADER_BYTES {
            return Err(BadFrame::TooShort);
        }
        let (call, code) = (frame.get_u64(), frame.get_u8());
        let outcome = match code {
            0 => CallOutcome::Done(frame),
            1 => CallOutcome::Refused(String::from_utf8_lossy(&frame).into_owned()),
            2 => CallOutcome::TimedOut,
            code => return Err(BadFrame::UnknownOutcome(code)),
        };
        Ok(Self { call, outcome })
    }
}

/// Splits a byte stream into frames.
#[derive(Debug)]
pub(crate) struct FrameSplitter {
    /// The reusable read buffer, which receives many small frames with one read.
    buffer: BytesMut,
    /// The buffer of a partly received large frame, and the frame's total size with length and checksum. `buffer` is empty meanwhile.
    large: Option<(BytesMut, usize)>,
    frame_bytes_max: usize,
}

impl FrameSplitter {
    pub(crate) fn new(body_bytes_max: usize) -> Self {
        Self {
            buffer: BytesMut::new(),
            large: None,
            frame_bytes_max: REQUEST_HEADER_BYTES.max(RESPONSE_HEADER_BYTES) + body_bytes_max,
        }
    }

    /// Returns the next frame without its length and checksum, or `None` if it is not complete yet.
    pub(crate) fn next(&mut self) -> Result<Option<Bytes>, BadFrame> {
        let read: &[u8] = match &self.large {
            Some((large, _)) => large,
            None => &self.buffer,
        };
        let Some(length) = read.first_chunk::<LENGTH_PREFIX_BYTES>() else { return Ok(None) };
        let length = u32::from_be_bytes(*length) as usize;
        if length > self.frame_bytes_max {
            return Err(BadFrame::TooLong(length));
        }
        let end = LENGTH_PREFIX_BYTES + length;
        let next = end + CHECKSUM_BYTES;
        if read.len() < next {
            if self.large.is_none() && length >= LARGE_FRAME_BYTES_MIN {
                let mut large = BytesMut::with_capacity(next.min(PREALLOCATED_BYTES_MAX));
                large.extend_from_slice(&self.buffer);
                self.buffer.clear();
                self.large = Some((large, next));
            }
            return Ok(None);
        }
        if read[end..next] != checksum(&read[..end], &[]) {
            return Err(BadFrame::Checksum);
        }
        if let Some((mut frame, _)) = self.large.take() {
            frame.truncate(end);
            return Ok(Some(frame.freeze().slice(LENGTH_PREFIX_BYTES..)));
        }
        let frame = Bytes::copy_from_slice(&self.buffer[LENGTH_PREFIX_BYTES..end]);
        self.buffer.advance(next);
        Ok(Some(frame))
    }

    /// Returns the buffer to read the stream's next bytes into. Call it after [`Self::next`] has returned `None`.
    pub(crate) fn read_buffer(&mut self) -> impl BufMut {
        let (buffer, limit): (&mut BytesMut, usize) = match &mut self.large {
            Some((large, bytes)) => {
                let (have, missing) = (large.len(), *bytes - large.len());
                if have == large.capacity() {
                    large.reserve(missing.min(have));
                }
                let spare = large.capacity() - have;
                (large, missing.min(spare))
            }
            None => {
                self.buffer.reserve(READ_CHUNK_BYTES);
                (&mut self.buffer, READ_CHUNK_BYTES)
            }
        };
        BufMut::limit(buffer, limit)
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    const BODY_BYTES_MAX: usize = 300 << 10;

    /// Feeds a stream to a `FrameSplitter` in chunks of the sizes in `pieces`, and returns the frames up to the first error.
    fn frames(stream: &[u8], pieces: &[usize]) -> (Vec<Bytes>, Option<BadFrame>) {
        let (mut framer, mut frames, mut rest) = (FrameSplitter::new(BODY_BYTES_MAX), Vec::new(), stream);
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
            let mut target = framer.read_buffer();
            let (now, later) = rest.split_at((*piece).min(rest.len()).min(target.remaining_mut()));
            target.put_slice(now);
            rest = later;
            drop(target);
            let held = framer.buffer.capacity();
            assert!(held <= 4 * READ_CHUNK_BYTES, "{held} bytes are held for small frames");
        }
        (frames, None)
    }

    fn join_parts(parts: (Bytes, Bytes)) -> Vec<u8> {
        with_checksum(&[parts.0, parts.1].concat())
    }

    /// Generates body sizes: small, near the threshold for a frame's own buffer, and large.
    fn size() -> impl Strategy<Value = usize> {
        prop_oneof![0..200_usize, 30_000..40_000_usize, 250_000..BODY_BYTES_MAX]
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(64) })]

        #[test]
        fn frames_do_not_depend_on_read_sizes(sizes in vec(size(), 0..8), pieces in vec(50..200_000_usize, 1..8)) {
            let requests: Vec<_> = (0..).zip(sizes).map(|(call, size)| RequestFrame {
                call,
                kind: 7,
                within_ms: 1000,
                body: vec![call as u8; size].into(),
            }).collect();
            let stream: Vec<u8> = requests.iter().flat_map(|one| join_parts((one.head(), one.body.clone()))).collect();
            let (frames, error) = frames(&stream, &pieces);
            prop_assert_eq!(error, None);
            let read: Result<Vec<_>, _> = frames.into_iter().map(RequestFrame::decode).collect();
            prop_assert_eq!(read, Ok(requests));
        }

        #[test]
        fn arbitrary_bytes_are_refused_or_round_trip(bytes in vec(any::<u8>(), 0..64), cuts in vec(1..9_usize, 1..4)) {
            // Try the bytes both raw and with a correct length prefix.
            let framed = with_checksum(&[&(bytes.len() as u32).to_be_bytes()[..], &bytes].concat());
            for stream in [&bytes, &framed] {
                for frame in frames(stream, &cuts).0 {
                    let length = (frame.len() as u32).to_be_bytes();
                    let sent = with_checksum(&[&length[..], &frame].concat());
                    if let Ok(request) = RequestFrame::decode(frame.clone()) {
                        prop_assert_eq!(&join_parts((request.head(), request.body)), &sent);
                    }
                    if let Ok(response) = ResponseFrame::decode(frame) {
                        let (head, body) = response.clone().encode();
                        prop_assert_eq!(ResponseFrame::decode(Bytes::from([head, body].concat()).slice(4..)), Ok(response));
                    }
                }
            }
        }
    }

    /// Feeds a frame of `length` bytes to a `FrameSplitter`, and returns the successive capacities of the frame's buffer.
    fn capacities(length: usize) -> Vec<usize> {
        let (mut framer, mut capacities) = (FrameSplitter::new(length), Vec::new());
        let stream = with_checksum(&[&(length as u32).to_be_bytes()[..], &vec![7; length]].concat());
        let mut rest = &stream[..];
        let frame = loop {
            if let Some(frame) = framer.next().unwrap() {
                break frame;
            }
            let mut target = framer.read_buffer();
            let bytes = target.remaining_mut().min(100_000).min(rest.len());
            target.put_slice(rest.split_off(..bytes).unwrap());
            drop(target);
            capacities.extend(framer.large.as_ref().map(|(large, _)| large.capacity()));
        };
        assert_eq!(frame.len(), length);
        capacities.dedup();
        capacities
    }

    #[test]
    fn a_large_frame_is_allocated_once_up_to_a_bound() {
        assert_eq!(capacities(4 << 20), [LENGTH_PREFIX_BYTES + (4 << 20) + CHECKSUM_BYTES]);
        assert_eq!(capacities(12 << 20), [PREALLOCATED_BYTES_MAX, 2 * PREALLOCATED_BYTES_MAX]);
    }

    #[test]
    fn responses_round_trip() {
        for outcome in [
            CallOutcome::Done(b"yes".as_slice().into()),
            CallOutcome::Refused("no".into()),
            CallOutcome::TimedOut,
        ] {
            let response = ResponseFrame { call: 7, outcome };
            let frames = frames(&join_parts(response.clone().encode()), &[5]).0;
            assert_eq!(frames.into_iter().map(ResponseFrame::decode).collect::<Vec<_>>(), [Ok(response)]);
        }
    }

    #[test]
    fn invalid_frames_have_specific_errors() {
        let above = (REQUEST_HEADER_BYTES + BODY_BYTES_MAX + 1) as u32;
        assert_eq!(frames(&above.to_be_bytes(), &[1]), (vec![], Some(BadFrame::TooLong(above as usize))));
        assert_eq!(RequestFrame::decode(Bytes::from_static(&[0; 13])), Err(BadFrame::TooShort));
        assert_eq!(ResponseFrame::decode(Bytes::from_static(&[0; 8])), Err(BadFrame::TooShort));
        assert_eq!(ResponseFrame::decode(Bytes::from_static(&[9; 9])), Err(BadFrame::UnknownOutcome(9)));
    }

    #[test]
    fn timeout_is_rounded_up_to_milliseconds() {
        for (micros, ms) in [(0, 0), (1, 1), (1000, 1), (1001, 2), (u64::MAX, u32::MAX)] {
            assert_eq!(RequestFrame::within_ms(Duration::from_micros(micros)), ms);
        }
    }
}
