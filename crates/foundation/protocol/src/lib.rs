//! The Kafka protocol: generated messages and their codec. It has no I/O.
//!
//! One struct for each message serves all versions. [`Decode`] borrows from the frame, and never allocates more than the budget of its
//! [`Decoder`]. [`Encode`] collects segments and copies no records.
//!
//! - A server calls [`decode_request_header`] and `T::decode_all`, and responds with [`encode_response_frame`].
//! - A client calls [`encode_request_frame`], [`decode_response_header`] and `T::decode_all`.
//!
//! The decoding functions expect a frame without its 4-byte length. The encoding functions add the length.
//!
//! `cargo run -p xtask -- protocol` generates the messages from `schema/*.kmsg`. This crate checks only the form of messages, not their
//! meaning. It knows Kafka's default values and no others. Record batches are in the crate `records`.

mod api;
mod compact_fetch_request;
mod compact_fetch_response;
mod decoder;
mod encoder;
mod error;
mod error_code;
mod frame;
mod generated;
#[cfg(feature = "json")]
pub mod json;
mod message;
mod private_api_key;
#[cfg(feature = "sample")]
pub mod sample;
mod types;

pub use compact_fetch_request::{CompactFetchPartition, CompactFetchRequest, CompactFetchTopic};
pub use compact_fetch_response::{CompactFetchResponse, EmptyPartition};
pub use decoder::Decoder;
pub use encoder::Encoder;
pub use error::{DecodeError, EncodeError};
pub use error_code::ErrorCode;
pub use frame::{decode_request_header, decode_response_header, encode_request_frame, encode_response_frame};
pub use generated::headers::{RequestHeader, ResponseHeader};
pub use generated::*;
pub use message::{Decode, Encode, Message, Request};
pub use private_api_key::PrivateApiKey;
pub use types::{Blob, Records, Str, Uuid};
