//! Sends single Kafka requests to a broker, for cases that the command line does not cover.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
};

use klamm_node::protocol::{Decode as _, Decoder, Request, decode_response_header, encode_request_frame};
use klamm_testing::Broker;

/// Sends a request on a new connection, and returns the response. Returns `None` if the broker closes the connection.
pub(crate) fn send_request<R: Request>(
    broker: &Broker,
    version: i16,
    request: &R,
) -> Option<R::Response<'static>> {
    send_request_on(&mut TcpStream::connect(&broker.address).unwrap(), version, request)
}

pub(crate) fn send_request_on<R: Request>(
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
