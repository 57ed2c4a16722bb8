//! Headers and whole frames, for servers and for clients.

use crate::{
    ApiKey, Decode, DecodeError, Decoder, Encode, EncodeError, Encoder, ErrorCode, Message, Request,
    RequestHeader, ResponseHeader,
};
use bytes::Bytes;

impl RequestHeader<'_> {
    /// The API that the request calls.
    ///
    /// # Errors
    /// `UnknownApi`. This never happens for a header from `decode_request_header`.
    pub fn api(&self) -> Result<ApiKey, DecodeError> {
        ApiKey::try_from(self.api_key)
    }
}

/// Reads the header of a request. The body follows it. The header may name a version that the broker does not serve. The caller must handle
/// that case: for ApiVersions with a response of version 0, and for any other API by closing the connection.
///
/// # Errors
/// The API is unknown, or the bytes are not a header.
pub fn decode_request_header<'a>(d: &mut Decoder<'a>) -> Result<RequestHeader<'a>, DecodeError> {
    let mut ahead = d.clone();
    let (key, version) = (ahead.i16()?, ahead.i16()?);
    let api = ApiKey::try_from(key)?;
    RequestHeader::decode(d, api.request_header_version(version))
}

/// Reads the header of a response. The body follows it.
///
/// # Errors
/// The bytes are not a header.
pub fn decode_response_header(
    d: &mut Decoder<'_>,
    api: ApiKey,
    version: i16,
) -> Result<ResponseHeader, DecodeError> {
    ResponseHeader::decode(d, api.response_header_version(version))
}

/// Encodes a complete response frame: length, header and body. Returns the segments to send in order, and the first error code in the body,
/// or `NONE` if there is none.
///
/// # Errors
/// If the version cannot encode the body.
pub fn encode_response_frame<M: Message>(
    version: i16,
    correlation_id: i32,
    body: &M,
) -> Result<(Vec<Bytes>, ErrorCode), EncodeError> {
    let mut e = Encoder::framed();
    ResponseHeader { correlation_id }.encode(&mut e, M::API.response_header_version(version))?;
    body.encode(&mut e, version)?;
    let error = e.first_error();
    Ok((e.finish_frame()?, error))
}

/// Encodes a complete request frame: length, header and body. Returns the segments to send in order.
///
/// # Errors
/// If the version cannot encode the body.
pub fn encode_request_frame<R: Request>(
    version: i16,
    correlation_id: i32,
    client_id: Option<&str>,
    body: &R,
) -> Result<Vec<Bytes>, EncodeError> {
    let mut e = Encoder::framed();
    let client_id = client_id.map(Into::into);
    let header = RequestHeader { api_key: R::API.key(), api_version: version, correlation_id, client_id };
    header.encode(&mut e, R::API.request_header_version(version))?;
    body.encode(&mut e, version)?;
    e.finish_frame()
}
