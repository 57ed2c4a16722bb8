//! Compression codecs for a batch's payload. One limit applies to all decompressed output.
//!
//! Contract: `decompress` returns at most `DecompressCap::limit_bytes` bytes. It does not trust a size field:
//! it allocates at most what the received compressed bytes could expand to, and never more than the limit.
//! `compress` writes formats that the consumers of Java and librdkafka can read: gzip, snappy with xerial
//! framing, LZ4 frames with independent blocks, and zstd (KIP-110; levels: KIP-390).

mod gzip;
mod lz4;
mod snappy;
#[cfg(feature = "libzstd")]
mod zstd_c;
#[cfg(any(test, not(feature = "libzstd")))]
mod zstd_rust;

use std::{fmt, io::Read, ops::RangeInclusive, str::FromStr};

use bytes::Bytes;

#[cfg(feature = "libzstd")]
use self::zstd_c as zstd;
#[cfg(not(feature = "libzstd"))]
use self::zstd_rust as zstd;
use crate::{BatchError, RecordFault};

/// How a payload is compressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Codec {
    /// No compression.
    #[default]
    None,
    /// gzip (RFC 1952).
    Gzip,
    /// Snappy, raw or framed like snappy-java ("xerial").
    Snappy,
    /// LZ4 frames.
    Lz4,
    /// Zstandard.
    Zstd,
}

impl Codec {
    /// All codecs, in the order of their ids.
    pub const ALL: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

    /// Returns the codec's id, as it appears in a batch's attributes.
    pub fn id(self) -> u8 {
        self as u8
    }

    /// Returns the codec with this id. Errors: `UnknownCodec`.
    pub fn from_id(id: u8) -> Result<Codec, BatchError> {
        Codec::ALL.get(usize::from(id)).copied().ok_or(BatchError::UnknownCodec { id })
    }

    /// Kafka's name, as in `compression.type`.
    pub fn name(self) -> &'static str {
        match self {
            Codec::None => "none",
            Codec::Gzip => "gzip",
            Codec::Snappy => "snappy",
            Codec::Lz4 => "lz4",
            Codec::Zstd => "zstd",
        }
    }

    /// Returns the levels that Kafka's topic configuration allows, or `None` for a codec without levels.
    pub fn levels(self) -> Option<RangeInclusive<i32>> {
        match self {
            Codec::None | Codec::Snappy => None,
            Codec::Gzip => Some(1..=9),
            Codec::Lz4 => Some(1..=17),
            Codec::Zstd => Some(-131_072..=22),
        }
    }
}

impl fmt::Display for Codec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Codec {
    type Err = ();

    /// Parses Kafka's name of a codec. "uncompressed" is an alias of "none".
    fn from_str(name: &str) -> Result<Codec, ()> {
        if name == "uncompressed" {
            return Ok(Codec::None);
        }
        Codec::ALL.into_iter().find(|codec| codec.name() == name).ok_or(())
    }
}

/// A codec and its level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Compression {
    codec: Codec,
    level: Option<i32>,
}

impl Compression {
    /// Selects `codec` at its default level.
    pub fn of(codec: Codec) -> Compression {
        Compression { codec, level: None }
    }

    /// Selects `codec` at `level`. For gzip, -1 selects the default, as in Kafka. LZ4 levels are accepted but have no effect, because the
    /// library has only one. Errors: `Level`.
    pub fn with_level(codec: Codec, level: i32) -> Result<Compression, BatchError> {
        if codec == Codec::Gzip && level == -1 {
            return Ok(Compression::of(codec));
        }
        match codec.levels() {
            Some(levels) if levels.contains(&level) => Ok(Compression { codec, level: Some(level) }),
            _ => Err(BatchError::Level { codec, level }),
        }
    }

    /// The codec.
    pub fn codec(self) -> Codec {
        self.codec
    }

    /// The level, if not the default.
    pub fn level(self) -> Option<i32> {
        self.level
    }
}

/// The limits on the decompressed size of a payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecompressCap {
    /// The maximum decompressed size, in bytes.
    pub bytes_max: usize,
    /// The maximum ratio of decompressed to compressed size. It applies only to output above `RATIO_EXEMPT_BYTES`.
    pub ratio_max: usize,
}

impl DecompressCap {
    /// Output up to this size is exempt from the ratio limit, because a small batch of identical records can legitimately reach 10,000 : 1.
    pub const RATIO_EXEMPT_BYTES: usize = 1 << 20;

    /// Creates a limit of `bytes_max` bytes and a ratio of 1024 (gzip cannot exceed 1032).
    pub const fn of_bytes(bytes_max: usize) -> DecompressCap {
        DecompressCap { bytes_max, ratio_max: 1024 }
    }

    /// Returns the maximum decompressed size for `input_bytes` of compressed input.
    pub fn limit_bytes(self, input_bytes: usize) -> usize {
        self.bytes_max.min(input_bytes.saturating_mul(self.ratio_max).max(Self::RATIO_EXEMPT_BYTES))
    }
}

impl Default for DecompressCap {
    /// Returns a limit of 64 MiB.
    fn default() -> DecompressCap {
        DecompressCap::of_bytes(64 << 20)
    }
}

/// The reason why compression or decompression failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CodecFault {
    /// The output exceeded the size limit.
    LimitExceeded,
    /// The input is invalid, or the codec failed, as the text describes.
    Bad(&'static str),
    /// The sink found an invalid record at this index.
    Record(u32, RecordFault),
}

/// Receives decompressed bytes, chunk by chunk. An error stops the codec.
pub(crate) type Sink<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), CodecFault>;

/// Decompresses a payload into a sink. Codecs allocate no block above `limit_bytes`; the sink must limit the total.
pub(crate) fn stream(
    codec: Codec,
    payload: &[u8],
    limit_bytes: usize,
    sink: Sink<'_>,
) -> Result<(), CodecFault> {
    match codec {
        Codec::None => sink(payload),
        Codec::Gzip => gzip::stream(payload, sink),
        Codec::Snappy => snappy::stream(payload, limit_bytes, sink),
        Codec::Lz4 => lz4::stream(payload, limit_bytes, sink),
        Codec::Zstd => zstd::stream(payload, sink),
    }
}

/// Copies a decoder's output into a sink. Returns the error `bad` if the decoder fails.
fn copy_to_sink(mut decoder: impl Read, bad: CodecFault, sink: Sink<'_>) -> Result<(), CodecFault> {
    let mut chunk = vec![0; 32 << 10];
    loop {
        match decoder.read(&mut chunk).map_err(|_| bad)? {
            0 => return Ok(()),
            bytes => sink(&chunk[..bytes])?,
        }
    }
}

/// Returns the payload, uncompressed. A payload without compression is returned as it is, without a copy and
/// without a limit.
///
/// Errors: `Inflated` at the limit; `Payload` if the codec cannot read the bytes.
pub fn decompress(codec: Codec, payload: &Bytes, cap: DecompressCap) -> Result<Bytes, BatchError> {
    let limit_bytes = cap.limit_bytes(payload.len());
    let result = match codec {
        Codec::None => return Ok(payload.clone()),
        Codec::Gzip => gzip::decompress(payload, limit_bytes),
        Codec::Snappy => snappy::decompress(payload, limit_bytes),
        Codec::Lz4 => lz4::decompress(payload, limit_bytes),
        Codec::Zstd => zstd::decompress(payload, limit_bytes),
    };
    match result {
        Ok(out) => {
            assert!(out.len() <= limit_bytes, "{codec} went beyond its cap");
            Ok(Bytes::from(out))
        }
        Err(fault) => Err(fault_to_batch_error(codec, fault, payload.len(), limit_bytes)),
    }
}

/// Compresses a payload. Errors: `Payload` if the codec fails.
pub fn compress(compression: Compression, payload: &[u8]) -> Result<Vec<u8>, BatchError> {
    let Compression { codec, level } = compression;
    let result = match codec {
        Codec::None => Ok(payload.to_vec()),
        Codec::Gzip => gzip::compress(payload, level),
        Codec::Snappy => snappy::compress(payload),
        Codec::Lz4 => lz4::compress(payload),
        Codec::Zstd => zstd::compress(payload, level),
    };
    result.map_err(|fault| fault_to_batch_error(codec, fault, payload.len(), usize::MAX))
}

pub(crate) fn fault_to_batch_error(
    codec: Codec,
    fault: CodecFault,
    bytes: usize,
    bytes_max: usize,
) -> BatchError {
    match fault {
        CodecFault::LimitExceeded => BatchError::Inflated { codec, bytes, bytes_max },
        CodecFault::Bad(what) => BatchError::Payload { codec, what },
        CodecFault::Record(index, fault) => BatchError::Record { index, fault },
    }
}

#[cfg(test)]
mod tests;
