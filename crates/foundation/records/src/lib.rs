//! Record batches v2: parse, validate, iterate, build, compress.
//!
//! Contract: all functions are pure functions of bytes, without I/O, clock or shared state. No input
//! causes a panic. No allocation is larger than the received bytes justify, whatever their length fields
//! claim, except for the window of a zstd frame in [`scan`].
//! KIP-98 defines the format, KIP-110 adds zstd, and KIP-534 adds the delete horizon.
//!
//! These are the steps of a produced batch:
//!
//! 1. [`single`] (or [`batches`]) cuts a records field into [`RawBatch`]es without copying.
//! 2. [`validate`] checks the header and the CRC and returns a [`ValidBatch`]. A log appends nothing else.
//! 3. [`scan`] checks the records while it decompresses them, without keeping them.
//! 4. [`PatchedHead`] is the header with the offset and the leader epoch. It is stored and sent beside the
//!    unchanged rest.
//!
//! [`RecordIter`] reads records, and [`BatchBuilder`] writes them.
//!
//! Message formats 0 and 1 are refused as [`ErrorClass::UnsupportedFormat`]. Kafka 4 dropped them too. Only
//! [`convert_legacy_message`] reads them.

mod builder;
mod codec;
mod control;
mod crc;
mod cut;
mod error;
mod header;
mod legacy;
mod patch;
mod recompress;
mod record;
mod scan;
mod split;
mod time;
mod validate;
mod varint;
mod walk;
mod without;

pub use builder::{BatchBuilder, HeaderRef};
pub use codec::{Codec, Compression, DecompressCap, compress, decompress};
pub use control::{ControlType, EndTxnMarker};
pub use crc::{Crc32c, crc32c};
pub use cut::records_before;
pub use error::{BatchError, ErrorClass, RecordFault};
pub use header::{
    Attributes, BatchHeader, HEAD_BYTES, LENGTH_PREFIX_BYTES, MAGIC, NO_TIMESTAMP, TimestampType, field,
    next_sequence,
};
pub use legacy::{convert_legacy_message, starts_with_legacy_message};
pub use patch::PatchedHead;
pub use recompress::recompress;
pub use record::{Headers, Record, RecordIter};
pub use scan::scan;
pub use split::{Batches, RawBatch, batches, batches_lenient, single};
pub use time::{TimestampOffset, first_at_or_after, max_timestamp};
pub use validate::{Limits, Origin, ValidBatch, validate};
pub use varint::put as put_varint;
pub use walk::{RecordsInfo, validate_records, walk, walk_records_with};
pub use without::{retain_decompressed_records, retain_records};
