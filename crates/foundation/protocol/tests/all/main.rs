//! The codec's tests, in one binary.

#![allow(missing_docs)]

mod codec;
mod compact_fetch;
mod frames;
mod golden;
mod hostile;
mod round_trip;
