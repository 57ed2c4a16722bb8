//! The registry's private API on the Kafka listeners. It carries the requests of the REST API; `klamm-client` has the other side.
//!
//! | frame | contents |
//! |---|---|
//! | request | Kafka's request header of version 1; the method and the target, each behind a length of four bytes; the body |
//! | response | the correlation id; HTTP's status in two bytes; the body |

use bytes::{Buf as _, Bytes};
use klamm_machine::PayloadReader;
use klamm_registry_api::{Request, Response};

use crate::Answer;

/// The API's key, far from Kafka's: the bytes `KR`.
pub(crate) const API_KEY: i16 = 0x4b52;
/// Its only version.
pub(crate) const API_VERSION: i16 = 0;
/// ApiVersions names the API only to clients with this `client_software_name`.
pub(crate) const SOFTWARE_NAME: &str = "klamm";

/// Whether a frame is a call of this API.
pub(crate) fn is_call(frame: &[u8]) -> bool {
    frame.starts_with(&API_KEY.to_be_bytes())
}

/// A request, and what its header says.
pub(crate) struct Call {
    pub(crate) correlation_id: i32,
    pub(crate) client_id: String,
    pub(crate) request: Request,
}

/// None if the frame is malformed, or of another version.
pub(crate) fn parse(mut frame: Bytes) -> Option<Call> {
    let (_key, version) = (frame.try_get_i16().ok()?, frame.try_get_i16().ok()?);
    let correlation_id = frame.try_get_i32().ok()?;
    let client_id_bytes = usize::try_from(frame.try_get_i16().ok()?).unwrap_or(0);
    if version != API_VERSION {
        return None;
    }
    let mut input = PayloadReader::new(frame);
    let client_id = String::from_utf8(input.take(client_id_bytes).ok()?.into()).ok()?;
    let (method, target) = (input.text().ok()?, input.text().ok()?);
    let body = input.take(input.remaining()).ok()?;
    Some(Call { correlation_id, client_id, request: Request { method, target, body } })
}

/// The frame of a response.
pub(crate) fn encode(correlation_id: i32, response: Response) -> Answer {
    let Ok(length) = i32::try_from(6 + response.body.len()) else {
        return Answer::Close("the registry's response is too large for a frame".to_owned());
    };
    let head =
        [&length.to_be_bytes()[..], &correlation_id.to_be_bytes(), &response.status.to_be_bytes()].concat();
    Answer::Frame(
        [head.into(), response.body].into_iter().filter(|piece: &Bytes| !piece.is_empty()).collect(),
    )
}

#[cfg(test)]
#[test]
fn refuses_frames_that_are_cut_short() {
    let frame = Bytes::from_static(b"KR\0\0\0\0\0\x07\0\x02me\0\0\0\x03PUT\0\0\0\x05/mode{}");
    let Call { correlation_id, client_id, request } = parse(frame.clone()).unwrap();
    assert_eq!((correlation_id, &*client_id), (7, "me"));
    assert_eq!((&*request.method, &*request.target, &request.body[..]), ("PUT", "/mode", &b"{}"[..]));
    for cut in 0..frame.len() - 2 {
        assert!(parse(frame.slice(..cut)).is_none(), "cut at {cut}");
    }
}
