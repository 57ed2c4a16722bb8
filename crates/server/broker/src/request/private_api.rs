//! The framing that the private APIs for mirrors and for roles share.
//!
//! | frame | contents |
//! |---|---|
//! | request | Kafka's request header of version 1, and a body |
//! | response | the correlation id, and a body |

use bytes::{Buf as _, Bytes};

use crate::Answer;

/// A request, without the rest of its header.
pub(crate) struct Call {
    pub(crate) correlation_id: i32,
    pub(crate) body: Bytes,
}

/// Reads a request of the API with this key and version. None if the frame is truncated, or has another version.
pub(crate) fn parse(api: (i16, i16), mut frame: Bytes) -> Option<Call> {
    let requested = (frame.try_get_i16().ok()?, frame.try_get_i16().ok()?);
    let correlation_id = frame.try_get_i32().ok().filter(|_| requested == api)?;
    let client_id_bytes = usize::try_from(frame.try_get_i16().ok()?).unwrap_or(0);
    (client_id_bytes <= frame.len()).then(|| Call { correlation_id, body: frame.slice(client_id_bytes..) })
}

/// Frames a response. `subject` names the API in the error for a body that is too large.
pub(crate) fn response(correlation_id: i32, body: Vec<u8>, subject: &str) -> Answer {
    let Ok(length) = i32::try_from(4 + body.len()) else {
        return Answer::Close(format!("the response about {subject} is too large for a frame"));
    };
    let head = [length.to_be_bytes(), correlation_id.to_be_bytes()].concat();
    Answer::Frame(vec![head.into(), body.into()])
}

#[cfg(test)]
#[test]
fn refuses_truncated_frames_and_other_versions() {
    let (api, frame) = ((0x4b41, 0), Bytes::from_static(b"KA\0\0\0\0\0\x07\0\x02me{}"));
    let call = parse(api, frame.clone()).unwrap();
    assert_eq!((call.correlation_id, &call.body[..]), (7, &b"{}"[..]));
    for length in 0..frame.len() - 2 {
        assert!(parse(api, frame.slice(..length)).is_none(), "{length} bytes");
    }
    assert!(parse((0x4b41, 1), frame).is_none());
}
