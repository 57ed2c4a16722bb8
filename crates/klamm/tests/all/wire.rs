//! Single requests to a broker, for what the command line can't ask.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
};

use klamm::protocol::{Decode as _, Decoder, Request, decode_response_header, encode_request_frame};

use crate::common::stores::Broker;

/// A broker's response, on a new connection; None if it closes that.
pub(crate) fn ask<R: Request>(broker: &Broker, version: i16, request: &R) -> Option<R::Response<'static>> {
    ask_on(&mut TcpStream::connect(&broker.address).unwrap(), version, request)
}

pub(crate) fn ask_on<R: Request>(
    stream: &mut TcpStream,
    version: i16,
    request: &R,
) -> Option<R::Response<'static>> {
    stream.write_all(&encode_request_frame(version, 1, None, request).unwrap().concat()).unwrap();
    let mut decoder = Decoder::trusting(read_frame(stream)?.leak());
    decode_response_header(&mut decoder, R::API, version).unwrap();
    Some(R::Response::decode_all(decoder, version).unwrap())
}

pub(crate) fn read_frame(stream: &mut TcpStream) -> Option<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).ok()?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame).ok()?;
    Some(frame)
}
